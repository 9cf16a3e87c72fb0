//! Fires schedules, without a leader: the store returns each due schedule to one worker at a time.
//!
//! A worker first enqueues the job and then stores that this is done. If it is lost in between, the next one finds the
//! job by its id, which follows from the schedule and the time.

use std::{panic::AssertUnwindSafe, sync::Arc, time::Duration};

use futures_util::{FutureExt, StreamExt, stream};
use tokio::time::Instant;

use super::{
    Declarations, Declared, Due, HOLD, Hold, LastJob, Overlap, Record, Slot, keep_until,
    schedule_key,
};
use crate::{
    driver::StateStore,
    error::{Error, Result},
    job::{JobId, QueueName},
    queue::{Enqueued, Prepared, push},
    retry::TransientBackoff,
    state::{JobStatus, Versioned},
    telemetry::unix_millis,
    worker::{fetch::Mode, run::executor::panic_message, shared::Shared},
};

/// How often to ask at least, since schedules can be resumed or run by hand.
const LONGEST_PAUSE: Duration = Duration::from_secs(5);
/// How many schedules are fired at the same time.
const AT_ONCE: usize = 8;
/// How late a schedule is if another worker had it before, in milliseconds. Less than [`HOLD`], since times are rounded.
const TAKEOVER: u64 = HOLD.as_millis() as u64 - 1_000;
const SHORTEST_PAUSE: Duration = Duration::from_millis(1);
/// The time after which a job no longer counts as running if the backend cannot tell, in milliseconds.
const FORGET_UNKNOWN: u64 = 24 * 3_600_000;

/// Runs until the worker stops. In a drain, the fetcher fires the schedules that are due, before it asks for jobs.
pub(crate) async fn run(shared: Arc<Shared>, mode: Mode) {
    if shared.schedules.is_empty() || mode == Mode::Drain {
        return shared.stop.cancelled().await;
    }
    let mut backoff = TransientBackoff::new();
    let mut known = None;
    loop {
        let pause = match pass(&shared, &mut known).await {
            Ok(pause) => {
                backoff.reset();
                pause.clamp(SHORTEST_PAUSE, LONGEST_PAUSE)
            }
            Err(error) => {
                tracing::warn!(%error, "failed to check schedules; retrying");
                backoff.next_pause()
            }
        };
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            () = shared.stop.cancelled() => return,
        }
    }
}

/// Fires all due schedules, and stores those that are new or have changed. Returns how long to wait for the next one.
/// `known` is `None` at the start of the worker.
pub(crate) async fn pass(shared: &Shared, known: &mut Option<Declarations>) -> Result<Duration> {
    let store = shared.queue.state("schedules")?;
    let known = known.get_or_insert_with(|| Declarations::new(&shared.schedules));
    let schedules = known.readable(&shared.schedules);
    let keys = schedules.iter().map(|one| schedule_key(&one.name));
    let asked = Instant::now();
    let due = store.due(keys.collect(), HOLD).await?;
    let now = unix_millis(due.now);
    let mut fires = Vec::new();
    for (declared, record) in schedules.into_iter().zip(due.records) {
        let hold = record.map(|record| Hold::new(record, asked));
        fires.extend(hold.map(|hold| try_to_fire(shared, store, declared, hold, now)));
    }
    let fired = stream::iter(fires).buffer_unordered(AT_ONCE).count().await;
    if known.compare(store, &shared.schedules, now).await? || fired > 0 {
        // Asks again for the next times.
        return Ok(Duration::ZERO);
    }
    Ok(due.next.unwrap_or(LONGEST_PAUSE))
}

/// Fires a schedule. After a failure, it is returned again when the hold ends.
async fn try_to_fire(
    shared: &Shared,
    store: &dyn StateStore,
    declared: &Declared,
    hold: Hold,
    now: u64,
) {
    let schedule = &declared.name;
    // The function that creates the job belongs to the program and may panic.
    let fired = AssertUnwindSafe(fire(shared, store, declared, hold, now)).catch_unwind();
    match fired.await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::warn!(schedule, %error, "failed to run schedule; retrying"),
        Err(panic) => {
            let panic = panic_message(&*panic);
            tracing::error!(schedule, panic, "schedule panicked; retrying");
        }
    }
}

