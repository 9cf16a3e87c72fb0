//! Removes what is left of deleted rows from the file and its log.
//!
//! `secure_delete` overwrites a row where it is deleted. But when SQLite moves rows between pages,
//! it may leave a copy in the unused part of a page, for about one row in a hundred. Connections of
//! the program itself, and those of earlier releases, overwrite nothing. Only `VACUUM` removes all
//! that.

use std::{path::Path, thread, time::Duration};

use rusqlite::{Connection, ErrorCode};
use tokio::time::Instant;

use crate::file;

/// The most bytes in use at which the file is rewritten. `VACUUM` locks out all writers, and they
/// give up after five seconds.
const LARGEST: i64 = 256 << 20;

const CHECKPOINT_WAIT: Duration = Duration::from_millis(50);

/// Returns `false` if a reader has kept the log from being emptied.
pub(crate) fn wipe(path: &Path) -> rusqlite::Result<bool> {
    let connection = file::open_existing(path)?;
    let obstacle = match obstacle(&connection)? {
        None => match connection.execute_batch("VACUUM") {
            // An index of the program may need a collation or a function that only it has.
            Err(error) if error.sqlite_error_code() == Some(ErrorCode::Unknown) => {
                Some(format!("that has failed: {error}"))
            }
            done => done.map(|()| None)?,
        },
        obstacle => obstacle,
    };
    if let Some(obstacle) = obstacle {
        tracing::warn!(
            "not rewriting the file, since {obstacle}; fragments of erased rows may remain until you run `VACUUM`"
        );
    }

    // The log has earlier versions of the pages. A checkpoint locks out writers while it waits for
    // readers, so each attempt only waits briefly.
    connection.busy_timeout(CHECKPOINT_WAIT)?;
    let began = Instant::now();
    while connection.query_row("PRAGMA wal_checkpoint(TRUNCATE)", [], |row| row.get(0))? {
        if began.elapsed() > file::PATIENCE {
            return Ok(false);
        }
        #[allow(clippy::disallowed_methods, reason = "runs on a thread that may block")]
        thread::sleep(CHECKPOINT_WAIT);
    }
    Ok(true)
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
