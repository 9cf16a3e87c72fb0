//! Every setting of the last release is still accepted.

use goqueue::{
    Config, Queue, memory::MemoryDriver, mysql, postgres, redis, serve::Server, sqlite, sqs,
};
use goqueue_compat::scenario::Result;

fn parse(text: &str) -> Result {
    let config = Config::from_toml(text)?;
    config.driver_table::<goqueue::memory::MemoryConfig>("memory")?;
    config.driver_table::<mysql::MysqlConfig>("mysql")?;
    config.driver_table::<postgres::PostgresConfig>("postgres")?;
    config.driver_table::<redis::RedisConfig>("redis")?;
    config.driver_table::<sqlite::SqliteConfig>("sqlite")?;
    config.driver_table::<sqs::SqsConfig>("sqs")?;
    Ok(Server::check(
        &Queue::new(MemoryDriver::new()).with_config(config),
    )?)
}

#[tokio::test]
async fn every_released_setting_is_accepted_and_no_other_name_for_it() {
    let text = include_str!("../../fixtures/settings.toml");
    parse(text).unwrap();
    for line in text.lines().filter(|line| line.contains(" = ")) {
        let renamed = line.replacen(" = ", "_renamed = ", 1);
        assert!(
            parse(&text.replace(line, &renamed)).is_err(),
            "{renamed} is ignored"
        );
    }
}
