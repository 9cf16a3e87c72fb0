//! Reads columns that may have been written by hand, so that one odd row does not fail a whole
//! call.

use rusqlite::Row;

/// Returns a counter, within the range to which `lease.sql` limits it.
pub(crate) fn count(row: &Row<'_>, column: &str) -> rusqlite::Result<u32> {
    // Read as a float, since SQLite turns an integer sum that overflows into a float.
    Ok(row.get::<_, f64>(column)?.clamp(0.0, 1e9) as u32)
}

/// Returns a text, in which invalid UTF-8 is replaced.
pub(crate) fn text(row: &Row<'_>, column: &str) -> rusqlite::Result<Option<String>> {
    let bytes = row.get_ref(column)?.as_bytes_or_null()?;
    Ok(bytes.map(|bytes| String::from_utf8_lossy(bytes).into_owned()))
}
