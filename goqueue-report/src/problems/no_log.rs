//! Takes the place of `log/` without the feature `log`, so that its callers need no `cfg`.

use goqueue_core::Queue;

use super::Problems;

/// The message log of a program that has none.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct LogSource {}

impl LogSource {
    pub fn exists(&self, _queue: &Queue) -> bool {
        false
    }

    pub async fn problems(&self, _queue: &Queue) -> Problems {
        Problems::default()
    }

    /// Returns the id under which the gauge shares its result. Processes that check the log use
    /// another id, since this result would hide the problems of the log from them.
    pub(super) fn shared_id(&self) -> Option<&'static str> {
        Some("problems-without-log")
    }
}
