//! Collects what each run of a worker does, and stores the run before its job is settled.
//!
//! This is the first recorder. So a caller that has waited for a result or a batch finds the
//! finished jobs.

use std::sync::{Arc, OnceLock};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use serde::Serialize;
use tokio::{sync::mpsc, time::timeout};

use super::{
    log::{POLLED, SharedLog},
    run::{Details, Draft, storable},
    steps::stored_steps,
    trim::Trimmer,
    writer::{PATIENCE, RUNS_PER_CALL, Writer},
};
use crate::{
    codec::StoredValue,
    context::{Attachment, Interruption, JobContext, RunningJob},
    error::Result,
    journal::steps_of,
    queue::Queue,
    system::{now_millis, random_number},
    telemetry::JobOutcome,
    wait::summary::StepSummary,
    worker::{
        Decision, Mode, Onward, Run, Shared,
        hooks::{AtEnd, Background, BeforeRun, Check, Hooks, Recorder},
    },
};

/// What is known of one delivery.
#[derive(Debug, Default)]
struct Trace {
    started_at: OnceLock<u64>,
    log: SharedLog,
    output: Mutex<Option<StoredValue>>,
    added: OnceLock<Added>,
}

/// The run as it was passed to the writer.
#[derive(Debug)]
struct Added {
    number: u64,
    run: u64,
    outcome: JobOutcome,
    ended_at: u64,
}

impl Attachment for Trace {
    fn enter(&self) {
        self.started_at.get_or_init(now_millis);
        POLLED.with_borrow_mut(|logs| logs.push(Arc::clone(&self.log)));
    }

    fn leave(&self) {
        POLLED.with_borrow_mut(Vec::pop);
    }
}

impl JobContext {
    /// Keeps an output for the finished job. Ignores one that cannot be kept, since the job does
    /// not depend on it.
    pub(crate) fn keep_output(&self, output: &impl Serialize) {
        if let Some(trace) = self.running().attachments.get::<Trace>() {
            *trace.output.lock() =
                StoredValue::new(self.queue_handle().codecs(), "output", output).ok();
        }
    }
}

#[derive(Debug)]
pub(crate) struct FinishedJobs {
    queue: Queue,
    worker: String,
    writer: Writer,
    trimmer: Trimmer,
}

impl FinishedJobs {
    /// Adds the feature to the hooks of a worker, ahead of all others, if finished jobs are kept.
    pub(crate) fn add_to(hooks: &mut Hooks, queue: &Queue) -> Result<()> {
        let settings = &queue.config().finished;
        let Some(keep) = settings.keep else {
            return Ok(());
        };
        if !queue.has_finished_store() {
            return Err(queue.no_finished_store());
        }

        let host = gethostname::gethostname();
        let feature = Arc::new(Self {
            queue: queue.clone(),
            worker: format!("{}:{}", host.to_string_lossy(), std::process::id()),
            writer: Writer::default(),
            trimmer: Trimmer::new(keep, settings.max_jobs),
        });

        hooks.before_any_run.insert(0, feature.clone());
        hooks.at_end.insert(0, feature.clone());
        hooks.recorders.insert(0, feature.clone());
        hooks.background.push(feature);

        Ok(())
    }

