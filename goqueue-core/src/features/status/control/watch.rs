//! Applies pauses and cancellations in a worker.
//!
//! They are read with the worker's poll, and once more before a job fails or is dropped as
//! cancelled. So a job that was cancelled a moment ago is neither retried nor dead-lettered, and
//! one that was requeued a moment ago runs.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{
    Cancellations, cancellations_key, is_requeued, pause_key,
    review::{self, Returned},
};
use crate::{
    context::{Interruption, JobContext, RunningJob},
    driver::{Record, RecordKey},
    ending::repair::finish_due,
    error::{Result, capability},
    job::{Envelope, JobId, QueueName},
    store::Versioned,
    worker::{
        Decision, Mode, Run, Shared,
        hooks::{
            Admission, AtEnd, Attention, Background, BeforeClaim, BeforeRun, Check, Refusal, Watch,
        },
    },
};

pub(super) type Lists = BTreeMap<QueueName, Cancellations>;

/// The paused queues and the cancelled jobs of a worker's queues, as it last read them.
#[derive(Debug, Default)]
pub(crate) struct Controls {
    state: Mutex<State>,
    /// Whether a queue is paused or a job cancelled. Usually not, which saves the lock.
    is_active: AtomicBool,
    pub(super) returned: Returned,
}

#[derive(Debug, Default)]
struct State {
    /// The versions of the records.
    versions: Vec<Option<u64>>,
    /// When their read began.
    asked: Option<Instant>,
    paused: Vec<QueueName>,
    cancelled: Arc<Lists>,
    /// The lists for which the running jobs were last checked.
    applied: Arc<Lists>,
    /// The queues whose stored lists lack aliases, since a program without the job types has
    /// written them.
    incomplete: Vec<QueueName>,
    /// Held while any job may be paused or cancelled. It makes the worker call the hooks for every
    /// job. Otherwise a job that uses no feature would skip them, and run although it is cancelled.
    /// Test: `a_job_whose_claim_outlasts_the_start_of_a_pause_waits_for_its_end`.
    attention: Option<Attention>,
}

impl BeforeClaim for Controls {
    fn serves(&self, queue: &QueueName) -> bool {
        !(self.is_active.load(Ordering::Acquire) && self.state.lock().paused.contains(queue))
    }
}

impl BeforeRun for Controls {
    fn check<'a>(&'a self, shared: &'a Shared, job: &'a JobContext) -> Option<Check<'a>> {
        let is_affected = self.is_active.load(Ordering::Acquire)
            && (self.may_be_cancelled(job.running()) || !self.serves(&job.running().lease().queue));
        if is_affected {
            Some(Box::pin(self.admit(shared, job)))
        } else {
            None
        }
    }
}

impl AtEnd for Controls {
    /// Reads the cancellations again, which stops the job if it is cancelled. A handler may fail
    /// its last attempt just after a cancellation, and before the next poll. The job would then
    /// become a dead letter, although its caller was told that it is stopping.
    /// Test: `a_job_that_fails_after_its_cancellation_is_cancelled`.
    fn failed<'a>(&'a self, shared: &'a Shared, job: &'a RunningJob) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            // A run that is suspended, for example in `cx.sleep`, has not failed. It saves this
            // read, since `review.rs` checks the job when it is back in its queue.
            if !job.is_suspended() {
                shared.read_again(job).await;
            }
        })
    }

    fn settled(&self, _: &Shared, runs: &[Run]) {
        runs.iter().for_each(|run| self.returned.add(run));
    }
}

impl Background for Controls {
    fn run<'a>(&'a self, shared: &'a Shared, _: Mode) -> BoxFuture<'a, ()> {
        Box::pin(shared.until_settled(review::run(shared, self)))
    }

    fn before_drain<'a>(&'a self, shared: &'a Shared) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move { finish_due(&shared.patient).await.map(drop) })
    }
}

impl Watch for Controls {
    fn keys(&self, shared: &Shared) -> Vec<RecordKey> {
        let keys = |(queue, _): &(QueueName, u32)| [pause_key(queue), cancellations_key(queue)];
        shared.settings.queues.iter().flat_map(keys).collect()
    }

    fn update(&self, shared: &Shared, _: &[RecordKey], records: &[Option<Record>], asked: Instant) {
        let versions = Vec::from_iter(records.iter().map(|one| Some(one.as_ref()?.version)));
        let mut state = self.state.lock();
        state.asked = Some(asked);
        if state.versions == versions {
            return;
        }
        state.versions = versions;

        let mut paused = Vec::new();
        let mut cancelled = Lists::new();
        for ((queue, _), [pause, list]) in shared.settings.queues.iter().zip(records.as_chunks().0)
        {
            if pause.is_some() {
                paused.push(queue.clone());
            }
            let decode = |list| Versioned::decode_or_warn(&cancellations_key(queue), list);
            if let Some(list) = list.as_ref().and_then(decode) {
                cancelled.insert(queue.clone(), list.value);
            }
        }
        cancelled.retain(|_, list| !list.is_empty());

        state.incomplete.clear();
        for (queue, list) in &mut cancelled {
            if list.cover_aliases() {
                state.incomplete.push(queue.clone());
            }
        }

        let is_active = !paused.is_empty() || cancelled.values().any(Cancellations::cancels_any);
        self.is_active.store(is_active, Ordering::Release);
        state.attention = is_active.then(|| Attention::new(shared));
        state.cancelled = Arc::new(cancelled);

        if state.paused != paused {
            tracing::info!(?paused, before = ?state.paused, "paused queues changed");
            state.paused = paused;
            // A claim that is waiting for jobs still has the old set of queues. It would take the
            // jobs of a paused queue, and none of a resumed one.
            shared.interrupt_claim();
        }
    }

