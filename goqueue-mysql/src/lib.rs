//! The MySQL and MariaDB driver of goqueue, for MySQL 8.0 and later, and MariaDB 10.11 and later.
//!
//! Programs use it through the facade crate `goqueue` with the feature `mysql` and a URL such as
//! `mysql://user:password@host:3306/database`. It can enqueue in your own
//! [transaction](goqueue_core::transaction); [`MysqlDriver::with_pool`] connects to the database of
//! your pool; [`MysqlDeadLetters`] stores the dead letters of any driver. With the feature `log`,
//! the module `log` stores the message log.
//!
//! ```no_run
//! # use goqueue_core::{Config, Queue, Result};
//! # use goqueue_mysql::MysqlDriver;
//! # async fn example() -> Result<()> {
//! let config = Config::load()?.with_driver("mysql://app@localhost/shop");
//! let queue = Queue::connect(&config).await?;
//!
//! // Or create the driver yourself:
//! let queue = Queue::new(MysqlDriver::connect(&config).await?);
//! # Ok(()) }
//! ```
//!
//! Guides: `README.md` of the crate `goqueue-mysql`, and `docs/src/transactional-enqueue.md`.

#![cfg_attr(docsrs, feature(doc_cfg))]

// Each job is a row. Delayed, retrying and running jobs are rows that are not visible yet, so one
// number per job, `visible_after`, holds its whole state. Workers reserve visible rows with
// `FOR UPDATE SKIP LOCKED` and never wait for each other.

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
mod readme {}

mod claim;
mod client;
mod clock;
mod config;
mod crowds;
mod dead_letters;
mod diagnose;
mod dial;
mod driver;
mod error;
mod finished;
mod found;
mod given;
mod groups;
mod holders;
mod id_index;
mod inspect;
#[cfg(feature = "log")]
pub mod log;
mod log_index;
mod maintain;
mod migrate;
mod ordering;
#[cfg(test)]
mod parsers;
mod patch;
mod pins;
#[cfg(test)]
mod plans;
mod pool;
mod position;
mod push;
mod requirements;
mod routing;
mod row;
mod session;
mod settle;
mod sql;
mod state;
mod transaction;
mod unique;
mod url;

pub use config::{MysqlConfig, check, connect};
pub use dead_letters::MysqlDeadLetters;
pub use diagnose::diagnose;
pub use driver::{MAX_PAYLOAD, MysqlDriver, capabilities};
pub use migrate::migrate;
pub use sqlx;
