//! Passes a dead letter to the worker's sink, leaves it to the driver, or discards it.

use std::panic::AssertUnwindSafe;

use futures_util::FutureExt;
use tokio::time::sleep;

use crate::{
    codec::without_reply,
    context::RunningJob,
    dead_letter::{DeadLetter, DeadLetterMode, DeadLetters, DeadReason},
    job::Remains,
    retry::TransientBackoff,
    system::unix_millis,
    worker::Shared,
};

/// The result of dead-lettering a job.
pub(crate) enum DeadLettered {
    /// The driver stores the dead letter when the job is settled.
    ByDriver,
    /// The dead letter was stored or discarded. The job can be acknowledged.
    Done,
    /// The job had to stop before the sink stored the dead letter.
    Interrupted,
}

/// Dead-letters a job according to the settings of the worker. A failing sink is retried while the
/// lease is extended, so the job cannot be lost in between.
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
    let Some(sink) = shared.settle.sink.as_deref().or(own.as_deref()) else {
        return DeadLettered::ByDriver;
    };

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

    tokio::select! {
        biased;
        () = store(sink, letter) => DeadLettered::Done,
        () = running.token().cancelled() => DeadLettered::Interrupted,
        () = shared.abort.cancelled() => DeadLettered::Interrupted,
    }
}

async fn store(sink: &dyn DeadLetters, letter: DeadLetter) {
    let mut backoff = TransientBackoff::new();
    loop {
        let stored = AssertUnwindSafe(async { sink.store(letter.clone()).await });
        match stored.catch_unwind().await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => {
                tracing::warn!(job = %letter.id, %error, "the dead-letter sink failed; retrying");
            }
            Err(_) => {
                tracing::error!(job = %letter.id, "the dead-letter sink panicked; retrying");
            }
        }

        sleep(backoff.next_pause()).await;
    }
}
