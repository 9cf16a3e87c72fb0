//! Brings a packed job back when a dead job of its batch is retried, and the other way round.
//! `records/mod.rs` explains the terms.
//!
//! A retry lets the batch go on, so its packed job has to hold its keys again, and be there to be
//! cancelled. That job usually leaves no dead letter. So it is stored without its payload when it
//! ends, and the caller of the retry pushes that.
//!
//! A packed job for which a parent or a workflow waits does leave a dead letter, as any job in its
//! place would. So the retry of a parent reaches it, and through it the jobs that have failed.
//!
//! All this needs a backend that can look up jobs.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::packed::{Awaited, CHECKS};
use crate::{
    batch::{
        BatchId, BatchState,
        end::wake::Caller,
        records::{head::Head, ledger::Ledger},
    },
    context::JobContext,
    driver::{JobState, Selection, Standing},
    error::{Error, Result},
    job::{Envelope, Headers, JobId, QueueName},
    queue::{Enqueued, answer},
    store::Write,
    worker::{
        Shared, ask_store,
        hooks::{Admission, BeforeRun, Check, Refusal},
    },
};

/// The most dead jobs of one batch or fan-out that the retry of its packed job requeues.
const MOST: usize = 1_000;
/// The pause of a retried job while other work has the ordering key of its packed job.
const BLOCKED_POLL: Duration = Duration::from_secs(5);

/// What a packed job does that finds its batch failed. Its delivery looks the same whether it was
/// woken by the failure or retried, so the head keeps that.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Retry {
    /// It has become a dead letter, so this delivery is a retry, and requeues the dead jobs.
    Possible,
    /// Dead jobs were requeued, and it waits for them. The head of a fan-out has this when one of
    /// its parts was requeued, so that the fan-out can be cancelled again.
    Begun,
}

/// The record of a packed job that has ended as dead without a dead letter.
#[derive(Serialize, Deserialize)]
struct Ended {
    packed: Envelope,
}

/// Whether the dead jobs of a batch may be requeued.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Permit {
    /// They may, and no packed job is concerned.
    Plain,
    /// They may. Call `finish_retry` for this batch or workflow afterwards.
    Packed(BatchId),
    /// They stay, as any dead letter does while another job has its unique key.
    KeyTaken,
}

/// The side of the caller that retries a job inside.
impl Ledger {
    /// Prepares the retry of dead jobs of this batch or fan-out.
    pub(crate) async fn begin_retry(&self, own: &Head) -> Result<Permit> {
        if !self.queue.can_look_up() {
            return self.note_retry(own).await.map(|()| Permit::Plain);
        }

        let workflow = self.workflow_of(own).await?;
        let head = workflow.as_deref().unwrap_or(own);
        let Some((queue, job)) = head.revivable_job() else {
            return Ok(Permit::Plain);
        };

        let whole = self.other(own.parent.map_or(self.id, |(workflow, _)| workflow));
        if head.caller.is_none()
            && whole.look_up(queue, *job).await?.is_none()
            && !whole.push_again().await?
        {
            return Ok(Permit::KeyTaken);
        }

        // If the dead letter of the packed job is retried too, it still has to requeue all others.
        if head.caller.is_none() || head.retry != Some(Retry::Possible) {
            whole.set_retry(Some(Retry::Begun)).await?;
        }
        if own.parent.is_some() {
            self.set_retry(Some(Retry::Begun)).await?;
        }
        Ok(Permit::Packed(whole.id))
    }

    /// Makes the packed job agree with the dead jobs that were requeued.
    ///
    /// A program may retry a job as soon as it is dead, for example in `on_end`. `begin_retry` then
    /// finds the packed job, whose worker sees no retried job yet and ends it.
    pub(crate) async fn finish_retry(&self) -> Result<()> {
        let Some(head) = self.head().await? else {
            return Ok(());
        };
        let Some((queue, job)) = head.revivable_job() else {
            return Ok(());
        };

        // A packed job with a dead letter requeues jobs during its own delivery. It would then wait
        // here for itself.
        let has_letter = head.caller.is_some();
        let found = if has_letter {
            self.look_up(queue, *job).await?
        } else {
            self.look_up_settled(queue, *job).await?
        };
        match (found.is_some(), self.goes_on(&head).await?) {
            (false, true) => {}
            // The driver has kept the dead letters, for their own keys. The packed job must not
            // hold its keys until its next check.
            (true, false) => return self.wake_packed_jobs(&head).await,
            _ => return Ok(()),
        }

        self.set_retry(Some(Retry::Begun)).await?;
        if has_letter {
            self.requeue(&[(queue.clone(), *job)]).await
        } else {
            self.push_again().await.map(drop)
        }
    }

