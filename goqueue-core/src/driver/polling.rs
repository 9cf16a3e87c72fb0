//! The calls that make waiting for jobs cheap.

use std::time::Duration;

use async_trait::async_trait;

use crate::{error::Result, job::QueueName};

/// What a driver adds so that waiting workers do not claim from empty queues.
///
/// A waiting reservation then only claims from a queue that has had jobs, was woken, or is reported
/// by [`poll`](Self::poll).
#[async_trait]
pub trait Polling: Send + Sync {
    /// Returns for each queue what [`Claim::next`](super::Claim::next) would, or zero if it may
    /// have a ready job. Should cost one request for all queues. `idle` is that of
    /// [`ClaimRequest`](super::ClaimRequest).
    ///
    /// # Errors
    /// If the backend cannot be reached.
    async fn poll(&self, queues: &[QueueName], idle: Duration) -> Result<Vec<Duration>>;

    /// Returns the longest time that [`poll`](Self::poll) reports.
    fn poll_interval(&self) -> Duration;

    /// Returns whether the driver calls [`Dispatcher::notify`](super::Dispatcher::notify) at
    /// present when another process stores a job in this queue. It has to wake the queue when the
    /// answer changes.
    fn is_notified(&self, _queue: &QueueName) -> bool {
        false
    }

    /// Returns whether a claim that takes the last ready jobs does all that an empty claim does: it
    /// reports [`Claim::next`](super::Claim::next), and the next job is notified. If `next` is
    /// zero, the caller claims again. Otherwise it saves the empty claim. A driver that is never
    /// notified may always return true, since each of its reservations begins with a poll.
    fn last_claim_finds_empty(&self) -> bool;

    /// Sends a text of up to 6,000 bytes to [`Dispatcher::receive`](super::Dispatcher::receive) of
    /// all processes that use the same queues, including this one. It should arrive in order with
    /// the notifications, and may get lost. Only called while the driver is notified, and must not
    /// wait.
    fn announce(&self, _text: String) {}
}
