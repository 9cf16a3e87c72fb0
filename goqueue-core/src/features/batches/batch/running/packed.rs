//! The life of a packed job, which stands for its whole batch. `records/mod.rs` explains the terms.
//!
//! Its first delivery unpacks it. It then goes back to its queue and waits, as a parent does, until
//! the end of the batch wakes it (`end/wake.rs`). Its last delivery ends it as the batch has ended.
//! So all that works for a job works for the batch: its keys, its outcome, a parent or a schedule
//! that waits for it, and each way to cancel it.
//!
//! Every delivery decides by the head alone.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use futures_util::{FutureExt, StreamExt, future::BoxFuture, stream};
use tokio::sync::mpsc;

use super::member::{AT_ONCE, Batches};
use crate::{
    batch::{
        BatchId, BatchStart, BatchState,
        end::{find::SETTLED_WITHIN, wake::Caller},
        records::{
            head::{CALLBACKS, Head},
            ledger::Ledger,
            marks::Mark,
            pages::FIRST_ADDED,
        },
    },
    context::{Attachment, JobContext, RunningJob},
    dead_letter::DeadReason,
    ending::Cause,
    error::Result,
    job::{Envelope, JobId, QueueName, membership::Role, status::JobStatus},
    queue::poll_after,
    telemetry::JobOutcome,
    worker::{
        Counted, Decision, Onward, Run, Shared, Tries, ask_store,
        hooks::{Admission, AtEnd, BeforeRun, Check, Recorder, Refusal},
    },
};

/// The bounds of the time after which a job checks its batch although nothing has woken it. A
/// worker may be lost between the end of a batch and waking its job.
pub(super) const CHECKS: (Duration, Duration) =
    (Duration::from_secs(60), Duration::from_secs(24 * 3600));
/// The most jobs that wait for one batch with a key and are woken. Further ones poll.
const MAX_JOINED: usize = 100;
/// After this many milliseconds, the caller that has released jobs is taken to be lost.
const PUSHED_WITHIN: u64 = 10_000;

/// Marks the delivery of a packed job that has found its batch: its own, or the one with the same
/// key that it has joined.
#[derive(Debug)]
pub(crate) struct Unpacked {
    pub(crate) batch: BatchId,
    worker: Weak<Shared>,
}

impl Attachment for Unpacked {}

/// Runs the packed jobs of a worker, which need no handler.
pub(crate) struct PackedJobs(pub(crate) Arc<Batches>);

/// Runs a hook for packed jobs, which have no handler and would otherwise skip it.
pub(crate) struct IfPacked<H>(pub(crate) H);

impl<H: BeforeRun> BeforeRun for IfPacked<H> {
    fn check<'a>(&'a self, shared: &'a Shared, job: &'a JobContext) -> Option<Check<'a>> {
        if job.envelope().is_packed() {
            self.0.check(shared, job)
        } else {
            None
        }
    }
}

impl BeforeRun for PackedJobs {
    fn check<'a>(&'a self, shared: &'a Shared, job: &'a JobContext) -> Option<Check<'a>> {
        if !job.envelope().is_packed() {
            return None;
        }
        Some(Box::pin(ask_store(shared, job.running(), || self.run(job))))
    }
}

impl PackedJobs {
    /// Unpacks the job if that is still to do. Then lets it wait, or ends it.
    async fn run(&self, context: &JobContext) -> Result<Admission> {
        let undecodable = |error| Refusal::Decided(Decision::dead(DeadReason::Undecodable, error));
        let Some(id) = context.envelope().packed_id() else {
            return Ok(Err(undecodable("the batch or workflow has no id".into())));
        };

        let lease = context.running().lease();
        let place = (lease.queue.clone(), lease.id);
        let own = self.0.ledger(id);

        let (ledger, head, counted) = match own.head().await? {
            Some(head) if head.is_sealed => {
                let head = repair(&own, &head).await?;
                let head = own.pass_retry_on(head).await?;
                (own, head, Counted::Not)
            }
            found => {
                let start = match BatchStart::of(context.envelope(), &lease.queue) {
                    Ok(start) => start,
                    Err(error) => return Ok(Err(undecodable(error.to_string()))),
                };
                let (batch, head) = start.unpack(&own, found.is_some()).await?;

                if batch == id {
                    let priority = context.envelope().priority;
                    (own.queue)
                        .move_to_front(&lease.queue, priority, &first_jobs(id, &head))
                        .await;
                    (own, head, Counted::AsSuccess)
                } else {
                    let ledger = self.0.ledger(batch);
                    let head = ledger.pass_retry_on(head).await?;
                    let (head, counted) = join(&ledger, head, &place).await?;
                    (ledger, head, counted)
                }
            }
        };

        let decision = decide(&ledger, &head, context.envelope()).await?;
        let worker = Shared::of(context).as_ref().map(Arc::downgrade);
        let unpacked = Unpacked {
            batch: ledger.id,
            worker: worker.unwrap_or_default(),
        };
        context.running().attachments.add(Box::new(unpacked));
        Ok(Err(Refusal::OnBehalf(decision, counted)))
    }
}

