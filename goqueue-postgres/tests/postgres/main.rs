//! The integration tests of this crate, in one program so that they are linked once.

mod claims;
mod conformance;
mod errors;
mod migrations;
mod notifications;
mod support;
mod tls;
mod transactions;
