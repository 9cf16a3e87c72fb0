//! Wakes callers that poll a record when it has changed.
//!
//! A writer announces a short hash of the key, and each process with a waiting caller receives all
//! announcements. They only shorten a pause. The poll finds what was lost, and all changes on a
//! store without announcements.

use std::{collections::BTreeMap, mem, sync::Arc, time::Duration};

use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};

use super::{HANGING, within};
use crate::{
    driver::{Driver, RecordKey},
    error::Result,
    system::hash,
};

/// The first and the longest pause between two polls.
const FIRST_PAUSE: Duration = Duration::from_millis(20);
const LONGEST_PAUSE: Duration = Duration::from_millis(500);
/// The pause after an announcement. The next announcement includes all changes from that pause.
const INTERVAL: Duration = Duration::from_millis(10);
/// The length of a hash, and of the longest announcement.
const DIGITS: usize = 8;
const MAX_TEXT: usize = 4_000;
/// A subscription ends after this time without a waiting caller. It also ends after this time
/// without an announcement, since its connection may be dead.
const IDLE: Duration = Duration::from_secs(60);
/// The time until the next subscription, if one has failed.
const RETRY: Duration = Duration::from_secs(5);

fn hash_of(key: &RecordKey) -> u32 {
    hash(key.kind.bytes().chain(key.id.bytes()).map(u64::from)) as u32
}

/// The announcements of one backend in this process.
#[derive(Debug, Default)]
pub(crate) struct Changes(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// The waiting callers, by the hash of their key and a unique number.
    waiting: BTreeMap<(u32, u64), Arc<Notify>>,
    /// How many callers have begun to wait.
    callers: u64,
    listener: Option<JoinHandle<()>>,
    unsent: String,
    sender: Option<JoinHandle<()>>,
}

impl State {
    fn wake(&self, hash: u32) {
        let callers = self.waiting.range((hash, 0)..=(hash, u64::MAX));
        callers.for_each(|(_, changed)| changed.notify_one());
    }
}

/// A task also ends with its runtime.
fn has_ended(task: Option<&JoinHandle<()>>) -> bool {
    task.is_none_or(JoinHandle::is_finished)
}

impl Changes {
    /// Tells the callers that wait for a record that it was written. Does not wait for the backend.
    pub(crate) fn announce(&self, driver: &Arc<dyn Driver>, key: &RecordKey) {
        let hash = hash_of(key);
        let mut state = self.0.lock();
        state.wake(hash);

        if state.unsent.len() < MAX_TEXT {
            state.unsent += &format!("{hash:0DIGITS$x}");
        }
        if has_ended(state.sender.as_ref()) {
            state.sender = Some(tokio::spawn(
                send(Arc::clone(&self.0), Arc::clone(driver)).boxed(),
            ));
        }
    }

    /// Begins to wait for changes of a record. Call it before the first read.
    pub(crate) fn polling<'a>(
        &'a self,
        driver: &'a Arc<dyn Driver>,
        key: &RecordKey,
    ) -> Pauses<'a> {
        let changed = Arc::<Notify>::default();
        let mut state = self.0.lock();
        state.callers += 1;
        let place = (hash_of(key), state.callers);
        state.waiting.insert(place, Arc::clone(&changed));

        Pauses {
            changes: self,
            driver,
            place,
            changed,
            pause: FIRST_PAUSE,
        }
    }

    /// Ends the subscription.
    pub(crate) fn close(&self) {
        let listener = self.0.lock().listener.take();
        listener.inspect(JoinHandle::abort);
    }
}

impl Drop for Changes {
    fn drop(&mut self) {
        self.close();
    }
}

/// A caller that polls a record.
pub(crate) struct Pauses<'a> {
    changes: &'a Changes,
    driver: &'a Arc<dyn Driver>,
    place: (u32, u64),
    changed: Arc<Notify>,
    pause: Duration,
}

impl Pauses<'_> {
    /// Waits until it is time to read the record again, but no longer than `left`.
    pub(crate) async fn pause(&mut self, left: Duration) {
        self.subscribe();
        let _ = timeout(self.pause.min(left), self.changed.notified()).await;
        self.pause = (self.pause * 2).min(LONGEST_PAUSE);
    }

    fn subscribe(&self) {
        let mut state = self.changes.0.lock();
        if has_ended(state.listener.as_ref()) {
            let listen = listen(Arc::clone(&self.changes.0), Arc::clone(self.driver));
            state.listener = Some(tokio::spawn(listen.boxed()));
        }
    }
}

impl Drop for Pauses<'_> {
    fn drop(&mut self) {
        self.changes.0.lock().waiting.remove(&self.place);
    }
}

async fn send(state: Arc<Mutex<State>>, driver: Arc<dyn Driver>) {
    let take = || {
        let mut state = state.lock();
        if state.unsent.is_empty() {
            state.sender = None;
            return None;
        }
        Some(mem::take(&mut state.unsent))
    };

    while let (Some(text), Some(store)) = (take(), driver.state()) {
        if let Err(error) =
            within(&*driver, "announce", HANGING, store.announce_changes(text)).await
        {
            tracing::debug!(%error, "failed to announce results; waiting callers poll");
        }
        sleep(INTERVAL).await;
    }
}

async fn listen(state: Arc<Mutex<State>>, driver: Arc<dyn Driver>) {
    match forward(&state, driver).await {
        Ok(true) => return,
        Ok(false) => {}
        Err(error) => tracing::debug!(%error, "failed to listen for results; polling"),
    }

    sleep(RETRY).await;
}

/// Wakes the waiting callers. Returns true when the subscription is idle, and false if there is
/// none or it was lost.
async fn forward(state: &Mutex<State>, driver: Arc<dyn Driver>) -> Result<bool> {
    let Some(store) = driver.state() else {
        return Ok(false);
    };
    let Some(mut texts) = within(&*driver, "listen", HANGING, store.announcements()).await? else {
        return Ok(false);
    };
    drop(driver);

    let mut used_at = Instant::now();
    let mut callers = 0;
    while let Ok(text) = timeout(IDLE.saturating_sub(used_at.elapsed()), texts.next()).await {
        let Some(text) = text else { return Ok(false) };

        let state = state.lock();
        let parse = |digits| u32::from_str_radix(str::from_utf8(digits).ok()?, 16).ok();
        let hashes = text.as_bytes().chunks(DIGITS).filter_map(parse);
        hashes.for_each(|hash| state.wake(hash));

        if mem::replace(&mut callers, state.callers) != state.callers || !state.waiting.is_empty() {
            used_at = Instant::now();
        } else if used_at.elapsed() >= IDLE {
            break;
        }
    }

    Ok(true)
}