/// Lets a packed job wait for its batch, or end like it.
async fn decide(ledger: &Ledger, head: &Head, job: &Envelope) -> Result<Decision> {
    let dead = match ledger.status_as_job(head).await? {
        JobStatus::Done => return Ok(Decision::succeeded()),
        JobStatus::Cancelled => return Ok(Decision::cancelled()),
        JobStatus::Dead { reason, error } => Decision::dead(reason, error),
        _ => return Ok(Decision::released_for(pause(ledger, head, job).await?)),
    };
    if !ledger.queue.can_look_up() {
        return Ok(dead.without_letter());
    }

    if ledger.goes_on(head).await? {
        return Ok(Decision::released_for(CHECKS.0));
    }
    if head.is_retried() {
        ledger.set_retry(None).await?;
    }

    // Without a caller, the dead letter to retry is that of the job which has failed.
    Ok(if Caller::of(job).is_some() {
        dead
    } else {
        dead.without_letter()
    })
}

/// Pushes what an earlier delivery may have left, if it was lost after it had sealed the head.
async fn repair(ledger: &Ledger, head: &Head) -> Result<Head> {
    let has_unpushed = head.dependents.0.contains(&Mark::Released);
    if head.state != BatchState::Running && !has_unpushed {
        return Ok(head.clone());
    }

    // A job that polls would often push a second copy of what another worker is just pushing.
    let repairs =
        ledger.queue.can_look_up() || ledger.now().await? > head.changed_at + PUSHED_WITHIN;
    let advanced = ledger.advance(repairs, |_| {}).await?;
    Ok(advanced.unwrap_or_else(|| head.clone()))
}

/// Returns the ids of the jobs that the unpacking has pushed.
fn first_jobs(batch: BatchId, head: &Head) -> Vec<JobId> {
    let members = (0..head.initial).chain(FIRST_ADDED..FIRST_ADDED + head.added);
    let queued = head.dependents.positions(Mark::Queued).into_iter();
    let dependents = queued.filter(|at| *at >= CALLBACKS).map(Role::Dependent);

    let roles = members.map(Role::Member).chain(dependents);
    roles.filter_map(|role| batch.job(role)).collect()
}

/// Lets a job wait for the batch that has its key. Returns the head after that.
async fn join(ledger: &Ledger, head: Head, job: &(QueueName, JobId)) -> Result<(Head, Counted)> {
    if head.awaited_by.contains(job) {
        return Ok((head, Counted::Not));
    }
    if head.state != BatchState::Running || head.awaited_by.len() >= MAX_JOINED {
        return Ok((head, Counted::AsSuccess));
    }

    let add = |head: &mut Head| _ = head.awaited_by.insert(job.clone());
    Ok((ledger.update_head(add).await?, Counted::AsSuccess))
}

/// Returns for how long a job waits for a running batch. The pauses grow with the time that it has
/// waited.
async fn pause(ledger: &Ledger, head: &Head, job: &Envelope) -> Result<Duration> {
    let now = ledger.roughly_now().await?;
    let since = head.created_at.max(job.first_due_at());
    let age = Duration::from_millis(now.saturating_sub(since));

    // A job that has moved is woken too, though the head has its former queue.
    let is_known = head.packed_jobs().iter().any(|(_, id)| *id == job.id);
    let pause = if is_known {
        ledger.queue.until_woken(age).min(age.max(CHECKS.0))
    } else {
        poll_after(age)
    };

    let longest = ledger.queue.capabilities().delay.max;
    Ok(pause.min(CHECKS.1).min(longest.unwrap_or(Duration::MAX)))
}

