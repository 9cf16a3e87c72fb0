//! A dead-letter sink in MySQL, for workers on any driver.

use std::fmt;

use async_trait::async_trait;
use goqueue_core::{BoxError, Config, DeadLetter, DeadLetters, Result};
use sqlx::{AssertSqlSafe, MySqlPool};

use crate::{MysqlDriver, error::Fault, settle::shortened, sql::sql};

/// Stores the dead letters of any driver in MySQL. Pass it to
/// [`WorkerBuilder::dead_letters`](goqueue_core::WorkerBuilder::dead_letters).
///
/// It uses the same table as [`MysqlDriver`], so the letters can be inspected through
/// [`driver`](MysqlDeadLetters::driver) or any `MysqlDriver` with the same configuration.
#[derive(Clone)]
pub struct MysqlDeadLetters(MysqlDriver);

impl MysqlDeadLetters {
    /// Connects to a URL, with the `[mysql]` table of a configuration for another driver.
    ///
    /// # Errors
    /// As for [`MysqlDriver::connect`].
    pub async fn connect(url: impl AsRef<str>, config: &Config) -> Result<Self> {
        let config = config.without_other_backends().with_driver(url.as_ref());
        Ok(Self(MysqlDriver::connect(&config).await?))
    }

    /// Connects to the server and database of an existing pool.
    ///
    /// # Errors
    /// As for [`MysqlDriver::with_pool`].
    pub async fn with_pool(pool: MySqlPool, config: &Config) -> Result<Self> {
        let config = config.without_other_backends();
        // A sink is usually another backend than `config.driver`, which `MysqlDriver::with_pool`
        // would warn of.
        let config = if config.driver.scheme() == crate::driver::NAME {
            config
        } else {
            config.with_driver(Config::default().driver)
        };

        Ok(Self(MysqlDriver::with_pool(pool, &config).await?))
    }

    /// Returns the underlying driver, to list the dead letters.
    #[must_use]
    pub fn driver(&self) -> &MysqlDriver {
        &self.0
    }

    async fn keep(&self, letter: &DeadLetter) -> Result<(), Fault> {
        let shared = self.0.shared();
        let (ordering_key, unique_key) = letter.keys();

        let mut session = shared.pool.session().await?;
        let query = sqlx::query(AssertSqlSafe(sql!("store_letter", shared.settings.prefix)))
            .bind(letter.queue.as_str())
            .bind(&letter.id.as_uuid().as_bytes()[..])
            .bind(letter.reason.as_str())
            .bind(letter.attempts)
            .bind(i64::try_from(letter.died_at).unwrap_or(i64::MAX))
            .bind(ordering_key.map(String::into_bytes))
            .bind(unique_key.map(String::into_bytes))
            .bind(shortened(&letter.error))
            .bind(&letter.body[..]);

        let stored = query.execute(session.connection()?).await;
        session.end(stored.map(drop).map_err(Fault::from)).await
    }
}

impl From<MysqlDriver> for MysqlDeadLetters {
    fn from(driver: MysqlDriver) -> Self {
        Self(driver)
    }
}

#[async_trait]
impl DeadLetters for MysqlDeadLetters {
    async fn store(&self, letter: DeadLetter) -> Result<(), BoxError> {
        let shared = self.0.shared();
        let kept = shared.transact(|| self.keep(&letter));
        shared
            .call("store a dead letter", kept)
            .await
            .map_err(Into::into)
    }
}

impl fmt::Debug for MysqlDeadLetters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("MysqlDeadLetters").field(&self.0).finish()
    }
}