/// Enqueues the jobs of a due schedule, and stores that this is done.
async fn fire(
    shared: &Shared,
    store: &dyn StateStore,
    declared: &Declared,
    mut hold: Hold,
    now: u64,
) -> Result<()> {
    let name = &declared.name;
    let mut record = Versioned::<Record>::decode(&schedule_key(name), &hold.stored)?.value;
    let Ok(timetable) = record.schedule.timetable() else {
        tracing::error!(schedule = name, rule = %record.schedule, "this worker does not understand the schedule");
        return Ok(());
    };
    let is_takeover = record
        .due(name, &timetable)
        .is_none_or(|due| due + TAKEOVER <= now);
    // The other worker may only be slow. It stops when it cannot renew its hold.
    if is_takeover && !hold.renew(store, name).await? {
        return Ok(());
    }
    // Only then, a worker may have enqueued the job already. Looking for it can take long in a large queue.
    let is_repeated = std::mem::take(&mut record.is_changed) || is_takeover;
    let outstanding = record.outstanding.take().map(Slot::at);
    let mut due = Due::default();
    if !record.is_paused {
        due = record.schedule.due(&timetable, record.last, now);
        due.slots.splice(..0, outstanding);
    }
    if due.skipped > 0 {
        tracing::warn!(
            schedule = name,
            skipped = due.skipped,
            "schedule missed times, because no worker was running"
        );
    }
    record.skipped += due.skipped;
    let keep = keep_until(timetable.next(now), now);
    let requested = record.requested.take().map(Slot::at);
    for slot in due.slots.into_iter().chain(requested) {
        if record.schedule.overlap_policy() == Overlap::Skip
            && Some(slot) != requested
            && let Some(job) = &record.job
            && is_live(shared, job, now).await?
        {
            tracing::info!(schedule = name, job = %job.id, "the last job of the schedule has not ended; skipping this time");
            record.skipped += 1;
            continue;
        }
        let mut job = (declared.make)(&shared.queue, slot)
            .with_id(slot.job_id(name))
            .tracked_at_least(keep);
        if record.schedule.overlap_policy() == Overlap::Queue {
            job = job.ordering_key(format!("schedule {name}"));
        }
        let job = job.prepare()?;
        let (queue, mut id) = (job.job.queue.clone(), job.job.id);
        if !is_repeated || !is_known(shared, &queue, id).await? {
            if !hold.keep(store, name).await? {
                return Ok(());
            }
            id = enqueue(shared, name, job).await?;
        }
        let slot = unix_millis(slot.time());
        record.job = Some(LastJob { queue, id, slot });
    }
    record.last = record.last.max(now);
    let write = record.write(name, &timetable, Some(&hold.stored), now);
    // After a conflict, the schedule was changed, and is due again.
    store.write(vec![write]).await.map(drop)
}

/// Enqueues the job for one time. Returns its id, or that of the job that has its unique key.
async fn enqueue(shared: &Shared, schedule: &str, job: Prepared) -> Result<JobId> {
    let enqueued = push(shared.queue.clone(), Ok(job)).await?;
    if let Enqueued::Duplicate(existing) = enqueued {
        tracing::info!(
            schedule, job = %existing,
            "the job of the schedule was not enqueued, since another one has its unique key"
        );
    }
    Ok(enqueued.id())
}

/// Returns whether a worker that was lost has enqueued the job.
async fn is_known(shared: &Shared, queue: &QueueName, id: JobId) -> Result<bool> {
    let job = shared.queue.job(queue.as_str(), id);
    let mut status = job.status().await;
    if matches!(status, Err(Error::Timeout { .. })) {
        // A silent backend may have the job.
        shared.queue.ping().await?;
        status = job.status().await;
    }
    match status {
        // Some backends go through the whole queue. A second copy of the job only runs if it starts before the first one
        // has ended.
        Err(Error::Timeout { .. }) => Ok(false),
        status => Ok(!matches!(status?, JobStatus::Gone | JobStatus::Unknown)),
    }
}

async fn is_live(shared: &Shared, job: &LastJob, now: u64) -> Result<bool> {
    let status = shared
        .queue
        .job(job.queue.as_str(), job.id)
        .status()
        .await?;
    Ok(match status {
        JobStatus::Unknown => now < job.slot.saturating_add(FORGET_UNKNOWN),
        status => !status.has_ended(),
    })
}
