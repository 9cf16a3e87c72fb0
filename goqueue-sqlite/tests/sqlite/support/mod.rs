//! Files and shorthands for tests.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
#![allow(dead_code, unreachable_pub, reason = "each test binary uses its part")]

use std::path::{Path, PathBuf};

use goqueue_core::{Config, JobId};
use goqueue_sqlite::SqliteDriver;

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

    pub async fn driver(&self) -> SqliteDriver {
        SqliteDriver::connect(&self.config()).await.unwrap()
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}
