//! Files and shorthands for tests.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
#![allow(dead_code, unreachable_pub, reason = "each test binary uses its part")]

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use goqueue_core::{Config, JobId, Queue, Result};
use goqueue_sqlite::SqliteDriver;
use tokio::time::{Instant, sleep};

/// The time after which a test counts as hanging.
pub const HANG: Duration = Duration::from_secs(120);

/// Returns a queue whose calls do not time out on a slow machine.
pub fn queue_on(driver: SqliteDriver) -> Queue {
    let mut config = Config::default();
    config.enqueue_timeout = HANG;
    Queue::new(driver).with_config(config)
}

/// Waits until a condition holds.
pub async fn until(holds: impl AsyncFn() -> bool) {
    let began = Instant::now();
    while !holds().await {
        assert!(began.elapsed() < HANG, "the condition never held");
        sleep(Duration::from_millis(20)).await;
    }
}

/// Returns the value of a call, which may report a locked file only after it has waited five
/// seconds. A stalled machine can cause that, and the call then waits again.
pub async fn waiting_for_locks<T, F: IntoFuture<Output = Result<T>>>(call: impl Fn() -> F) -> T {
    let first = Instant::now();
    loop {
        let began = Instant::now();
        let error = match call().await {
            Ok(value) => return value,
            Err(error) => error,
        };
        let waited = began.elapsed();
        assert!(error.to_string().contains("locked for 5s"), "{error}");
        assert!(
            waited >= Duration::from_secs(5),
            "after {waited:?}: {error}"
        );
        assert!(first.elapsed() < HANG, "{error}");
    }
}

/// A directory for the files of one test. Deleted on drop.
#[derive(Debug)]
pub struct Folder(PathBuf);

impl Folder {
    pub fn new() -> Self {
        let name = format!("goqueue-sqlite-{}", JobId::new());
        let folder = std::env::temp_dir().join(name);
        std::fs::create_dir(&folder).unwrap();
        Self(folder)
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Returns the path of the jobs.
    pub fn file(&self) -> PathBuf {
        self.0.join("jobs.db")
    }

    pub fn url(&self) -> String {
        format!("sqlite://{}", self.file().display())
    }

    pub fn config(&self) -> Config {
        Config::default().with_driver(&*self.url())
    }

    pub async fn queue(&self) -> Queue {
        queue_on(self.driver().await)
    }

    pub async fn driver(&self) -> SqliteDriver {
        SqliteDriver::connect(&self.config()).await.unwrap()
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}
