//! Sends jobs as messages.

use std::{
    collections::{HashMap, hash_map::Entry},
    sync::Arc,
};

use futures_util::future::join_all;
use goqueue_core::{
    Error, Result,
    driver::{Attempts, AttemptsById, NewJob, PushOutcome},
};

use crate::{
    attributes::{BASE, DUE_IN, Outgoing, job_message, number},
    driver::Inner,
    error::{Fault, Operation},
    keys,
    limits::{MAX_MESSAGE, RESERVED, millis, seconds},
    names::Kind,
    queues::SqsQueue,
};

const PUSH: Operation = "push";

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
                    // No job was sent yet, so the whole call can be retried.
                    Err(error) if error.is_transient() => return Err(error),
                    queue => drop(entry.insert(queue.map_err(Arc::new))),
                }
            }
        }

        let mut outcomes: Vec<_> = jobs.iter().map(|_| PushOutcome::Stored).collect();
        let mut indexes = Vec::new();
        let mut messages = Vec::new();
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

        let sent = indexes.iter().zip(self.send(messages, PUSH).await);
        let sent = Vec::from_iter(sent.map(|(index, result)| self.outcome(&jobs[*index], result)));
        for (index, outcome) in indexes.into_iter().zip(join_all(sent).await) {
            outcomes[index] = outcome;
        }

        Ok(outcomes)
    }

    async fn outcome(&self, job: &NewJob, sent: Result<String, Fault>) -> PushOutcome {
        match sent {
            Ok(_) if job.unique.is_none() => PushOutcome::Stored,
            Ok(message_id) => match self.notes.first_job(message_id, job.id).await {
                first if first == job.id => PushOutcome::Stored,
                first => PushOutcome::Duplicate(first),
            },
            Err(fault) => PushOutcome::Refused(fault.into()),
        }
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
        // On SQS each delivery counts as a failure, so lost deliveries are subtracted. At least one
        // delivery has to remain, so that a worker knows that the job may have run.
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

/// Returns the size of the largest new job on a queue with this limit. Its copies and its dead
/// letter have more attributes. On a queue with the limit of the service, `max_payload` leaves room
/// for them.
fn largest_job(max_message: usize) -> usize {
    if max_message >= MAX_MESSAGE {
        return max_message;
    }

    // A queue may accept as little as 1 KiB.
    max_message - RESERVED.min(max_message / 4)
}
