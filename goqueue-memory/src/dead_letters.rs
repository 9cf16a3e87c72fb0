//! A dead-letter sink in memory, for workers on any driver.

use std::time::Duration;

use async_trait::async_trait;
use goqueue_core::{BoxError, Config, DeadLetter, DeadLetters, Result};

use crate::{
    MemoryDriver,
    queue::{Dead, Job},
    store::Store,
};

/// Keeps the dead letters of any driver in the memory of this process, for tests and short-lived
/// programs: they are lost when the process ends. Pass it to
/// [`WorkerBuilder::dead_letters`](goqueue_core::WorkerBuilder::dead_letters).
///
/// Dead letters are stored under the queue of their job, together with those of the store's own
/// jobs. The underlying [driver](MemoryDeadLetters::driver) lists and requeues them; a requeued
/// dead letter becomes a job of that store. Storing the same dead letter twice keeps one. A full
/// store removes expired dead letters. If that does not help, it accepts no more, and the worker
/// retries until there is room.
///
/// ```
/// # use goqueue_core::{Queue, Result, Worker};
/// use goqueue_core::driver::{Inspect, PageRequest};
/// use goqueue_memory::{MemoryDeadLetters, MemoryDriver};
///
/// # async fn example(queue: Queue) -> Result<()> {
/// let sink = MemoryDeadLetters::from(MemoryDriver::new());
/// let worker = Worker::builder(&queue).dead_letters(sink.clone());
/// // Later:
/// for name in sink.driver().queues().await? {
///     let page = sink.driver().dead_letters(&name, PageRequest::first(100)).await?;
///     println!("{name}: {:?}", page.items);
/// }
/// # drop(worker);
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct MemoryDeadLetters(MemoryDriver);

impl MemoryDeadLetters {
    /// Opens the store of a URL, `memory://NAME`, with the other settings of a configuration for
    /// another driver.
    ///
    /// # Errors
    /// See [`MemoryDriver::connect`].
    pub fn connect(url: impl AsRef<str>, config: &Config) -> Result<Self> {
        let config = config.without_other_backends().with_driver(url.as_ref());
        Ok(Self(MemoryDriver::connect(&config)?))
    }

    /// Returns the underlying driver, which lists the dead letters.
    #[must_use]
    pub fn driver(&self) -> &MemoryDriver {
        &self.0
    }
}

impl From<MemoryDriver> for MemoryDeadLetters {
    fn from(driver: MemoryDriver) -> Self {
        Self(driver)
    }
}

#[async_trait]
impl DeadLetters for MemoryDeadLetters {
    async fn store(&self, letter: DeadLetter) -> Result<(), BoxError> {
        Ok(self.0.store()?.keep(letter)?)
    }
}

impl Store {
    fn keep(&mut self, letter: DeadLetter) -> Result<()> {
        let queue = self.queue(&letter.queue);
        if queue.dead.contains_key(&letter.id) {
            return Ok(());
        }

        if self.take_room(&letter.queue).is_err() {
            // A store without jobs has no worker that removes expired dead letters.
            self.clean_up();
            self.take_room(&letter.queue)?;
        }

        let (ordering_key, unique_key) = letter.keys();
        let dead = Dead {
            job: Box::new(Job {
                attempts: letter.attempts,
                ordering_key,
                unique_key,
                ..Job::new(letter.id, letter.body)
            }),
            reason: letter.reason,
            error: letter.error,
            died_at: Duration::from_millis(letter.died_at),
        };

        self.queue(&letter.queue).dead.insert(letter.id, dead);
        Ok(())
    }
}
