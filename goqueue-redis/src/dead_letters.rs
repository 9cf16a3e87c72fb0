//! A dead-letter sink on Redis, for workers on any driver.

use std::fmt;

use async_trait::async_trait;
use goqueue_core::{BoxError, Config, DeadLetter, DeadLetters, Result, driver::Driver};

use crate::{
    RedisDriver,
    record::{Record, dead_error},
    scripts::DEAD_STORE,
};

/// A dead-letter sink on a Redis server, for workers on another driver.
///
/// Dead letters are stored under the queue of their job, next to those of the Redis driver itself,
/// and are managed through its [`Inspect`](goqueue_core::driver::Inspect): requeueing makes them
/// jobs of that Redis queue. Storing a dead letter twice keeps one. Each store also deletes up to
/// 500 expired ones.
///
/// ```no_run
/// # async fn example(queue: goqueue_core::Queue) -> goqueue_core::Result<()> {
/// use goqueue_core::Worker;
/// use goqueue_redis::RedisDeadLetters;
///
/// let sink = RedisDeadLetters::connect("redis://127.0.0.1:6379/1", queue.config()).await?;
/// let worker = Worker::builder(&queue).dead_letters(sink);
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct RedisDeadLetters(RedisDriver);

impl RedisDeadLetters {
    /// Connects to a URL, with the `[redis]` table of a configuration for another driver.
    ///
    /// # Errors
    /// As for [`RedisDriver::connect`].
    pub async fn connect(url: impl AsRef<str>, config: &Config) -> Result<Self> {
        let config = config.without_other_backends().with_driver(url.as_ref());
        Ok(Self(RedisDriver::connect(&config).await?))
    }

    /// Returns the underlying driver, to list the dead letters with.
    #[must_use]
    pub fn driver(&self) -> &RedisDriver {
        &self.0
    }
}

impl From<RedisDriver> for RedisDeadLetters {
    fn from(driver: RedisDriver) -> Self {
        Self(driver)
    }
}

impl fmt::Debug for RedisDeadLetters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("RedisDeadLetters").field(&self.0).finish()
    }
}

#[async_trait]
impl DeadLetters for RedisDeadLetters {
    async fn store(&self, dead: DeadLetter) -> Result<(), BoxError> {
        let (ordering_key, unique_key) = dead.keys();
        let record = Record {
            due: dead.died_at,
            id: dead.id,
            lost: 0,
            attempts: dead.attempts,
            ordering_key: ordering_key.unwrap_or_default(),
            unique_key: unique_key.unwrap_or_default(),
            error: dead_error(dead.reason, &dead.error),
            body: dead.body,
        };

        let mut command = DEAD_STORE.command(&self.0.0.prefix, &dead.queue);
        command.arg(record);
        let () = self
            .0
            .0
            .run_push(&dead.queue, &DEAD_STORE, &command)
            .await?;

        // Delete expired dead letters here, since no worker may be maintaining this server.
        self.0.maintain(&[dead.queue]).await?;
        Ok(())
    }
}
