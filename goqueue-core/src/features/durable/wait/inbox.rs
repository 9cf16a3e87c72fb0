//! The unread messages of a key.
//!
//! A message is a record that expires, and such records cannot be listed. So it also has a small
//! *entry*, whose id sorts by the time of sending. A call of `receive` claims the message with a
//! conditional write, stores it as its ending, and then uses it up. If its worker is lost in
//! between, the next run finds its own claim.

use std::{iter, time::Duration};

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::{
    record::{Ending, START, Stamp, WAITER, Waiters, waiter_prefix},
    wake::{REPEAT, Sleeper, Timer, run_now, wake},
};
use crate::{
    codec::{Encoded, StoredValue, present},
    driver::{Record, RecordKey},
    error::{Result, capability},
    job::JobId,
    queue::Queue,
    store::{Labels, OnMove, Owner, Pages, RecordKind, Store, Versioned, Write, decode, millis},
    system::random_uuid,
};

/// How long an unread message is kept, and the id of one that was read: 30 days.
pub const MESSAGE_KEEP: Duration = Duration::from_secs(30 * 24 * 3600);
/// The maximum number of unread messages of one key.
pub const MAX_UNREAD: usize = 1_000;

/// The [`Body`] of a message. Only one job may receive it, so a move of some queues cannot copy it.
pub(crate) const MESSAGE: RecordKind = RecordKind {
    name: "message",
    owner: Owner::None,
    on_move: OnMove::WithAllQueues { warning: None },
    labels: Labels::IN_VALUE,
};

/// The [`Entry`] of an unread message.
pub(crate) const ENTRY: RecordKind = RecordKind {
    name: "inbox",
    owner: Owner::None,
    on_move: OnMove::WithAllQueues {
        warning: Some("unread messages"),
    },
    labels: Labels::Nowhere,
};

/// How many jobs a message tries to wake one by one, before it wakes all.
const MAX_TRIES: usize = 8;
/// How long an entry that has expired belongs to one worker.
const HOLD: Duration = Duration::from_secs(300);
/// The time between two complete searches for such entries.
const REVIEWS: Duration = Duration::from_secs(20 * 24 * 3600);

/// Returns the signal key under which jobs wait for the messages of `key`. No real signal can have
/// that key.
pub(crate) fn signal_of(key: &str) -> String {
    format!("{START}{key}")
}

/// Reverses [`signal_of`].
pub(crate) fn key_of(signal: &str) -> Option<&str> {
    signal.strip_prefix(START)
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Body {
    key: String,
    #[serde(
        default,
        deserialize_with = "present",
        skip_serializing_if = "Option::is_none"
    )]
    value: Option<Box<RawValue>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    encoded: Option<Encoded>,
    /// Whether the record outlives its value, so that a repeat is recognized.
    has_id: bool,
    /// The job and the name of the call that has claimed it.
    receiver: Option<(JobId, String)>,
}

impl Body {
    pub(super) fn new(
        key: String,
        StoredValue { value, encoded }: StoredValue,
        has_id: bool,
    ) -> Self {
        Self {
            key,
            value,
            encoded,
            has_id,
            receiver: None,
        }
    }

    pub(super) fn is_used(&self) -> bool {
        self.value.is_none() && self.encoded.is_none()
    }
}

/// The record of an entry, and how an ending names its message.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Entry {
    id: String,
    /// The id of the record with the value.
    pub(super) body: String,
    pub(super) sent: Stamp,
}

impl Entry {
    pub(super) fn new(key: &str, body: String, sent: Stamp) -> Self {
        let id = format!(
            "{}{:016x}{:016x}/{}",
            waiter_prefix(key),
            sent.0,
            sent.1,
            random_uuid().simple()
        );
        Self { id, body, sent }
    }

    pub(super) fn key(&self) -> RecordKey {
        ENTRY.key(&self.id)
    }

    pub(super) fn body_key(&self) -> RecordKey {
        MESSAGE.key(&self.body)
    }
}

