//! Brings a packed job back when its batch runs again, and the other way round.
//! `records/mod.rs` explains the terms.
//!
//! After a retry or a rerun, the packed job has to hold its keys again, and be there to be cancelled.
//! It usually has no dead letter to requeue, so it is rebuilt from the head of its batch.
//!
//! A packed job for which a parent or a workflow waits does leave a dead letter, as any job in its
//! place would. So the retry of a parent reaches it, and through it the jobs that have failed.
//!
//! All this needs a backend that can look up jobs.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::packed::CHECKS;
use crate::{
    batch::{
        BatchState,
        records::{head::Head, ledger::Ledger},
    },
    context::JobContext,
    driver::{JobState, Standing},
    error::{Error, Result},
    job::{
        BATCH, Envelope, JobId, QueueName,
        membership::{Membership, Role},
        reserved::BATCH_START,
    },
    queue::{Enqueued, answer},
    worker::{
        Shared, ask_store,
        hooks::{Admission, BeforeRun, Check, Refusal},
    },
};

/// The pause of a retried job while other work has the ordering key of its packed job.
const BLOCKED_POLL: Duration = Duration::from_secs(5);

/// What a packed job does that finds its batch failed. Its delivery looks the same whether it was
/// woken by the failure, delivered twice or retried, so a retry is first noted in the head.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Retry {
    /// Its dead letter was retried, so it requeues the dead jobs. An old head has this from the
    /// time at which that dead letter was stored. So a retry of such a letter finds it set already.
    #[serde(rename = "possible")]
    Asked,
    /// Only in old heads: dead jobs were requeued, and the batch was left failed. The packed job
    /// waits for them.
    Begun,
}

/// The record in which an old batch keeps a packed job that has ended as dead. Its head lacks some
/// of the job's options.
#[derive(Deserialize)]
struct Ended {
    packed: Envelope,
}

/// The side of the caller that lets a batch or workflow run again.
impl Ledger {
    /// Brings the packed job back, before the batch runs again. Returns false if another live job has
    /// its unique key.
    pub(crate) async fn revive_packed_job(&self, head: &Head) -> Result<bool> {
        let Some((queue, job)) = head
            .unpacked_by
            .as_ref()
            .filter(|_| self.queue.can_look_up())
        else {
            return Ok(true);
        };

        // A dead letter has no delay, so it is only requeued once the batch runs.
        let has_letter = head.caller.is_some() && head.state == BatchState::Failed;
        if has_letter || self.look_up(queue, *job).await?.is_some() {
            return Ok(true);
        }
        self.push_again(head, queue, *job).await
    }

    /// Notes that the dead letter of the packed job is about to be requeued.
    pub(crate) async fn ask_for_retry(&self) -> Result<()> {
        let joined = self.joined().await?;
        let batch = joined.as_ref().unwrap_or(self);
        match batch.head().await? {
            Some(head) if head.state == BatchState::Failed && self.queue.can_look_up() => {
                batch.set_retry(Some(Retry::Asked)).await
            }
            _ => Ok(()),
        }
    }

    /// Makes the packed job agree with its batch, after an attempt to let the batch run again.
    ///
    /// A program may retry a job as soon as it is dead, for example in `on_end`. `revive_packed_job`
    /// then finds the packed job, whose worker is just ending it.
    pub(crate) async fn check_packed_job(&self) -> Result<()> {
        let Some(head) = self.head().await?.filter(|_| self.queue.can_look_up()) else {
            return Ok(());
        };
        let Some((queue, job)) = &head.unpacked_by else {
            return Ok(());
        };
        if head.state != BatchState::Running {
            // The dead letters have stayed. The packed job must not hold its keys until its next check.
            return self.wake_packed_jobs(&head).await;
        }

        // A packed job with a dead letter requeues jobs during its own delivery. It would then wait
        // here for itself.
        let found = match head.retry {
            Some(Retry::Asked) => self.look_up(queue, *job).await?,
            _ => self.look_up_settled(queue, *job).await?,
        };
        if found.is_some() {
            return Ok(());
        }
        self.bring_back(&head, queue, *job).await?;

        // The lookup may have missed the job because the batch had ended again by then.
        // Test: the column `retry_that_fails_again` of the table of operations.
        self.wake_if_ended().await
    }

    /// Brings back a packed job that has died while its batch was retried, and returns whether it
    /// did. `check_packed_job` does not wait for a run in place, which has no lease, or for a slow one.
    /// Test: the column `retry_at_once` of the table of operations.
    pub(super) async fn revive_if_retried(&self, id: JobId) -> Result<bool> {
        let retried = [BatchState::Running, BatchState::Succeeded];
        let head = self.head().await?;
        let Some(head) = head.filter(|head| retried.contains(&head.state)) else {
            return Ok(false);
        };

        match &head.unpacked_by {
            Some((queue, job)) if *job == id && self.look_up(queue, id).await?.is_none() => {
                self.bring_back(&head, queue, id).await.map(|()| true)
            }
            _ => Ok(false),
        }
    }

    /// Requeues the dead letter of the packed job, or pushes the job if it has left none.
    async fn bring_back(&self, head: &Head, queue: &QueueName, id: JobId) -> Result<()> {
        if head.caller.is_some() && self.queue.has_job_in(queue, id).await? {
            self.set_retry(None).await?;
            self.requeue(&[(queue.clone(), id)]).await.map(drop)
        } else {
            self.push_again(head, queue, id).await.map(drop)
        }
    }

