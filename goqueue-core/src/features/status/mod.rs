//! What other processes learn of jobs, and how they pause, cancel or complete them.

pub(crate) mod control;
pub mod finished;
pub(crate) mod follow_up;
pub mod history;
pub(crate) mod outcome;
#[doc(hidden)]
pub mod remote;
