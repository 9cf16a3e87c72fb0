//! Every reserved job has a lease token. While the lease is valid, no other worker gets the job.
//! Calls with a stale token have no effect.

mod holding;
mod latecomers;
mod load;
mod sizes;
mod stale;

pub(crate) use holding::*;
pub(crate) use latecomers::*;
pub(crate) use load::*;
pub(crate) use sizes::*;
pub(crate) use stale::*;
