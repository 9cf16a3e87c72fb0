//! Sends signals.
//!
//! A sender ends the waits itself, instead of only waking the jobs. So a job gets the value even if
//! it runs after the signal has expired.

use std::{collections::BTreeSet, future::IntoFuture, time::Duration};

use futures_util::future::{BoxFuture, join};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::{
    record::{Ending, Stamp, WAITER, Waiter, Waiters, waiter_prefix},
    wake::{Sleeper, Timer, wake},
};
use crate::{
    codec::{Encoded, MAX_ENCODED, MAX_OUTPUT, StoredValue, present},
    driver::RecordKey,
    error::{Error, Result, capability},
    job::to_json,
    queue::Queue,
    step::is_name,
    store::{Labels, OnMove, Owner, RecordKind, Store, Versioned, Write, millis},
};

/// For how long new jobs get a signal, unless [`Signal::keep`] is set: 30 days.
pub const DEFAULT_KEEP: Duration = Duration::from_secs(30 * 24 * 3600);
/// How long such a signal is stored for the jobs that exist by then. A job may sleep for a year before
/// it looks.
const STORED_FOR: Duration = Duration::from_secs(400 * 24 * 3600);
const LONGEST_KEEP: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

pub(crate) const SIGNAL: RecordKind = RecordKind {
    name: "signal",
    owner: Owner::None,
    on_move: OnMove::Copied,
    labels: Labels::IN_VALUE,
};

pub(crate) fn signal_key(key: &str) -> RecordKey {
    SIGNAL.key(key)
}

pub(crate) fn check_key(what: &'static str, key: &str) -> Result<()> {
    if is_name(key) {
        return Ok(());
    }

    Err(Error::Invalid {
        what,
        given: key.into(),
        allowed: "1 to 128 bytes without control characters",
    })
}

/// Checks and encodes the value of a signal or a message. `of` names the signal or message in
/// errors.
pub(super) fn encode_value(
    queue: &Queue,
    of: &str,
    value: serde_json::Result<Box<RawValue>>,
) -> Result<StoredValue> {
    let invalid = |given, allowed| Error::InvalidSetting {
        setting: "value",
        given: format!("{given} for {of}"),
        allowed,
    };

    let value =
        value.map_err(|error| invalid(format!("\"{error}\""), "one that serializes to JSON"))?;
    if value.get().len() > MAX_OUTPUT {
        let size = format!("{} bytes", value.get().len());
        return Err(invalid(size, "at most 49152 bytes as JSON"));
    }

    queue.check_encryption(|| format!("the value of {of}"))?;
    let stored = StoredValue::of_json(queue.codecs(), value).map_err(|source| Error::Codec {
        action: format!("encode the value of {of}"),
        source,
    })?;
    if stored.encoded_size() > MAX_ENCODED {
        let size = format!("{} bytes", stored.encoded_size());
        return Err(invalid(size, "at most 62464 bytes once encoded"));
    }

    Ok(stored)
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Sent {
    pub(super) key: String,
    #[serde(
        default,
        deserialize_with = "present",
        skip_serializing_if = "Option::is_none"
    )]
    value: Option<Box<RawValue>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    encoded: Option<Encoded>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) at: Option<Stamp>,
    /// Set if the signal itself has still to be stored, for so many milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) keep: Option<u64>,
    /// Whether it has the default lifetime; see [`Ending::is_stale_at`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    goes_stale: bool,
    /// The tags of the job whose callback this is, by which `erase` finds the signal.
    #[serde(skip)]
    tags: Vec<String>,
}

impl Sent {
    /// Returns the record of the signal, which is also the ending of its waits.
    pub(super) fn ending(&self) -> Ending {
        let value = self.value.clone();
        let encoded = self.encoded.clone();
        let mut ending = Ending::of(StoredValue { value, encoded });
        ending.at = self.at;
        ending.goes_stale = self.goes_stale;
        ending
    }

    pub(super) fn labels(&self) -> &str {
        self.encoded.as_ref().map_or("", Encoded::labels)
    }

    fn write(&self, keep: Duration) -> Write {
        let write = Write::insert(signal_key(&self.key), &self.ending());
        write.tagged(&self.tags).expires_in(keep)
    }

    /// Returns the first signal with this key, and whether that is now this one, since it has replaced
    /// a stale one.
    async fn first(&self, store: Store<'_>, keep: Duration) -> Result<(Ending, bool)> {
        let key = signal_key(&self.key);
        let sent = self.at.map_or(0, |at| at.0);

        loop {
            let Some(stored) = store.read_one(&key).await? else {
                return Ok((self.ending(), false));
            };
            let first = Versioned::<Ending>::decode(&key, &stored)?.value;
            if !first.is_stale_at(sent) {
                return Ok((first, false));
            }

            store
                .write_one(Write::delete_if(key.clone(), stored.version))
                .await?;
            if store.write_one(self.write(keep)).await? {
                return Ok((self.ending(), true));
            }
        }
    }
}

impl Ending {
    /// Returns whether this is a signal with the default lifetime that has passed by `time`. Its key
    /// is then free again, and only jobs that were enqueued before still get it.
    pub(crate) fn is_stale_at(&self, time: u64) -> bool {
        self.goes_stale
            && self
                .at
                .is_some_and(|at| at.0 + millis(DEFAULT_KEEP) <= time)
    }
}

