//! Databases, private servers and shorthands for tests.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
#![allow(
    dead_code,
    unreachable_pub,
    unused_imports,
    reason = "each test binary uses its part"
)]

mod database;
mod harness;
mod server;

use goqueue_core::Config;

pub use database::{Database, address_of, server_url};
pub use goqueue_conformance::databases::shorthands::*;
pub use harness::PostgresHarness;
pub use server::Server;

/// Returns a configuration with the settings in `toml`, whose other timeouts suit a slow machine.
pub fn config_of(url: &str, toml: &str) -> Config {
    let (before, after) = toml.split_once("[postgres]").unwrap_or((toml, ""));
    let unless = |key, line| if toml.contains(key) { "" } else { line };
    let lines = [
        &*format!("driver = \"{url}\""),
        unless("worker", "worker.lease = '10m'"),
        before,
        "[postgres]",
        unless("acquire_timeout", "acquire_timeout = '3m'"),
        unless("answer_timeout", "answer_timeout = '3m'"),
        unless("idle_timeout", "idle_timeout = '20m'"),
        after,
    ];
    Config::from_toml(&lines.join("\n")).unwrap()
}
