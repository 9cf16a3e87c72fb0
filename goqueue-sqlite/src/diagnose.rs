//! Diagnoses problems with the file, and suggests fixes.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use goqueue_core::{
    Config, Result,
    driver::{DiagnoseFuture, Driver, Finding, FindingStatus},
};
use rusqlite::{Connection, TransactionBehavior};

use crate::{
    config,
    driver::{SqliteDriver, blocking},
    error::{fix, is_locked, recover},
    file, folder, migrate,
};

/// The largest file whose content is checked, in bytes. The check reads all of it.
const MAX_CHECKED: u64 = 1 << 30;
/// A write-ahead log above this size suggests that a program keeps the log from being emptied.
const MAX_LOG: u64 = 256 << 20;
/// How much is written to find out whether the disk has room, in bytes.
const TEST_WRITE: i64 = 256 << 10;

/// Diagnoses the configured file. Changes nothing.
pub(crate) fn diagnose(config: Config) -> DiagnoseFuture {
    Box::pin(async move {
        let path = config::check(&config).and_then(|()| Ok(config::path_of(&config.driver)?));
        let path = match path {
            Ok(path) => path,
            Err(error) => {
                let found = error.to_string();
                return vec![Finding::problem(
                    "configuration",
                    found,
                    "correct the setting",
                )];
            }
        };

        let findings = blocking(move || all(&path)).await;
        findings.unwrap_or_else(|error| {
            vec![Finding::problem(
                "file",
                error.to_string(),
                "run the diagnosis again",
            )]
        })
    })
}

fn all(path: &Path) -> Vec<Finding> {
    if let Err((problem, fix)) = folder::check(path) {
        return vec![Finding::problem("file", problem, fix)];
    }

    if !path.exists() {
        let found = format!(
            "`{}` will be created when a program connects",
            path.display()
        );
        return vec![
            Finding::good("file", found).before_migration(),
            library(rusqlite::version_number()),
        ];
    }

    let mut findings = Vec::new();
    let checked = file::open_existing(path).and_then(|mut connection| {
        findings.push(schema(&connection)?);
        findings.extend(shared(&connection)?);

        let lock = lock(path, &mut connection)?;
        let is_free = lock.status == FindingStatus::Good;
        findings.push(lock);
        findings.extend(is_free.then(|| writes(path, &mut connection)));

        findings.push(content(path, &connection)?);
        Ok(())
    });

    findings.insert(
        0,
        match checked {
            Ok(()) => Finding::good(
                "file",
                format!("`{}` can be read and written", path.display()),
            ),
            Err(error) => {
                let found = format!("`{}`: {error}", path.display());
                Finding::problem("file", found, fix(path, &error))
            }
        },
    );

    findings.push(log(path));
    findings.push(library(rusqlite::version_number()));
    findings
}

fn schema(connection: &Connection) -> rusqlite::Result<Finding> {
    let schema = migrate::Schema::read(connection)?;
    let version = schema.version;

    Ok(if schema.is_too_new() {
        let known = migrate::VERSION;
        let found = format!("version {version} is newer than this program, which knows {known}");
        Finding::problem("schema", found, "update goqueue in this program")
    } else if (1..3).contains(&version) && has_invalid_id(connection)? {
        Finding::problem(
            "schema",
            "the id of a job does not have 16 bytes",
            "make the job a dead letter: goqueue migrate",
        )
        .before_migration()
    } else if schema.needs_migration() {
        Finding::good(
            "schema",
            "the tables will be created or updated when a program connects",
        )
        .before_migration()
    } else if version > migrate::VERSION {
        Finding::good(
            "schema",
            format!("version {version} is newer, and this program can use it"),
        )
    } else {
        Finding::good("schema", format!("version {version} is current"))
    })
}

/// Names the oldest library that can open the file, if other programs seem to use it.
fn shared(connection: &Connection) -> rusqlite::Result<Option<Finding>> {
    let others = "SELECT EXISTS (SELECT 1 FROM sqlite_schema WHERE type = 'table' \
                  AND name NOT GLOB 'goqueue_*' AND name NOT GLOB 'sqlite_*')";
    let is_shared: bool = connection.query_row(others, [], |row| row.get(0))?;

    Ok(is_shared.then(|| {
        Finding::unknown(
            "shared file",
            "the file has other tables, and the SQLite versions of their programs cannot be seen from here",
            "give each of them SQLite 3.37 or newer: older ones report `malformed database schema` for a file \
             with goqueue's tables",
        )
    }))
}

/// Returns whether there is a row that the tables refuse from version 3 on.
fn has_invalid_id(connection: &Connection) -> rusqlite::Result<bool> {
    let exists = "SELECT EXISTS (SELECT 1 FROM goqueue_jobs WHERE length(id) <> 16)";
    connection.query_row(exists, [], |row| row.get(0))
}

