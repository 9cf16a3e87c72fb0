//! Enqueuing for batches and workflows.

use std::time::Duration;

use super::{
    Enqueue, Enqueued, Prepared, Queue, answer, push,
    request::{Due, wrap},
};
use crate::{
    driver::UniqueCapability,
    error::{Error, Result},
    job::{
        Envelope, Job,
        membership::{Membership, Role},
    },
};

/// A job for `enqueue_all`, a batch or a workflow: any [`Job`], or one with options, as
/// [`Queue::enqueue`] returns it before it is awaited.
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
        // A batch recognizes a repeated member by its payload, and that of a packed job has a new
        // id each time.
        if self.is_packed() && matches!(membership.role, Role::Member(_)) {
            return Err(queue.unsupported("a `BatchStart` as a member of a batch or fan-out"));
        }

        self.over.id = membership.id.job(membership.role);
        self.draft.options.batch = Some(Box::new(membership));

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

    /// Returns whether this is a [`BatchStart`](crate::batch::BatchStart).
    pub(crate) fn is_packed(&self) -> bool {
        self.draft.options.batch.is_some()
    }

    /// Returns whether the job is due at a time, not after a delay.
    pub(crate) fn has_fixed_time(&self) -> bool {
        matches!(self.over.due, Due::At(_))
    }

    pub(crate) fn payload(&self) -> &str {
        self.draft.payload.as_ref().map_or("", |json| json.get())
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

            let pushed = self.within_deadline("enqueue", self.push_chunk(chunk));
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
