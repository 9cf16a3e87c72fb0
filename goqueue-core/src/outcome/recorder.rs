use std::{collections::HashSet, sync::Arc, time::Duration};

use foldhash::fast::RandomState;
use tokio::{
    sync::{Notify, mpsc},
    task::yield_now,
    time::{Instant, sleep, sleep_until},
};

use super::{JobRecord, Outcome, outcome_key};
use crate::{
    driver::{RecordWrite, Verdict, WriteOutcome},
    error::{Error, Result},
    retry::TransientBackoff,
    state::read,
    telemetry::JobOutcome,
    worker::{
        lease::running::{RunningJob, StopReason},
        run::decision::Decision,
        settle::{Run, Settlements, after_outcome},
        shared::Shared,
    },
};

/// How often a worker stores new progress, with one call for all of its jobs.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// How long a stopping worker tries to store outcomes, and the maximum pause between two tries. Together shorter than it
/// waits for its last settlements.
const LAST_TRIES: Duration = Duration::from_secs(3);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// The maximum number of outcomes to store with one call.
const MAX_GROUP: usize = 256;

/// How the executors reach the recorder.
#[derive(Debug)]
pub(crate) struct Outcomes {
    /// The final results of tracked jobs.
    pub(crate) settlements: Settlements,
    /// Notified when a job reports progress and the last one was stored.
    pub(crate) reported: Arc<Notify>,
}

/// Stores the outcomes of tracked jobs before they are settled, and their progress. So if this
/// worker is lost in between, the next one finds the outcome.
#[derive(Debug)]
pub(crate) struct Recorder(mpsc::Receiver<Run>);

impl Recorder {
    pub(crate) fn new() -> (Outcomes, Self) {
        let (settlements, receiver) = Settlements::channel(MAX_GROUP);
        let outcomes = Outcomes {
            settlements,
            reported: Arc::default(),
        };
        (outcomes, Self(receiver))
    }

    pub(crate) async fn run(mut self, shared: Arc<Shared>) {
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
                () = shared.outcomes.reported.notified(), if progress_due.is_none() => {
                    progress_due = Some(Instant::now() + PROGRESS_INTERVAL);
                }
                () = store_progress => {
                    progress_due = None;
                    record_progress(&shared).await;
                }
                count = self.0.recv_many(&mut group, MAX_GROUP) => {
                    if count == 0 {
                        return;
                    }
                    // Lets jobs that end at the same time share a call.
                    yield_now().await;
                    if !self.0.is_empty() {
                        self.0.recv_many(&mut group, MAX_GROUP).await;
                    }
                    while !group.is_empty() {
                        for run in record_all(&shared, take_distinct(&mut group)).await {
                            after_outcome(&shared, &run).send(run).await;
                        }
                    }
                }
            }
        }
    }
}

/// Takes one run of each job. A job that was enqueued twice may end twice, and no call may contain a key twice.
fn take_distinct(group: &mut Vec<Run>) -> Vec<Run> {
    let mut ids = HashSet::with_capacity_and_hasher(group.len(), RandomState::default());
    let copies = group
        .extract_if(.., |run| !ids.insert(run.running.lease().id))
        .collect();
    std::mem::replace(group, copies)
}

/// Stores new progress. If that fails, the next progress replaces it.
async fn record_progress(shared: &Shared) {
    let Some(store) = shared.queue.state_store() else {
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
                (WriteOutcome::Done, Some(tracked)) => tracked.stored(write),
                // An earlier write took effect although it seemed to fail, or another worker has the job.
                _ => drop(recorded_outcome(shared, job).await?),
            }
        }
        Ok::<_, Error>(())
    };
    if let Err(error) = shared.unless_hanging("store progress", write).await {
        tracing::debug!(%error, "failed to store progress");
    }
}

