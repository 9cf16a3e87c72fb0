//! Enqueuing for batches and workflows.

use std::time::Duration;

use serde_json::Value;

use super::{
    Enqueue, Enqueued, Prepared, Queue,
    enqueue::answer,
    push,
    request::{Due, wrap},
};
use crate::{
    driver::UniqueCapability,
    error::{Error, Result},
    job::{
        Envelope, Job,
        membership::{BatchId, Membership},
    },
    system::hash,
};

/// A job for a batch or workflow: any [`Job`], or one with options, as [`Queue::enqueue`] returns
/// it before it is awaited.
pub trait IntoEnqueue {
    /// Returns the job with its options.
    fn into_enqueue(self, queue: &Queue) -> Enqueue;
}

impl<J: Job> IntoEnqueue for J {
    fn into_enqueue(self, queue: &Queue) -> Enqueue {
        queue.enqueue(self)
    }
}

impl IntoEnqueue for Enqueue {
    fn into_enqueue(self, _: &Queue) -> Enqueue {
        self
    }
}

impl Enqueue {
    /// Like [`prepare`](Self::prepare), for a job of a batch or workflow.
    pub(crate) fn prepare_as(mut self, queue: &Queue, membership: Membership) -> Result<Prepared> {
        self.over.id = membership.id.job(membership.role);
        if self
            .draft
            .options
            .batch
            .replace(Box::new(membership))
            .is_some()
        {
            return Err(queue.unsupported("a `BatchStart` inside a batch or workflow"));
        }

        let prepared = self.prepare()?;
        // A backend without exact unique keys drops duplicates silently, and the batch would wait
        // for them.
        if prepared.job.unique.is_some() && queue.capabilities().unique != UniqueCapability::Exact {
            return Err(queue.unsupported("unique_key in a batch or workflow"));
        }

        Ok(prepared)
    }

    /// Adds the tags of the job's batch or workflow.
    pub(crate) fn inheriting(self, tags: &[String]) -> Self {
        tags.iter().fold(self, Self::tag)
    }

    /// Returns the batch that this job creates, if it is a
    /// [`BatchStart`](crate::batch::BatchStart).
    pub(crate) fn starts_batch(&self) -> Option<BatchId> {
        self.draft.options.batch.as_ref().map(|of| of.id)
    }

    /// Returns whether the job is due at a time, not after a delay.
    pub(crate) fn has_fixed_time(&self) -> bool {
        matches!(self.over.due, Due::At(_))
    }

    pub(crate) fn payload(&self) -> &str {
        self.draft.payload.as_ref().map_or("", |json| json.get())
    }

    /// Returns a hash of name, queue and payload. The order of the keys of maps does not matter.
    pub(crate) fn fingerprint(&self) -> u64 {
        let sorted = serde_json::from_str(self.payload()).map(|mut value: Value| {
            value.sort_all_objects();
            value.to_string()
        });

        let queue = self.over.queue.as_deref().unwrap_or(self.draft.queue);
        let parts = [
            &self.draft.name,
            " ",
            queue,
            " ",
            sorted.as_deref().unwrap_or(self.payload()),
        ];
        hash(parts.into_iter().flat_map(str::bytes).map(u64::from))
    }
}

impl Queue {
    /// Encodes a job that has passed the hooks and the validation earlier.
    pub(crate) fn prepare_again(&self, envelope: Envelope, delay: Duration) -> Result<Prepared> {
        wrap(self, envelope, delay)
    }

    /// Like `prepare_again`, but adds the tags of the job's parent, unless they make the job too
    /// large.
    pub(crate) fn prepare_inheriting(
        &self,
        job: Envelope,
        delay: Duration,
        tags: &[String],
    ) -> Result<Prepared> {
        match job.inheriting(tags).map(|job| wrap(self, job, delay)) {
            None | Some(Err(Error::PayloadTooLarge { .. })) => wrap(self, job, delay),
            Some(prepared) => prepared,
        }
    }

    /// Stores jobs in order. After an error, any of them may be stored.
    pub(crate) async fn push_all(&self, mut jobs: Vec<Prepared>) -> Result<Vec<Enqueued>> {
        if jobs.len() == 1 {
            // A single push can go directly to a waiting worker.
            return Ok(vec![push(self.clone(), Ok(jobs.remove(0))).await?]);
        }

        let limits = self.capabilities().batch;
        let mut results = Vec::with_capacity(jobs.len());

        while !jobs.is_empty() {
            let mut fits = limits.fitting();
            let count = jobs
                .iter()
                .take_while(|one| fits(one.job.body.len()))
                .count();
            let (sent, chunk): (Vec<_>, Vec<_>) = jobs
                .drain(..count)
                .map(|one| ((one.job.id, one.noted), one.job))
                .unzip();

            let pushed = self.within_deadline("enqueue", self.push_past_cancelled(chunk));
            let mut outcomes = match pushed.await {
                Ok(outcomes) => outcomes.into_iter(),
                Err(error) => {
                    let failed = Err(error);
                    for (_, noted) in &sent {
                        self.hooks().after(noted.as_ref(), &failed);
                    }
                    return failed.map(|_| results);
                }
            };

            for (id, noted) in sent {
                let result = answer(
                    id,
                    outcomes.next().ok_or_else(|| self.driver().unanswered())?,
                );
                self.hooks().after(noted.as_ref(), &result);
                results.push(result?);
            }
        }

        Ok(results)
    }
}