/// Goes through the entries of a key, the oldest first.
pub(super) fn entries(key: &str) -> Waiters<Entry> {
    Waiters::new(ENTRY, waiter_prefix(key))
}

/// Like [`entries`], but only those that were sent in this millisecond or later.
pub(super) fn entries_since(key: &str, time: u64) -> Waiters<Entry> {
    entries(key).after(format!("{}{time:016x}", waiter_prefix(key)))
}

/// A message that a call may claim.
#[derive(Clone, Debug)]
pub(crate) struct Unread {
    entry: Entry,
    body: Versioned<Body>,
}

/// Returns the oldest message that is free. A message that this call has claimed comes first, since
/// no other call can take it.
///
/// A claim is near the front, unless earlier messages were stored late or given back. Without
/// `searches_all`, it is only found if it is read together with the first free message.
pub(crate) async fn first(
    store: Store<'_>,
    key: &str,
    receiver: Option<(JobId, &str)>,
    searches_all: bool,
) -> Result<Option<Unread>> {
    let mut entries = entries(key);
    let mut free = None;

    while let Some(page) = entries.next(store).await? {
        // Read few messages at a time, since they may be large.
        for entries in page.chunks(4) {
            let keys = Vec::from_iter(entries.iter().map(Entry::body_key));
            let records = store.read_all_shared(keys).await?;

            let mut stale = Vec::new();
            let mut own = None;
            for (entry, record) in iter::zip(entries, records) {
                let body =
                    record.map(|record| Versioned::<Body>::decode(&entry.body_key(), &record));
                let Some(body) = body.transpose()?.filter(|body| !body.value.is_used()) else {
                    stale.push(entry.key());
                    continue;
                };

                let found = match &body.value.receiver {
                    _ if body.value.key != key => continue,
                    None => &mut free,
                    Some((job, name)) if Some((*job, &**name)) == receiver => &mut own,
                    Some(_) => continue,
                };
                found.get_or_insert_with(|| Unread {
                    entry: entry.clone(),
                    body,
                });
            }

            store.forget(&stale).await?;
            if own.is_some() || (free.is_some() && !searches_all) {
                return Ok(own.or(free));
            }
        }
    }

    Ok(free)
}

impl Unread {
    pub(crate) fn sent(&self) -> Stamp {
        self.entry.sent
    }

    /// Returns whether the call has claimed it in an earlier run.
    pub(crate) fn is_claimed(&self) -> bool {
        self.body.value.receiver.is_some()
    }

    /// Returns the ending of the call, or `None` if another call was faster.
    pub(crate) async fn claim(
        self,
        store: Store<'_>,
        (job, name): (JobId, &str),
    ) -> Result<Option<Ending>> {
        let Self {
            entry,
            body: Versioned {
                stored,
                value: mut body,
            },
        } = self;

        body.receiver = Some((job, name.into()));
        let write = Write::replace(entry.body_key(), Some(&stored), &body).expires_in(MESSAGE_KEEP);
        let is_claimed = store.write_shared(vec![write]).await? == [true];

        let Body { value, encoded, .. } = body;
        let mut ending = Ending::of(StoredValue { value, encoded }).at(entry.sent);
        ending.message = Some(entry);
        Ok(is_claimed.then_some(ending))
    }
}

/// Deletes a message that a job has received. Safe to repeat.
pub(crate) async fn use_up(store: Store<'_>, entry: &Entry, job: JobId) -> Result<()> {
    let change = |stored: &Record, mut body: Body| {
        if body.has_id {
            (body.value, body.encoded) = (None, None);
            Write::replace(entry.body_key(), Some(stored), &body).expires_in(MESSAGE_KEEP)
        } else {
            Write::delete_if(entry.body_key(), stored.version)
        }
    };

    change_claimed(store, entry, job, change).await?;
    store.forget_shared(vec![entry.key()]).await
}

