//! Connects to a log by URL.

use std::{fmt, future::Future, pin::Pin, sync::Arc};

use goqueue_core::{
    Error, Queue,
    config::Config,
    driver::{self, Driver},
    error::Result,
};

use super::store::LogBackend;

/// The future of a connecting backend.
pub type LogConnectFuture = Pin<Box<dyn Future<Output = Result<Arc<dyn LogBackend>>> + Send>>;

/// A log backend compiled into the program. Each backend registers itself through `inventory`.
/// Register your own the same way, or pass it to [`Log::new`](super::Log::new).
pub struct LogEntry {
    schemes: &'static [&'static str],
    connect: fn(Config) -> LogConnectFuture,
    beside: Beside,
}

/// Returns a log that shares the connections of a driver, if that is a driver of this backend.
type Beside = fn(&dyn Driver) -> Option<Arc<dyn LogBackend>>;

impl LogEntry {
    /// Serves `schemes` (lower case) with `connect`.
    #[must_use]
    pub const fn new(
        schemes: &'static [&'static str],
        connect: fn(Config) -> LogConnectFuture,
    ) -> Self {
        Self {
            schemes,
            connect,
            beside: |_| None,
        }
    }

    /// Sets the function that creates a log on the connections of a driver. For the MySQL driver;
    /// not part of the public API.
    #[doc(hidden)]
    #[must_use]
    pub const fn with_beside(mut self, beside: Beside) -> Self {
        self.beside = beside;
        self
    }
}

impl fmt::Debug for LogEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LogEntry")
            .field("schemes", &self.schemes)
            .finish_non_exhaustive()
    }
}

inventory::collect!(LogEntry);

/// Connects to the backend that the configuration names, if it is compiled in.
pub(super) async fn connect(config: &Config) -> Result<Arc<dyn LogBackend>> {
    let scheme = config.driver.scheme();
    let mut entries = inventory::iter::<LogEntry>.into_iter();
    let connected = match entries.find(|entry| entry.schemes.contains(&scheme.as_str())) {
        Some(entry) => (entry.connect)(config.clone()).await,
        None => Err(driver::unsupported(config, "the message log")),
    };
    connected.map_err(|error| config.located(error))
}

/// Returns the log on the backend of a queue. A queue on the program's own pool has no URL, so its
/// driver is asked first.
pub(super) async fn of_queue(queue: &Queue) -> Result<Arc<dyn LogBackend>> {
    let mut entries = inventory::iter::<LogEntry>.into_iter();
    let driver = queue.capabilities().driver;

    match entries.find_map(|entry| (entry.beside)(&**queue.driver())) {
        Some(backend) => Ok(backend),
        None if queue.config().driver.scheme() == driver => connect(queue.config()).await,
        None => Err(Error::Unsupported {
            driver,
            capability: "the message log of a wrapped driver (set `driver` to its URL)",
        }),
    }
}