    /// Passes a run to the writer and returns its number there, unless its handler was not called
    /// and the job goes on.
    fn add(&self, run: &Run, steps: Option<Vec<StepSummary>>) -> Option<u64> {
        let trace: &Trace = run.running.attachments.get_or_default();
        let running = &run.running;
        let outcome = run.decision.outcome;

        let is_called = running.interruption() != Some(Interruption::Uncalled);
        let started_at = trace.started_at.get().copied().filter(|_| is_called);
        if run.is_surplus() || (started_at.is_none() && !outcome.is_final()) {
            return None;
        }

        let (token, ended_at) = match trace.added.get() {
            Some(added) => (added.run, added.ended_at),
            None => (random_number(), now_millis()),
        };
        let (log, log_cut) = trace.log.lock().lines();
        let envelope = running.envelope().ok();

        let draft = Draft {
            id: running.lease().id,
            queue: &running.lease().queue,
            job: envelope.as_deref(),
            has_payload: true,
            outcome,
            ended_at,
            details: Details {
                run: token,
                attempt: Some(running.attempt()),
                worker: self.worker.clone(),
                started_at,
                error: run.decision.error.as_deref().map(storable),
                waits: matches!(outcome, JobOutcome::Snoozed(_)) && running.is_suspended(),
                steps: steps.unwrap_or_default(),
                log,
                log_cut,
                ..Details::default()
            },
            output: trace.output.lock().take(),
        };

        let number = self.writer.add(&self.queue, draft.into_run(&self.queue));
        trace.added.get_or_init(|| Added {
            number,
            run: token,
            outcome,
            ended_at,
        });

        Some(number)
    }

    /// Adds cancelled jobs once more if they have steps from earlier runs. Returns the last number
    /// of the writer.
    async fn add_stored_steps(&self, runs: &[Run]) -> Option<u64> {
        let lacks_steps = |run: &&Run| {
            run.decision.outcome == JobOutcome::Cancelled && steps_of(&run.running).is_none()
        };
        let runs = Vec::from_iter(runs.iter().filter(lacks_steps));
        let ids = Vec::from_iter(runs.iter().map(|run| run.running.lease().id));

        let mut steps = stored_steps(&self.queue, &ids).await;
        let add = |(run, id)| self.add(run, Some(steps.remove(&id)?));
        runs.into_iter().zip(ids).filter_map(add).max()
    }
}

fn added(job: &RunningJob) -> Option<&Added> {
    job.attachments.get::<Trace>()?.added.get()
}

impl BeforeRun for FinishedJobs {
    fn check<'a>(&'a self, _: &'a Shared, job: &'a JobContext) -> Option<Check<'a>> {
        job.running().attachments.get_or_default::<Trace>();
        None
    }

    fn sees_plain_jobs(&self) -> bool {
        true
    }
}

impl AtEnd for FinishedJobs {
    fn ended(&self, run: &Run) {
        let is_final = run.decision.outcome.is_final();
        self.add(run, is_final.then(|| steps_of(&run.running)).flatten());
    }

    /// Adds the runs that passed no recorder, and those to which a later recorder has given another
    /// end.
    fn settled(&self, _: &Shared, runs: &[Run]) {
        for run in runs {
            let outcome = run.decision.outcome;
            if added(&run.running)
                .is_none_or(|added| outcome.is_final() && added.outcome != outcome)
            {
                self.ended(run);
            }
        }
    }
}

impl Recorder for FinishedJobs {
    fn wants(&self, job: &RunningJob, _: &Decision) -> bool {
        added(job).is_some()
    }

    fn record<'a>(
        &'a self,
        _: &'a Shared,
        mut runs: mpsc::Receiver<Run>,
        onward: Onward<'a>,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let mut group = Vec::new();
            while runs.recv_many(&mut group, RUNS_PER_CALL).await > 0 {
                let with_steps = self.add_stored_steps(&group).await;
                let numbers = group
                    .iter()
                    .filter_map(|run| Some(added(&run.running)?.number));
                let last = numbers.chain(with_steps).max().unwrap_or_default();
                self.writer.wait_for(last).await;

                for run in group.drain(..) {
                    onward.send(run).await;
                }
            }
        })
    }
}

impl Background for FinishedJobs {
    fn run<'a>(&'a self, shared: &'a Shared, mode: Mode) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            tokio::join!(
                biased;
                self.writer.run(shared, |runs| self.trimmer.note_stored(runs)),
                shared.until_settled(self.trimmer.run(shared)),
            );

            // A program that only drains may never run for a minute.
            if matches!(mode, Mode::Drain) {
                let last = timeout(PATIENCE, self.trimmer.trim(&shared.patient));
                shared.unless_aborted(last).await;
            }
        })
    }
}
