//! The features that are built on the queue, the store and the worker. `wiring.rs` connects them.
//!
//! `lib.rs` imports each feature by its name, so `flow/limit/` is `crate::limit`.

pub(crate) mod admin;
pub(crate) mod batches;
pub(crate) mod durable;
pub(crate) mod flow;
pub mod schedule;
pub(crate) mod status;
