//! The connections that read.
//!
//! Each query has a connection to itself, so it waits neither for the writer nor for other queries. Opening one takes
//! longer than most queries, since SQLite parses the schema. So one is kept for the next query.

use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use rusqlite::Connection;

use crate::file;

/// The size of a connection's page cache in KiB. Each commit empties it, so a larger one would only hold memory.
const CACHE: i64 = 256;

pub(crate) struct Reader {
    path: PathBuf,
    spare: Mutex<Spare>,
}

enum Spare {
    None,
    /// A connection, with the [`file::identity`] at the time when it was opened.
    Kept(Connection, Option<(u64, u64)>),
    Closed,
}

impl Reader {
    pub(crate) fn new(path: PathBuf) -> Self {
        let spare = Mutex::new(Spare::None);
        Self { path, spare }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Runs a query on the calling thread.
    pub(crate) fn read<T>(
        &self,
        query: impl FnOnce(&Connection) -> rusqlite::Result<T>,
    ) -> rusqlite::Result<T> {
        let identity = file::identity(&self.path);
        let connection = match self.swap(Spare::None) {
            Spare::Kept(connection, opened) if opened == identity => connection,
            _ => self.open()?,
        };
        let answer = query(&connection)?;
        self.swap(Spare::Kept(connection, identity));
        Ok(answer)
    }

    /// Closes the connection that is kept, and keeps no other.
    pub(crate) fn close(&self) {
        self.swap(Spare::Closed);
    }

    /// Replaces the spare connection, unless the reader is closed. Returns the one that is left over, so that it is not
    /// dropped under the lock.
    fn swap(&self, new: Spare) -> Spare {
        match &mut *self.spare.lock() {
            Spare::Closed => new,
            spare => std::mem::replace(spare, new),
        }
    }

    fn open(&self) -> rusqlite::Result<Connection> {
        let connection = file::open_to_read(&self.path)?;
        connection.pragma_update(None, "cache_size", -CACHE)?;
        Ok(connection)
    }
}
