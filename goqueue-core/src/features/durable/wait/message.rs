//! Sends messages.

use std::future::IntoFuture;

use futures_util::future::BoxFuture;
use serde::Serialize;
use serde_json::value::RawValue;

use super::{
    backlog::{Backlog, collect},
    inbox::{self, Body, Entry, MESSAGE_KEEP},
    record::{Stamp, waiter_prefix},
    signal::{check_key, encode_value},
    wake::Timer,
};
use crate::{
    error::{Error, Result, capability},
    job::to_json,
    queue::Queue,
    store::Write,
    system::random_uuid,
};

/// A message from [`Queue::send`]. Awaiting it sends it, and returns false if its [id](Self::id)
/// was sent before.
///
/// # Errors
/// An invalid key or id, a value of more than [`MAX_OUTPUT`](crate::state::MAX_OUTPUT) bytes as
/// JSON, a key that has [`MAX_UNREAD`](super::MAX_UNREAD) unread messages, or the error of the
/// state store. After an error of the store, the message may have been sent nevertheless. With an
/// id, sending it again is safe.
#[must_use = "a message is sent when this is awaited"]
#[derive(Debug)]
pub struct Message {
    pub(super) queue: Queue,
    pub(super) key: String,
    value: serde_json::Result<Box<RawValue>>,
    id: Option<String>,
}

impl Queue {
    /// Sends a value to one call of [`receive`](crate::JobContext::receive) with this key, now or
    /// within [`MESSAGE_KEEP`]. The messages of a key are received in the order of sending. Keys
    /// have 1 to 128 bytes, are the same for all queues, and are separate from those of signals.
    pub fn send(&self, key: impl AsRef<str>, value: impl Serialize) -> Message {
        Message {
            queue: self.clone(),
            key: key.as_ref().into(),
            value: to_json(&value),
            id: None,
        }
    }
}

impl Message {
    /// Sets an id of 1 to 128 bytes, such as that of a webhook's event. Further messages with the
    /// same key and id are dropped while this one is unread, and for [`MESSAGE_KEEP`] after it was
    /// received.
    pub fn id(mut self, id: impl Into<String>) -> Self {
        self.id = Some(id.into());
        self
    }

    /// Returns the id of its record, and the record.
    pub(super) fn prepare(self) -> Result<(String, Body)> {
        let Self {
            queue,
            key,
            value,
            id,
        } = self;

        check_key("message key", &key)?;
        let own = match &id {
            Some(id) => check_key("message id", id).map(|()| format!("id/{id}"))?,
            None => random_uuid().to_string(),
        };
        let value = encode_value(&queue, &format!("message `{key}`"), value)?;

        Ok((
            waiter_prefix(&key) + &own,
            Body::new(key, value, id.is_some()),
        ))
    }

    async fn send(self) -> Result<bool> {
        let queue = &self.queue.clone();
        let key = &self.key.clone();
        let (id, body) = self.prepare()?;

        let store = queue.store(capability::MESSAGES)?;
        let Backlog { now, last, is_full } = Backlog::of(store, key).await?;
        // Another process may have sent a message in the same millisecond.
        let after_last = last.map(|sent| Stamp(sent.0, sent.1 + 1));
        let entry = Entry::new(key, id, Stamp::new(now).max(after_last.unwrap_or_default()));

        if is_full {
            return match store.read_one(&entry.body_key()).await? {
                Some(_) => Ok(false),
                None => Err(Error::InvalidSetting {
                    setting: "send",
                    given: format!("more for key `{key}`"),
                    allowed: "up to 1000 unread messages per key",
                }),
            };
        }

        let timer = Timer::new_key();
        let writes = [
            vec![Write::insert(entry.body_key(), &body).expires_in(MESSAGE_KEEP)],
            // A repeated send writes the entry too, since the first sender may have crashed before
            // writing it.
            vec![
                Write::insert(entry.key(), &entry)
                    .listed()
                    .wakes_in(MESSAGE_KEEP),
                Timer::of_messages(key).write(timer.clone()),
            ],
        ];
        let is_first = store.write_in_order(writes).await?[0];

        let finish = async {
            let mut done = vec![timer];
            // Of two repeats at the same time, the earlier one keeps its entry.
            let is_earlier = |other: &Entry| other.body == entry.body && other.key() < entry.key();
            if !is_first
                && (collect(store, inbox::entries(key))
                    .await?
                    .iter()
                    .any(is_earlier)
                    || store
                        .get::<Body>(&entry.body_key())
                        .await?
                        .is_none_or(|body| body.is_used()))
            {
                done.push(entry.key());
            }

            inbox::wake_receiver(queue, key).await?;
            store.forget(&done).await
        };
        if let Err(error) = finish.await {
            tracing::debug!(%error, "failed to wake the receivers of a message; a worker does it");
        }

        Ok(is_first)
    }
}

impl IntoFuture for Message {
    type Output = Result<bool>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.send())
    }
}
