//! The result of a run, and what is measured of it.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;

use crate::{
    codec::Codecs,
    context::{JobContext, RunningJob},
    driver::Settlement,
    system::unix_millis,
    telemetry::{JobMetrics, JobOutcome},
    worker::{Decision, Shared},
};

/// A job with its decision, on its way to the backend.
#[derive(Debug)]
pub(crate) struct Run {
    pub(crate) running: Arc<RunningJob>,
    pub(crate) decision: Decision,
    /// `None` if the job was only released, or no feature needs it.
    pub(crate) timing: Option<Timing>,
    /// The metrics to report once the job is settled. `None` if there are no callbacks. Boxed,
    /// since a run is moved many times.
    pub(super) metrics: Option<Box<JobMetrics>>,
    /// How many calls with this settlement failed. Each may have taken effect nevertheless.
    pub(super) failures: u32,
    pub(super) is_for_recorders: bool,
    counted: Counted,
    /// Whether the job keeps its place in its group while it is released with a delay.
    keeps_place: bool,
}

/// How the statistics, the metrics and the history show a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Counted {
    ByOutcome,
    AsSuccess,
    Not,
}

/// The times of a run, in microseconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timing {
    /// The position of the job's name among those that the worker has a handler for.
    pub(crate) handler: Option<usize>,
    /// From when the job was due. Only known for its first delivery.
    pub(crate) wait: Option<u64>,
    /// When the job was first due, in milliseconds since the Unix epoch.
    pub(crate) due_at: u64,
    pub(crate) duration: u64,
}

impl Run {
    pub(in crate::worker) fn new(running: Arc<RunningJob>, decision: Decision) -> Self {
        Self {
            running,
            decision,
            timing: None,
            metrics: None,
            failures: 0,
            is_for_recorders: true,
            counted: Counted::ByOutcome,
            keeps_place: false,
        }
    }

    pub(in crate::worker) fn released(running: Arc<RunningJob>, delay: Duration) -> Self {
        Self::new(running, Decision::released_for(delay))
    }

    pub(in crate::worker) fn unrecorded(mut self) -> Self {
        self.is_for_recorders = false;
        self
    }

    pub(in crate::worker) fn counted_as(mut self, counted: Counted) -> Self {
        self.counted = counted;
        self
    }

    /// Returns the outcome that statistics and metrics show, if they show this run.
    pub(crate) fn counted_outcome(&self) -> Option<JobOutcome> {
        match (self.counted, self.decision.outcome) {
            // A delivery loses its lease without a fault if another run ends the job in place.
            (Counted::Not, JobOutcome::LeaseLost)
                if self.running.envelope().is_ok_and(|job| job.is_packed()) =>
            {
                None
            }
            (Counted::ByOutcome, outcome) | (_, outcome @ JobOutcome::LeaseLost) => Some(outcome),
            (Counted::AsSuccess, _) => Some(JobOutcome::Succeeded),
            (Counted::Not, _) => None,
        }
    }

    /// Returns whether this is a surplus copy of a job that does run.
    pub(crate) fn is_surplus(&self) -> bool {
        !self.is_for_recorders
    }

    pub(in crate::worker) fn keeping_place(mut self) -> Self {
        self.keeps_place = true;
        self
    }

    pub(super) fn settlement(&self, codecs: &Codecs) -> Settlement {
        let lease = self.running.lease().clone();
        Settlement {
            lease: if self.keeps_place {
                lease.with_place()
            } else {
                lease.without_place()
            },
            verdict: codecs.conceal(self.decision.verdict.clone()),
        }
    }
}

/// Measures a run that has just ended. An undecodable job has no context.
pub(in crate::worker) fn measure(
    shared: &Shared,
    run: &mut Run,
    job: Option<&JobContext>,
    started: Instant,
) {
    let handler = job.and_then(|job| job.plan().handler);
    let conductor = run.running.attachments.conductor();
    let has_waited = conductor.is_some_and(|conductor| conductor.has_waited());

    if !shared.settle.on_complete.is_empty() {
        let lease = run.running.lease();
        let duration = started.elapsed();
        let age = job.and_then(|job| job.now().duration_since(job.enqueued_at()).ok());
        run.metrics = Some(Box::new(JobMetrics {
            id: lease.id,
            name: job.map(|job| job.name().to_owned()),
            has_handler: handler.is_some(),
            queue: lease.queue.clone(),
            attempt: run.running.attempt(),
            outcome: run.decision.outcome,
            duration,
            wait: age
                .filter(|_| !has_waited)
                .unwrap_or_default()
                .saturating_sub(duration),
            error: match run.counted {
                Counted::ByOutcome => run.decision.error.clone(),
                Counted::AsSuccess | Counted::Not => None,
            },
        }));
    }

    if shared.settings.times_runs {
        let duration = u64::try_from(started.elapsed().as_micros()).unwrap_or(u64::MAX);
        let due_at = job.map_or(0, |job| job.envelope().first_due_at());
        let wait = job
            .filter(|job| job.attempt() == 1 && !has_waited)
            .map(|job| {
                let since_due = unix_millis(job.now()).saturating_sub(due_at);
                since_due.saturating_mul(1_000).saturating_sub(duration)
            });
        run.timing = Some(Timing {
            handler,
            wait,
            due_at,
            duration,
        });
    }
}
