//! Runs the examples as programs and checks their output.

// The tests stop programs with signals.
#![cfg(unix)]
#![expect(
    clippy::unwrap_used,
    reason = "all of this is test code, the helpers as well"
)]

mod files;
mod mysql;
mod others;
mod process;
mod quickstart;
