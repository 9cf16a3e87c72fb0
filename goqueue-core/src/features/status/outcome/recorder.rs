//! Stores the outcomes and the progress of tracked jobs.
//!
//! An outcome is stored before its job leaves the queue, and a worker that gets a tracked job looks
//! for one first. So a job does not run again if its worker is lost between the two steps.
//! `tests/runtime/outcome_model.rs` tries all orders of them.

use std::{collections::HashSet, sync::Arc, time::Duration};

use foldhash::fast::RandomState;
use futures_util::future::BoxFuture;
use tokio::{
    sync::{Notify, mpsc},
    time::{Instant, sleep_until},
};

use super::{JobRecord, Outcome, Tracked, outcome_key};
use crate::{
    batch::running::packed::Unpacked,
    codec::Codecs,
    context::{Attachment, Interruption, JobContext, RunningJob},
    driver::{RecordWrite, Verdict},
    error::{Error, Result, capability},
    job::Envelope,
    store::Versioned,
    telemetry::JobOutcome,
    worker::{
        Decision, Onward, Run, Shared, Tries, add_simultaneous, ask_store,
        hooks::{Admission, BeforeRun, Check, Recorder, Refusal},
    },
};

/// How often a worker stores new progress, with one call for all of its jobs.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of outcomes to store with one call.
const MAX_GROUP: usize = 256;

impl Attachment for Tracked {}

impl RunningJob {
    /// Returns what to report about the job. `None` if nothing is kept.
    pub(super) fn tracked(&self) -> Option<&Tracked> {
        self.attachments.get()
    }
}

/// Follows the tracked jobs of a worker.
#[derive(Debug, Default)]
pub(crate) struct Outcomes {
    /// Notified when a job reports progress and its previous progress was stored.
    reported: Arc<Notify>,
}

impl Outcomes {
    /// Stores the outcome of this delivery for this long, unless the job is tracked already.
    pub(crate) fn track(
        &self,
        running: &RunningJob,
        job: &Envelope,
        keep: Duration,
        codecs: &Codecs,
    ) {
        if running.tracked().is_some() {
            return;
        }

        let tracked = Tracked::new(
            &job.name,
            &job.tags,
            running.lease().queue.clone(),
            keep,
            Arc::clone(&self.reported),
            codecs.clone(),
        );
        running.attachments.add(Box::new(tracked));
    }
}

impl BeforeRun for Outcomes {
    fn check<'a>(&'a self, shared: &'a Shared, job: &'a JobContext) -> Option<Check<'a>> {
        // If this worker is lost before it acknowledges the job, the next one has to find the
        // outcome. It only gets the job once the lease has expired.
        let keep = job.envelope().tracked_for?.max(shared.settings.lease * 2);
        self.track(job.running(), job.envelope(), keep, shared.queue.codecs());
        None
    }
}

/// Keeps a job from running if it has an outcome. Its last worker may have been lost after storing
/// it, or it was enqueued twice.
pub(crate) struct StoredOutcomes;

impl BeforeRun for StoredOutcomes {
    fn check<'a>(&'a self, shared: &'a Shared, job: &'a JobContext) -> Option<Check<'a>> {
        let running = job.running();
        let tracked = running.tracked()?;
        Some(Box::pin(ask_store(shared, running, || {
            admit(shared, running, tracked)
        })))
    }
}

impl Recorder for Outcomes {
    fn wants(&self, job: &RunningJob, decision: &Decision) -> bool {
        decision.outcome.is_final()
            && job
                .tracked()
                .is_some_and(|tracked| !tracked.keeps_outcome())
    }

    fn record<'a>(
        &'a self,
        shared: &'a Shared,
        mut runs: mpsc::Receiver<Run>,
        onward: Onward<'a>,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let mut group = Vec::new();
            let mut progress_due = None;

            loop {
                let store_progress = async {
                    match progress_due {
                        Some(due) => sleep_until(due).await,
                        None => std::future::pending().await,
                    }
                };

                tokio::select! {
                    biased;
                    () = self.reported.notified(), if progress_due.is_none() => {
                        progress_due = Some(Instant::now() + PROGRESS_INTERVAL);
                    }
                    () = store_progress => {
                        progress_due = None;
                        record_progress(shared).await;
                    }
                    count = runs.recv_many(&mut group, MAX_GROUP) => {
                        if count == 0 {
                            return;
                        }
                        add_simultaneous(&mut runs, &mut group, MAX_GROUP).await;
                        while !group.is_empty() {
                            for run in record_all(shared, take_distinct(&mut group)).await {
                                onward.send(run).await;
                            }
                        }
                    }
                }
            }
        })
    }
}

