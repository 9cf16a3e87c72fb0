//! The PostgreSQL driver of goqueue: jobs in the same database as your own data.
//!
//! Programs use it through the facade crate `goqueue` with the feature `postgres` and a URL such as
//! `postgres://user@localhost/shop`. It can enqueue in your own
//! [transaction](goqueue_core::transaction); [`PostgresDeadLetters`] stores the dead letters of any
//! driver.
//!
//! ```no_run
//! # use goqueue_core::{Config, Queue, Result};
//! # use goqueue_postgres::PostgresDriver;
//! # async fn example() -> Result<()> {
//! let config = Config::load()?.with_driver("postgres://app@localhost/shop");
//! let queue = Queue::connect(&config).await?;
//!
//! // Or create the driver yourself:
//! let queue = Queue::new(PostgresDriver::connect(&config).await?);
//! # Ok(()) }
//! ```
//!
//! Guides: `README.md` of the crate `goqueue-postgres`, and `docs/src/transactional-enqueue.md`.

// Each job is a row, and one timestamp per job, `visible_after`, determines its state. So no row
// changes when a job becomes due or a lease expires, and every call is a single statement.

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
mod readme {}

#[macro_use]
mod sql;

mod announcements;
mod backlogs;
mod blocking;
mod claim;
mod claimed;
mod config;
mod connections;
mod dead_letters;
mod diagnose;
mod driver;
mod error;
mod estimate;
mod finished;
mod groups;
mod holders;
mod id_index;
mod inspect;
mod maintain;
mod migrate;
mod notifications;
mod ordering;
mod patch;
mod peek;
mod position;
mod push;
mod requirements;
mod routing;
mod runner;
mod schema;
mod sequences;
mod servers;
mod session;
mod settle;
mod state;
mod transaction;
mod transfer;
mod url;
mod writes;

pub use config::PostgresConfig;
pub use dead_letters::PostgresDeadLetters;
pub use driver::{CAPABILITIES, PostgresDriver};
pub use sqlx;
