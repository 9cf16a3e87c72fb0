//! Notes which attempt has added which parts to a fan-out. `creation/parts.rs` acts on these notes.
//!
//! A *scope* is one step of a job that adds parts, or all its code outside of steps. Each call that
//! adds parts stores a note before it pushes them. Of the attempts at a scope, only one *counts*.
//!
//! The notes have the kind of the choices among copies, and are deleted with them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{kinds, ledger::Ledger, pages::FIRST_ADDED};
use crate::{
    error::Result,
    store::{Pages, Versioned, Write},
};

/// The number of notes per call of a listing. Each may have 30 KB.
const LISTED: usize = 200;

/// One call that has added parts.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Addition {
    /// The member that has made the call.
    pub(crate) adder: u64,
    /// Begins with [`prefix_of`] that member.
    pub(crate) scope: String,
    /// The run of the workflow.
    pub(crate) run: u32,
    /// Sorts by time.
    pub(crate) attempt: Uuid,
    /// Its position among the calls of the attempt. `None` in a note without parts, which says that
    /// the attempt has succeeded.
    pub(crate) nth: Option<u32>,
    /// The parts in the order of the call, as half-open ranges of their distances from the first one
    /// of the fan-out.
    pub(crate) ranges: Vec<(u64, u64)>,
}

/// Returns how the scopes of a member begin.
pub(crate) fn prefix_of(adder: u64) -> String {
    format!("{adder:x}-")
}

impl Addition {
    pub(crate) fn parts(&self) -> impl Iterator<Item = u64> {
        let ranges = self.ranges.iter();
        ranges.flat_map(|(from, to)| FIRST_ADDED + from..FIRST_ADDED + to)
    }

    pub(crate) fn set_parts(&mut self, parts: &[u64]) {
        let adjacent = parts.chunk_by(|one, next| one + 1 == *next);
        let range = |parts: &[u64]| {
            let from = parts[0] - FIRST_ADDED;
            (from, from + parts.len() as u64)
        };
        self.ranges = adjacent.map(range).collect();
    }
}

/// All notes of some scopes.
pub(crate) struct Additions(pub(crate) Vec<Addition>);

impl Additions {
    /// Returns the notes of the attempts that count in a run. In each scope, that is the last attempt
    /// that has succeeded, or else the one with the most parts.
    pub(crate) fn counted(&self, run: u32) -> impl Iterator<Item = &Addition> {
        let mut attempts = BTreeMap::<_, (bool, usize)>::new();
        for note in self.0.iter().filter(|note| note.run == run) {
            let (has_succeeded, parts) = attempts.entry((&note.scope, note.attempt)).or_default();
            *has_succeeded |= note.nth.is_none();
            *parts += note.parts().count();
        }

        let mut ranked = Vec::from_iter(attempts);
        ranked.sort_by_key(|(_, rank)| *rank);
        let best = BTreeMap::from_iter(ranked.into_iter().map(|(attempt, _)| attempt));
        (self.0.iter()).filter(move |note| best.get(&note.scope) == Some(&note.attempt))
    }

    /// Adds the note that an attempt has succeeded, in place of an earlier one.
    pub(crate) fn conclude(&mut self, success: &Addition) {
        (self.0).retain(|note| note.nth.is_some() || note.scope != success.scope);
        self.0.push(success.clone());
    }

    /// Returns whether another attempt in the same run has added more parts than this one.
    pub(crate) fn has_more_than(&self, own: &Addition) -> bool {
        let mut parts = BTreeMap::from([(own.attempt, 0)]);
        for note in self.0.iter().filter(|note| note.run == own.run) {
            *parts.entry(note.attempt).or_default() += note.parts().count();
        }
        parts.values().any(|count| *count > parts[&own.attempt])
    }

    /// Returns the parts that no attempt has added which counts.
    pub(crate) fn left_out(&self, run: u32) -> BTreeSet<u64> {
        let kept = BTreeSet::from_iter(self.counted(run).flat_map(Addition::parts));
        let all = self.0.iter().flat_map(Addition::parts);
        all.filter(|part| !kept.contains(part)).collect()
    }

    /// Returns the position of each part that counts.
    pub(crate) fn order(&self, run: u32) -> BTreeMap<u64, usize> {
        // The code outside of steps runs again after finished steps, and keeps its first place.
        let mut began = BTreeMap::new();
        for note in self.0.iter().filter(|note| note.run == run) {
            let first = began.entry(&note.scope).or_insert(note.attempt);
            *first = note.attempt.min(*first);
        }

        let mut notes = Vec::from_iter(self.counted(run));
        notes.sort_by_key(|note| (began[&note.scope], note.nth));

        let mut order = BTreeMap::new();
        for (at, part) in notes.into_iter().flat_map(Addition::parts).enumerate() {
            order.entry(part).or_insert(at);
        }
        order
    }
}

impl Ledger {
    pub(crate) async fn note_addition(&self, note: &Addition) -> Result<()> {
        let key = match note.nth {
            Some(nth) => format!("parts-{}-{}-{nth}", note.scope, note.attempt.simple()),
            None => format!("parts-{}-success", note.scope),
        };
        let write = Write::set(self.copy_key(&key), note).listed();
        self.store()?.write_one(write).await.map(drop)
    }

    /// Returns the notes of the scopes that begin with `prefix`.
    pub(crate) async fn additions(&self, prefix: &str) -> Result<Additions> {
        let store = self.store()?;
        let prefix = self.copy_key(&format!("parts-{prefix}")).id;

        // Most jobs have few notes, and the records behind them are read in vain.
        let mut pages = Pages::after(prefix.clone(), 8);
        let mut notes = Vec::new();
        loop {
            let page = pages.next(|page| store.list(kinds::COPY, page)).await?;
            for (key, record) in page.iter().flatten() {
                if key.id.starts_with(&prefix) {
                    notes.push(Versioned::decode(key, record)?.value);
                }
            }

            match pages.position().filter(|id| id.starts_with(&prefix)) {
                Some(id) => pages = Pages::after(id.into(), LISTED),
                None => return Ok(Additions(notes)),
            }
        }
    }
}
