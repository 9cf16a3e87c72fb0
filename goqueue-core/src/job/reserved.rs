//! The job names and keys that goqueue makes for itself. The HTTP API, the dashboard and the
//! command refuse them as input.

use super::{JobId, hash_key};
use crate::error::{Error, Result};

/// The job that creates a batch or workflow.
pub(crate) const BATCH_START: &str = "goqueue.batch.start";
/// Begins the unique key by which a moved job is recognized.
pub(crate) const MOVED: &str = "goqueue.moved:";
/// Begins the ordering key that a job with `replace` or `unique_until_started` gets if it has none
/// of its own.
pub(crate) const REPLACE: &str = "goqueue.replace:";
/// Begins the unique key of a job that waits for the key of the job that has enqueued it.
pub(crate) const NEXT: &str = "goqueue.next:";
/// Begins the unique key of a job whose request had an `Idempotency-Key`.
pub const IDEMPOTENT: &str = "goqueue.idempotent:";
/// Begins the key of the signal with the result of a forwarded job. The id of the request follows.
pub const CALLBACK: &str = "callback:";

/// Returns the ordering key that goes with a unique key; see [`REPLACE`].
pub(crate) fn ordering_key_of(unique_key: &str) -> String {
    format!("{REPLACE}{:032x}", hash_key(unique_key))
}

fn refuse(what: &'static str, given: &str) -> Result<()> {
    Err(Error::Invalid {
        what,
        given: given.into(),
        allowed: "one that goqueue does not reserve for itself",
    })
}

/// Checks the name and the keys of a job.
///
/// # Errors
/// [`Error::Invalid`] if one of them is reserved.
pub fn check_job(name: &str, unique_key: Option<&str>, ordering_key: Option<&str>) -> Result<()> {
    if name == BATCH_START {
        return refuse("job name", name);
    }

    let prefixes = [IDEMPOTENT, MOVED, NEXT, REPLACE];
    for (what, given) in [
        // With `unique_by`, the unique key begins with the name.
        ("job name", name),
        ("unique key", unique_key.unwrap_or_default()),
        ("ordering key", ordering_key.unwrap_or_default()),
    ] {
        if prefixes.iter().any(|prefix| given.starts_with(prefix)) {
            return refuse(what, given);
        }
    }

    Ok(())
}

/// Checks the key of a signal. Applications have keys such as `callback:order-7`, so the prefix
/// alone is not reserved.
///
/// # Errors
/// [`Error::Invalid`] if it is reserved.
pub fn check_signal(key: &str) -> Result<()> {
    match key.strip_prefix(CALLBACK).map(str::parse::<JobId>) {
        Some(Ok(id)) if id.as_uuid().get_version_num() == 7 => refuse("signal key", key),
        _ => Ok(()),
    }
}
