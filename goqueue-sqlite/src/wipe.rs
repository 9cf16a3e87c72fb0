//! Removes what is left of deleted rows from the file and its log.
//!
//! `secure_delete` overwrites a row where it is deleted. But when SQLite moves rows between pages,
//! it may leave a copy in the unused part of a page, for about one row in a hundred. Connections of
//! the program itself, and those of earlier releases, overwrite nothing. Only `VACUUM` removes all
//! that.

use std::path::Path;

use rusqlite::{Connection, ffi};

use crate::file;

/// The most bytes in use at which the file is rewritten. `VACUUM` locks out all writers, and they
/// give up after five seconds.
const LARGEST: i64 = 256 << 20;

pub(crate) fn wipe(path: &Path) -> rusqlite::Result<()> {
    let connection = file::open_existing(path)?;
    match obstacle(&connection)? {
        None => connection.execute_batch("VACUUM")?,
        Some(obstacle) => tracing::warn!(
            "not rewriting the file, since {obstacle}; fragments of erased rows may remain until you run `VACUUM`"
        ),
    }

    // The log has earlier versions of the pages. This waits for its readers like any lock.
    let checkpoint = "PRAGMA wal_checkpoint(TRUNCATE)";
    if connection.query_row(checkpoint, [], |row| row.get(0))? {
        let busy = ffi::Error::new(ffi::SQLITE_BUSY);
        return Err(rusqlite::Error::SqliteFailure(busy, None));
    }
    Ok(())
}

/// Returns why `VACUUM` would harm the program, if it would.
fn obstacle(connection: &Connection) -> rusqlite::Result<Option<String>> {
    let (size, table): (i64, Option<String>) =
        connection.query_row(include_str!("sql/before_vacuum.sql"), [], |row| {
            row.try_into()
        })?;

    Ok(match table {
        Some(table) => Some(format!("that would renumber the rows of table `{table}`")),
        None => (size > LARGEST).then(|| "it has more than 256 MiB of data".into()),
    })
}
