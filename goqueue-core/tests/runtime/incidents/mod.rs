//! Incidents under the default settings, on a paused clock. In each, other work goes on, and the
//! incident ends without an operator.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests too")]

mod crashes;
mod deploys;
mod fleet;
mod outages;
