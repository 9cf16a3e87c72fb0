//! Checks that stored data survives an upgrade and a rollback.
//!
//! The [`scenario`] stores jobs in every state, and later runs them. `cargo xtask fixtures` lets a
//! new release store them, and saves what its backends then contain to `fixtures/`. The tests
//! restore the files of every release, and run the jobs with this version. `cargo xtask compat`
//! checks the opposite direction, with the last release only.

mod backend;
mod log_side_by_side;
pub mod scenario;
mod side_by_side;

pub use backend::{Backend, Store};
pub use log_side_by_side::log_side_by_side;
pub use side_by_side::side_by_side;
