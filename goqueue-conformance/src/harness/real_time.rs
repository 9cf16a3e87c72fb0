//! The runtime for cases that need the real clock.

use tokio::runtime::{Builder, Runtime};

use crate::suite::{be_quiet, is_quiet};

/// Creates a runtime with several threads and the real clock, for the harness of a service.
///
/// # Panics
/// When the system cannot start a thread.
#[must_use]
pub fn real_time_runtime() -> Runtime {
    let is_quiet = is_quiet();
    let runtime = Builder::new_multi_thread()
        .worker_threads(4)
        .enable_all()
        .on_thread_start(move || {
            if is_quiet {
                be_quiet();
            }
        })
        .build();
    runtime.expect("a runtime starts")
}
