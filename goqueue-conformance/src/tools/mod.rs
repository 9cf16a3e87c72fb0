//! Helpers for the cases.

mod bench;
mod client;
mod killable;
mod logs;
pub(crate) mod parts;
mod probe;
mod records;
mod routing;
mod worker;

pub(crate) use bench::{Bench, FAR, QUEUE, RESOLUTION};
pub(crate) use client::{Client, dead, is_counted_as, listed, queue_name, retry};
pub(crate) use logs::{install as install_logs, logged};
pub(crate) use probe::{Act, Probe};
pub(crate) use records::{Records, Run};
pub(crate) use routing::tags;
pub(crate) use worker::TestWorker;
