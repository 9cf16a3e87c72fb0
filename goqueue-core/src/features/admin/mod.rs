//! Administration: calls that read or change many jobs.

pub mod backlog;
pub(crate) mod erase;
pub(crate) mod inspect;
pub mod key_usage;
pub mod mover;
pub mod select;
