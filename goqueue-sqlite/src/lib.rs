//! The SQLite driver of goqueue: durable jobs in a file, without a server.
//!
//! Several processes of a machine can use the same file.
//!
//! Programs use it through the facade crate `goqueue` with the feature `sqlite` and a URL such as
//! `sqlite://jobs.db`. [`store_in`] enqueues jobs in your own transaction; [`SqliteDeadLetters`]
//! stores the dead letters of any driver.
//!
//! ```no_run
//! # use goqueue_core::{Config, Queue, Result};
//! # use goqueue_sqlite::SqliteDriver;
//! # async fn example() -> Result<()> {
//! let config = Config::load()?.with_driver("sqlite://jobs.db");
//! let queue = Queue::connect(&config).await?;
//!
//! // Or create the driver yourself:
//! let queue = Queue::new(SqliteDriver::connect(&config).await?);
//! # Ok(()) }
//! ```
//!
//! Guides: `README.md` of the crate `goqueue-sqlite`, and `docs/src/transactional-enqueue.md`.

// Each job is a row. Delayed, retrying and running jobs are rows that are not visible yet, so one
// number per job, `visible_after`, holds its whole state. One thread owns the connection that
// writes. It runs all pending calls in one transaction, so that they share the cost of the commit.

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
mod readme {}

/// Returns the text of a statement in `sql/`.
macro_rules! sql {
    ($name:literal) => {
        include_str!(concat!("sql/", $name, ".sql"))
    };
}

mod blocking;
mod claim;
mod client;
mod column;
mod config;
mod dead_letters;
mod diagnose;
mod driver;
mod error;
mod estimate;
mod file;
mod finished;
mod folder;
mod groups;
#[cfg(test)]
mod growth;
mod inspect;
mod maintain;
mod migrate;
mod moving;
mod peek;
mod push;
mod reader;
mod routing;
mod settle;
mod state;
mod time;
mod transaction;
mod transfer;
mod wipe;
mod writer;

pub use config::{SqliteConfig, Synchronous};
pub use dead_letters::SqliteDeadLetters;
pub use driver::{CAPABILITIES, SqliteDriver};
pub use rusqlite;
pub use transaction::store_in;