    /// Stops the running jobs that are cancelled, and the runs that are to fail.
    fn follow_up<'a>(&'a self, shared: &'a Shared) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let lists = self.lists();
            if Arc::ptr_eq(&lists, &self.state.lock().applied) {
                return Ok(());
            }

            let mut listed = shared.running.matching(|job| {
                lists.contains_key(&job.lease().queue) && job.interruption().is_none()
            });
            listed.retain(|job| self.may_be_cancelled(job));
            if !listed.is_empty() {
                // The list may be older than a job: while the reply was on its way, an operator may
                // have requeued the job, and this worker reserved it. A second read is newer than
                // all jobs in `listed`.
                shared.read_watched().await?;
            }

            let stop = async |job: Arc<RunningJob>| {
                if self.is_cancelled(shared, &job).await? {
                    tracing::info!(job = %job.lease().id, queue = %job.lease().queue, "cancelling running job");
                    job.stop(Interruption::Cancelled);
                }
                Result::<()>::Ok(())
            };
            let stopped = join_all(listed.into_iter().map(stop)).await;
            stopped.into_iter().collect::<Result<()>>()?;

            super::stop::apply(shared, &lists).await?;
            self.store_aliases(shared).await?;
            // Set last, so that the next poll repeats all of this after an error.
            self.state.lock().applied = lists;

            Ok(())
        })
    }
}

impl Controls {
    pub(super) fn lists(&self) -> Arc<Lists> {
        Arc::clone(&self.state.lock().cancelled)
    }

    /// Adds the aliases of cancelled names to the stored lists. The command `goqueue` knows no job
    /// types, so it stores only the name that it was given. Other programs that do not know the
    /// alias would then go on treating its jobs as live.
    async fn store_aliases(&self, shared: &Shared) -> Result<()> {
        let incomplete = self.state.lock().incomplete.clone();
        for queue in incomplete {
            let cover = |list: &mut Cancellations| Ok(list.cover_aliases());
            let store = shared.queue.store(capability::CANCEL)?;
            store.edit(cancellations_key(&queue), cover).await?;
        }
        Ok(())
    }

    /// Refuses a job that is cancelled, or whose queue is paused.
    async fn admit(&self, shared: &Shared, context: &JobContext) -> Admission {
        let job = context.running();
        if self.may_be_cancelled(job) {
            // The worker's list may be a second old, and the job a dead letter that was requeued
            // since. Dropping it cannot be undone, so only a read that began after the claim decides.
            // One such read serves all jobs of that claim.
            // Test: `a_requeued_dead_letter_is_no_longer_cancelled`.
            let is_current = self.state.lock().asked > Some(job.started);
            let is_cancelled = if is_current || shared.read_again(job).await {
                self.is_cancelled(shared, job).await.ok()
            } else if job.interruption() == Some(Interruption::Cancelled) {
                // That read has itself stopped the job in `follow_up`, which ends the wait for it.
                Some(true)
            } else {
                None
            };

            // Without an answer, the job may neither run nor be dropped.
            let Some(is_cancelled) = is_cancelled else {
                return Err(Refusal::Later(shared.without_store()));
            };
            if is_cancelled {
                tracing::info!(job = %context.id(), name = context.name(), "job was cancelled; not running it");
                return Err(Refusal::Decided(Decision::cancelled()));
            }
        }

        // The pause may have begun while the claim of this job was on its way.
        // Test: `a_job_whose_claim_outlasts_the_start_of_a_pause_waits_for_its_end`.
        let is_end_of_batch = job.is_in_place() && context.envelope().is_packed();
        if !self.serves(&job.lease().queue) && !is_end_of_batch {
            return Err(Refusal::Later(Duration::ZERO));
        }

        Ok(())
    }

    /// Returns whether the list that was last read has the id or the name of a job. This makes no
    /// call, so it cannot tell whether the job has been requeued since its cancellation.
    fn may_be_cancelled(&self, job: &RunningJob) -> bool {
        self.lists().get(&job.lease().queue).is_some_and(|list| {
            list.has_job(job.lease().id)
                || (list.has_names()
                    && job.envelope().is_ok_and(|job| list.by_name(&job).is_some()))
        })
    }

    /// Returns whether a job is cancelled, by a list that was read after the job was reserved.
    async fn is_cancelled(&self, shared: &Shared, job: &RunningJob) -> Result<bool> {
        let lease = job.lease();
        let envelope = job.envelope().ok();
        self.list_cancels(shared, &lease.queue, lease.id, envelope.as_deref())
            .await
    }

    /// Returns whether the list that was last read cancels a job. An undecodable job has no
    /// envelope.
    pub(super) async fn list_cancels(
        &self,
        shared: &Shared,
        queue: &QueueName,
        id: JobId,
        envelope: Option<&Envelope>,
    ) -> Result<bool> {
        let lists = self.lists();
        let Some(list) = lists.get(queue) else {
            return Ok(false);
        };
        if list.has_job(id) {
            return Ok(true);
        }

        match envelope.and_then(|job| list.by_name(job)) {
            Some(at) if list.has_requeued => {
                Ok(!is_requeued(shared.patient.store(capability::CANCEL)?, id, at).await?)
            }
            at => Ok(at.is_some()),
        }
    }
}
