//! The connections that read.
//!
//! Each query has a connection to itself, so it waits neither for the writer nor for other queries.
//! Opening a connection takes longer than most queries, since SQLite parses the schema. So a few
//! are kept for the next queries.

use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use rusqlite::Connection;

use crate::{error::moved, file};

/// The size of a connection's page cache in KiB. Each commit empties the cache, so a larger cache
/// would only waste memory.
const CACHE: i64 = 256;
/// The most connections that are kept. A busy worker has about this many reads at once.
const MAX_SPARE: usize = 4;

pub(crate) struct Reader {
    path: PathBuf,
    /// The [`file::identity`] at the start.
    identity: Option<(u64, u64)>,
    /// `None` once the reader is closed.
    spare: Mutex<Option<Vec<Connection>>>,
}

impl Reader {
    pub(crate) fn new(path: PathBuf) -> Self {
        let spare = Mutex::new(Some(Vec::new()));
        Self {
            identity: file::identity(&path),
            path,
            spare,
        }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Runs a query on the calling thread.
    pub(crate) fn read<T>(
        &self,
        query: impl FnOnce(&Connection) -> rusqlite::Result<T>,
    ) -> rusqlite::Result<T> {
        if file::identity(&self.path) != self.identity {
            return Err(moved());
        }

        let spare = self.spare.lock().as_mut().and_then(Vec::pop);
        let connection = spare.map_or_else(|| self.open(), Ok)?;
        let answer = query(&connection)?;

        if let Some(spare) = &mut *self.spare.lock()
            && spare.len() < MAX_SPARE
        {
            spare.push(connection);
        }
        Ok(answer)
    }

    /// Closes the spare connections. Connections in use are closed when their queries end.
    pub(crate) fn close(&self) {
        let _spare = self.spare.lock().take();
    }

    fn open(&self) -> rusqlite::Result<Connection> {
        let connection = file::open_to_read(&self.path)?;
        connection.pragma_update(None, "cache_size", -CACHE)?;
        Ok(connection)
    }
}
