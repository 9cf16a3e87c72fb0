//! The stages of a push, from a prepared job to the driver.
//!
//! 1. A feature may store a note with which it finds the job.
//! 2. A job with a unique key takes the key that it had under a former name of its type
//!    (`former_keys.rs`).
//! 3. The driver stores the job. If the backend is full, a running job may still do so (`full.rs`).
//! 4. If the job is a duplicate, the holder of its key is hurried if it waits for a retry
//!    (`hurry.rs`). If the holder will never run, it is ended, and the new job is pushed again. A push
//!    of many jobs also looks for such holders before stage 3.
//!
//! `wiring.rs` plugs the features in, as [`PushHooks`].

use std::{collections::BTreeMap, iter, slice, sync::Arc};

use futures_util::{FutureExt, future::BoxFuture};

use super::{Enqueued, Prepared, Queue, hurry::Change};
use crate::{
    driver::{NewJob, PushOutcome},
    error::{Error, Result},
    job::{JobId, QueueName},
};

/// A write whose failure does not fail the push.
type Note = BoxFuture<'static, ()>;

/// What features add to a push.
pub(crate) struct PushHooks {
    /// Returns the write that has to come before these jobs. Called for each push, so it must be cheap.
    pub(crate) note: fn(&Queue, &[NewJob]) -> Option<Note>,
    pub(crate) holders: &'static dyn KeyHolders,
    /// Enqueues a job in place of the one that has its unique key.
    pub(crate) replace: fn(Queue, Result<Prepared>) -> BoxFuture<'static, Result<Enqueued>>,
}

/// Ends the jobs that have a unique key and will never run, so that a new job with that key is not
/// dropped as their duplicate.
pub(crate) trait KeyHolders: Sync {
    /// Called before a push of many jobs. If its first job were pushed again afterwards, that job
    /// would come behind the later ones with the same ordering key.
    fn end_before<'a>(&self, queue: &'a Queue, jobs: &'a [NewJob]) -> BoxFuture<'a, Result<()>>;

    /// Called after such a push, with its duplicates in one queue. Keeps those that are to be pushed
    /// again, also after an error.
    fn end_after<'a>(
        &self,
        queue: &'a Queue,
        name: &'a QueueName,
        duplicates: &'a mut Vec<Duplicate>,
    ) -> BoxFuture<'a, Result<()>>;

    /// Called after a single job has turned out to be a duplicate. Returns whether to push it again.
    fn end_one<'a>(
        &self,
        queue: &'a Queue,
        job: &'a NewJob,
        holder: JobId,
    ) -> BoxFuture<'a, Result<bool>>;
}

/// A new job that the backend has dropped, since `holder` has its unique key.
pub(crate) struct Duplicate {
    /// Its index among the jobs of the push.
    position: usize,
    pub(crate) holder: JobId,
    pub(crate) job: NewJob,
}

/// Stores a job that was prepared for this queue handle.
pub(crate) fn push(
    queue: Queue,
    prepared: Result<Prepared>,
) -> BoxFuture<'static, Result<Enqueued>> {
    Box::pin(async move {
        let (job, noted) = prepared?.into_parts();
        let answer = store(&queue, job).await;
        queue.hooks().after(noted.as_ref(), &answer);
        answer
    })
}

/// Pushes a job within the enqueue timeout. This is not an `async fn`, because that future would be
/// larger by the size of the job.
fn store(queue: &Queue, job: NewJob) -> impl Future<Output = Result<Enqueued>> {
    let id = job.id;
    let note = queue.note_before_push(slice::from_ref(&job));
    let push = match job.unique {
        Some(_) => Box::pin(queue.push_with_key(job)),
        None => queue.push_job(job),
    };
    let push = match note {
        Some(note) => Box::pin(note.then(|()| push)),
        None => push,
    };

    async move { answer(id, queue.within_deadline("enqueue", push).await?) }
}

