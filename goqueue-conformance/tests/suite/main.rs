//! The integration tests of this crate, in one program so that they are linked once.

mod faults;
#[cfg(feature = "log")]
mod log_table;
mod mutants;
mod ports;
mod proxy;
mod table;
