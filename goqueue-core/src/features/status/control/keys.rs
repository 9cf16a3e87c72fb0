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
//! `queue/push.rs` says when the holders are checked. Taking only the key away would not do: a worker
//! that has not read the cancellation yet could start the job beside the new one.

use std::{collections::BTreeSet, time::Duration};

use futures_util::{StreamExt, TryStreamExt, future::BoxFuture, stream};
use tokio::time::{Instant, sleep, timeout};

use super::{Cancellations, cancellations_key, is_requeued};
use crate::{
    batch::{
        BatchId,
        end::removal::member_in,
        records::{head::Head, ledger::Ledger},
    },
    driver::{Feature, JobInfo, JobState, NewJob, Removal},
    ending::{Cause, Ties},
    error::{Result, capability},
    job::{Envelope, JobId, QueueName},
    queue::{Duplicate, EXPIRES_AT, KeyHolders, Queue},
    store::decode,
};

/// How long an enqueue waits for the cancellations. An enqueue has to succeed even if the state
/// store is unreachable.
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

/// Ends the holders of unique keys that are cancelled or have expired.
pub(crate) struct CancelledHolders;

impl KeyHolders for CancelledHolders {
    /// Ends the holders that are cancelled by id or by name.
    fn end_before<'a>(&self, queue: &'a Queue, jobs: &'a [NewJob]) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let with_keys = || jobs.iter().filter(|job| job.unique.is_some());
            for name in BTreeSet::from_iter(with_keys().map(|job| &job.queue)) {
                let known = queue.cancellations(name, &[]).await;
                if known.has_recent_names || known.list.has_jobs() {
                    let own = with_keys().filter(|job| job.queue == *name);
                    let keys = Vec::from_iter(BTreeSet::from_iter(own.filter_map(key_of)));
                    queue.end_holders(&known, name, keys).await?;
                }
            }
            Ok(())
        })
    }

    /// Ends the holders that have expired or whose batch is cancelled. These can only be checked now
    /// that the push has returned their ids.
    fn end_after<'a>(
        &self,
        queue: &'a Queue,
        name: &'a QueueName,
        duplicates: &'a mut Vec<Duplicate>,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            duplicates.retain(|one| {
                may_yield_for_batch(one.holder, &one.job) || queue.minds_deadline_of(&one.job)
            });
            if duplicates.is_empty() {
                return Ok(());
            }

            let holders = Vec::from_iter(duplicates.iter().map(|one| one.holder));
            let mut known = queue.cancellations(name, &holders).await;
            duplicates.retain(|one| {
                let has_deadline = queue.minds_deadline_of(&one.job);
                known.minds_deadlines |= has_deadline;
                has_deadline || known.cause_of(one.holder) == Some(Cause::BatchCancelled)
            });

            let keys = BTreeSet::from_iter(duplicates.iter().filter_map(|one| key_of(&one.job)));
            queue.end_holders(&known, name, Vec::from_iter(keys)).await
        })
    }

    fn end_one<'a>(
        &self,
        queue: &'a Queue,
        job: &'a NewJob,
        holder: JobId,
    ) -> BoxFuture<'a, Result<bool>> {
        Box::pin(async move {
            let member = may_yield_for_batch(holder, job).then_some(holder);
            let mut known = queue.cancellations(&job.queue, member.as_slice()).await;
            known.minds_deadlines = queue.minds_deadline_of(job);
            if !known.may_end(holder) {
                return Ok(false);
            }

            let keys = Vec::from_iter(key_of(job));
            queue.end_holders(&known, &job.queue, keys).await?;
            Ok(true)
        })
    }
}

impl Queue {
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
        if holder.state != JobState::Running
            && let Ok(job) = Envelope::decode(&holder.body)
            && !job.is_packed()
            && let Some(expired) = self.expired(&job).await?
            && !expired.has_steps
        {
            // No worker gets the job, so this is its only trace unless it is tracked.
            tracing::warn!(
                job = %id, name = job.name, %queue, late = ?expired.by,
                dead_letter = false, "job expired before it could run"
            );
            return Ok(Some((holder, Cause::Cancelled)));
        }

        // A dead letter that was requeued after the cancellation of its name keeps its key.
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