/// Leaves a message to other calls, since the handler has dropped the call that had claimed it.
pub(crate) async fn give_back(queue: &Queue, key: &str, entry: &Entry, job: JobId) -> Result<()> {
    let change = |stored: &Record, mut body: Body| {
        body.receiver = None;
        Write::replace(entry.body_key(), Some(stored), &body).expires_in(MESSAGE_KEEP)
    };

    change_claimed(queue.store(capability::MESSAGES)?, entry, job, change).await?;
    wake_receiver(queue, key).await
}

async fn change_claimed(
    store: Store<'_>,
    entry: &Entry,
    job: JobId,
    change: impl Fn(&Record, Body) -> Write,
) -> Result<()> {
    let key = entry.body_key();
    if let Some(stored) = store.read_one(&key).await?
        && let Some(body) = decode::<Body>(&key, Some(&stored))?
        && body
            .receiver
            .as_ref()
            .is_some_and(|(receiver, _)| *receiver == job)
        && !body.is_used()
    {
        store.write_shared(vec![change(&stored, body)]).await?;
    }

    Ok(())
}

/// Wakes one of the jobs that wait for a message. Only a run can tell whether its handler takes the
/// message or goes another way. So if there are other jobs, a timer wakes them all unless the
/// message is taken by then.
pub(super) async fn wake_receiver(queue: &Queue, key: &str) -> Result<()> {
    let sleepers = receivers(queue, key).await?;
    if sleepers.iter().all(|one| one.job == sleepers[0].job) || !queue.can_look_up() {
        return wake(queue, &sleepers).await;
    }

    let timer = Timer::of_untaken_messages(key).write(Timer::new_key());
    queue.store(capability::MESSAGES)?.write_one(timer).await?;

    // Start at a random job, since the first jobs may be awake already for earlier messages.
    let first = (random_uuid().as_u128() % sleepers.len() as u128) as usize;
    let (earlier, later) = sleepers.split_at(first);
    for sleeper in later.iter().chain(earlier).take(MAX_TRIES) {
        if run_now(queue, &sleeper.queue, &[sleeper.job]).await? > 0 {
            return Ok(());
        }
    }

    wake(queue, &sleepers).await
}

/// Wakes all jobs that wait for a message, if no job has claimed the oldest free message in time.
pub(super) async fn wake_all_receivers(queue: &Queue, key: &str) -> Result<()> {
    let store = queue.store(capability::MESSAGES)?;
    let searches_all = false;
    let Some(oldest) = first(store, key, None, searches_all).await? else {
        return Ok(());
    };

    if store.now().await? >= oldest.sent().millis() + millis(REPEAT / 2) {
        return wake(queue, &receivers(queue, key).await?).await;
    }

    let timer = Timer::of_untaken_messages(key).write(Timer::new_key());
    store.write_one(timer).await.map(drop)
}

async fn receivers(queue: &Queue, key: &str) -> Result<Vec<Sleeper>> {
    let store = queue.store(capability::MESSAGES)?;
    let signal = signal_of(key);

    let mut waiters = <Waiters>::new(WAITER, waiter_prefix(&signal));
    let mut sleepers = Vec::new();
    while let Some(mut page) = waiters.next(store).await? {
        page.retain(|waiter| waiter.signal.as_ref() == Some(&signal));
        sleepers.extend(page.iter().map(Sleeper::from));
    }

    Ok(sleepers)
}

/// Deletes the entries of messages that have expired.
pub(super) async fn review(store: Store<'_>) -> Result<()> {
    let mut pages = Pages::of(100);
    while let Some(due) = store.next_due::<Entry>(ENTRY, &mut pages, HOLD).await? {
        store
            .forget(&Vec::from_iter(due.timers.into_iter().map(|(key, _)| key)))
            .await?;

        if !store.may_go_on(&mut pages, 1, ENTRY.name).await? {
            return Ok(());
        }
    }

    match pages.read {
        ..=1 => Ok(()),
        _ => store.end_turn(ENTRY.name, REVIEWS).await,
    }
}
