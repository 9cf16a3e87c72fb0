//! The integration tests of this crate, in one program so that they are linked once.

mod claims;
mod conformance;
mod connections;
mod errors;
mod migrations;
mod notifications;
mod schemas;
mod skipped_jobs;
mod support;
mod tls;
mod transactions;
mod unique_keys;
