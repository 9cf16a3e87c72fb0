//! A dead-letter sink in a SQLite file, for workers on any driver.

use std::time::Duration;

use async_trait::async_trait;
use goqueue_core::{BoxError, Config, DeadLetter, DeadLetters, Result};
use rusqlite::params;

use crate::{SqliteDriver, time, writer::Tx};

/// Stores the dead letters of any driver in a SQLite file. Pass it to
/// [`WorkerBuilder::dead_letters`](goqueue_core::WorkerBuilder::dead_letters).
///
/// It uses the same table as [`SqliteDriver`], so the dead letters can be managed through
/// [`driver`](SqliteDeadLetters::driver): requeueing makes them jobs of that file.
///
/// ```no_run
/// # async fn example(queue: goqueue_core::Queue) -> goqueue_core::Result<()> {
/// use goqueue_core::Worker;
/// use goqueue_sqlite::SqliteDeadLetters;
///
/// let sink = SqliteDeadLetters::connect("sqlite://dead.db", queue.config()).await?;
/// let worker = Worker::builder(&queue).dead_letters(sink);
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct SqliteDeadLetters(SqliteDriver);

impl SqliteDeadLetters {
    /// Opens the file of a URL, with the `[sqlite]` table of a configuration for another driver.
    ///
    /// # Errors
    /// As for [`SqliteDriver::connect`].
    pub async fn connect(url: impl AsRef<str>, config: &Config) -> Result<Self> {
        let config = config.without_other_backends().with_driver(url.as_ref());
        Ok(Self(SqliteDriver::connect(&config).await?))
    }

    /// Returns the underlying driver, to list the dead letters.
    #[must_use]
    pub fn driver(&self) -> &SqliteDriver {
        &self.0
    }
}

impl From<SqliteDriver> for SqliteDeadLetters {
    fn from(driver: SqliteDriver) -> Self {
        Self(driver)
    }
}

#[async_trait]
impl DeadLetters for SqliteDeadLetters {
    async fn store(&self, letter: DeadLetter) -> Result<(), BoxError> {
        let store = move |tx: &mut Tx<'_>| store(tx, &letter);
        Ok(self.0.writer().run("store a dead letter", store).await?)
    }
}

fn store(tx: &mut Tx<'_>, letter: &DeadLetter) -> rusqlite::Result<()> {
    let (ordering_key, unique_key) = letter.keys();
    let queue = letter.queue.as_str();
    tx.execute(sql!("remember_queue"), [queue])?;

    let died_at = time::micros(Duration::from_millis(letter.died_at));
    let params = params![
        queue,
        letter.id.as_uuid().into_bytes(),
        letter.reason.as_str(),
        letter.attempts,
        died_at,
        ordering_key,
        unique_key,
        letter.error,
        &letter.body[..],
    ];
    tx.execute(sql!("store_dead_letter"), params).map(drop)
}
