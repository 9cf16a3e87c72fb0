//! Enqueues the follow-up of a job that has died. [`Dead`] has the rules for users.
//!
//! The follow-up is stored before the job is settled, so no kill can lose it. But after a kill
//! between the two calls, the job is delivered again, and might succeed although its follow-up has
//! run. So its death is first stored like that of a [tracked](crate::outcome) job, and a delivery
//! that follows a lost one keeps to that outcome. A job that does not die pays no call.

use std::{panic::catch_unwind, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use serde_json::value::RawValue;
use tokio::sync::mpsc;

use crate::{
    context::{JobContext, RunningJob},
    dead_letter::Dead,
    driver::Verdict,
    error::{Error, Result},
    job::{Envelope, FollowUp, JobOptions},
    outcome::recorder::Outcomes,
    queue::{Prepared, Queue},
    registry::Registry,
    telemetry::JobOutcome,
    worker::{
        Decision, Onward, Run, Shared, Tries, add_simultaneous,
        hooks::{AtEnd, BeforeRun, Check, Recorder},
    },
};

/// The most follow-ups that share a call.
const MAX_GROUP: usize = 100;
/// For how long an outcome that is stored here waits for the next worker. A death is deleted sooner,
/// once its job is settled.
const OUTCOME_KEPT_FOR: Duration = Duration::from_secs(24 * 3600);

pub(crate) struct FollowUps {
    queue: Queue,
    registry: Arc<Registry>,
    outcomes: Arc<Outcomes>,
}

impl FollowUps {
    pub(crate) fn new(queue: &Queue, registry: &Arc<Registry>, outcomes: &Arc<Outcomes>) -> Self {
        Self {
            // A full backend takes the jobs of this handle, as it takes those of handlers.
            queue: queue.patient().for_jobs(),
            registry: Arc::clone(registry),
            outcomes: Arc::clone(outcomes),
        }
    }

    /// Returns the follow-up of a job. One that the call has named comes first, and then the one that
    /// this worker's code names. The one that the producer's code has named comes last, and applies if
    /// this worker is older.
    fn of(&self, job: &Envelope) -> Option<FollowUp> {
        match job.on_dead.as_deref() {
            Some(of_call) if !of_call.is_of_type => Some(of_call.clone()),
            stored => self.registry.on_dead(&job.name).or(stored.cloned()),
        }
    }

    fn is_due(&self, job: &RunningJob, decision: &Decision) -> bool {
        matches!(decision.outcome, JobOutcome::Dead(_))
            && job.envelope().is_ok_and(|job| self.of(&job).is_some())
    }

    fn keep_outcome(&self, job: &RunningJob) {
        if self.queue.optional_store().is_some()
            && let Ok(envelope) = job.envelope()
        {
            self.outcomes
                .track(job, &envelope, OUTCOME_KEPT_FOR, self.queue.codecs());
        }
    }

    fn prepare(&self, shared: &Shared, run: &Run) -> Result<Option<Prepared>> {
        let (Ok(job), JobOutcome::Dead(reason)) = (run.running.envelope(), run.decision.outcome)
        else {
            return Ok(None);
        };
        let Some(follow_up) = self.of(&job) else {
            return Ok(None);
        };

        // A damaged payload arrives as `null`, so that the follow-up still reports the death.
        let payload = self.queue.payload_of(&job).ok();
        let dead = Dead {
            id: job.id,
            name: job.name.clone(),
            queue: run.running.lease().queue.to_string(),
            job: payload.as_deref().unwrap_or(RawValue::NULL),
            reason,
            error: run.decision.error.clone().unwrap_or_default(),
        };

        // The options of a type need its payload deserialized. If the job goes on losing workers long
        // after its limit, that may be what crashes them.
        let may_crash = run.running.lost() > shared.settings.max_lost_workers.saturating_mul(2);
        let read_options =
            (follow_up.read_options).or_else(|| self.registry.reader_of(&follow_up.name));
        let options_of = |payload: &str| match read_options {
            Some(read) if !may_crash => {
                let options = catch_unwind(|| read(payload).ok());
                options.unwrap_or_default().unwrap_or_default()
            }
            _ => JobOptions::default(),
        };

        let prepared = self
            .queue
            .prepare_follow_up(&follow_up, &job, &dead, options_of);
        prepared.map(Some)
    }

    /// Enqueues the follow-ups of these runs, for as long as it takes. If the worker stops before,
    /// the jobs are released.
    async fn enqueue(&self, shared: &Shared, runs: &mut [Run]) {
        let mut open = Vec::new();
        for run in runs {
            match self.prepare(shared, run) {
                Ok(Some(job)) => open.push((run, job)),
                Ok(None) => {}
                Err(error) => give_up(run, &error),
            }
        }

        let mut tries = Tries::new(shared, "enqueue the follow-ups of dead jobs");
        // After an error, the jobs are pushed one by one. That shows which of them is invalid, and each
        // further error then repeats only one job that may be stored already.
        let mut per_call = MAX_GROUP;

        while !open.is_empty() {
            let count = per_call.min(open.len());
            let jobs = Vec::from_iter(open[..count].iter().map(|(_, job)| job.clone()));
            let Err(error) = self.queue.push_all(jobs).await else {
                open.drain(..count);
                continue;
            };
            per_call = 1;

            if !error.is_transient() && !error.is_backend_full() {
                if count == 1 {
                    give_up(open.remove(0).0, &error);
                }
                continue;
            }

            let runs = open.iter_mut().map(|(run, _)| &mut **run);
            let Some(pause) = tries.after(&error, runs) else {
                return;
            };
            pause.await;
        }
    }
}

/// Lets a job die without its follow-up, and says so in its dead letter. A retry of that brings the
/// next chance.
fn give_up(run: &mut Run, error: &Error) {
    let job = run.running.lease().id;
    tracing::error!(%error, %job, "failed to enqueue the follow-up of a dead job");

    if let Verdict::Dead {
        reason,
        error: own_error,
    } = &run.decision.verdict
    {
        let text = format!("{own_error}\nits follow-up was not enqueued: {error}");
        run.decision = Decision::dead(*reason, text);
    }
}

impl BeforeRun for FollowUps {
    fn check<'a>(&'a self, shared: &'a Shared, job: &'a JobContext) -> Option<Check<'a>> {
        let running = job.running();
        let may_have_died = if shared.queue.capabilities().lost_deliveries {
            running.lost() > 0
        } else {
            running.attempt() > 1
        };

        if may_have_died && self.of(job.envelope()).is_some() {
            self.keep_outcome(running);
        }
        None
    }
}

impl AtEnd for FollowUps {
    fn ended(&self, run: &Run) {
        if self.is_due(&run.running, &run.decision) {
            self.keep_outcome(&run.running);
        }
    }
}

impl Recorder for FollowUps {
    fn wants(&self, job: &RunningJob, decision: &Decision) -> bool {
        self.is_due(job, decision)
    }

    fn record<'a>(
        &'a self,
        shared: &'a Shared,
        mut runs: mpsc::Receiver<Run>,
        onward: Onward<'a>,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let mut group = Vec::new();
            while runs.recv_many(&mut group, MAX_GROUP).await > 0 {
                add_simultaneous(&mut runs, &mut group, MAX_GROUP).await;
                self.enqueue(shared, &mut group).await;

                for run in group.drain(..) {
                    onward.send(run).await;
                }
            }
        })
    }
}