    /// Pushes the packed job that has ended. Returns false if another live job has its unique key.
    async fn push_again(&self) -> Result<bool> {
        // The record has expired or was erased, or the job has ended without storing one.
        let Some(Ended { packed: mut job }) = self.store()?.get(&self.ended_key()).await? else {
            return Ok(true);
        };

        loop {
            // The delay keeps it from ending before the dead jobs are requeued. Their end wakes it.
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

    async fn set_retry(&self, retry: Option<Retry>) -> Result<()> {
        match self.update_head(|head| head.retry = retry).await {
            Ok(_) | Err(Error::UnknownBatch { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    async fn requeue(&self, jobs: &[(QueueName, JobId)]) -> Result<()> {
        let inspect = self.queue.inspect()?;
        for of_queue in jobs.chunk_by(|one, next| one.0 == next.0) {
            let ids = Selection::Ids(of_queue.iter().map(|(_, id)| *id).collect());
            match inspect.requeue_dead(&of_queue[0].0, ids).await {
                // Such jobs stay dead, and so does the packed job.
                Ok(_)
                | Err(Error::Unsupported { .. } | Error::Expired(_) | Error::CancelledBatch(_)) => {
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// The side of the packed job.
impl Ledger {
    /// Returns whether the packed job of this failed batch has to wait for jobs that are retried.
    /// If the packed job itself was retried, it requeues them first.
    pub(super) async fn awaits_retry(&self, head: &Head, has_letter: bool) -> Result<bool> {
        match head.retry {
            Some(Retry::Possible) if has_letter => {
                self.requeue(&self.dead_jobs(head).await?).await?;
                self.set_retry(Some(Retry::Begun)).await?;
            }
            Some(Retry::Begun) => {}
            _ => return Ok(false),
        }
        self.goes_on(head).await
    }

    /// Stores what a retry needs of the packed job, before that ends as dead in `queue`.
    pub(super) async fn note_death(
        &self,
        head: &Head,
        job: &Envelope,
        queue: &QueueName,
    ) -> Result<()> {
        if Caller::of(job).is_some() {
            return self.set_retry(Some(Retry::Possible)).await;
        }
        if head.revivable_job().is_none_or(|(_, id)| *id != job.id) {
            return Ok(());
        }

        let ended = Envelope {
            queue: queue.clone(),
            // The head exists for as long as this job does, so it is never unpacked again.
            payload: serde_json::value::RawValue::NULL.to_owned(),
            headers: Headers::new(),
            unique_for: None,
            ..job.clone()
        };

        let write = Write::set(self.ended_key(), &Ended { packed: ended }).tagged(&job.tags);
        let write = write.expires_in(head.keeps_choices());
        self.store()?.write_one(write).await?;

        if head.retry.is_some() {
            self.set_retry(None).await?;
        }
        Ok(())
    }

    /// Returns whether the batch is running, or has a retried job in a queue.
    pub(super) async fn goes_on(&self, head: &Head) -> Result<bool> {
        if head.state != BatchState::Failed {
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

    /// Returns the jobs and parts that have died, as dead letters or back in their queues.
    async fn dead_jobs(&self, head: &Head) -> Result<Vec<(QueueName, JobId)>> {
        let mut dead = self.dead_letters(head, MOST).await?;
        for fan in self.fans(head) {
            if let Some(head) = fan.head().await? {
                dead.extend(fan.dead_letters(&head, MOST).await?);
            }
        }
        Ok(dead)
    }
}

impl Head {
    /// Returns the packed job, if a retry can let the batch go on.
    fn revivable_job(&self) -> Option<&(QueueName, JobId)> {
        let is_open = matches!(self.state, BatchState::Running | BatchState::Failed)
            && self.cancelled_at.is_none()
            && !self.is_deleted;
        self.unpacked_by.as_ref().filter(|_| is_open)
    }

    /// Returns whether the batch has failed, and goes on with jobs that were retried.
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
        job.running()
            .attachments
            .add(Box::new(Awaited::new(whole, job)));

        let head = &member.head;
        if !(head.has_failure && head.defaults.as_ref()?.has_ordering_key()) {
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

/// Holds a retried job back while its packed job is blocked. Later work with the same ordering key
/// has started when the batch failed, and the packed job has come back behind it.
async fn wait_for_turn(whole: Ledger) -> Result<Admission> {
    let head = whole.head().await?;
    let retried = head.as_ref().filter(|head| head.retry.is_some());
    let (Some((queue, id)), Some(blocking)) = (
        retried.and_then(|head| head.revivable_job()),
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
