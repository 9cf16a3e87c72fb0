//! How many connections fit below the limit of open files.

/// The files that are left for the backend and the rest of the process, if the limit allows that.
const RESERVED: usize = 128;

/// Returns the most connections of clients, if this many others are opened beside them.
pub(crate) fn connections(others: usize) -> usize {
    let limit = limit().unwrap_or(usize::MAX).min(1 << 20);
    limit
        .saturating_sub(RESERVED.saturating_add(others))
        .max(limit / 4)
}

/// Returns how many of the connections may be event streams. The rest is kept for ordinary
/// requests.
pub(crate) fn streams(connections: usize) -> u32 {
    let streams = connections - (connections / 4).min(RESERVED);
    u32::try_from(streams).unwrap_or(u32::MAX)
}

#[cfg(unix)]
fn limit() -> Option<usize> {
    use nix::sys::resource::{Resource, getrlimit};

    usize::try_from(getrlimit(Resource::RLIMIT_NOFILE).ok()?.0).ok()
}

#[cfg(not(unix))]
fn limit() -> Option<usize> {
    None
}
