//! Sends signals.
//!
//! A sender ends the waits itself, instead of only waking the jobs. So a job gets the value even if it runs after the signal has
//! expired.

use std::{collections::BTreeSet, future::IntoFuture, time::Duration};

use futures_util::future::{BoxFuture, join};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::{
    record::{Ending, WAITER, Waiter, Waiters, waiter_prefix},
    wake::{Sleeper, Timer, wake},
};
use crate::{
    codec::{Encoded, MAX_ENCODED, MAX_OUTPUT, StoredValue, present},
    driver::RecordKey,
    error::{Error, Result},
    job::to_json,
    queue::Queue,
    step::run::is_name,
    store::Write,
    system::hash,
};

/// How long a signal is kept unless [`Signal::keep`] is set: 30 days.
pub const DEFAULT_KEEP: Duration = Duration::from_secs(30 * 24 * 3600);
const LONGEST_KEEP: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

pub(super) fn signal_key(key: &str) -> RecordKey {
    RecordKey::new("signal", key)
}

pub(super) fn check_key(key: &str) -> Result<()> {
    if is_name(key) {
        return Ok(());
    }
    Err(Error::Invalid {
        what: "signal key",
        given: key.into(),
        allowed: "1 to 128 bytes without control characters",
    })
}

/// Returns the names of a job's waits for one key. Those inside a step count apart, since a later run skips them.
pub(super) fn step_names(key: &str, within: Option<String>) -> impl Iterator<Item = String> {
    let step = within.map(|step| format!("@{:08x}", hash(step.bytes().map(u64::from)) as u32));
    let name = format!("signal:{key}{}", step.unwrap_or_default());
    (1..).map(move |number: u32| match number {
        1 => name.clone(),
        _ => format!("{name}#{number}"),
    })
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Sent {
    key: String,
    #[serde(
        default,
        deserialize_with = "present",
        skip_serializing_if = "Option::is_none"
    )]
    value: Option<Box<RawValue>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    encoded: Option<Encoded>,
    /// Set if the signal itself has still to be stored, for so many milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) keep: Option<u64>,
}

impl Sent {
    pub(super) fn record(&self) -> (RecordKey, StoredValue) {
        let (value, encoded) = (self.value.clone(), self.encoded.clone());
        (signal_key(&self.key), StoredValue { value, encoded })
    }

    fn write(&self, keep: Duration) -> Write {
        let (key, value) = self.record();
        Write::insert(key, &value).expires_in(keep)
    }
}

/// A signal from [`Queue::signal`]. Awaiting it sends it, and returns whether it is the first one with its key.
///
/// # Errors
/// An invalid key or time to keep, a value of more than [`MAX_OUTPUT`] bytes as JSON, or the error of the state store. After
/// that, the signal may have been sent nevertheless, and sending it again is safe.
#[must_use = "a signal is sent when this is awaited"]
#[derive(Debug)]
pub struct Signal {
    pub(super) queue: Queue,
    key: String,
    value: serde_json::Result<Box<RawValue>>,
    keep: Duration,
}

impl Queue {
    /// Sends a value to all jobs that [wait](crate::JobContext::wait_for) for this key, now or while the signal is kept. The
    /// first value of a key wins. Keys have 1 to 128 bytes, and are the same for all queues.
    pub fn signal(&self, key: impl AsRef<str>, value: impl Serialize) -> Signal {
        Signal {
            queue: self.clone(),
            key: key.as_ref().into(),
            value: to_json(&value),
            keep: DEFAULT_KEEP,
        }
    }

