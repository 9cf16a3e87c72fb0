//! Finds a handler that gets the same signal again. `mod.rs` defines the terms.
//!
//! A signal stays, so `loop { wait(paid); step(book) }` would book one payment in each round. But
//! several branches of a `join!` may all wait for one approval, and the journal does not see
//! branches. It goes by what else the handler awaits when it first gets the signal:
//!
//! | it also awaits | further waits that may get the signal |
//! | --- | --- |
//! | nothing | none |
//! | some leaves | as many as those, but each only after such a leaf has returned |
//! | anything else | any number, since that may be any number of branches |

use std::collections::{BTreeMap, BTreeSet};

use super::{
    phase::Leaf,
    state::{Known, State},
};
use crate::{
    context::JobContext,
    job::{JobError, hash_key},
    wait::{inbox, record::On},
};

/// The signals that the handler has got, by their [fingerprints](Known::signal).
#[derive(Debug, Default)]
pub(super) struct Received(BTreeMap<u32, Receipt>);

impl Received {
    pub(super) fn fingerprints(&self) -> Vec<u32> {
        self.0.keys().copied().collect()
    }
}

#[derive(Debug)]
struct Receipt {
    /// The waits that have returned the signal. One may return again, if a step around it is retried.
    waits: BTreeSet<String>,
    /// How many more waits may return it, or `None` for any number.
    spare: Option<usize>,
    /// The leaves of other branches that were open when the last wait returned.
    beside: BTreeSet<String>,
    /// Whether one of those has returned since, so that its branch may have come to a wait.
    has_moved: bool,
}

impl Known {
    /// Returns the key of the signal that has ended this wait, and a hash of the key and its time.
    fn signal(&self) -> Option<(&str, u32)> {
        let (start, ending) = (self.start.as_ref()?, self.ending.as_ref()?);
        let On::Signal { key, .. } = &start.on else {
            return None;
        };
        let is_signal = inbox::key_of(key).is_none() && ending.failure.is_none();

        let (time, order) = ending.at.map_or((0, 0), |at| (at.0, at.1));
        is_signal.then(|| (&**key, hash_key(&format!("{key} {time} {order}")) as u32))
    }
}

impl State {
    /// Notes that the handler gets the result of a leaf. Returns an error in place of a signal that
    /// the same branch has got before.
    pub(super) fn refuse_repeat(
        &mut self,
        cx: &JobContext,
        name: &str,
        leaf: &Leaf,
    ) -> Result<(), JobError> {
        for receipt in self.received.0.values_mut() {
            receipt.has_moved |= receipt.beside.contains(name);
        }

        // A stored step does not come to the waits inside it again.
        let place = self.known.get(name).and_then(|known| known.place());
        if !leaf.goal.is_wait() && place.is_some_and(|place| place.last > place.number) {
            for (wait, signal) in self.signals_inside(name) {
                self.receive(signal, &wait, leaf);
            }
        }

        let Some((key, signal)) = self.known.get(name).and_then(|known| known.signal()) else {
            return Ok(());
        };
        let error = format!(
            "the job has got the signal `{key}` before, and a key has only one value: wait for it \
             once, or use `send` and `receive` for a series of events"
        );
        if cx.envelope().had_signals.contains(&signal) || !self.receive(signal, name, leaf) {
            return Err(JobError::permanent(error));
        }
        Ok(())
    }

    /// Returns the waits inside a step, at any depth, that have got a signal.
    fn signals_inside(&self, step: &str) -> Vec<(String, u32)> {
        let outer = |name: &&str| self.known.get(*name)?.place()?.within.as_deref();
        let inside = self.known.iter().filter_map(|(name, known)| {
            let (_, signal) = known.signal()?;
            let around = std::iter::successors(outer(&name.as_str()), outer);
            // The bound only matters for records from different versions of a handler.
            let is_inside = around.take(self.known.len()).any(|outer| outer == step);
            is_inside.then(|| (name.clone(), signal))
        });
        inside.collect()
    }

    /// Notes that a wait has got a signal, and returns whether it may. `leaf` is that wait, or the
    /// step around it.
    fn receive(&mut self, signal: u32, wait: &str, leaf: &Leaf) -> bool {
        let open = self.leaves.named().map(|(other, _)| other.clone());
        let beside = BTreeSet::from_iter(open.filter(|other| !leaf.within.contains(other)));
        let awaits_others = self.activity.awaited_others();

        let Some(receipt) = self.received.0.get_mut(&signal) else {
            let receipt = Receipt {
                waits: [wait.into()].into(),
                spare: (!awaits_others).then_some(beside.len()),
                beside,
                has_moved: false,
            };
            self.received.0.insert(signal, receipt);
            return true;
        };

        match receipt.spare {
            _ if receipt.waits.contains(wait) => return true,
            None => {}
            Some(spare @ 1..) if receipt.has_moved => {
                receipt.spare = (!awaits_others).then_some(spare - 1);
            }
            Some(_) => return false,
        }

        receipt.waits.insert(wait.into());
        (receipt.beside, receipt.has_moved) = (beside, false);
        true
    }
}
