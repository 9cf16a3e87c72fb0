//! The columns of the table. The comment of each function is its expectation, from the guides.

pub(super) mod administration;
pub(super) mod deploys;
pub(super) mod encryption;
pub(super) mod endings;
pub(super) mod fan_in;
pub(super) mod hooks;
pub(super) mod keys;
pub(super) mod options;
pub(super) mod pipelines;
pub(super) mod records;
pub(super) mod reruns;
pub(super) mod retries;
pub(super) mod starting;
pub(super) mod status;
pub(super) mod tenants;
pub(super) mod traces;

/// The imports of all columns.
mod prelude {
    pub(super) use std::time::Duration;

    pub(super) use goqueue::prelude::*;

    pub(super) use crate::{
        cell::Cell,
        checks::{
            Moment::{self, HalfDone, NotStarted},
            State,
        },
        jobs::{Conduct, ERROR, HOUR, Stage, Task},
        log::Run,
        rows::{Kind, Way},
        table::{Check, only_if},
        work::{Plan, Work},
    };
}
