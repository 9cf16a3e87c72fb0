//! Ends forwarded jobs whose result has arrived, without waiting until they are reserved again.
//! `mod.rs` defines the terms.
//!
//! A callback makes its job due, and mostly a worker reserves it at once. But a limit, a backlog or
//! an endpoint that is away may keep the job waiting. So the callback also leaves a note, and
//! changes a record that the workers of the queue watch. The worker that takes the note runs the
//! job [in place](Shared::run_in_place). If that fails, the job ends when it is next reserved.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    time::Duration,
};

use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::{sync::Notify, time::sleep};

use super::kinds::{NEW_NOTES, NOTE};
use crate::{
    driver::{JobState, Record, RecordKey},
    error::Result,
    job::{JobId, QueueName},
    store::{Pages, Store, Versioned, Write},
    system::random_uuid,
    wait::wake::run_now,
    worker::Shared,
};

/// The time in which a job may be reserved as usual.
const HEAD_START: Duration = Duration::from_millis(500);
/// How often a note is left for later, or for another worker.
const TRIES: u8 = 30;
/// The `tries` of a note that a worker has taken.
const TAKEN: u8 = u8::MAX;
const PAGE: usize = 200;
const AT_ONCE: usize = 16;

/// The record that tells workers that the result of a job has arrived.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Note {
    pub(super) job: JobId,
    /// Whether the result ends the job. Otherwise the job is retried: it is only made due, and is
    /// then reserved as usual.
    pub(super) is_final: bool,
    /// How often `follow` has left the note again, or `TAKEN`.
    pub(super) tries: u8,
}

/// Returns the key of an empty record whose version changes with each note of the queue.
fn new_notes_key(queue: &QueueName) -> RecordKey {
    NEW_NOTES.key(queue.as_str())
}

impl Note {
    pub(super) async fn leave(self, store: Store<'_>, queue: &QueueName) -> Result<()> {
        let key = NOTE.key(format!("{queue}/{}", random_uuid()));
        let note = Write::set(key, &self).listed();
        let notification = Write::set(new_notes_key(queue), &BTreeMap::<(), ()>::new());
        store.write(vec![note, notification]).await.map(drop)
    }
}

#[derive(Debug, Default)]
pub(super) struct Results {
    state: Mutex<State>,
    /// Wakes `run` when a queue is added to `State::pending`.
    has_notes: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// The versions of the watched records at the last poll, in the order of the worker's queues.
    versions: Vec<Option<u64>>,
    /// The queues that may have notes. `update` adds them, and `run` takes them.
    pending: BTreeSet<QueueName>,
}

impl Results {
    pub(super) fn keys(shared: &Shared) -> Vec<RecordKey> {
        let queues = shared.settings.queues.iter();
        Vec::from_iter(queues.map(|(queue, _)| new_notes_key(queue)))
    }

    pub(super) fn update(&self, shared: &Shared, records: &[Option<Record>]) {
        let State { versions, pending } = &mut *self.state.lock();
        versions.resize(records.len(), None);

        for (((queue, _), record), known) in
            (shared.settings.queues.iter().zip(records)).zip(versions)
        {
            let version = record.as_ref().map(|record| record.version);
            if mem::replace(known, version) != version {
                pending.insert(queue.clone());
                self.has_notes.notify_one();
            }
        }
    }

    pub(super) async fn run(&self, shared: &Shared) {
        loop {
            self.has_notes.notified().await;
            let queues = mem::take(&mut self.state.lock().pending);
            sleep(HEAD_START).await;

            for queue in queues {
                if let Err(error) = take_notes(shared, &queue).await {
                    tracing::debug!(%error, %queue, "failed to read which jobs have results; retrying");
                    self.state.lock().pending.insert(queue);
                    self.has_notes.notify_one();
                }
            }
        }
    }
}

/// Takes the notes of a queue, acts on them, and deletes them.
async fn take_notes(shared: &Shared, queue: &QueueName) -> Result<()> {
    let store = shared.patient.store("callbacks")?;
    let prefix = format!("{queue}/");
    let mut pages = Pages::after(prefix.clone(), PAGE);

    while let Some(mut page) = pages.next(|page| store.list(NOTE, page)).await? {
        page.retain(|(key, _)| key.id.starts_with(&prefix));
        let keys = Vec::from_iter(page.iter().map(|(key, _)| key.clone()));

        // Deleting a note would succeed for each worker that has read it, but only one can change
        // it.
        let mut notes = Vec::new();
        let mut claims = Vec::new();
        for (key, record) in &page {
            let note = Versioned::<Note>::decode_or_warn(key, record).map(|note| note.value);
            if let Some(note) = note.filter(|note| note.tries != TAKEN) {
                let taken = Note {
                    tries: TAKEN,
                    ..note
                };
                claims.push(Write::replace(key.clone(), Some(record), &taken).listed());
                notes.push(note);
            }
        }

        // After a crash from here on, the next scan deletes the taken notes, and their jobs end
        // when they are next reserved.
        let notes = notes.into_iter().zip(store.write(claims).await?);
        let notes = notes.filter_map(|(note, is_own)| is_own.then_some(note));
        let follow = |note| follow(shared, store, queue, note);
        stream::iter(Vec::from_iter(notes.map(follow)))
            .buffer_unordered(AT_ONCE)
            .collect::<()>()
            .await;

        store.forget(&keys).await?;
        if !pages.position().is_some_and(|id| id.starts_with(&prefix)) {
            break;
        }
    }

    Ok(())
}

/// Runs the job of a note in place, or makes it due. Leaves a new note if that is not possible now.
async fn follow(shared: &Shared, store: Store<'_>, queue: &QueueName, mut note: Note) {
    let is_done = async {
        let Some(job) = shared.patient.look_up(queue, note.job).await? else {
            return Ok(true);
        };
        if job.state == JobState::Running {
            return Ok(false);
        }

        if note.is_final {
            return Ok(shared.run_in_place(queue, job).await);
        }
        run_now(&shared.patient, queue, &[note.job])
            .await
            .map(|_| true)
    };

    if is_done.await.is_ok_and(|is_done| is_done) || note.tries >= TRIES {
        return;
    }

    note.tries += 1;
    if let Err(error) = note.leave(store, queue).await {
        tracing::debug!(%error, job = %note.job, "failed to note a result; the job ends in its turn");
    }
}