    /// Pushes the packed job that has ended. Returns false if another live job has its unique key.
    async fn push_again(&self, head: &Head, queue: &QueueName, id: JobId) -> Result<bool> {
        let mut job = match self.store()?.get(&self.ended_key()).await? {
            Some(Ended { packed }) => packed,
            None => self.packed_job(head, queue, id),
        };
        self.queue.forget_ends(&[(job.queue.clone(), id)]).await?;

        loop {
            // The delay keeps it from ending before the batch runs. The next end wakes it.
            let new = self.queue.prepare_again(job.clone(), CHECKS.0)?.job;
            let push = self.queue.push_job(new);
            let pushed = self.queue.within_deadline("enqueue", push).await?;

            let Enqueued::Duplicate(holder) = answer(job.id, pushed)? else {
                return Ok(true);
            };
            if self.look_up(&job.queue, holder).await?.is_some() {
                return Ok(holder == job.id);
            }

            // The holder has ended, and keeps the key for its `unique_for`. That keeps duplicates
            // out already, so this job can do without the key.
            if job.unique_key.take().is_none() {
                return Ok(true);
            }
        }
    }

    /// Returns the packed job without its payload. The head exists for as long as that job does, so
    /// it is never unpacked again.
    fn packed_job(&self, head: &Head, queue: &QueueName, id: JobId) -> Envelope {
        let now = self.queue.now_millis();
        let payload = RawValue::NULL.to_owned();
        let mut job = Envelope::at(now, id, BATCH_START.into(), queue.clone(), payload);

        job.batch = Some(Box::new(Membership::new(self.id, Role::Start)));
        job.requires.push(BATCH.into());
        job.tags.clone_from(&head.tags);
        if let Some(defaults) = &head.defaults {
            defaults.restore(&mut job);
        }
        job
    }

    pub(super) async fn set_retry(&self, retry: Option<Retry>) -> Result<()> {
        match self.update_head(|head| head.retry = retry).await {
            Ok(_) | Err(Error::UnknownBatch { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

/// The side of the packed job.
impl Ledger {
    /// Requeues the dead jobs of the batch if its packed job was retried. Returns the head after that.
    pub(super) async fn pass_retry_on(&self, head: Head) -> Result<Head> {
        let is_open = matches!(head.state, BatchState::Running | BatchState::Failed);
        if head.retry != Some(Retry::Asked) || !is_open {
            return Ok(head);
        }

        let mut dead = self.all_dead_letters(&head).await?;
        for fan in self.fans(&head) {
            if let Some(head) = fan.head().await? {
                dead.extend(fan.all_dead_letters(&head).await?);
            }
        }
        self.requeue(&dead).await?;
        self.update_head(|head| head.retry = None).await
    }

    /// Returns whether the batch is running, or has a job of a [`Retry::Begun`] in a queue.
    pub(crate) async fn goes_on(&self, head: &Head) -> Result<bool> {
        if !head.is_retried() {
            return Ok(head.state == BatchState::Running);
        }

        if self.has_retried_job(head).await? {
            return Ok(true);
        }
        for fan in self.fans(head) {
            if let Some(head) = fan.head().await?
                && fan.has_retried_job(&head).await?
            {
                return Ok(true);
            }
        }

        // A job's success is recorded before the job leaves its queue.
        let latest = self.head().await?;
        Ok(latest.is_some_and(|head| head.state != BatchState::Failed))
    }
}

impl Head {
    /// Returns whether the batch has failed, and goes on with the jobs of a [`Retry::Begun`].
    pub(crate) fn is_retried(&self) -> bool {
        (self.state, self.retry) == (BatchState::Failed, Some(Retry::Begun))
    }
}

/// Admits the jobs inside a packed job.
pub(crate) struct InnerJobs;

impl BeforeRun for InnerJobs {
    fn check<'a>(&'a self, shared: &'a Shared, job: &'a JobContext) -> Option<Check<'a>> {
        let member = job.running().member()?;
        let whole = member.awaited_batch()?;
        if !shared.queue.can_look_up() {
            return None;
        }

        let head = &member.head;
        let runs_again = head.has_failure || head.run > 0;
        if !(runs_again && head.defaults.as_ref()?.has_ordering_key()) {
            return None;
        }

        // A job holds its own keys while it waits. If the work ahead needs one of them, each would
        // wait for the other, or that work would lose a job as a duplicate.
        let keys = [&job.envelope().unique_key, &job.envelope().ordering_key];
        if keys
            .into_iter()
            .flatten()
            .any(|key| !whole.has_own_key(key))
        {
            return None;
        }

        let admit = move || wait_for_turn(member.ledger.other(whole));
        Some(Box::pin(ask_store(shared, job.running(), admit)))
    }
}

/// Holds a job of a retry or a rerun back while its packed job is blocked. Later work with the same ordering key
/// has started when the batch ended, and the packed job has come back behind it.
async fn wait_for_turn(whole: Ledger) -> Result<Admission> {
    let head = whole.head().await?;
    let (Some((queue, id)), Some(blocking)) = (
        head.as_ref().and_then(|head| head.unpacked_by.as_ref()),
        whole.queue.inspect()?.blocking(),
    ) else {
        return Ok(Ok(()));
    };

    let found = whole.queue.follow(queue, *id).await?;
    let Some((queue, _)) = found.filter(|(_, job)| job.state != JobState::Running) else {
        return Ok(Ok(()));
    };

    let standing = blocking.standing(&queue, *id);
    let standing = whole.queue.within_deadline("look up a job", standing);
    Ok(match standing.await? {
        Some(Standing::BehindKey(_)) => Err(Refusal::Later(BLOCKED_POLL)),
        _ => Ok(()),
    })
}
