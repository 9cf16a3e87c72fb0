use std::{
    collections::{HashMap, hash_map::Entry},
    sync::Arc,
};

use goqueue_core::{
    Error, JobId, Result,
    driver::{Attempts, AttemptsById, NewJob, PushOutcome},
};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{
    attributes::{BASE, DUE_IN, Outgoing, job_message, number},
    driver::Inner,
    error::Operation,
    keys,
    limits::{DEDUPLICATION, MAX_MESSAGE, RESERVED, millis, seconds},
    names::Kind,
    queues::SqsQueue,
};

const PUSH: Operation = "push";

/// The most unique jobs to remember.
const REMEMBERED: usize = 10_000;

impl Inner {
    pub(crate) async fn push(&self, jobs: Vec<NewJob>) -> Result<Vec<PushOutcome>> {
        self.push_with(&jobs, &AttemptsById::new()).await
    }

    /// Sends jobs with their earlier deliveries.
    pub(crate) async fn push_with(
        &self,
        jobs: &[NewJob],
        attempts: &AttemptsById,
    ) -> Result<Vec<PushOutcome>> {
        let mut queues = HashMap::new();
        for job in jobs {
            if let Entry::Vacant(entry) = queues.entry(&job.queue) {
                match self.queue(&job.queue, Kind::Jobs, PUSH).await {
                    // No job was sent yet.
                    Err(error) if error.is_transient() => return Err(error),
                    queue => drop(entry.insert(queue.map_err(Arc::new))),
                }
            }
        }
        let mut outcomes: Vec<_> = jobs.iter().map(|_| PushOutcome::Stored).collect();
        let (mut indexes, mut messages) = (Vec::new(), Vec::new());
        for (index, job) in jobs.iter().enumerate() {
            let message = match &queues[&job.queue] {
                Ok(queue) => self
                    .message(queue, job, attempts.get(&job.id))
                    .map(|message| (Arc::clone(queue), message)),
                Err(error) => Err(Error::Batch(Arc::clone(error))),
            };
            match message {
                Ok(message) => {
                    indexes.push(index);
                    messages.push(message);
                }
                Err(error) => outcomes[index] = PushOutcome::Refused(error),
            }
        }
        for (index, result) in indexes.into_iter().zip(self.send(messages, PUSH).await) {
            outcomes[index] = match result {
                Ok(message_id) => self.recent.outcome(&jobs[index], message_id),
                Err(fault) => PushOutcome::Refused(fault.into()),
            };
        }
        Ok(outcomes)
    }

    fn message(
        &self,
        queue: &SqsQueue,
        job: &NewJob,
        earlier: Option<&Attempts>,
    ) -> Result<Outgoing> {
        let is_fifo = self.settings.names.is_fifo;
        let longest = self.settings.table.max_delay;
        // FIFO queues do not support delays per message, and standard queues have a limit.
        let is_marked = !job.delay.is_zero() && (is_fifo || job.delay > longest);
        let due_in = is_marked.then(|| number(DUE_IN, millis(job.delay)));
        let limit = largest_job(queue.max_message);
        // Each delivery counts as a failure here. One has to remain, so that a worker knows that the job may have run.
        let base = earlier.and_then(|earlier| {
            number(
                BASE,
                earlier.count.saturating_sub(earlier.lost).max(1).into(),
            )
        });
        let mut message = job_message(job.id, &job.body, [base, due_in.flatten()], &[], limit)?;
        if is_fifo {
            message.message_group_id = Some(keys::group(job));
            message.message_deduplication_id = Some(keys::dedup(job));
        } else {
            message.delay_seconds = Some(seconds(job.delay.min(longest)));
        }
        Ok(message)
    }
}

/// Returns the size of the largest new job on a queue with this limit. Its copies and its dead letter
/// have more attributes. On a queue with the limit of the service, `max_payload` leaves room for them.
fn largest_job(max_message: usize) -> usize {
    if max_message >= MAX_MESSAGE {
        return max_message;
    }
    // A queue may accept as little as 1 KiB.
    max_message - RESERVED.min(max_message / 4)
}

/// The unique jobs that this process has pushed within the deduplication interval, by message id. For
/// a duplicate, SQS returns success and the id of the first message.
#[derive(Debug, Default)]
pub(crate) struct Recent(Mutex<HashMap<String, (Instant, JobId)>>);

impl Recent {
    fn outcome(&self, job: &NewJob, message_id: String) -> PushOutcome {
        if job.unique.is_none() {
            return PushOutcome::Stored;
        }
        let mut jobs = self.0.lock();
        if jobs.len() >= REMEMBERED {
            jobs.retain(|_, (since, _)| since.elapsed() < DEDUPLICATION);
        }
        if jobs.len() >= REMEMBERED {
            jobs.clear();
        }
        let (_, first) = jobs.entry(message_id).or_insert((Instant::now(), job.id));
        if *first == job.id {
            PushOutcome::Stored
        } else {
            PushOutcome::Duplicate(*first)
        }
    }
}