pub(crate) fn answer(id: JobId, outcome: PushOutcome) -> Result<Enqueued> {
    match outcome {
        PushOutcome::Stored => Ok(Enqueued::Stored(id)),
        PushOutcome::Duplicate(existing) => Ok(Enqueued::Duplicate(existing)),
        PushOutcome::Refused(error) => Err(error),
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
    /// Returns the write that has to come before a push of these jobs, if there is one.
    pub(crate) fn note_before_push(&self, jobs: &[NewJob]) -> Option<Note> {
        (PushHooks::ALL.note)(self, jobs)
    }

    /// Stores one job with a unique key, from the second stage on.
    async fn push_with_key(&self, mut job: NewJob) -> Result<PushOutcome> {
        self.adopt_former_keys(slice::from_mut(&mut job)).await;

        let outcome = self.push_job(job.clone()).await?;
        self.hurry_retries(Vec::from_iter(change(&job, &outcome)), false);

        // If a push is repeated after a lost reply, the holder is the job itself.
        if let PushOutcome::Duplicate(holder) = outcome
            && holder != job.id
            && PushHooks::ALL.holders.end_one(self, &job, holder).await?
        {
            return self.push_job(job).await;
        }
        Ok(outcome)
    }

    /// Stores the jobs of one call to the driver, from the second stage on.
    pub(super) async fn push_chunk(&self, mut jobs: Vec<NewJob>) -> Result<Vec<PushOutcome>> {
        self.adopt_former_keys(&mut jobs).await;

        let with_keys = jobs.iter().enumerate();
        let with_keys = with_keys.filter(|(_, job)| job.unique.is_some());
        let with_keys = Vec::from_iter(with_keys.map(|(at, job)| (at, job.clone())));

        PushHooks::ALL.holders.end_before(self, &jobs).await?;
        let mut outcomes = self.push_jobs(jobs).await?;

        let changes = with_keys
            .iter()
            .filter_map(|(at, job)| change(job, outcomes.get(*at)?));
        self.hurry_retries(changes.collect(), false);

        let mut duplicates = BTreeMap::<_, Vec<_>>::new();
        for (position, job) in with_keys {
            if let Some(&PushOutcome::Duplicate(holder)) = outcomes.get(position) {
                let of_queue = duplicates.entry(job.queue.clone()).or_default();
                of_queue.push(Duplicate {
                    position,
                    holder,
                    job,
                });
            }
        }
        for (name, duplicates) in duplicates {
            self.push_again(&name, duplicates, &mut outcomes).await;
        }

        Ok(outcomes)
    }

    /// Pushes those duplicates again whose holders will never run, and corrects their outcomes.
    async fn push_again(
        &self,
        name: &QueueName,
        mut duplicates: Vec<Duplicate>,
        outcomes: &mut [PushOutcome],
    ) {
        let holders = PushHooks::ALL.holders;
        let ended = holders.end_after(self, name, &mut duplicates).await;
        if duplicates.is_empty() {
            return;
        }

        let jobs = Vec::from_iter(duplicates.iter().map(|one| one.job.clone()));
        let pushed = match ended {
            Ok(()) => self.push_jobs(jobs).await,
            Err(error) => Err(error),
        };

        // The other jobs are stored already. If the whole call failed, the caller would enqueue them
        // again. So only these jobs get the error.
        let pushed = pushed.unwrap_or_else(|error| {
            let refusal = |error| PushOutcome::Refused(Error::Batch(error));
            Vec::from_iter(iter::repeat_n(Arc::new(error), duplicates.len()).map(refusal))
        });
        for (duplicate, outcome) in iter::zip(&duplicates, pushed) {
            outcomes[duplicate.position] = outcome;
        }
    }

    /// The third stage, for one job.
    pub(crate) fn push_job(&self, job: NewJob) -> BoxFuture<'_, Result<PushOutcome>> {
        if !self.is_in_job() {
            return self.driver().push_one(job);
        }

        Box::pin(async move {
            let pushed = self.driver().push_one(job.clone()).await;
            let pushed = pushed.map(|outcome| vec![outcome]);
            let mut outcomes = self.with_overdraft(vec![job], pushed).await?;
            outcomes.pop().ok_or_else(|| self.driver().unanswered())
        })
    }

    /// The third stage, for the jobs of one call.
    async fn push_jobs(&self, jobs: Vec<NewJob>) -> Result<Vec<PushOutcome>> {
        if !self.is_in_job() {
            return self.driver().push(jobs).await;
        }

        let pushed = self.driver().push(jobs.clone()).await;
        self.with_overdraft(jobs, pushed).await
    }
}
