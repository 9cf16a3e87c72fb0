//! What a job keeps from one run to the next.
//!
//! - `journal/`: the handler's side of steps and waits. Its `mod.rs` defines the terms.
//! - `step/`: the stored values of steps.
//! - `wait/`: the records of waits, and waking a job for them.
//! - `attempts/`: the errors of earlier attempts.
//! - `once/`: receipts for effects that happen once.

pub(crate) mod attempts;
pub(crate) mod journal;
pub(crate) mod once;
pub mod step;
pub mod wait;
