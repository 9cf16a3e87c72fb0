//! Asks for due schedules, without a leader: the store returns each to one worker at a time.
//!
//! Each chunk of schedules has its own timer. So a wake-up only sends the keys of its chunk, and a worker only holds
//! the schedules that it is about to fire, which leaves the others to other workers.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use tokio::{sync::Semaphore, time::sleep};

use super::{
    Declarations, Declared, HOLD, Hold,
    fire::{SINGLE_CALLS, fire_all},
    schedule_key,
};
use crate::{
    error::Result,
    queue::Queue,
    retry::TransientBackoff,
    worker::{fetch::Mode, shared::Shared},
};

/// How often to ask at least, since schedules can be resumed or run by hand.
const LONGEST_PAUSE: Duration = Duration::from_secs(5);
const SHORTEST_PAUSE: Duration = Duration::from_millis(1);
/// The number of schedules per call, and of chunks that are served at the same time.
const CHUNK: usize = 250;
const CHUNKS_AT_ONCE: usize = 3;

/// Runs until the worker stops. In a drain, the fetcher fires the schedules that are due, before it asks for jobs.
pub(crate) async fn run(shared: Arc<Shared>, mode: Mode) {
    if shared.schedules.is_empty() || mode == Mode::Drain {
        return shared.stop.cancelled().await;
    }
    let (passes, single_calls) = (Semaphore::new(CHUNKS_AT_ONCE), Semaphore::new(SINGLE_CALLS));
    let chunks = shared.schedules.chunks(CHUNK);
    join_all(chunks.map(|chunk| serve(&shared, chunk, &passes, &single_calls))).await;
}

async fn serve(shared: &Shared, chunk: &[Declared], passes: &Semaphore, single_calls: &Semaphore) {
    let mut backoff = TransientBackoff::new();
    let mut known = Declarations::new(chunk);
    while let Some(permit) = shared.stop.run_until_cancelled(passes.acquire()).await {
        let pause = match pass(&shared.queue, chunk, &mut known, single_calls).await {
            Ok(pause) => {
                backoff.reset();
                pause.clamp(SHORTEST_PAUSE, LONGEST_PAUSE)
            }
            Err(error) => {
                tracing::warn!(%error, "failed to check schedules; retrying");
                backoff.next_pause()
            }
        };
        drop(permit);
        shared.stop.run_until_cancelled(sleep(pause)).await;
    }
}

/// Makes one pass over all schedules.
pub(crate) async fn fire_due(queue: &Queue, schedules: &[Declared]) -> Result<()> {
    let single_calls = Semaphore::new(SINGLE_CALLS);
    for chunk in schedules.chunks(CHUNK) {
        pass(queue, chunk, &mut Declarations::new(chunk), &single_calls).await?;
    }
    Ok(())
}

/// Fires the due schedules, and stores those that are new or have changed. Returns how long to wait for the next one.
async fn pass(
    queue: &Queue,
    chunk: &[Declared],
    known: &mut Declarations,
    single_calls: &Semaphore,
) -> Result<Duration> {
    let store = queue.store("schedules")?.patient();
    let schedules = known.readable(chunk);
    let keys = schedules.iter().map(|one| schedule_key(&one.name));
    let due = store.due(keys.collect(), HOLD).await?;
    let (now, asked) = (due.clock.time, due.clock.asked);
    let mut held = Vec::new();
    for (declared, record) in schedules.into_iter().zip(due.records) {
        held.extend(record.map(|record| (declared, Hold::new(record, asked))));
    }
    let has_fired = !held.is_empty();
    if has_fired {
        fire_all(queue, store, single_calls, held, now).await;
    }
    if known.compare(store, chunk, now).await? || has_fired {
        // Asks again for the next times.
        return Ok(Duration::ZERO);
    }
    Ok(due.next.unwrap_or(LONGEST_PAUSE))
}
