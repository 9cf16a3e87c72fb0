//! The integration tests of this crate, in one program so that they are linked once.

#[path = "../../../rigs/capture.rs"]
mod capture;
mod collection;
mod conformance;
mod consumers;
mod dead_letters;
mod draining;
mod failures;
mod handlers;
#[cfg(feature = "metrics")]
mod metrics;
mod runtime;
mod tail;
