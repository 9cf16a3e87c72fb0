//! What a worker reports about itself.

pub(super) mod health;
pub(crate) mod info;
pub(super) mod latency;
mod load;
pub(super) mod presence;
pub(super) mod report;
pub(crate) mod runs;
pub(super) mod stats;
