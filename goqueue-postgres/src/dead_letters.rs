//! A dead-letter sink in PostgreSQL, for workers on any driver.

use async_trait::async_trait;
use goqueue_core::{BoxError, Config, DeadLetter, DeadLetters, Result};

use crate::{PostgresDriver, connections::rare, settle::storable};

/// Stores the dead letters of any driver in PostgreSQL. Pass it to
/// [`WorkerBuilder::dead_letters`](goqueue_core::WorkerBuilder::dead_letters).
///
/// It uses the same table as [`PostgresDriver`], so the dead letters can be managed through
/// [`driver`](PostgresDeadLetters::driver): requeueing makes them jobs of that database.
///
/// ```no_run
/// # async fn example(queue: goqueue_core::Queue) -> goqueue_core::Result<()> {
/// use goqueue_core::Worker;
/// use goqueue_postgres::PostgresDeadLetters;
///
/// let sink = PostgresDeadLetters::connect("postgres://localhost/shop", queue.config()).await?;
/// let worker = Worker::builder(&queue).dead_letters(sink);
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct PostgresDeadLetters(PostgresDriver);

impl PostgresDeadLetters {
    /// Connects to a URL, with the `[postgres]` table of a configuration for another driver.
    ///
    /// # Errors
    /// As for [`PostgresDriver::connect`].
    pub async fn connect(url: impl AsRef<str>, config: &Config) -> Result<Self> {
        let config = config.without_other_backends().with_driver(url.as_ref());
        Ok(Self(PostgresDriver::connect(&config).await?))
    }

    /// Returns the underlying driver, to list the dead letters.
    #[must_use]
    pub fn driver(&self) -> &PostgresDriver {
        &self.0
    }
}

impl From<PostgresDriver> for PostgresDeadLetters {
    fn from(driver: PostgresDriver) -> Self {
        Self(driver)
    }
}

#[async_trait]
impl DeadLetters for PostgresDeadLetters {
    async fn store(&self, letter: DeadLetter) -> Result<(), BoxError> {
        self.0.remember([&letter.queue]).await?;

        let (ordering_key, unique_key) = letter.keys();
        let store = || {
            rare(sql!("store_dead_letter"))
                .bind(letter.queue.as_str())
                .bind(letter.id.to_string())
                .bind(letter.reason.as_str())
                .bind(i32::try_from(letter.attempts).unwrap_or(i32::MAX))
                .bind(letter.died_at as f64 / 1_000.0)
                .bind(ordering_key.clone())
                .bind(unique_key.clone())
                .bind(storable(&letter.error))
                .bind(&letter.body[..])
        };

        self.0
            .connections()
            .rows("store a dead letter", store)
            .await?;
        Ok(())
    }
}