    /// Deletes a signal, so that its key can get another value. Waits that have received it keep it. Returns whether there was
    /// one.
    ///
    /// # Errors
    /// An invalid key, or the error of the state store.
    pub async fn delete_signal(&self, key: impl AsRef<str>) -> Result<bool> {
        check_key(key.as_ref())?;
        let (store, key) = (self.store("signals")?, signal_key(key.as_ref()));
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
    /// Sets for how long jobs that begin to wait later still get the value: 1 ms to 10 years. Until then, further signals with
    /// this key change nothing.
    pub fn keep(mut self, keep: Duration) -> Self {
        self.keep = keep;
        self
    }

    pub(super) fn prepare(self) -> Result<Outgoing> {
        let Self { key, keep, .. } = self;
        check_key(&key)?;
        let invalid = |setting, given, allowed| Error::InvalidSetting {
            setting,
            given: format!("{given} for signal `{key}`"),
            allowed,
        };
        if !(Duration::from_millis(1)..=LONGEST_KEEP).contains(&keep) {
            return Err(invalid("keep", format!("{keep:?}"), "1ms to 10 years"));
        }
        let value = self.value.map_err(|error| {
            invalid(
                "value",
                format!("\"{error}\""),
                "one that serializes to JSON",
            )
        })?;
        if value.get().len() > MAX_OUTPUT {
            let size = format!("{} bytes", value.get().len());
            return Err(invalid("value", size, "at most 49152 bytes as JSON"));
        }
        let stored =
            StoredValue::of_json(self.queue.codecs(), value).map_err(|source| Error::Codec {
                action: format!("encode the value of signal `{key}`"),
                source,
            })?;
        if stored.encoded_size() > MAX_ENCODED {
            let size = format!("{} bytes", stored.encoded_size());
            return Err(invalid("value", size, "at most 62464 bytes once encoded"));
        }
        let sent = Sent {
            key,
            value: stored.value,
            encoded: stored.encoded,
            keep: None,
        };
        Ok(Outgoing { sent, keep })
    }

    async fn send(self) -> Result<bool> {
        let queue = &self.queue.clone();
        let (Outgoing { sent, keep }, timer) = (self.prepare()?, Timer::new_key());
        let writes = vec![
            sent.write(keep),
            Timer::of(sent.clone()).write(timer.clone()),
        ];
        let store = queue.store("signals")?;
        // Those that wait already are listed at the same time, to wake them sooner.
        let mut waiters = Waiters::new(WAITER, waiter_prefix(&sent.key));
        let (done, early) = join(store.write(writes), waiters.next(store)).await;
        let is_first = done?[0];
        let finish = async {
            match is_first {
                true => deliver(queue, &sent, early.ok().flatten().unwrap_or_default()).await?,
                false => deliver_late(queue, sent).await?,
            }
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
pub(super) async fn deliver_late(queue: &Queue, mut sent: Sent) -> Result<()> {
    if let Some(keep) = sent.keep {
        queue
            .store("signals")?
            .write_one(sent.write(Duration::from_millis(keep)))
            .await?;
    }
    let first = queue
        .store("signals")?
        .get::<StoredValue>(&signal_key(&sent.key))
        .await?;
    if let Some(first) = first {
        (sent.value, sent.encoded) = (first.value, first.encoded);
    }
    deliver(queue, &sent, Vec::new()).await
}

/// Ends the waits for a signal, first those that are `known`.
async fn deliver(queue: &Queue, sent: &Sent, known: Vec<Waiter>) -> Result<()> {
    let (store, ending) = (
        queue.store("signals")?,
        Ending::new(Some(sent.record().1), None),
    );
    let done = BTreeSet::from_iter(known.iter().map(Waiter::key));
    let (mut waiters, mut next) = (Waiters::new(WAITER, waiter_prefix(&sent.key)), Some(known));
    while let Some(mut page) = next {
        page.retain(|waiter| waiter.signal.as_ref() == Some(&sent.key));
        let writes = Vec::from_iter(page.iter().map(|one| ending.write(one.job, &one.step)));
        store.write(writes).await?;
        wake(queue, &Vec::from_iter(page.iter().map(Sleeper::from))).await?;
        next = waiters.next(store).await?;
        if let Some(page) = &mut next {
            page.retain(|waiter| !done.contains(&waiter.key()));
        }
    }
    Ok(())
}
