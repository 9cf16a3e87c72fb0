//! Ends a cancelled job when a new job needs its unique key.
//!
//! A job that is cancelled by name or with its batch stays in its queue until a worker removes it,
//! and a running one until it has stopped. Until then it is the *holder* of its unique key. Without
//! this file, the second call here would be dropped as a duplicate, and no job would run:
//!
//! ```text
//! queue.cancel_named("default", "report").await?;
//! queue.enqueue(Report).unique_key("daily").await?;
//! ```
//!
//! Test: `a_new_job_takes_the_key_of_one_that_is_cancelled_by_name_at_once`.
//!
//! A single enqueue checks for that only when it meets a duplicate, and then pushes again. A push
//! of many jobs checks beforehand. If its first job were pushed again afterwards, that job would
//! come behind the later ones with the same ordering key.
//! Test: `a_job_that_takes_a_cancelled_key_keeps_its_place_among_many`.
//!
//! Taking only the key away would not do: a worker that has not read the cancellation yet could
//! start the job beside the new one.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter, slice,
    sync::Arc,
    time::Duration,
};

use futures_util::{StreamExt, TryStreamExt, future::BoxFuture, stream};
use tokio::time::{Instant, sleep, timeout};

use super::{Cancellations, cancellations_key, is_requeued};
use crate::{
    batch::{
        BatchId,
        end::removal::member_in,
        records::{head::Head, ledger::Ledger},
    },
    driver::{Feature, JobInfo, JobState, NewJob, PushOutcome, Removal},
    ending::{Cause, Ties},
    error::{Error, Result, capability},
    job::{Envelope, JobId, QueueName},
    queue::{EXPIRES_AT, Queue, hurry::Change},
    store::decode,
};

/// How long an enqueue waits for the cancellations. An enqueue has to succeed even if the state
/// store is unreachable.
/// Test: `a_duplicate_waits_only_a_second_for_the_cancellations`.
const PATIENCE: Duration = Duration::from_secs(1);
/// For how long after a cancellation by name the check is made, in milliseconds. Workers have
/// removed the jobs by then.
const RECENT: u64 = 3_600_000;
/// The number of keys that are checked at the same time.
const AT_ONCE: usize = 16;
/// How long an enqueue waits for a worker to drop a cancelled job, and the pause between two
/// checks.
const STOPPING: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(100);

/// A new job that the backend has dropped, since `holder` has its unique key.
struct Duplicate {
    /// Its index among the jobs of the push.
    position: usize,
    holder: JobId,
    job: NewJob,
}

/// What the state store says about the cancelled jobs of a queue.
#[derive(Default)]
struct Known {
    list: Cancellations,
    has_recent_names: bool,
    /// The heads of the cancelled batches that were asked for.
    batches: Vec<(BatchId, Head)>,
    /// Whether to look for expired holders too. A new job with a deadline suggests that the holder of
    /// its key has one.
    minds_deadlines: bool,
}

impl Known {
    /// Returns whether the holder of a key may be one that will never run.
    fn may_end(&self, id: JobId) -> bool {
        self.has_recent_names || self.minds_deadlines || self.cause_of(id).is_some()
    }

    /// Returns why a job is cancelled, if its id is enough to tell.
    fn cause_of(&self, id: JobId) -> Option<Cause> {
        if self.list.has_job(id) {
            return Some(Cause::Cancelled);
        }
        let (batch, role) = BatchId::of_job(id)?;
        let (_, head) = self.batches.iter().find(|(other, _)| *other == batch)?;
        head.cancels(role).then_some(Cause::BatchCancelled)
    }
}

/// Returns the change that a pushed job stands for, and the job that waits for it.
fn change(job: &NewJob, outcome: &PushOutcome) -> Option<(Change, JobId)> {
    match outcome {
        PushOutcome::Stored => Some((Change::of(job)?, job.id)),
        PushOutcome::Duplicate(holder) => Some((Change::of(job)?, *holder)),
        PushOutcome::Refused(_) => None,
    }
}

impl Queue {
    /// Stores jobs as [`Driver::push`](crate::driver::Driver::push) does, after it has ended those
    /// holders of their keys that are cancelled by id or by name.
    async fn push_past_listed(&self, jobs: Vec<NewJob>) -> Result<Vec<PushOutcome>> {
        let with_keys = || jobs.iter().filter(|job| job.unique.is_some());
        for queue in BTreeSet::from_iter(with_keys().map(|job| &job.queue)) {
            let known = self.cancellations(queue, &[]).await;
            if known.has_recent_names || known.list.has_jobs() {
                let own = with_keys().filter(|job| job.queue == *queue);
                let keys = Vec::from_iter(BTreeSet::from_iter(own.filter_map(key_of)));
                self.end_holders(&known, queue, keys).await?;
            }
        }

        self.push_jobs(jobs).await
    }