/// Takes one run of each job. A job that was enqueued twice may end twice, and no call may contain
/// a key twice.
fn take_distinct(group: &mut Vec<Run>) -> Vec<Run> {
    let mut ids = HashSet::with_capacity_and_hasher(group.len(), RandomState::default());
    let copies = group
        .extract_if(.., |run| !ids.insert(run.running.lease().id))
        .collect();
    std::mem::replace(group, copies)
}

/// Stores new progress. If that fails, the next progress replaces it.
async fn record_progress(shared: &Shared) {
    let Some(store) = shared.patient.optional_store() else {
        return;
    };

    let jobs = shared.running.matching(|job| job.tracked().is_some());
    let mut ids = HashSet::new();
    let progress = |job: Arc<RunningJob>| {
        let write = job.tracked()?.take_progress(job.lease().id)?;
        ids.insert(job.lease().id).then_some((job, write))
    };
    let (jobs, writes): (Vec<_>, Vec<_>) = jobs.into_iter().filter_map(progress).unzip();
    if writes.is_empty() {
        return;
    }

    let write = async {
        let outcomes = store.write(writes.clone()).await?;
        for ((job, write), outcome) in jobs.iter().zip(&writes).zip(outcomes) {
            match (outcome, job.tracked()) {
                (true, Some(tracked)) => tracked.stored(write),
                // An earlier write took effect although it seemed to fail, or another worker has
                // the job.
                _ => drop(recorded_outcome(shared, job).await?),
            }
        }
        Ok::<_, Error>(())
    };
    if let Err(error) = store.within("store progress", write).await {
        tracing::debug!(%error, "failed to store progress");
    }
}

/// Stores the progress of a job that goes back to its queue for this long. Errors are ignored,
/// since the next run stores it too.
pub(super) async fn keep_progress(shared: &Shared, job: &RunningJob, delay: Duration) {
    let (Some(tracked), Some(store)) = (job.tracked(), shared.queue.optional_store()) else {
        return;
    };
    if shared.is_store_away() {
        return;
    }

    let id = job.lease().id;
    let will_replay = job.will_replay();

    let keep = async {
        // Once more after a conflict, since the progress of all jobs may have been stored at the
        // same time.
        for _ in 0..2 {
            let Some(write) = tracked.keep_progress(id, delay, will_replay) else {
                break;
            };
            if store.write_shared(vec![write.clone()]).await? == [true] {
                tracked.stored(&write);
                shared.queue.announce(&outcome_key(id));
                break;
            }

            recorded_outcome(shared, job).await?;
        }
        Ok::<_, Error>(())
    };

    if let Err(error) = keep.await {
        tracing::debug!(%error, job = %id, "failed to store progress");
    }
}

/// Stores outcomes for as long as it takes. If the worker stops before, the jobs are released.
async fn record_all(shared: &Shared, mut group: Vec<Run>) -> Vec<Run> {
    let mut recorded = Vec::with_capacity(group.len());
    let mut tries = Tries::new(shared, "store outcomes");

    // The writes are repeated unchanged after an error, since the first try may have taken effect.
    let mut writes: Vec<_> = group.iter().filter_map(write_of).collect();
    while !writes.is_empty() {
        let outcomes = match shared.patient.store(capability::TRACKED) {
            Ok(store) => store.write(writes.clone()).await,
            Err(error) => Err(error),
        };
        let error = match outcomes {
            Ok(outcomes) => {
                let done = keep_to_stored(shared, &mut group, outcomes, &mut recorded).await;
                writes = group.iter().filter_map(write_of).collect();
                done.err()
            }
            Err(error) => Some(error),
        };

        let Some(error) = error else { continue };
        let Some(pause) = tries.after(&error, &mut group) else {
            break;
        };
        pause.await;
    }

    recorded.append(&mut group);
    recorded
}