/// Stores outcomes for as long as it takes. If the worker stops before, the jobs are released.
async fn record_all(shared: &Shared, mut group: Vec<Run>) -> Vec<Run> {
    let mut recorded = Vec::with_capacity(group.len());
    let mut backoff = TransientBackoff::new();
    // Repeated as they are after an error, since the first try may have taken effect.
    let mut writes: Vec<_> = group.iter().filter_map(write_of).collect();
    while !writes.is_empty() {
        let outcomes = match shared.queue.state("tracked") {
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
        tracing::warn!(%error, jobs = group.len(), "failed to store outcomes; retrying");
        let stopped_for = shared.running.stopped_for();
        if stopped_for.is_some_and(|time| time >= LAST_TRIES) {
            let release = |one: &mut Run| one.decision.release_instead();
            group.iter_mut().for_each(release);
            break;
        }
        sleep(backoff.next_pause().min(LONGEST_PAUSE)).await;
    }
    recorded.append(&mut group);
    recorded
}

/// Moves the jobs whose outcomes are stored from `group` to `recorded`. If another worker has stored one, after this one
/// had lost the lease, the job keeps to that.
async fn keep_to_stored(
    shared: &Shared,
    group: &mut Vec<Run>,
    outcomes: Vec<WriteOutcome>,
    recorded: &mut Vec<Run>,
) -> Result<()> {
    let mut done = Ok(());
    for (mut run, outcome) in std::mem::take(group).into_iter().zip(outcomes) {
        if outcome == WriteOutcome::Conflict {
            match recorded_outcome(shared, &run.running).await {
                Ok(Some(outcome)) if !is_superseded(&outcome, &run.running) => {
                    run.decision = decision_of(outcome);
                }
                // It was only progress, or the outcome from before the job was requeued.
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
        recorded.push(run);
    }
    done
}

/// Returns the write of a job's outcome. The recorder only gets tracked jobs, which all have one.
fn write_of(run: &Run) -> Option<RecordWrite> {
    let running = &run.running;
    let outcome = outcome_of(&run.decision, running.attempt());
    Some(running.tracked()?.end(running.lease().id, outcome))
}

/// Returns whether a stored outcome is from before the job was requeued. Without a lease it can also be that of a later
/// delivery.
fn is_superseded(outcome: &Outcome, running: &RunningJob) -> bool {
    let has_lease = running.stop_reason() != Some(StopReason::LeaseLost)
        && Instant::now() < running.expires_at();
    has_lease && outcome.is_former(running.attempt())
}

/// Returns the stored outcome of a job.
async fn recorded_outcome(shared: &Shared, running: &RunningJob) -> Result<Option<Outcome>> {
    let Some(tracked) = running.tracked() else {
        return Ok(None);
    };
    let store = shared.queue.state("tracked")?;
    let record = read::<JobRecord>(store, &outcome_key(running.lease().id)).await?;
    if let (Some(member), Some(record)) = (running.member(), &record)
        && record.value.outcome == Some(Outcome::Done)
        && member.keeps_output()
    {
        // The worker that ran the job may have been lost before it gave the output to the workflow.
        member.output.lock().clone_from(&record.value.output);
    }
    Ok(tracked.found(record))
}

/// Returns the stored outcome as a decision, for a job that is about to run. If the job was requeued after it, removes
/// it, so that no later delivery keeps to it.
pub(crate) async fn final_decision(
    shared: &Shared,
    running: &RunningJob,
) -> Result<Option<Decision>> {
    let (Some(tracked), Some(outcome)) =
        (running.tracked(), recorded_outcome(shared, running).await?)
    else {
        return Ok(None);
    };
    if !outcome.is_former(running.attempt()) {
        tracked.keep_outcome();
        let decision = decision_of(outcome);
        tracing::info!(
            job = %running.lease().id, outcome = %decision.outcome,
            "job has already ended; not running it again"
        );
        return Ok(Some(decision));
    }
    let removal = tracked.start_over(running.lease().id);
    let store = shared.queue.state("tracked")?;
    let outcomes = store.write(vec![removal.clone()]).await?;
    if outcomes.first() == Some(&WriteOutcome::Done) {
        tracked.stored(&removal);
    }
    Ok(None)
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
