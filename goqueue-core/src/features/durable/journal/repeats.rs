//! Finds a handler that gets the same signal again. `mod.rs` defines the terms.
//!
//! A signal stays, so `loop { wait(paid); step(book) }` would book one payment in each round. But
//! several branches of a `join!` may all wait for one approval. The difference is that another
//! branch has a leaf open when the first gets the signal, and that this leaf returns before, or is,
//! the second wait.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    phase::{Goal, Leaf},
    state::State,
};
use crate::{
    job::JobError,
    wait::{inbox, record::Stamp},
};

/// The signals that the handler has got, by their keys and times.
#[derive(Debug, Default)]
pub(super) struct Received(BTreeMap<(String, Option<Stamp>), Receipt>);

#[derive(Debug)]
struct Receipt {
    /// The wait that has returned the signal. It may return again, if a step around it is retried.
    wait: String,
    /// The leaves of other branches that were open then.
    beside: BTreeSet<String>,
}

impl State {
    /// Notes that the handler gets the result of a leaf. Returns an error in place of a signal that
    /// the same branch has got before.
    pub(super) fn refuse_repeat(&mut self, name: &str, leaf: &Leaf) -> Result<(), JobError> {
        let received = &mut self.received.0;
        received.retain(|_, receipt| !receipt.beside.contains(name));

        let ending = self.known.get(name).and_then(|known| known.ending.as_ref());
        let (Goal::Signal(key, _), Some(ending)) = (&leaf.goal, ending) else {
            return Ok(());
        };
        if inbox::key_of(key).is_some() || ending.failure.is_some() {
            return Ok(());
        }

        let open = self.leaves.named().map(|(other, _)| other.clone());
        let receipt = Receipt {
            wait: name.into(),
            beside: open.filter(|other| !leaf.within.contains(other)).collect(),
        };
        match received.insert((key.clone(), ending.at), receipt) {
            Some(first) if first.wait != name => Err(JobError::permanent(format!(
                "the job has got the signal `{key}` before, and a key has only one value: wait for \
                 it once, or use `send` and `receive` for a series of events"
            ))),
            _ => Ok(()),
        }
    }
}
