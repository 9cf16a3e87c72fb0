//! Work that consists of several jobs.

pub mod batch;
pub mod workflow;
