//! The capabilities for which [`Error::Unsupported`](super::Error::Unsupported) gives advice.
//!
//! The error's public field is a string, so the features and the advice share these constants.

pub(crate) const BATCHES: &str = "batches and workflows";
pub(crate) const CANCEL: &str = "cancel";
pub(crate) const HISTORY: &str = "history";
pub(crate) const LIMITS: &str = "limits";
pub(crate) const MESSAGES: &str = "messages";
pub(crate) const ONCE_IN: &str = "once_in";
pub(crate) const PAUSE: &str = "pause";
pub(crate) const RESULTS: &str = "results";
pub(crate) const SCHEDULES: &str = "schedules";
pub(crate) const SIGNALS: &str = "signals";
pub(crate) const STEPS: &str = "steps";
pub(crate) const TRACKED: &str = "tracked";
pub(crate) const WAITS: &str = "waits";
pub(crate) const WORKERS: &str = "listing workers";

/// Returns how to get a capability, as the end of the error's message.
pub(super) fn advice(capability: &str) -> &'static str {
    match capability {
        // Any backend supports these if it is given a state store.
        BATCHES | CANCEL | HISTORY | LIMITS | MESSAGES | PAUSE | RESULTS | SCHEDULES | SIGNALS
        | STEPS | TRACKED | WAITS | WORKERS => {
            " (set `state.url` to the URL of a Redis server or an SQL database)"
        }
        ONCE_IN => {
            " with this transaction (the queue or `state.url` has to be the PostgreSQL, MySQL or \
             SQLite database of the transaction)"
        }
        _ => "",
    }
}
