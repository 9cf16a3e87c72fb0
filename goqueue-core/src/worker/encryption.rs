//! A worker that encrypts makes its backend refuse programs without keys.

use futures_util::future::BoxFuture;
use tokio::time::sleep;

use super::{Mode, Shared, hooks::Background};
use crate::retry::TransientBackoff;

/// Leaves the mark that `queue/encryption.rs` describes.
pub(crate) struct EncryptionMark;

impl Background for EncryptionMark {
    fn run<'a>(&'a self, shared: &'a Shared, _: Mode) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if !shared.queue.codecs().encrypts() {
                return;
            }

            let mark = async {
                let mut backoff = TransientBackoff::new();
                while let Err(error) = shared.queue.leave_mark().await {
                    tracing::debug!(%error, "failed to store that the backend is encrypted; retrying");
                    sleep(backoff.next_pause()).await;
                }
            };
            shared.until_settled(mark).await;
        })
    }
}
