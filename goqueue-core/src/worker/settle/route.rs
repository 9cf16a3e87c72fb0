//! The way of a result to the settler: through the sink of dead letters, and through the recorders
//! that want it.

use std::{slice, sync::Arc};

use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::{
    sync::mpsc::{self, error::TrySendError},
    task::yield_now,
};

use super::{
    Run,
    dead_letter::{DeadLettered, dead_letter},
    finish,
};
use crate::{
    driver::Verdict,
    telemetry::JobOutcome,
    worker::{Decision, Shared, fetch::plan::MOST_BYTES},
};

/// Passes the result of a run to the first recorder that wants it, or else to the settler. A dead
/// letter goes to its sink first.
pub(in crate::worker) async fn submit(shared: &Shared, mut run: Run) {
    if run.decision.outcome == JobOutcome::LeaseLost {
        return finish(shared, slice::from_mut(&mut run));
    }

    if let Verdict::Dead { reason, error } = &run.decision.verdict {
        // A sink may be slow, and other jobs wait for this one.
        shared.running.mark_ended(&run.running);
        match Box::pin(dead_letter(shared, &run.running, *reason, error)).await {
            DeadLettered::ByDriver => {}
            DeadLettered::Done => run.decision.verdict = Verdict::Ack,
            DeadLettered::Interrupted => run.decision = Decision::released(),
        }
    }

    let is_plain = run.decision.outcome == JobOutcome::Succeeded
        && run.running.attempt() == 1
        && !shared.is_attended(&run.running);
    let mut channel = &shared.settle.settler;
    if !is_plain {
        shared.hooks.at_end.iter().for_each(|hook| hook.ended(&run));
        channel = Onward { shared, next: 0 }.channel(&run);
    }

    if run.decision.outcome.is_final() {
        run.running.drop_envelope();
    }
    channel.send(run).await;
}

/// Runs the recorders. Each passes results to the following ones, so they end in their order.
pub(in crate::worker) async fn record(shared: Arc<Shared>, receivers: Vec<mpsc::Receiver<Run>>) {
    let shared = &*shared;
    let recorders = shared.hooks.recorders.iter().zip(receivers).zip(1..);
    let tasks = recorders.map(|((recorder, runs), next)| async move {
        recorder.record(shared, runs, Onward { shared, next }).await;
        shared.settle.channel(next).close();
    });

    join_all(tasks).await;
}

/// The rest of the way after a recorder.
#[derive(Clone, Copy)]
pub(crate) struct Onward<'a> {
    shared: &'a Shared,
    next: usize,
}

impl<'a> Onward<'a> {
    /// Passes a run to the next recorder that wants it, or else to the settler.
    pub(crate) async fn send(self, run: Run) {
        self.channel(&run).send(run).await;
    }

    fn channel(self, run: &Run) -> &'a Channel {
        let Shared {
            hooks,
            settle,
            running,
            ..
        } = self.shared;

        for (recorder, channel) in hooks
            .recorders
            .iter()
            .zip(&settle.recorders)
            .skip(self.next)
        {
            if run.is_for_recorders && recorder.wants(&run.running, &run.decision) {
                // The store may be unreachable for long, and other jobs wait for this one.
                running.mark_ended(&run.running);
                return channel;
            }
        }

        &settle.settler
    }
}

/// Adds the results of jobs that end at the same time as those in `group`, so that they share a
/// call.
pub(crate) async fn add_simultaneous(
    runs: &mut mpsc::Receiver<Run>,
    group: &mut Vec<Run>,
    most: usize,
) {
    yield_now().await;
    if !runs.is_empty() {
        runs.recv_many(group, most).await;
    }
}

/// The channel to a recorder or to the settler.
#[derive(Debug)]
pub(super) struct Channel {
    sender: Mutex<Option<mpsc::Sender<Run>>>,
    /// The part of the capacity that is for the results of jobs that were reserved ahead. A result
    /// keeps the body of its job, so only small jobs may fill this part.
    ahead: usize,
}

impl Channel {
    pub(super) fn new(capacity: usize, ahead: usize) -> (Self, mpsc::Receiver<Run>) {
        let (sender, receiver) = mpsc::channel(capacity + ahead);
        let sender = Mutex::new(Some(sender));
        (Self { sender, ahead }, receiver)
    }

    /// Sends a result. Waits while the receiver is far behind, which keeps the slot of the job
    /// taken.
    pub(super) async fn send(&self, run: Run) {
        // A large result must not use the capacity in `ahead`. So it waits until most of that
        // capacity is free, and then takes one place.
        let fitting = MOST_BYTES / run.running.body().len().max(1);
        let needed = 1 + self.ahead.saturating_sub(fitting);

        let (sender, run) = match &*self.sender.lock() {
            Some(sender) if needed > 1 && sender.capacity() < needed => (sender.clone(), run),
            Some(sender) => match sender.try_send(run) {
                Err(TrySendError::Full(run)) => (sender.clone(), run),
                // The receiver only ends early if the worker is aborted. Then the lease expires.
                Ok(()) | Err(TrySendError::Closed(_)) => return,
            },
            None => return,
        };

        if let Ok(mut places) = sender.reserve_many(needed).await
            && let Some(place) = places.next()
        {
            place.send(run);
        }
    }

    /// Closes the channel. The receiver ends after the remaining results.
    pub(super) fn close(&self) {
        self.sender.lock().take();
    }
}