/// What is left to do for a batch when a job is settled.
#[derive(Clone, Copy, PartialEq)]
enum FollowUp {
    /// The packed job waits again. No one could wake it if the batch has ended while it ran.
    WakeIfEnded,
    /// This packed job has ended on a backend without lookups, and no longer needs the head.
    Leave(JobId),
    /// This packed job has died. A retry of its batch may have counted on it meanwhile.
    ReviveIfRetried(JobId),
}

impl FollowUp {
    fn of(run: &Run, can_wake: bool) -> Option<(Self, &Unpacked)> {
        let (job, outcome) = (&run.running, run.decision.outcome);
        let unpacked = job.attachments.get()?;

        // A retry that finds the job running waits `SETTLED_WITHIN` for its end, and then brings it
        // back. A run that has lasted longer may have outlasted that wait, and one in place is not seen.
        let is_unawaited = job.is_in_place() || job.started.elapsed() >= SETTLED_WITHIN;

        if can_wake && is_unawaited && matches!(outcome, JobOutcome::Dead(_)) {
            Some((Self::ReviveIfRetried(job.lease().id), unpacked))
        } else if can_wake {
            (outcome == JobOutcome::Released).then_some((Self::WakeIfEnded, unpacked))
        } else {
            (outcome.is_final()).then_some((Self::Leave(job.lease().id), unpacked))
        }
    }

    async fn run(self, ledger: &Ledger) -> Result<()> {
        if let Self::Leave(job) = self {
            let leave = |head: &mut Head| head.awaited_by.retain(|(_, id)| *id != job);
            return ledger.update_head(leave).await.map(drop);
        }
        if let Self::ReviveIfRetried(job) = self
            && !ledger.revive_if_retried(job).await?
        {
            return Ok(());
        }

        ledger.wake_if_ended().await
    }
}

impl AtEnd for PackedJobs {
    fn settled(&self, shared: &Shared, runs: &[Run]) {
        let can_wake = shared.queue.can_look_up();
        let mut all = Vec::from_iter(runs.iter().filter_map(|run| FollowUp::of(run, can_wake)));
        all.dedup_by_key(|(follow_up, awaited)| (*follow_up, awaited.batch));

        for (follow_up, awaited) in all {
            let Some(worker) = awaited.worker.upgrade() else {
                continue;
            };
            let ledger = self.0.ledger(awaited.batch);

            // A drain must not end before this has finished.
            shared.running.begin_follow_up();
            let task = async move {
                if let Err(error) = follow_up.run(&ledger).await {
                    tracing::debug!(%error, batch = %ledger.id, "failed to check the batch of a packed job");
                }
                worker.running.end_follow_up();
            };
            shared.tasks.spawn(task.boxed());
        }
    }
}

/// Cancels the batch of a packed job that a worker drops as cancelled. `end/removal.rs` does the same
/// for one that is removed from its queue.
impl Recorder for PackedJobs {
    fn wants(&self, job: &RunningJob, decision: &Decision) -> bool {
        decision.outcome == JobOutcome::Cancelled
            && job.attachments.get::<Unpacked>().is_none()
            && job.envelope().is_ok_and(|job| job.is_packed())
    }

    fn record<'a>(
        &'a self,
        shared: &'a Shared,
        mut runs: mpsc::Receiver<Run>,
        onward: Onward<'a>,
    ) -> BoxFuture<'a, ()> {
        let pass_on = move |mut run: Run| async move {
            self.cancel_or_release(shared, &mut run).await;
            onward.send(run).await;
        };

        let runs = stream::poll_fn(move |cx| runs.poll_recv(cx));
        Box::pin(runs.for_each_concurrent(AT_ONCE, pass_on))
    }
}

impl PackedJobs {
    async fn cancel_or_release(&self, shared: &Shared, run: &mut Run) {
        let Ok(job) = run.running.envelope() else {
            return;
        };
        let Some(ledger) = job.packed_id().map(|id| self.0.ledger(id)) else {
            return;
        };

        let queue = run.running.lease().queue.clone();
        let mut tries = Tries::new(shared, "cancel the batch of a cancelled job");
        while let Err(error) = ledger
            .cancel_packed(Some(&job), &queue, Cause::Cancelled)
            .await
            && let Some(pause) = tries.after(&error, [&mut *run])
        {
            pause.await;
        }
    }
}
