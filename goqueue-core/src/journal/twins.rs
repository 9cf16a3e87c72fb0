//! Stops a job whose waits could swap their results in a later run.
//!
//! *Twins* are waits for one key that begin in one poll of the handler with the same timeout. A `join!` begins them in the same order
//! in each run, so that order can name them. A `select!` chooses a random order. To find out which of the two it is, the conductor
//! polls the handler at least [`POLLS`] times before it gives the next turn. A `join!` repeats a pattern of orders in those polls, and a
//! `select!` does not.

use std::{collections::BTreeMap, mem};

use super::{
    phase::{Leaf, Origin},
    state::{Halt, State},
};
use crate::{job::JobError, step::shown};

const POLLS: u32 = u128::BITS;
/// A `select!` with many branches seldom changes the order of two. So an unclear pair is watched for up to this many polls.
const MOST_POLLS: u32 = 8 * POLLS;
/// The longest pattern that is looked for. A `join!` with more branches changes its order so seldom that this is tolerated.
const LONGEST_PATTERN: u32 = 32;
/// In how many polls a pattern may be broken. A set changes its order if something else wakes one of its futures.
const TOLERANCE: u32 = 8;

/// The twins whose order is being watched.
#[derive(Debug, Default)]
pub(super) struct Twins {
    pairs: Vec<Pair>,
    /// The numbers of the twins that the current poll of the handler has polled, each with its position among them.
    polled: BTreeMap<u32, usize>,
    /// The highest number of a leaf before that poll.
    last_before: u32,
}

#[derive(Debug)]
struct Pair {
    /// The numbers of the two leaves.
    numbers: [u32; 2],
    /// One bit for each poll, which is set if the first leaf was polled first.
    orders: u128,
    polls: u32,
}

/// A twin that is polled in a random order.
#[derive(Debug)]
pub(super) struct Shuffled {
    origin: Origin,
    branch: u32,
    /// Whether a deploy has moved the call since the wait was stored.
    is_moved: bool,
}

impl Twins {
    pub(super) fn note_poll(&mut self, number: u32) {
        if !self.pairs.is_empty() {
            let position = self.polled.len();
            self.polled.entry(number).or_insert(position);
        }
    }
}

/// Returns in how many polls the orders differ from the pattern that fits them best.
fn breaks(orders: u128) -> u32 {
    let breaks = |length: u32| ((orders ^ (orders >> length)) << length).count_ones();
    (1..=LONGEST_PATTERN).map(breaks).min().unwrap_or(0)
}

fn are_alike(one: &Leaf, other: &Leaf) -> bool {
    let origins = one.origin.as_ref().zip(other.origin.as_ref());
    origins.is_some_and(|(one, other)| one.base == other.base)
        && one.goal.time() == other.goal.time()
}

impl State {
    /// Watches a wait that has just begun, if it has a twin.
    pub(super) fn watch_twin(&mut self, name: &str) {
        let Some(leaf) = self.leaves.get(name).filter(|leaf| leaf.has_rival) else {
            return;
        };
        let together = self.twins.last_before + 1..leaf.number;
        let twins = self
            .leaves
            .all()
            .filter(|other| together.contains(&other.number) && are_alike(leaf, other));
        if let Some(twin) = twins.map(|twin| twin.number).max() {
            self.twins.pairs.push(Pair {
                numbers: [twin, leaf.number],
                orders: 0,
                polls: 0,
            });
        }
    }

    /// Prepares a poll of the handler. Wakes the watched twins, since a set only polls those of its futures that are woken.
    pub(super) fn wake_twins(&mut self) {
        self.twins.last_before = self.leaves.last();
        self.twins.polled.clear();
        if !self.twins.pairs.is_empty() {
            let waits = self
                .leaves
                .all()
                .filter(|leaf| leaf.has_rival && leaf.is_inside());
            waits.for_each(Leaf::wake);
        }
    }

    /// Notes the order of the twins in a poll of the handler, and returns whether they need another poll. The poll is not
    /// complete if it ran out of tokio's budget, since a `select!` then polls none of its branches.
    pub(super) fn note_twins(&mut self, is_complete: bool) -> bool {
        for mut pair in mem::take(&mut self.twins.pairs) {
            match pair.numbers.map(|number| self.twins.polled.get(&number)) {
                [Some(first), Some(second)] if is_complete => {
                    pair.orders = pair.orders << 1 | u128::from(first < second);
                    pair.polls += 1;
                }
                // In the poll that creates the pair, the first leaf is polled before it is watched.
                _ if !is_complete || pair.numbers[1] > self.twins.last_before => pair.polls = 0,
                // The handler has dropped one, or awaits them one after the other.
                _ => continue,
            }
            let has_enough = pair.polls > 0 && pair.polls.is_multiple_of(POLLS);
            match has_enough.then(|| breaks(pair.orders)) {
                Some(breaks) if breaks > TOLERANCE => self.note_shuffled(pair.numbers[1]),
                Some(breaks) if breaks == 0 || pair.polls == MOST_POLLS => {}
                _ => self.twins.pairs.push(pair),
            }
        }
        !self.twins.pairs.is_empty()
    }

    /// Notes that the twin with this number is in another branch of a `select!` than the one before it.
    fn note_shuffled(&mut self, number: u32) {
        let Some(leaf) = self.leaves.all().find(|leaf| leaf.number == number) else {
            return;
        };
        // Each message goes to one wait, so a swap always matters. All waits for a signal get the same value.
        if let Some(origin) = leaf.origin.as_ref().filter(|_| leaf.goal.is_message()) {
            self.halt.get_or_insert(ambiguity(origin));
        }
        let twins = self.leaves.all().filter(|other| are_alike(leaf, other));
        let twins = Vec::from_iter(twins.map(|twin| twin.number));
        for twin in self
            .leaves
            .all_mut()
            .filter(|leaf| twins.contains(&leaf.number))
        {
            *twin.branch.get_or_insert(0) += u32::from(twin.number >= number);
        }
    }

    pub(super) fn shuffled(&self, name: &str, leaf: &Leaf) -> Option<Shuffled> {
        let (branch, origin) = (leaf.branch?, leaf.origin.clone()?);
        let stored_site = self.records_of(name).and_then(|(start, _)| start.site);
        Some(Shuffled {
            is_moved: stored_site.is_some_and(|site| site != origin.site),
            origin,
            branch,
        })
    }

    /// Stops the job if a dropped wait has lost against its twin, and their positions in the source do not tell them apart.
    pub(super) fn check_loser(&mut self, name: &str) {
        let loser = self
            .leaves
            .dropped(name)
            .and_then(|leaf| self.shuffled(name, leaf));
        if let Some((winner, loser)) = self.winner.as_ref().zip(loser)
            && winner.origin.base == loser.origin.base
            && winner.branch != loser.branch
            && (winner.origin.site == loser.origin.site || winner.is_moved || loser.is_moved)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_rotation_of_a_join_counts_as_random() {
        for branches in 2..=125 {
            for apart in 1..branches {
                let order = |poll: u32| u128::from(poll % branches < apart) << poll;
                assert!(
                    breaks((0..POLLS).map(order).sum()) <= TOLERANCE,
                    "{branches}, {apart}"
                );
            }
        }
    }
}
