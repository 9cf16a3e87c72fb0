//! Former names of the in-memory log.

use std::sync::Arc;

use goqueue_core::Config;
use goqueue_log::{LogBackend, LogConnectFuture};

/// A log in the memory of this process.
#[deprecated(note = "use `goqueue::log::MemoryLog`")]
pub type MemoryLog = goqueue_log::MemoryLog;

/// Connects to an in-memory log, for a [`LogEntry`](goqueue_log::LogEntry).
#[deprecated(note = "use `goqueue::log::MemoryLog::connect`; the log registers itself")]
#[must_use = "the log connects when this is awaited"]
pub fn connect_log(config: Config) -> LogConnectFuture {
    Box::pin(async move {
        Ok(Arc::new(goqueue_log::MemoryLog::connect(&config)?) as Arc<dyn LogBackend>)
    })
}
