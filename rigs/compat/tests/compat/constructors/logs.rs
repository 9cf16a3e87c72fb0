//! The constructors of a log. Of the settings, a log has only its driver's table and
//! `enqueue_timeout`.

use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use goqueue::{
    Error,
    log::{Log, MemoryLog, NewMessage},
    mysql::{
        MysqlDriver,
        log::{MysqlLog, PublishIn},
        sqlx::MySqlPool,
    },
    prelude::*,
};
use goqueue_compat::{Backend, scenario::Result};

use super::{columns::Place, tables, without_url};

type Constructor = dyn Fn(Config) -> LocalBoxFuture<'static, Result<Log>>;

fn message() -> [NewMessage; 1] {
    [NewMessage::new(JobId::new().to_string(), "{}", "key")]
}

async fn check_row(place: &Place, connect: &Constructor) -> Result {
    for table in tables() {
        let config = place.config(&table)?;
        let is_own = config.driver.scheme() == table && table != "memory";
        let log = match connect(config).await {
            Err(error) if is_own && error.to_string().contains("misspelt") => continue,
            connected => connected?,
        };
        assert!(!is_own, "{table}");
        match log.publish("topic", message()).await {
            Err(error) if table.starts_with("encryption") => {
                assert!(error.to_string().contains("`encryption.write`"), "{error}");
                log.unencrypted().publish("topic", message()).await?;
            }
            published => {
                published?;
                assert!(!table.starts_with("encryption"), "{table}");
            }
        }
        log.close().await?;
    }
    let mut config = place.config("retry")?;
    config.enqueue_timeout = Duration::from_millis(123);
    let log = connect(config.clone()).await?;
    assert_eq!(log.config().enqueue_timeout, config.enqueue_timeout);
    if place.jobs.is_some() {
        // An open transaction holds the partition.
        let mut tx = pool(&config).await?.begin().await?;
        let holder = Log::connect(&place.config("retry")?).await?;
        holder.publish_in(&mut tx, "topic", message()).await?;
        let late = log.publish("topic", message()).await;
        assert!(
            matches!(late, Err(Error::Timeout { after, .. }) if after == config.enqueue_timeout),
            "{late:?}"
        );
    }
    Ok(())
}

async fn pool(config: &Config) -> Result<MySqlPool> {
    Ok(MySqlPool::connect(config.driver.expose()).await?)
}

macro_rules! rows {
    ($($test:ident: $backend:expr, |$config:ident| $log:expr;)+) => {$(
        #[tokio::test]
        async fn $test() -> Result {
            let place = Place::new($backend).await?;
            check_row(&place, &|$config| Box::pin(async move { Ok($log) })).await
        }
    )+};
}

rows! {
    connect_to_memory: None, |config| Log::connect(&config).await?;
    connect_to_mysql: Some(Backend::Mysql), |config| Log::connect(&config).await?;
    memory_log: None, |config| Log::new(MemoryLog::connect(&config)?);
    mysql_log: Some(Backend::Mysql), |config| Log::new(MysqlLog::connect(&config).await?);
    mysql_pool: Some(Backend::Mysql), |config| Log::new(MysqlLog::with_pool(pool(&config).await?, &without_url(&config)).await?);
    beside_a_driver: Some(Backend::Mysql), |config| Log::new(MysqlLog::beside(&MysqlDriver::connect(&config).await?));
    with_config: None, |config| Log::new(MemoryLog::new()).with_config(config);
}