/// A signal from [`Queue::signal`]. Awaiting it sends it, and returns whether it is the first one
/// with its key.
///
/// # Errors
/// An invalid key or time to keep, a value of more than [`MAX_OUTPUT`] bytes as JSON, or the error
/// of the state store. After an error of the store, the signal may have been sent nevertheless, and
/// sending it again is safe.
#[must_use = "a signal is sent when this is awaited"]
#[derive(Debug)]
pub struct Signal {
    pub(super) queue: Queue,
    key: String,
    value: serde_json::Result<Box<RawValue>>,
    keep: Option<Duration>,
    pub(crate) tags: Vec<String>,
}

impl Queue {
    /// Sends a value to all jobs that [wait](crate::JobContext::wait_for) for this key, now or
    /// while the signal is kept. The first value of a key wins. Keys have 1 to 128 bytes, and are
    /// the same for all queues.
    pub fn signal(&self, key: impl AsRef<str>, value: impl Serialize) -> Signal {
        Signal {
            queue: self.clone(),
            key: key.as_ref().into(),
            value: to_json(&value),
            keep: None,
            tags: Vec::new(),
        }
    }

    /// Deletes a signal, so that its key can get another value. Waits that have received it keep
    /// it. Returns whether there was one.
    ///
    /// # Errors
    /// An invalid key, or the error of the state store.
    pub async fn delete_signal(&self, key: impl AsRef<str>) -> Result<bool> {
        check_key("signal key", key.as_ref())?;

        let store = self.store(capability::SIGNALS)?;
        let key = signal_key(key.as_ref());
        match store.read_one(&key).await? {
            Some(stored) => store.write_one(Write::delete_if(key, stored.version)).await,
            None => Ok(false),
        }
    }
}

/// A valid signal.
pub(super) struct Outgoing {
    pub(super) sent: Sent,
    pub(super) keep: Duration,
}

impl Signal {
    /// Sets for how long jobs that begin to wait later still get the value: 1 ms to 10 years. Until
    /// then, further signals with this key change nothing.
    ///
    /// Without this call, that is 30 days. A job that was enqueued by then gets the value for 400 days,
    /// unless it has had it before, or the key has a new one.
    pub fn keep(mut self, keep: Duration) -> Self {
        self.keep = Some(keep);
        self
    }

    pub(super) fn prepare(self) -> Result<Outgoing> {
        let Self {
            queue,
            key,
            value,
            keep,
            tags,
        } = self;

        check_key("signal key", &key)?;
        let goes_stale = keep.is_none();
        let keep = keep.unwrap_or(STORED_FOR);
        if !(Duration::from_millis(1)..=LONGEST_KEEP).contains(&keep) {
            return Err(Error::InvalidSetting {
                setting: "keep",
                given: format!("{keep:?} for signal `{key}`"),
                allowed: "1ms to 10 years",
            });
        }

        let StoredValue { value, encoded } =
            encode_value(&queue, &format!("signal `{key}`"), value)?;
        let sent = Sent {
            key,
            value,
            encoded,
            at: None,
            keep: None,
            goes_stale,
            tags,
        };
        Ok(Outgoing { sent, keep })
    }

    async fn send(self) -> Result<bool> {
        let queue = &self.queue.clone();
        let Outgoing { mut sent, keep } = self.prepare()?;
        let timer = Timer::new_key();
        let store = queue.store(capability::SIGNALS)?;

        // List the existing waiters while reading the clock, to wake them sooner.
        let mut waiters = Waiters::new(WAITER, waiter_prefix(&sent.key));
        let (clock, early) = join(store.read_clock(), waiters.next(store)).await;
        sent.at = Some(Stamp::new(clock?.time));

        let writes = vec![
            sent.write(keep),
            Timer::of(sent.clone()).write(timer.clone()),
        ];
        let (first, is_first) = match store.write(writes).await?[0] {
            true => (sent.ending(), true),
            false => sent.first(store, keep).await?,
        };

        let finish = async {
            let early = early.ok().flatten().unwrap_or_default();
            deliver(queue, &sent.key, &first, early).await?;
            store.forget(&[timer]).await
        };
        if let Err(error) = finish.await {
            tracing::debug!(%error, "failed to deliver a signal; a worker does it");
        }

        Ok(is_first)
    }
}

impl IntoFuture for Signal {
    type Output = Result<bool>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.send())
    }
}

/// Delivers a signal that may have lost to an earlier one, or may have expired.
pub(super) async fn deliver_late(queue: &Queue, sent: Sent) -> Result<()> {
    let store = queue.store(capability::SIGNALS)?;
    let keep = sent.keep.map(Duration::from_millis);
    if let Some(keep) = keep {
        store.write_one(sent.write(keep)).await?;
    }

    let (first, _) = sent.first(store, keep.unwrap_or(STORED_FOR)).await?;
    deliver(queue, &sent.key, &first, Vec::new()).await
}

/// Ends the waits for a signal, first those that are `known`.
async fn deliver(queue: &Queue, key: &str, signal: &Ending, known: Vec<Waiter>) -> Result<()> {
    let store = queue.store(capability::SIGNALS)?;
    let done = BTreeSet::from_iter(known.iter().map(Waiter::key));
    let mut waiters = Waiters::new(WAITER, waiter_prefix(key));
    let mut next = Some(known);
    let end = |one: &Waiter| {
        let ending = signal.clone().unless_after(one.until.unwrap_or(u64::MAX));
        ending.write(one.job, &one.step)
    };

    while let Some(mut page) = next {
        page.retain(|waiter| waiter.signal.as_deref() == Some(key));
        store.write(Vec::from_iter(page.iter().map(end))).await?;
        wake(queue, &Vec::from_iter(page.iter().map(Sleeper::from))).await?;

        next = waiters.next(store).await?;
        if let Some(page) = &mut next {
            page.retain(|waiter| !done.contains(&waiter.key()));
        }
    }

    Ok(())
}
