//! All queues and records of a driver, and the capacity that the queues share.

use std::{collections::BTreeMap, time::Duration};

use goqueue_core::{
    Error, QueueName, Result,
    driver::{Attempts, NewJob, PushOutcome},
};

use crate::{config::Settings, queue::Queue, state::Records};

/// The queues of a [`MemoryDriver`](crate::MemoryDriver), without its lock and its clock: time
/// passes when [`advance`](Store::advance) is called. The conformance suite compares other drivers
/// with it.
#[derive(Debug, Default)]
pub struct Store {
    pub(crate) settings: Settings,
    /// The time since the Unix epoch.
    pub(crate) now: Duration,
    queues: BTreeMap<QueueName, Queue>,
    pub(crate) records: Records,
    pub(crate) runs: crate::finished::Runs,
    /// A lower bound of the free capacity. It is only recounted when it reaches zero.
    room: usize,
}

impl Store {
    pub(crate) fn new(settings: Settings, now: Duration) -> Self {
        Self {
            settings,
            now,
            ..Self::default()
        }
    }

    /// Moves the clock forward. Jobs become due, and leases and holds of unique keys expire.
    pub fn advance(&mut self, by: Duration) {
        self.now = self.now.saturating_add(by);
    }

    /// Returns a queue at the current time.
    pub fn queue(&mut self, name: &QueueName) -> &mut Queue {
        let new = || Queue::new(name.clone());
        let queue = self.queues.entry(name.clone()).or_insert_with(new);
        queue.now = self.now;
        queue
    }

    /// Returns the names of all queues that have held a job, sorted.
    #[must_use]
    pub fn queues(&self) -> Vec<QueueName> {
        let used = self.queues.iter().filter(|(_, queue)| queue.is_used());
        used.map(|(name, _)| name.clone()).collect()
    }

    /// Stores a job.
    pub fn push(&mut self, job: NewJob) -> PushOutcome {
        self.push_with(job, None)
    }

    pub(crate) fn push_with(&mut self, job: NewJob, attempts: Option<&Attempts>) -> PushOutcome {
        if let Some(unique) = &job.unique
            && let Some(holder) = self.queue(&job.queue).holder(&unique.key)
        {
            self.queue(&job.queue).raise(holder, &job.body);
            return PushOutcome::Duplicate(holder);
        }

        if let Err(error) = self.take_room(&job.queue) {
            return PushOutcome::Refused(error);
        }

        self.queue(&job.queue).push(job, attempts);
        PushOutcome::Stored
    }

    /// Removes what has expired from all queues.
    pub(crate) fn clean_up(&mut self) {
        for queue in self.queues.values_mut() {
            queue.now = self.now;
            queue.clean_up(self.settings.retention);
        }
    }

    /// Uses capacity for one job or dead letter.
    pub(crate) fn take_room(&mut self, queue: &QueueName) -> Result<()> {
        let capacity = self.settings.capacity;
        if self.room == 0 {
            let stored: usize = self.queues.values().map(Queue::len).sum();
            self.room = capacity.saturating_sub(stored);
        }

        if self.room == 0 {
            let queue = queue.as_str().to_owned();
            return Err(Error::QueueFull { queue, capacity });
        }

        self.room -= 1;
        Ok(())
    }
}
