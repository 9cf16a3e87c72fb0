//! Opens connections to the file.

use std::{cell::Cell, path::Path, thread, time::Duration};

use rusqlite::{Connection, OpenFlags};
use tokio::time::Instant;

use crate::{config::Synchronous, error::is_locked};

/// How long a statement waits for a lock of another connection.
pub(crate) const PATIENCE: Duration = Duration::from_secs(5);

/// The size to which the write-ahead log is cut after a checkpoint, in bytes.
const LOG_SIZE: i64 = 64 << 20;

/// Opens the file for writing. Creates it if it does not exist.
pub(crate) fn open(path: &Path, synchronous: Synchronous) -> rusqlite::Result<Connection> {
    let connection = with_flags(
        path,
        OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_CREATE,
    )?;

    // On macOS, a plain `fsync` leaves the data in the cache of the drive. Other systems ignore
    // this.
    connection.pragma_update(None, "fullfsync", true)?;
    switch_to_wal(&connection)?;

    connection.pragma_update(
        None,
        "synchronous",
        match synchronous {
            Synchronous::Full => "full",
            Synchronous::Normal => "normal",
        },
    )?;
    connection.pragma_update(None, "journal_size_limit", LOG_SIZE)?;
    connection.pragma_update(None, "secure_delete", true)?;

    Ok(connection)
}

/// Creates an empty file that only its owner can use, unless it exists. SQLite gives the log and the
/// shared memory the rights of that file.
#[cfg(unix)]
pub(crate) fn create_private(path: &Path) {
    use std::{fs::OpenOptions, os::unix::fs::OpenOptionsExt};

    // Closing a file releases all locks that the process has on it. So no other driver may open the
    // file before it is closed here.
    static CREATING: parking_lot::Mutex<()> = parking_lot::Mutex::new(());
    let _creating = CREATING.lock();

    if !path.exists() {
        // If this fails, so does SQLite, whose error is the one to report.
        let _ = OpenOptions::new()
            .append(true)
            .create(true)
            .mode(0o600)
            .open(path);
    }
}

/// On other systems a file inherits the rights of its folder.
#[cfg(not(unix))]
pub(crate) fn create_private(_: &Path) {}

/// Switches the file to the write-ahead log. The statement reads before it writes, so SQLite does
/// not wait for another writer by itself.
fn switch_to_wal(connection: &Connection) -> rusqlite::Result<()> {
    let began = Instant::now();
    loop {
        match connection.pragma_update(None, "journal_mode", "wal") {
            Err(error) if is_locked(&error) && pause(began.elapsed()) => {}
            done => return done,
        }
    }
}

/// Opens an existing file, and changes none of its settings.
pub(crate) fn open_existing(path: &Path) -> rusqlite::Result<Connection> {
    with_flags(path, OpenFlags::SQLITE_OPEN_READ_WRITE)
}

/// Opens an existing file for reading. Reading blocks no writer, and no writer blocks reading.
pub(crate) fn open_to_read(path: &Path) -> rusqlite::Result<Connection> {
    with_flags(path, OpenFlags::SQLITE_OPEN_READ_ONLY)
}

fn with_flags(path: &Path, flags: OpenFlags) -> rusqlite::Result<Connection> {
    let mut connection =
        Connection::open_with_flags(path, flags | OpenFlags::SQLITE_OPEN_NO_MUTEX)?;
    set_up(&mut connection)?;
    Ok(connection)
}

/// Returns the device and inode of a file, which change if the file is replaced. `None` if there is
/// no file.
#[cfg(unix)]
pub(crate) fn identity(path: &Path) -> Option<(u64, u64)> {
    use std::os::unix::fs::MetadataExt;

    let metadata = path.metadata().ok()?;
    Some((metadata.dev(), metadata.ino()))
}

/// Other systems do not delete open files.
#[cfg(not(unix))]
pub(crate) fn identity(_: &Path) -> Option<(u64, u64)> {
    None
}

fn set_up(connection: &mut Connection) -> rusqlite::Result<()> {
    connection.set_prepared_statement_cache_capacity(64);
    connection.busy_handler(Some(wait_for_lock))
}

thread_local! {
    /// When this thread began to wait for a lock.
    static BEGAN: Cell<Instant> = Cell::new(Instant::now());
}

/// Waits before another attempt to get a lock, until [`PATIENCE`] is over.
///
/// SQLite's own handler waits up to 100 ms, and so rarely gets the lock while other programs write
/// all the time. Some of them pause only for microseconds between transactions. One attempt per
/// millisecond misses these pauses: beside such a program, two of three test runs failed. So the
/// attempts become more frequent after 0.2 s, with which no run failed.
fn wait_for_lock(attempts: i32) -> bool {
    if attempts == 0 {
        BEGAN.set(Instant::now());
    }
    pause(BEGAN.get().elapsed())
}

/// Sleeps between two attempts. Returns whether to make another one.
#[allow(clippy::disallowed_methods, reason = "runs on a thread that may block")]
fn pause(waited: Duration) -> bool {
    let is_long = waited > Duration::from_millis(200);
    thread::sleep(Duration::from_micros(if is_long { 50 } else { 1_000 }));
    waited < PATIENCE
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commits_flush_the_cache_of_the_drive() {
        let connection = open(Path::new(":memory:"), Synchronous::Full).unwrap();
        let is_on = connection.pragma_query_value(None, "fullfsync", |row| row.get(0));
        assert_eq!(is_on, Ok(true));
    }
}
