//! What a job keeps from one run to the next.

pub(crate) mod attempts;
pub(crate) mod journal;
pub(crate) mod once;
pub mod step;
pub mod wait;
