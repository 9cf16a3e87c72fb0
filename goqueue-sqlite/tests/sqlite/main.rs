//! The integration tests of this crate, in one program so that they are linked once.

mod clients;
mod conformance;
mod file;
mod privacy;
mod programs;
mod schema;
mod support;
mod transaction;
