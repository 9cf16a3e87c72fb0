//! The Amazon SQS driver of goqueue, for standard and FIFO queues.
//!
//! Each queue of goqueue is an SQS queue, with a second one for its dead letters. The driver works
//! around the limits of SQS (delays of 15 minutes, leases of 12 hours, immutable attributes) by
//! resending messages where possible, and returns an error otherwise. `README.md` of the crate
//! `goqueue-sqs` describes the differences from other drivers, the costs, and the required
//! permissions.
//!
//! Applications enable the feature `sqs` of the crate `goqueue` and set the URL. Use this crate
//! directly to create the driver yourself:
//!
//! ```no_run
//! # async fn example() -> goqueue_core::Result<()> {
//! use goqueue_core::{Config, Queue};
//! use goqueue_sqs::SqsDriver;
//!
//! let config = Config::from_toml(r#"driver = "sqs://eu-west-1/shop-""#)?;
//! let queue = Queue::new(SqsDriver::connect(&config).await?);
//! # Ok(()) }
//! ```

#![cfg_attr(docsrs, feature(doc_cfg))]

mod attributes;
mod batch;
mod claim;
mod clock;
mod config;
mod connection;
mod dead_letters;
mod diagnose;
mod driver;
mod error;
mod format;
mod inspect;
mod keys;
mod limits;
mod long_poll;
mod message;
mod names;
mod notes;
mod permission;
mod push;
mod queues;
mod routing;
mod scan;
mod settle;
mod sweep;
mod transfer;

pub use config::{SCHEMES, SqsConfig, check, connect};
pub use dead_letters::SqsDeadLetters;
pub use diagnose::diagnose;
pub use driver::{FIFO, STANDARD, SqsDriver};
pub use limits::{MAX_ATTRIBUTES, MAX_BATCH, MAX_MESSAGE, RESERVED};
pub use queues::RedrivePolicy;
