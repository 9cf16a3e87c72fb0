//! Tests of the shop.

mod jobs;
#[cfg(unix)]
mod program;