/// Checks a version of SQLite, such as 3051003 for 3.51.3, for the WAL-reset bug.
pub(crate) fn library(number: i32) -> Finding {
    let major = number / 1_000_000;
    let minor = number / 1_000 % 1_000;
    let patch = number % 1_000;
    let version = format!("SQLite {major}.{minor}.{patch}");

    if number >= 3_051_003 {
        return Finding::good("library", version);
    }

    Finding::warning(
        "library",
        format!(
            "{version} may have the WAL-reset bug, which in rare cases corrupts a file that several \
             connections write"
        ),
        "use SQLite 3.51.3 or newer; to see which crate holds it back: cargo tree -i libsqlite3-sys",
    )
}

/// Checks that no program keeps a transaction open.
fn lock(path: &Path, connection: &mut Connection) -> rusqlite::Result<Finding> {
    match connection.transaction_with_behavior(TransactionBehavior::Immediate) {
        Ok(transaction) => {
            transaction.rollback()?;
            Ok(Finding::good("write lock", "free"))
        }
        Err(error) if is_locked(&error) => Ok(locked(path)),
        Err(error) => Err(error),
    }
}

fn locked(path: &Path) -> Finding {
    Finding::problem(
        "write lock",
        "another program has kept a transaction open for 5s, so no job can be stored",
        format!(
            "find the program, and end it or shorten its transactions: fuser -v '{}'",
            path.display()
        ),
    )
}

fn writes(path: &Path, connection: &mut Connection) -> Finding {
    match write(connection, TEST_WRITE) {
        Ok(()) => Finding::good("writes", "accepted"),
        Err(error) => refusal(path, &error),
    }
}

/// Writes to the disk in a transaction that it rolls back. A full disk still grants the lock.
fn write(connection: &mut Connection, bytes: i64) -> rusqlite::Result<()> {
    let transaction = connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
    transaction.execute(
        "CREATE TABLE goqueue_doctor AS SELECT zeroblob(?1)",
        [bytes],
    )?;
    transaction.cache_flush()?;
    transaction.rollback()
}

fn refusal(path: &Path, error: &rusqlite::Error) -> Finding {
    let found = format!("a test write failed: {error}");
    Finding::problem("writes", found, fix(path, error))
}

/// Returns why the driver can store no job, if it cannot. It writes little, since it is called often.
pub(crate) async fn check_writes(driver: &SqliteDriver) -> Result<Option<Finding>> {
    let path = driver.path().to_owned();
    let checked = blocking(move || {
        let mut connection = file::open_existing(&path)?;
        connection.busy_timeout(Duration::from_millis(200))?;
        write(&mut connection, TEST_WRITE / 4)
    });

    match checked.await? {
        Ok(()) => Ok(None),
        // Busy workers can keep this connection from the lock. The driver's writer is more patient.
        Err(error) if is_locked(&error) => match driver.ping().await {
            Err(error) if error.is_transient() => Ok(Some(locked(driver.path()))),
            pinged => pinged.map(|()| None),
        },
        Err(error) => Ok(Some(refusal(driver.path(), &error))),
    }
}

fn content(path: &Path, connection: &Connection) -> rusqlite::Result<Finding> {
    let size = size_of(path);
    if size > MAX_CHECKED {
        let found = format!("not checked, since the file has {} MiB", size >> 20);
        let fix = format!("sqlite3 '{}' 'PRAGMA quick_check'", path.display());
        return Ok(Finding::unknown("content", found, fix));
    }

    let first = "PRAGMA quick_check(1)";
    let found: String = connection.query_row(first, [], |row| row.get(0))?;
    Ok(match &*found {
        "ok" => Finding::good("content", format!("{} KiB without errors", size >> 10)),
        _ => Finding::problem("content", found, recover(path)),
    })
}

/// Checks that the write-ahead log is emptied from time to time.
fn log(path: &Path) -> Finding {
    let mut log = path.as_os_str().to_owned();
    log.push("-wal");
    let size = size_of(&PathBuf::from(log));

    let found = format!("{} KiB", size >> 10);
    if size <= MAX_LOG {
        return Finding::good("write-ahead log", found);
    }

    Finding::warning(
        "write-ahead log",
        format!("{found}: a program keeps an old read transaction open, so it cannot be emptied"),
        format!(
            "find the program, and end its transaction: fuser -v '{}'",
            path.display()
        ),
    )
}

fn size_of(path: &Path) -> u64 {
    path.metadata().map_or(0, |metadata| metadata.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_library_with_the_wal_reset_bug_is_a_warning() {
        assert!(library(3_046_000).found.starts_with("SQLite 3.46.0 may"));
        assert_eq!(library(3_051_002).status, FindingStatus::Warning);
        assert_eq!(library(3_051_003).status, FindingStatus::Good);
    }
}
