//! Debouncing: a new job takes the unique key of an earlier one.
//!
//! The earlier job is only removed after the new one is stored, so a crash at any point loses
//! neither. Both have the same ordering key: if the earlier one is running, the new one follows it.
//!
//! Concurrent calls have no order. So a caller that is overtaken by another one does not try again:
//! its job counts as replaced by that one, without ever being stored.

use std::slice;

use tokio::time::timeout;

use super::{
    Cause, Ends, Intention, Ties,
    intention::{self, TAKE_OVER},
};
use crate::{
    driver::{Feature, NewJob, RecordKey, Removal},
    error::Result,
    job::{Envelope, JobId, QueueName},
    queue::{Enqueued, Prepared, Queue, answer},
};

/// Returns the key of the intention that says that a running job was replaced. It stays for as long
/// as that job does.
fn replaced_key(job: JobId) -> RecordKey {
    intention::key(job, "replaced")
}

/// The jobs that do not run because of one call.
#[derive(Default)]
struct Replaced {
    /// The jobs that held the unique key.
    holders: Vec<(JobId, Intention)>,
    /// The caller's job, if it was overtaken.
    own: Option<Envelope>,
}

/// Stores a job, unless another caller is faster.
async fn store(queue: &Queue, job: &NewJob, replaced: &mut Replaced) -> Result<Enqueued> {
    let (Some(routing), Some(unique)) = (queue.driver().routing(), &job.unique) else {
        return Err(queue.unsupported("replace"));
    };

    loop {
        match answer(job.id, queue.push_job(job.clone()).await?)? {
            Enqueued::Duplicate(holder) if holder != job.id => {
                let found = queue.look_up(&job.queue, holder).await?;
                let found = found.as_ref().map(Ties::of_listed);

                // Only a holder after the first one is known to have come during this call.
                if replaced
                    .holders
                    .last()
                    .is_some_and(|(last, _)| *last != holder)
                {
                    replaced.own = found
                        .as_ref()
                        .and_then(|other| overtaken(job, other.job.as_ref()?, queue.now_millis()));
                    if replaced.own.is_some() {
                        return Ok(Enqueued::Stored(job.id));
                    }
                }

                // The intention is stored before the key is freed, since nothing else would lead a
                // repeated call to the holder.
                let intention = intend(queue, &job.queue, found).await;
                routing.free_key(&job.queue, &unique.key, holder).await?;
                replaced.holders.push((holder, intention));
            }
            stored => return Ok(stored),
        }
    }
}

/// Stores the intention if it can. Jobs are also enqueued while the state store is away.
async fn intend(queue: &Queue, name: &QueueName, job: Option<Ties>) -> Intention {
    let ends = Ends::new(name, Cause::Replaced, Vec::from_iter(job));
    let store = Intention::store(queue, ends.clone());
    match timeout(queue.config().enqueue_timeout / 4, store).await {
        Ok(Ok(intention)) => intention,
        _ => Intention::unstored(queue, ends),
    }
}

/// Returns the envelope of `job` if the new holder of its key would have replaced it.
fn overtaken(job: &NewJob, other: &Envelope, now: u64) -> Option<Envelope> {
    let own = Envelope::decode(&job.body).ok()?;

    // Concurrent calls take about equally long. A job from before that is a dead letter that was
    // retried, or one that was moved.
    let taken = now.saturating_sub(own.enqueued_at);
    let is_concurrent = own.enqueued_at <= other.enqueued_at.saturating_add(taken);
    (other.is_debounced && is_concurrent).then_some(own)
}

impl Intention {
    /// Ends the job, whose successor is stored. Returns whether it is running, and is left to its
    /// worker.
    async fn replace(mut self) -> Result<bool> {
        let ends = self.ends.clone();
        let is_running = self.remove().await? == [Removal::Running];

        // Marks a running job as replaced. A job that was enqueued without `replace` gets no mark,
        // and is retried if it fails.
        if let Some(job) = ends.jobs.first().and_then(|ties| ties.job.as_ref())
            && let Some(store) = self
                .queue
                .optional_store()
                .filter(|_| is_running && job.is_debounced)
        {
            store
                .write_one(intention::write(replaced_key(job.id), &ends, TAKE_OVER))
                .await?;
        }

        self.tell().await.map(|()| is_running)
    }

