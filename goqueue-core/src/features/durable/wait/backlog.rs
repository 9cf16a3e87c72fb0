//! What a sender needs to know of the unread messages of a key.
//!
//! A sender lists up to one page of messages. If there are more, it counts them and stores the
//! *room*: the number of messages that the key may still get. Later senders decrement the room, and
//! count again when it has run out or expired. So their cost does not grow with the number of
//! messages. If several senders race, only one can decrement the room, and the others count.

use std::time::Duration;

use futures_util::future::try_join;
use serde::{Deserialize, Serialize};

use super::{
    inbox::{self, Entry, MAX_UNREAD, MESSAGE_KEEP},
    record::{Stamp, Waiters},
};
use crate::{
    error::Result,
    store::{Labels, OnMove, Owner, RecordKind, Store, Write, decode, millis},
};

/// How many further messages a key may get before they have to be counted again.
pub(crate) const ROOM: RecordKind = RecordKind {
    name: "inboxroom",
    owner: Owner::None,
    on_move: OnMove::Stays,
    labels: Labels::Nowhere,
};

/// For how long an unused room record is kept. Senders in transactions and those of earlier
/// releases do not lower it.
const ROOM_KEEP: Duration = Duration::from_secs(60);

#[derive(Serialize, Deserialize)]
struct Room {
    left: usize,
}

pub(super) struct Backlog {
    /// The time of the store.
    pub(super) now: u64,
    /// The stamp of the newest message. May be `None` if that is older than `now`.
    pub(super) last: Option<Stamp>,
    pub(super) is_full: bool,
}

impl Backlog {
    /// Takes up room for one message, unless the key is full.
    pub(super) async fn of(store: Store<'_>, key: &str) -> Result<Self> {
        let mut pages = inbox::entries(key);
        let (clock, first) = try_join(store.read_clock(), pages.next(store)).await?;
        let mut unread = first.unwrap_or_default();
        let now = clock.time;

        let mut is_full = false;
        if pages.has_more() {
            let newest = collect(store, inbox::entries_since(key, now));
            (unread, is_full) = try_join(newest, is_out_of_room(store, key, now)).await?;
        }

        let last = unread.last().map(|entry| entry.sent);
        Ok(Self { now, last, is_full })
    }
}

/// Returns whether the key has no room for a message, and otherwise takes up room for one.
async fn is_out_of_room(store: Store<'_>, key: &str, now: u64) -> Result<bool> {
    let room_key = ROOM.key(key);
    let stored = store.read_one(&room_key).await?;
    let set = |left| Write::replace(room_key.clone(), stored.as_ref(), &Room { left });
    let room = decode::<Room>(&room_key, stored.as_ref())?;

    if let Some(left) = room.and_then(|room| room.left.checked_sub(1))
        && store.write_one(set(left).expires_in(ROOM_KEEP)).await?
    {
        return Ok(false);
    }

    let mut unread = collect(store, inbox::entries(key)).await?;
    unread.retain(|entry| entry.sent.millis() + millis(MESSAGE_KEEP) > now);
    let left = MAX_UNREAD.checked_sub(unread.len() + 1);

    let room = Room {
        left: left.unwrap_or(0),
    };
    let write = Write::set(room_key.clone(), &room);
    store.write_one(write.expires_in(ROOM_KEEP)).await?;

    Ok(left.is_none())
}

pub(super) async fn collect(store: Store<'_>, mut pages: Waiters<Entry>) -> Result<Vec<Entry>> {
    let mut all = Vec::new();
    while let Some(page) = pages.next(store).await? {
        all.extend(page);
    }
    Ok(all)
}
