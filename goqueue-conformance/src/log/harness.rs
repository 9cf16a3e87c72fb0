//! The interface between the suite and a log backend under test.

use std::{
    collections::HashMap,
    fmt,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use goqueue_core::Result;
use goqueue_log::{LogBackend, Published, store::PublishRequest};
use parking_lot::Mutex;
use tokio::runtime::{Builder, Runtime};

use crate::harness::{NoServer, Store, Timing};

/// A log backend under test. The suite creates a harness for each case.
#[async_trait]
pub trait LogHarness: Send + Sync {
    /// Returns a name that identifies the harness in a test binary and in failures.
    fn name(&self) -> &str;

    /// Returns the runtime for the cases.
    fn runtime(&self) -> Runtime;

    /// Returns the backend's time scale.
    fn timing(&self) -> Timing;

    /// Creates a new log that shares nothing with any other.
    async fn store(&self) -> Store;

    /// Opens another handle to a log, as another process would.
    async fn connect(&self, store: &Store) -> Arc<dyn LogBackend>;

    /// Publishes in a transaction that stays open until [`Held::commit`]. A backend without
    /// transactions publishes on commit.
    async fn hold(&self, store: &Store, request: PublishRequest) -> Box<dyn Held> {
        let backend = self.connect(store).await;
        Box::new(Later { backend, request })
    }

    /// Waits, or advances the clock.
    async fn elapse(&self, time: Duration) {
        tokio::time::sleep(time).await;
    }

    /// Creates a log on a server that can be restarted without affecting other cases.
    async fn store_to_restart(&self) -> Store {
        self.store().await
    }

    /// Restarts the server of a log from `store_to_restart` with the same data.
    ///
    /// # Errors
    /// [`NoServer`] if the backend has none.
    async fn restart_server(&self, store: &Store) -> Result<(), NoServer>;

    /// Removes the logs of this harness. Called after each case, even if it failed.
    async fn clean_up(&self) {}
}

/// Published messages that are not committed.
#[async_trait]
pub trait Held: Send {
    /// Commits the messages.
    ///
    /// # Errors
    /// The backend's error.
    async fn commit(self: Box<Self>) -> Result<Vec<Published>>;
}

struct Later {
    backend: Arc<dyn LogBackend>,
    request: PublishRequest,
}

#[async_trait]
impl Held for Later {
    async fn commit(self: Box<Self>) -> Result<Vec<Published>> {
        self.backend.transactions().publish(&self.request).await
    }
}

/// A harness for in-process logs that only use tokio's clock.
pub struct LogInProcess {
    name: String,
    open: Box<Open>,
    /// One handle of each log, because a log may be dropped with its last handle.
    stores: Mutex<HashMap<Store, Arc<dyn LogBackend>>>,
}

type Open = dyn Fn(&Store) -> Arc<dyn LogBackend> + Send + Sync;

impl LogInProcess {
    /// Creates a harness whose handles are opened by the log's address: a name of ASCII letters,
    /// digits and `-` that is unique in the process.
    pub fn new(
        name: impl Into<String>,
        open: impl Fn(&Store) -> Arc<dyn LogBackend> + Send + Sync + 'static,
    ) -> Self {
        Self {
            name: name.into(),
            open: Box::new(open),
            stores: Mutex::default(),
        }
    }
}

#[async_trait]
impl LogHarness for LogInProcess {
    fn name(&self) -> &str {
        &self.name
    }

    fn runtime(&self) -> Runtime {
        let runtime = Builder::new_current_thread()
            .enable_all()
            .start_paused(true)
            .build();
        runtime.expect("the runtime starts")
    }

    fn timing(&self) -> Timing {
        Timing::VIRTUAL
    }

    async fn store(&self) -> Store {
        static COUNT: AtomicUsize = AtomicUsize::new(0);
        let count = COUNT.fetch_add(1, Ordering::Relaxed);
        let store = Store::new(format!("{}-log-{count}", self.name));

        let backend = (self.open)(&store);
        let mut stores = self.stores.lock();
        stores.insert(store.clone(), backend);
        store
    }

    async fn connect(&self, store: &Store) -> Arc<dyn LogBackend> {
        (self.open)(store)
    }

    async fn restart_server(&self, _: &Store) -> Result<(), NoServer> {
        Err(NoServer)
    }
}

impl fmt::Debug for LogInProcess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LogInProcess")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}
