//! Passes a dead letter to the worker's sink, leaves it to the driver, or discards it.

use std::{panic::AssertUnwindSafe, time::Duration};

use futures_util::FutureExt;
use tokio::time::{sleep, timeout};

use crate::{
    codec::without_reply,
    context::RunningJob,
    dead_letter::{DeadLetter, DeadLetterMode, DeadLetters, DeadReason},
    job::Remains,
    retry::TransientBackoff,
    system::unix_millis,
    worker::{Shared, panic_message},
};

/// How often a sink is called for one letter, and for how long in all. The job keeps its slot meanwhile.
const TRIES: u32 = 3;
const PATIENCE: Duration = Duration::from_secs(10);

/// The result of dead-lettering a job.
pub(crate) enum DeadLettered {
    /// The driver stores the dead letter when the job is settled.
    ByDriver,
    /// The dead letter was stored or discarded. The job can be acknowledged.
    Done,
    /// The dead letter was not stored, and the job has to stay in its queue.
    Interrupted,
}

/// Dead-letters a job according to the settings of the worker. If its sink keeps failing, the
/// backend keeps the letter.
pub(crate) async fn dead_letter(
    shared: &Shared,
    running: &RunningJob,
    reason: DeadReason,
    error: &str,
) -> DeadLettered {
    let lease = running.lease();
    let name = match running.envelope() {
        Ok(job) => Some(job.name.clone()),
        Err(_) => Remains::of(running.body()).name,
    };

    let logged = without_reply(error);
    if shared.settings.dead_letter == DeadLetterMode::Discard {
        tracing::error!(
            job = %lease.id, name = name.as_deref(), queue = %lease.queue, %reason, error = logged,
            "dead job discarded, since `dead_letter.mode` is `discard`"
        );
        return DeadLettered::Done;
    }
    tracing::error!(
        job = %lease.id, name = name.as_deref(), queue = %lease.queue, %reason, error = logged,
        "job is dead"
    );

    // A job that ran in place has no lease to settle, so its dead letter goes through the driver's
    // sink.
    let transfer = shared.driver().transfer().filter(|_| running.is_in_place());
    let own = transfer.map(|transfer| transfer.sink());
    let sinks = Vec::from_iter(
        shared
            .settle
            .sink
            .as_deref()
            .into_iter()
            .chain(own.as_deref()),
    );
    if sinks.is_empty() {
        return DeadLettered::ByDriver;
    }

    let letter = DeadLetter {
        id: lease.id,
        name,
        queue: lease.queue.clone(),
        reason,
        error: shared.queue.codecs().conceal(error.into()),
        attempts: running.attempt(),
        died_at: unix_millis(shared.queue.now()),
        body: running.body().clone(),
    };

    let stored = async {
        for sink in sinks {
            match timeout(PATIENCE, store(sink, &letter)).await {
                Ok(Ok(())) => return DeadLettered::Done,
                Ok(Err(error)) => warn_of_sink(&letter, &error),
                Err(_) => warn_of_sink(&letter, &format!("timed out after {PATIENCE:?}")),
            }
        }

        if running.is_in_place() {
            DeadLettered::Interrupted
        } else {
            DeadLettered::ByDriver
        }
    };

    tokio::select! {
        biased;
        stored = stored => stored,
        () = running.token().cancelled() => DeadLettered::Interrupted,
        () = shared.abort.cancelled() => DeadLettered::Interrupted,
    }
}

/// Returns the last error if no try has succeeded.
async fn store(sink: &dyn DeadLetters, letter: &DeadLetter) -> Result<(), String> {
    let mut backoff = TransientBackoff::new();
    let mut tries = 1;

    loop {
        let stored = AssertUnwindSafe(async { sink.store(letter.clone()).await });
        let error = match stored.catch_unwind().await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(error)) => error.to_string(),
            Err(panic) => format!("panicked: {}", panic_message(&*panic)),
        };
        if tries == TRIES {
            return Err(error);
        }

        tracing::debug!(job = %letter.id, error, "the dead-letter sink failed; retrying");
        tries += 1;
        sleep(backoff.next_pause()).await;
    }
}

fn warn_of_sink(letter: &DeadLetter, error: &str) {
    tracing::warn!(
        job = %letter.id, queue = %letter.queue, error,
        "the dead-letter sink failed, so the job stays in the backend"
    );
}
