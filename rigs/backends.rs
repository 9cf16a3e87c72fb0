//! URLs and settings for the servers that `cargo xtask test` starts. The tests of the facade and the
//! table of operations include this file.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests too")]

use goqueue::Config;

/// Returns settings with timeouts that only a hang reaches, as TOML.
pub(crate) fn long_timeouts() -> String {
    let keys = "enqueue redis.connect redis.response sqs.connect sqs.response \
                mysql.acquire mysql.answer postgres.acquire postgres.answer";
    let lines = keys
        .split(' ')
        .map(|key| key.to_owned() + "_timeout = '2m'\n");
    lines.collect()
}

/// Returns the configuration of a driver with long timeouts and further settings.
pub(crate) fn patient(url: &str, settings: &str) -> Config {
    let config = Config::from_toml(&(long_timeouts() + settings)).unwrap();
    config.with_driver(url)
}

/// Returns the URL in an environment variable.
pub(crate) fn url(variable: &str) -> String {
    std::env::var(variable).unwrap_or_else(|_| {
        panic!("{variable} is not set: `cargo xtask test` starts the service and sets it")
    })
}

/// Returns the URL of SQS with a prefix for the queue names.
pub(crate) fn sqs(prefix: &str, is_fifo: bool) -> String {
    let url = url("GOQUEUE_TEST_SQS_URL");
    let (region, options) = url.split_once("/?").unwrap();
    format!("{region}/{prefix}-?fifo={is_fifo}&{options}")
}

/// Returns the URL of a new SQLite file.
pub(crate) fn sqlite(name: &str) -> String {
    format!("sqlite://{}/{name}.db", env!("CARGO_TARGET_TMPDIR"))
}

/// Returns a unique name.
pub(crate) fn unique() -> String {
    goqueue::JobId::new().to_string().replace('-', "")
}