    /// Stores jobs as [`Driver::push`](crate::driver::Driver::push) does. No new job is dropped as
    /// the duplicate of a cancelled job, provided that the cancelled job stops in time.
    pub(crate) async fn push_past_cancelled(
        &self,
        mut jobs: Vec<NewJob>,
    ) -> Result<Vec<PushOutcome>> {
        self.adopt_former_keys(&mut jobs).await;

        let with_keys = jobs.iter().enumerate();
        let with_keys = with_keys.filter(|(_, job)| job.unique.is_some());
        let with_keys = Vec::from_iter(with_keys.map(|(at, job)| (at, job.clone())));
        let mut outcomes = self.push_past_listed(jobs).await?;

        let changes = with_keys
            .iter()
            .filter_map(|(at, job)| change(job, outcomes.get(*at)?));
        self.hurry_retries(changes.collect(), false);

        // Whether a holder belongs to a cancelled batch can only be checked now: the push has
        // returned its id, which names the batch.
        // Test: `a_running_job_can_be_started_again_right_after_any_cancellation`.
        let mut duplicates = BTreeMap::<_, Vec<_>>::new();
        for (at, job) in with_keys {
            if let Some(&PushOutcome::Duplicate(holder)) = outcomes.get(at)
                && (may_yield_for_batch(holder, &job) || self.minds_deadline_of(&job))
            {
                let of_queue = duplicates.entry(job.queue.clone()).or_default();
                of_queue.push(Duplicate {
                    position: at,
                    holder,
                    job,
                });
            }
        }

        for (queue, mut again) in duplicates {
            let holders = Vec::from_iter(again.iter().map(|one| one.holder));
            let mut known = self.cancellations(&queue, &holders).await;
            again.retain(|one| {
                let has_deadline = self.minds_deadline_of(&one.job);
                known.minds_deadlines |= has_deadline;
                has_deadline || known.cause_of(one.holder) == Some(Cause::BatchCancelled)
            });
            if again.is_empty() {
                continue;
            }

            let jobs = Vec::from_iter(again.iter().map(|one| one.job.clone()));
            let keys = Vec::from_iter(BTreeSet::from_iter(
                again.iter().filter_map(|one| key_of(&one.job)),
            ));
            let pushed = match self.end_holders(&known, &queue, keys).await {
                Ok(()) => self.push_jobs(jobs).await,
                Err(error) => Err(error),
            };

            // The other jobs are stored already. If the whole call failed, the caller would enqueue
            // them again. So only these jobs get the error.
            // Test: `a_failed_second_push_does_not_hide_the_jobs_that_the_first_has_stored`.
            let pushed = pushed.unwrap_or_else(|error| {
                let refusal = |error| PushOutcome::Refused(Error::Batch(error));
                Vec::from_iter(iter::repeat_n(Arc::new(error), again.len()).map(refusal))
            });
            for (duplicate, outcome) in again.iter().zip(pushed) {
                outcomes[duplicate.position] = outcome;
            }
        }

        Ok(outcomes)
    }

    /// Like `push_past_cancelled`, for one job with a unique key.
    pub(crate) async fn push_one_past_cancelled(&self, mut job: NewJob) -> Result<PushOutcome> {
        self.adopt_former_keys(slice::from_mut(&mut job)).await;

        let outcome = self.push_job(job.clone()).await?;
        self.hurry_retries(Vec::from_iter(change(&job, &outcome)), false);

        // If a push is repeated after a lost reply, the holder is the job itself.
        if let PushOutcome::Duplicate(holder) = outcome
            && holder != job.id
        {
            let member = may_yield_for_batch(holder, &job).then_some(holder);
            let mut known = self.cancellations(&job.queue, member.as_slice()).await;
            known.minds_deadlines = self.minds_deadline_of(&job);
            if known.may_end(holder) {
                let keys = Vec::from_iter(key_of(&job));
                self.end_holders(&known, &job.queue, keys).await?;
                return self.push_job(job).await;
            }
        }

        Ok(outcome)
    }

    fn can_find_holders(&self) -> bool {
        self.can_look_up() && self.driver().routing_for(Feature::Replace).is_some()
    }

    fn minds_deadline_of(&self, duplicate: &NewJob) -> bool {
        let has_deadline = |job: Envelope| job.headers.contains_key(EXPIRES_AT);
        self.can_find_holders() && Envelope::decode(&duplicate.body).is_ok_and(has_deadline)
    }

