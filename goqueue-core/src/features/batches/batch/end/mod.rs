//! Cancels a batch, lets it expire, and deletes it.

pub(crate) mod cancel;
pub(crate) mod cleanup;
pub(crate) mod find;
pub(crate) mod phase;
pub(crate) mod removal;
pub(crate) mod stalled;
pub(crate) mod timers;
pub(crate) mod waits;