/// Moves the jobs whose outcomes are stored from `group` to `recorded`. If another worker has
/// stored an outcome after this worker lost the lease, the job adopts that outcome.
async fn keep_to_stored(
    shared: &Shared,
    group: &mut Vec<Run>,
    outcomes: Vec<bool>,
    recorded: &mut Vec<Run>,
) -> Result<()> {
    let mut done = Ok(());
    for (mut run, is_stored) in std::mem::take(group).into_iter().zip(outcomes) {
        if !is_stored {
            match recorded_outcome(shared, &run.running).await {
                Ok(Some(outcome)) if !is_superseded(&outcome, &run.running) => {
                    run.decision = decision_of(outcome);
                }
                // The conflicting record had only progress, or the outcome from before the job was
                // requeued.
                Ok(_) => {
                    group.push(run);
                    continue;
                }
                Err(error) if error.is_transient() => {
                    group.push(run);
                    done = Err(error);
                    continue;
                }
                Err(error) => tracing::warn!(
                    %error, job = %run.running.lease().id,
                    "failed to read the stored outcome; settling the job without it"
                ),
            }
        }

        shared.queue.announce(&outcome_key(run.running.lease().id));
        recorded.push(run);
    }

    done
}

/// Returns the write of a job's outcome. The recorder only gets tracked jobs, which all have one.
fn write_of(run: &Run) -> Option<RecordWrite> {
    let running = &run.running;
    let outcome = outcome_of(&run.decision, running.attempt());
    if let Some(awaited @ Unpacked { .. }) = running.attachments.get() {
        running.tracked()?.started_batch(awaited.batch);
    }
    Some(running.tracked()?.end(running.lease().id, outcome))
}

/// Returns whether a stored outcome is from before the job was requeued. Without a lease it can
/// also be that of a later delivery.
fn is_superseded(outcome: &Outcome, running: &RunningJob) -> bool {
    let has_lease = running.interruption() != Some(Interruption::LeaseLost)
        && Instant::now() < running.expires_at();
    has_lease && outcome.is_former(running.attempt())
}

/// Returns the stored outcome of a job. Also gives `Tracked` the record that its next conditional
/// write expects, so callers use this after a conflict.
async fn recorded_outcome(shared: &Shared, running: &RunningJob) -> Result<Option<Outcome>> {
    let Some(tracked) = running.tracked() else {
        return Ok(None);
    };

    let store = shared.patient.store(capability::TRACKED)?;
    let key = outcome_key(running.lease().id);
    let record = match store.read_all_shared(vec![key.clone()]).await {
        // A shared read first waits for the one in progress. On a slow backend, the two together
        // exceed the deadline.
        Err(Error::Timeout { .. }) => store.read_one(&key).await?,
        records => records?.pop().flatten(),
    };
    let record = record
        .map(|record| Versioned::<JobRecord>::decode(&key, &record))
        .transpose()?;

    if let Some(record) = &record
        && record.value.outcome == Some(Outcome::Done)
    {
        // The worker that ran the job may have been lost before it passed the output on.
        running
            .attachments
            .set_output(record.value.output().as_ref());
    }

    Ok(tracked.found(record))
}

/// Ends a job that has a stored outcome. If the job was requeued since, removes the outcome
/// instead, so that no later delivery adopts it.
async fn admit(shared: &Shared, running: &RunningJob, tracked: &Tracked) -> Result<Admission> {
    let Some(outcome) = recorded_outcome(shared, running).await? else {
        return Ok(Ok(()));
    };

    if !outcome.is_former(running.attempt()) {
        tracked.keep_outcome();
        let decision = decision_of(outcome);
        tracing::info!(
            job = %running.lease().id, outcome = %decision.outcome,
            "job has already ended; not running it again"
        );
        return Ok(Err(Refusal::Decided(decision)));
    }

    let removal = tracked.start_over(running.lease().id);
    let store = shared.patient.store(capability::TRACKED)?;
    if store.write_one(removal.clone()).await? {
        tracked.stored(&removal);
    }

    Ok(Ok(()))
}

fn outcome_of(decision: &Decision, attempt: u32) -> Outcome {
    let error = || decision.error.clone().unwrap_or_default();
    match decision.outcome {
        JobOutcome::Discarded => Outcome::Discarded { reason: error() },
        JobOutcome::Cancelled => Outcome::Cancelled,
        JobOutcome::Dead(reason) => Outcome::Dead {
            reason,
            error: error(),
            attempt,
        },
        _ => Outcome::Done,
    }
}

fn decision_of(outcome: Outcome) -> Decision {
    let ack = |outcome, error| Decision {
        verdict: Verdict::Ack,
        outcome,
        error,
    };

    match outcome {
        Outcome::Done => Decision::succeeded(),
        Outcome::Cancelled => ack(JobOutcome::Cancelled, None),
        Outcome::Discarded { reason } => ack(JobOutcome::Discarded, Some(reason)),
        Outcome::Dead { reason, error, .. } => Decision::dead(reason, error),
    }
}
