//! Converts the errors of SQLite, and suggests fixes.

use std::{path::Path, sync::Arc};

use goqueue_core::{BoxError, Error, config::ConfigError};
use rusqlite::{ErrorCode, ffi};

use crate::driver::NAME;

/// Converts an error of a call. `operation` is a verb: "push", "claim".
pub(crate) fn during(operation: &'static str, error: Arc<rusqlite::Error>) -> Error {
    if *error == moved() {
        // A configuration error stops workers, so that they are restarted.
        let problem = "the file was deleted or replaced while it was in use; restart this program";
        return ConfigError::new("driver", problem).into();
    }

    let transient = is_transient(&error);
    let source = if is_locked(&error) {
        "another program has kept the file locked for 5s; keep its transactions short".into()
    } else {
        error.into()
    };
    failed(operation, transient, source)
}

/// Converts an error of opening the file.
pub(crate) fn connecting(path: &Path, error: rusqlite::Error) -> Error {
    if is_locked(&error) {
        return during("connect", Arc::new(error));
    }

    let cause = match &error {
        // Without the statement, which can be a whole migration.
        rusqlite::Error::SqlInputError { msg, .. } => msg.clone(),
        error => error.to_string(),
    };
    let problem = format!("`{}`: {cause}; {}", path.display(), fix(path, &error));
    failed("connect", is_transient(&error), problem.into())
}

pub(crate) fn failed(operation: &'static str, transient: bool, source: BoxError) -> Error {
    Error::Backend {
        driver: NAME,
        operation,
        transient,
        source,
    }
}

/// Returns the error for a file that was deleted or replaced. SQLite itself would continue to write
/// to the deleted file.
pub(crate) fn moved() -> rusqlite::Error {
    rusqlite::Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_READONLY_DBMOVED), None)
}

/// Returns whether the call failed because of a lock of another connection.
pub(crate) fn is_locked(error: &rusqlite::Error) -> bool {
    matches!(
        error.sqlite_error_code(),
        Some(ErrorCode::DatabaseBusy | ErrorCode::DatabaseLocked)
    )
}

/// Returns whether the same call may succeed later without a fix to the file or the program.
fn is_transient(error: &rusqlite::Error) -> bool {
    is_locked(error)
        || matches!(
            error.sqlite_error_code(),
            Some(ErrorCode::DiskFull | ErrorCode::OutOfMemory | ErrorCode::SystemIoFailure)
        )
}

/// Returns how to fix an error of opening the file.
pub(crate) fn fix(path: &Path, error: &rusqlite::Error) -> String {
    match error.sqlite_error_code() {
        Some(ErrorCode::NotADatabase) => "choose another file in the URL".into(),
        Some(ErrorCode::ReadOnly | ErrorCode::CannotOpen | ErrorCode::PermissionDenied) => {
            format!(
                "run as the owner of the file, or: chmod u+rw '{}'",
                path.display()
            )
        }
        Some(ErrorCode::DatabaseCorrupt) => recover(path),
        // SQLite's general error, such as a table that is missing or exists already.
        Some(ErrorCode::Unknown) | None => {
            "the `goqueue_` tables are incomplete or were changed; restore all of them from one backup".into()
        }
        _ => "check the disk and its free space: df -h".into(),
    }
}

/// Returns how to save the jobs of a damaged file.
pub(crate) fn recover(path: &Path) -> String {
    format!(
        "stop all programs that use the file, then: sqlite3 '{}' .recover | sqlite3 recovered.db",
        path.display()
    )
}