    /// Continues for a caller that has failed, or has found the job running. Returns whether the
    /// record is still needed.
    pub(super) async fn resume_replacing(&mut self) -> Result<bool> {
        let queue = &self.queue;
        let name = &self.ends.queue;
        let Some(id) = self.ends.jobs.first().map(|job| job.id) else {
            return Ok(false);
        };

        let is_stored = self.keys.contains(&replaced_key(id));
        let found = queue.look_up(name, id).await?.as_ref().map(Ties::of_listed);
        let is_needed = match found.and_then(|ties| Some((ties.job.clone()?, ties))) {
            None if !is_stored => return Ok(false),
            // The process that has ended the job has told the listeners.
            None => false,
            Some((job, ties)) if is_stored || queue.has_successor(&job).await? => {
                let ends = Ends::new(name, Cause::Replaced, vec![ties]);
                Self::store(queue, ends).await?.replace().await? && is_stored
            }
            // The call may yet be repeated.
            Some((job, _)) => queue.key_holder(&job).await? != Some(id),
        };

        self.ends.jobs.retain(|_| is_needed);
        Ok(is_needed)
    }
}

impl Queue {
    /// Stores a job that has the option `replace`.
    pub(crate) async fn push_replacing(self, prepared: Result<Prepared>) -> Result<Enqueued> {
        let mut prepared = prepared?;
        self.adopt_former_keys(slice::from_mut(&mut prepared.job))
            .await;

        let mut replaced = Replaced::default();
        let store = store(&self, &prepared.job, &mut replaced);
        let stored = self.within_deadline("enqueue", store).await;
        self.report_enqueued(&prepared, &stored);
        let stored = stored?;

        for (id, intention) in replaced.holders {
            if let Err(error) = intention.replace().await {
                tracing::warn!(%error, job = %id, "failed to end a replaced job; a worker does it");
            }
        }

        let own = Vec::from_iter(replaced.own.map(Ties::of));
        if let Err(error) = Ends::new(&prepared.job.queue, Cause::Replaced, own)
            .tell(&self)
            .await
        {
            tracing::warn!(%error, job = %prepared.job.id, "failed to store the outcome of a replaced job");
        }

        Ok(stored)
    }

    /// Returns whether a later job has taken the unique key of this one, even if that job is gone
    /// by now.
    pub(crate) async fn is_replaced(&self, job: &Envelope) -> Result<bool> {
        if !job.is_debounced {
            return Ok(false);
        }

        match (self.key_holder(job).await?, self.optional_store()) {
            (Some(holder), _) => Ok(holder != job.id),
            (None, Some(store)) => Ok(store.read_one(&replaced_key(job.id)).await?.is_some()),
            (None, None) => Ok(false),
        }
    }

    /// Returns whether a waiting job was replaced, and may block the new one. With an ordering key
    /// of its own, it does even if it was enqueued without `replace`.
    pub(crate) async fn blocks_replacement(&self, job: &Envelope) -> Result<bool> {
        if job.is_debounced || job.ordering_key.is_none() {
            return self.is_replaced(job).await;
        }
        self.has_successor(job).await
    }

    /// Returns whether a job with the option `replace` has the unique key of this one.
    async fn has_successor(&self, job: &Envelope) -> Result<bool> {
        let Some(id) = self.key_holder(job).await?.filter(|id| *id != job.id) else {
            return Ok(false);
        };

        let new = self.look_up(&job.queue, id).await?;
        Ok(job.is_debounced
            || new.is_some_and(|new| Envelope::decode(&new.body).is_ok_and(|new| new.is_debounced)))
    }

    /// Returns whether a job that can be replaced no longer has its unique key, even if no other
    /// job has it.
    pub(crate) async fn has_lost_key(&self, job: &Envelope) -> Result<bool> {
        let can_tell = self.driver().routing_for(Feature::Replace).is_some();
        Ok(job.is_debounced && can_tell && self.key_holder(job).await? != Some(job.id))
    }

    async fn key_holder(&self, job: &Envelope) -> Result<Option<JobId>> {
        match (self.driver().routing_for(Feature::Replace), &job.unique_key) {
            (Some(routing), Some(key)) => {
                let holder = routing.key_holder(&job.queue, key);
                self.within_deadline("check a job", holder).await
            }
            _ => Ok(None),
        }
    }
}