    /// Reads the cancellations of a queue, and in the same call the batches of these jobs. Returns
    /// an empty result if the read fails, or if the backend cannot find the holder of a key.
    async fn cancellations(&self, queue: &QueueName, jobs: &[JobId]) -> Known {
        if !self.can_find_holders() {
            return Known::default();
        }
        let Some(store) = self.optional_store() else {
            return Known::default();
        };

        let batches =
            BTreeSet::from_iter(jobs.iter().filter_map(|id| Some(BatchId::of_job(*id)?.0)));
        let mut keys = vec![cancellations_key(queue)];
        keys.extend(batches.iter().map(|id| Ledger::new(self, *id).head_key()));
        let Ok(Ok(records)) = timeout(PATIENCE, store.read(&keys)).await else {
            return Known::default();
        };

        let mut records = keys.iter().zip(&records);
        let list = records.next();
        let list = list.and_then(|(key, record)| decode(key, record.as_ref()).ok()?);
        let list: Cancellations = list.unwrap_or_default();

        let mut cancelled = Vec::new();
        for (id, (key, record)) in batches.into_iter().zip(records) {
            if let Ok(Some(head)) = decode::<Head>(key, record.as_ref())
                && head.cancelled_at.is_some()
            {
                cancelled.push((id, head));
            }
        }

        Known {
            has_recent_names: (list.last_name_at())
                .is_some_and(|at| at + RECENT > self.now_millis()),
            list,
            batches: cancelled,
            minds_deadlines: false,
        }
    }

    /// Removes the holders of these keys that are cancelled. Waits a while for holders that a
    /// worker is running.
    fn end_holders<'a>(
        &'a self,
        known: &'a Known,
        queue: &'a QueueName,
        mut keys: Vec<&'a str>,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let until = Instant::now() + STOPPING.min(self.config().enqueue_timeout / 2);
            loop {
                let mut lookups = Vec::new();
                for key in &keys {
                    lookups.push(self.cancelled_holder(known, queue, key));
                }
                let holders = stream::iter(lookups)
                    .buffered(AT_ONCE)
                    .try_collect::<Vec<_>>()
                    .await?;

                // `taken` gets the keys that cancelled jobs hold, and `waiting` those of the jobs
                // that can be removed now.
                let mut taken = Vec::new();
                let mut waiting = Vec::new();
                for (key, holder) in keys.into_iter().zip(holders) {
                    let Some((holder, cause)) = holder else {
                        continue;
                    };
                    taken.push(key);
                    if holder.state != JobState::Running {
                        waiting.push((cause, Ties::of_listed(&holder)));
                    }
                }

                let mut removed = 0;
                while let Some(&(cause, _)) = waiting.first() {
                    let jobs = waiting.extract_if(.., |(other, _)| *other == cause);
                    let jobs = Vec::from_iter(jobs.map(|(_, job)| job));
                    let removals = self.end_jobs(queue, jobs, cause).await?;
                    let is_removed = |one: &&Removal| matches!(one, Removal::Removed(_));
                    removed += removals.iter().filter(is_removed).count();
                }

                // A running holder stops once its worker has read the cancellation, in about a
                // second. If that worker is lost, the wait ends, and the new job is a duplicate.
                // Test: `a_running_job_can_be_started_again_right_after_any_cancellation`.
                if removed == taken.len() || Instant::now() >= until {
                    return Ok(());
                }

                keys = taken;
                sleep(PAUSE).await;
            }
        })
    }

    /// Returns the job that has a key, if it is cancelled or has expired.
    async fn cancelled_holder(
        &self,
        known: &Known,
        queue: &QueueName,
        key: &str,
    ) -> Result<Option<(JobInfo, Cause)>> {
        let routing = self.driver().routing();
        let routing = routing.ok_or_else(|| self.unsupported("unique_key"))?;

        let holder = routing.key_holder(queue, key).await?;
        let Some(id) = holder.filter(|id| known.may_end(*id)) else {
            return Ok(None);
        };
        let Some(holder) = self.look_up(queue, id).await? else {
            return Ok(None);
        };

        if let Some(cause) = known.cause_of(id) {
            return Ok(Some((holder, cause)));
        }

        // A worker would discard an expired job, and the new one would be lost with it. The deadline of
        // a packed job is for the jobs inside it.
        // Test: `a_new_job_is_no_duplicate_of_an_expired_one`.
        if holder.state != JobState::Running
            && let Ok(job) = Envelope::decode(&holder.body)
            && !job.is_packed()
            && self.expired(&job).await?.is_some_and(|job| !job.has_steps)
        {
            return Ok(Some((holder, Cause::Cancelled)));
        }

        // A dead letter that was requeued after the cancellation of its name keeps its key.
        // Test: `a_dead_letter_that_is_retried_after_the_cancellation_keeps_its_key`.
        let is_cancelled = match known.list.by_name_in(&holder.body) {
            Some(at) if known.list.has_requeued => {
                !is_requeued(self.store(capability::CANCEL)?, id, at).await?
            }
            at => at.is_some(),
        };
        Ok(is_cancelled.then_some((holder, Cause::ByName)))
    }
}

/// Returns whether to check if the holder belongs to a cancelled batch. A new job of a batch waits
/// for its key instead.
fn may_yield_for_batch(holder: JobId, new: &NewJob) -> bool {
    BatchId::of_job(holder).is_some() && member_in(&new.body).is_none()
}

fn key_of(job: &NewJob) -> Option<&str> {
    Some(&job.unique.as_ref()?.key)
}
