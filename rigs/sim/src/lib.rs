//! The simulation: checks the guarantees on random combinations of features, under faults.
//!
//! The [generator](generate) makes a small [`Program`] from a seed. The [world](play) runs it with
//! real queues and workers, and records a [`History`] of what callers were told and what handlers
//! saw. The [checker](check) compares that with the promises of the guides.
//!
//! [`simulate`] does this on the memory driver and on virtual time, where a seed gives the same
//! history every time, and where [`shrink`] reduces a failure to a few lines. `goqueue-chaos` runs
//! the same programs on real servers, and the table of operations borrows the network through
//! a [`DelayedBackend`].

mod check;
mod feature;
mod generate;
mod history;
mod print;
mod program;
mod shrink;
mod simulate;
mod world;

pub use check::{Excused, Violation, check};
pub use feature::{Feature, Pairs};
pub use generate::{MOST_REAL_WORKERS, Scenario, Target, generate};
pub use history::History;
pub use program::{Imitation, Program, QUEUES, ServerFault};
pub use shrink::shrink;
pub use simulate::{Options, Outcome, simulate};
pub use world::{Client, DelayedBackend, Host, Planted, play};
