//! The integration tests of this crate, in one program so that they are linked once.

#[path = "../../../rigs/capture.rs"]
mod capture;
mod clients;
mod conformance;
mod file;
mod privacy;
mod programs;
mod schema;
mod support;
mod transaction;
