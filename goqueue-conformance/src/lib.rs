#![doc = include_str!("../README.md")]
#![cfg_attr(docsrs, feature(doc_cfg))]

mod cases;
mod check;
mod clause;
#[doc(hidden)]
pub mod databases;
mod harness;
mod histories;
#[cfg(feature = "log")]
pub mod log;
pub mod mutants;
mod process;
pub mod receipts;
pub mod server;
mod signals;
mod suite;
mod tools;
pub mod transactions;
pub mod wrap;

pub use clause::Clause;
pub use goqueue_memory::MemoryDriver;
pub use harness::{Harness, InProcess, NoServer, Store, Timing, real_time_runtime};
pub use mutants::Mutant;
pub use process::child_entry;
pub use suite::{CASES, Case, MARKS, check_table, run, run_all, table, verdict};
pub use wrap::{Faults, FaultyDriver, Spy};
