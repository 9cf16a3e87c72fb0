//! Stops a job whose waits could swap their results in a later run.
//!
//! *Twins* are waits for one key that begin together with the same timeout. A `join!` begins them in the same order in each run, so
//! that order can name them. A `select!` chooses a random order. To find out which of the two it is, the later twin has itself polled
//! [`POLLS`] times before either gets a result. A `join!` repeats a pattern of orders in those polls, and a `select!` does not.

use super::{
    phase::{Leaf, Origin},
    state::{Halt, State},
};
use crate::{job::JobError, step::shown};

const POLLS: u32 = u64::BITS;

/// What the polls of a wait have shown.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Polls {
    count: u32,
    /// One bit for each poll, which is set if the earlier twin was polled first.
    orders: u64,
    /// The number of those bits.
    samples: u32,
    /// Whether the wait and a twin are polled in a random order.
    is_shuffled: bool,
}

/// A wait that is polled in a random order with its twin.
#[derive(Debug)]
pub(super) struct Shuffled {
    origin: Origin,
    /// False if a deploy has moved the call since the wait was stored.
    has_stored_site: bool,
}

/// Returns whether the bits have a period of at most half their number.
fn is_periodic(bits: u64) -> bool {
    (1..=POLLS / 2).any(|period| (bits ^ (bits >> period)) << period == 0)
}

fn are_twins(one: &Leaf, other: &Leaf) -> bool {
    let has_same_waker = match (&one.waker, &other.waker) {
        (Some(one), Some(other)) => one.will_wake(other),
        (one, other) => one.is_none() && other.is_none(),
    };
    one.origin.as_ref().map(|origin| &origin.base)
        == other.origin.as_ref().map(|origin| &origin.base)
        && one.goal.time() == other.goal.time()
        && has_same_waker
}

impl State {
    /// Notes the poll of a leaf. If it has an earlier twin, returns whether it has to be polled again.
    pub(super) fn watch_twins(&mut self, name: &str) -> Option<bool> {
        let leaf = self.leaves.get_mut(name)?;
        let polls_before = leaf.polls.count;
        leaf.polls.count = polls_before.saturating_add(1);
        let is_watched = |leaf: &&Leaf| leaf.has_rival && leaf.is_inside() && polls_before < POLLS;
        let leaf = self.leaves.get(name).filter(is_watched)?;
        let earlier = self
            .leaves
            .named()
            .filter(|(_, other)| other.number < leaf.number && are_twins(leaf, other));
        let (twin_name, twin) = earlier.max_by_key(|(_, twin)| twin.number)?;
        // Waits that began together in one `select!` or `join!` are polled equally often.
        let lead = twin
            .polls
            .count
            .checked_sub(polls_before)
            .filter(|lead| *lead <= 1)?;
        let (twin_name, orders) = (twin_name.clone(), leaf.polls.orders << 1 | u64::from(lead));
        let leaf = self.leaves.get_mut(name)?;
        leaf.polls.orders = orders;
        leaf.polls.samples += 1;
        if leaf.polls.samples == POLLS && !is_periodic(orders) {
            // Each message goes to one wait, so a swap always matters. Both waits for a signal get the same value.
            if leaf.goal.is_message() {
                self.halt.get_or_insert(ambiguity(leaf.origin.as_ref()?));
            }
            leaf.polls.is_shuffled = true;
            self.leaves.get_mut(&twin_name)?.polls.is_shuffled = true;
        }
        Some(polls_before + 1 < POLLS)
    }

    pub(super) fn shuffled(&self, name: &str, leaf: &Leaf) -> Option<Shuffled> {
        let origin = leaf.origin.clone().filter(|_| leaf.polls.is_shuffled)?;
        let stored_site = self.records_of(name).and_then(|(start, _)| start.site);
        Some(Shuffled {
            has_stored_site: stored_site.is_none_or(|site| site == origin.site),
            origin,
        })
    }

    /// Stops the job if a dropped wait has lost against its twin, and their sites do not tell which one has to win in each run.
    pub(super) fn check_loser(&mut self, name: &str) {
        let loser = self
            .leaves
            .dropped(name)
            .and_then(|leaf| self.shuffled(name, leaf));
        if let Some((winner, loser)) = self.winner.as_ref().zip(loser)
            && winner.origin.base == loser.origin.base
            && (winner.origin.site == loser.origin.site
                || !winner.has_stored_site
                || !loser.has_stored_site)
        {
            self.halt.get_or_insert(ambiguity(&loser.origin));
        }
    }
}

fn ambiguity(origin: &Origin) -> Halt {
    Halt::Failed(JobError::permanent(format!(
        "cannot tell two waits `{}` apart, which race with the same timeout; name each by putting it into a step, as in \
         `cx.step(\"name\", || cx.receive(key, timeout))`",
        shown(&origin.base)
    )))
}
