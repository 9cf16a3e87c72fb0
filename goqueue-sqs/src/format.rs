//! Messages of a newer format, which are left to the workers that can read them.

use std::time::Duration;

use tokio::time::Instant;

use crate::{
    attributes::{ENCODING, FORMAT},
    message::Message,
    settle::End,
};

/// The newest format that this release reads.
const KNOWN: u64 = 1;
/// How long such a message is hidden, and the time between two warnings about a queue.
const PAUSE: Duration = Duration::from_secs(60);

impl Message {
    pub(crate) fn is_too_new(&self) -> bool {
        self.number(FORMAT)
            .is_some_and(|format: u64| format > KNOWN)
            || !matches!(self.text(ENCODING), None | Some("base64" | "empty"))
    }

    /// Reports a message that is too new, and hides it. The message is not resent, since a copy
    /// could change its meaning.
    pub(crate) fn leave(&self, longest: Duration) -> End {
        let mut warned = self.queue.warned.lock();
        if warned.is_none_or(|at| at.elapsed() >= PAUSE) {
            *warned = Some(Instant::now());
            tracing::warn!(
                job = %self.id, queue = %self.queue.name,
                format = self.text(FORMAT), encoding = self.text(ENCODING),
                "job was stored by a newer release and stays in its queue; update goqueue in this program"
            );
        }

        End::Hide(PAUSE.min(self.hideable(longest)))
    }
}
