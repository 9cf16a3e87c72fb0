//! The harness for drivers without a server.

use std::{
    collections::HashMap,
    fmt,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use async_trait::async_trait;
use goqueue_core::driver::Driver;
use parking_lot::Mutex;
use tokio::runtime::{Builder, Runtime};

use super::{Harness, NoServer, Store, Timing};

/// A harness for in-process drivers that use only tokio's clock.
///
/// ```
/// # use std::sync::Arc;
/// use goqueue_conformance::{InProcess, MemoryDriver};
///
/// fn harness() -> InProcess {
///     InProcess::new("memory", || Arc::new(MemoryDriver::new()))
/// }
/// ```
pub struct InProcess {
    name: String,
    open: Box<Open>,
    /// Whether handles are opened by address. Otherwise they are clones of the first one.
    is_addressed: bool,
    stores: Mutex<HashMap<Store, Arc<dyn Driver>>>,
}

type Open = dyn Fn(&Store) -> Arc<dyn Driver> + Send + Sync;

impl InProcess {
    /// Creates a harness that calls `make` for each store and shares the driver between all
    /// handles.
    pub fn new(
        name: impl Into<String>,
        make: impl Fn() -> Arc<dyn Driver> + Send + Sync + 'static,
    ) -> Self {
        let open = Box::new(move |_: &Store| make());
        Self {
            name: name.into(),
            open,
            is_addressed: false,
            stores: Mutex::default(),
        }
    }

    /// Creates a harness that opens each handle by the address of its store, a name of ASCII
    /// letters, digits and `-` that is unique within the process.
    pub fn addressed(
        name: impl Into<String>,
        open: impl Fn(&Store) -> Arc<dyn Driver> + Send + Sync + 'static,
    ) -> Self {
        let open = Box::new(open);
        Self {
            name: name.into(),
            open,
            is_addressed: true,
            stores: Mutex::default(),
        }
    }
}

#[async_trait]
impl Harness for InProcess {
    fn name(&self) -> &str {
        &self.name
    }

    fn runtime(&self) -> Runtime {
        let runtime = Builder::new_current_thread()
            .enable_all()
            .start_paused(true)
            .build();
        runtime.expect("a runtime starts")
    }

    fn timing(&self) -> Timing {
        Timing::VIRTUAL
    }

    async fn store(&self) -> Store {
        static COUNT: AtomicUsize = AtomicUsize::new(0);
        let count = COUNT.fetch_add(1, Ordering::Relaxed);
        let store = Store::new(format!("{}-{count}", self.name));

        // Keep one handle, because the store may be dropped with the last one.
        let driver = (self.open)(&store);
        let mut stores = self.stores.lock();
        stores.insert(store.clone(), driver);
        store
    }

    async fn connect(&self, store: &Store) -> Arc<dyn Driver> {
        let stores = self.stores.lock();
        match stores.get(store) {
            Some(_) if self.is_addressed => (self.open)(store),
            Some(driver) => Arc::clone(driver),
            None => panic!("store `{store}` was not created by this process"),
        }
    }

    async fn restart_server(&self, _: &Store) -> Result<(), NoServer> {
        Err(NoServer)
    }
}

impl fmt::Debug for InProcess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InProcess")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}
