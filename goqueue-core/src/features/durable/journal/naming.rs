//! Finds the name of a wait for a signal or a message.
//!
//! The waits for one key are numbered. But `select!` polls its branches in a random order, so the
//! order in which two waits begin may differ between runs. Among waits that were open together,
//! each therefore takes the name whose record has its timeout, or else its position in the source
//! code. If a deploy has changed both, the order decides. No name depends on a clock, since a later
//! run is much faster than the first. `twins.rs` stops a job for which that is not enough.

use super::{
    phase::{Goal, Leaf, Origin},
    state::State,
    waits::later,
};
use crate::wait::record::{Ending, Start};

/// How well a record matches a wait. The timeout counts for more than the site, since its field
/// comes first.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Likeness {
    has_timeout: bool,
    /// Whether the record has the wait's position in the source code.
    has_site: bool,
}

impl Likeness {
    fn is_exact(self) -> bool {
        self.has_timeout && self.has_site
    }
}

impl State {
    pub(super) fn records_of(&self, name: &str) -> Option<(&Start, Option<&Ending>)> {
        let known = self.known.get(name)?;
        Some((known.start.as_ref()?, known.ending.as_ref()))
    }

    pub(super) fn is_without_site(&self, name: &str) -> bool {
        let records = self.records_of(name);
        records.is_some_and(|(start, _)| start.site.is_none())
    }

    pub(super) fn name_wait(&mut self, origin: &Origin, goal: &Goal) -> String {
        self.leaves.skip_ended_waits(&origin.base);

        // In `loop { select! { wait(a, 1d), wait(a, 2s) } }`, the next short wait must not take the
        // name of the long one that was just dropped, and with it its deadline. But any wait
        // continues a dropped one whose record has no site.
        // Test: `two_waits_for_one_key_keep_their_results_in_any_order_of_polling`.
        let is_of_other_call = |name: &String| {
            let dropped = self.leaves.dropped(name);
            dropped.is_some_and(|leaf| leaf.has_rival && !continues(leaf, origin, goal))
                && !self.is_without_site(name)
        };
        let names = self.leaves.free_names(&origin.base);
        let mut names = names.filter(|name| !is_of_other_call(name));
        let first = names.next().unwrap_or_default();

        let likeness = |name: &str| self.likeness(name, origin, goal);
        // Whether the earlier runs had that wait open at the same time as the first one.
        let is_beside_first = |name: &String| match (self.records_of(name), self.records_of(&first))
        {
            (None, _) => false,
            (Some((other, _)), Some((start, Some(ending)))) => {
                let (number, since) = other.first_began();
                number <= start.place.last || ending.at.is_some_and(|end| since < end.millis())
            }
            (Some(_), _) => true,
        };

        let mut best = likeness(&first);
        let mut best_name = first.clone();
        for name in names.take_while(is_beside_first) {
            if best.is_exact() {
                break;
            }
            if likeness(&name) > best {
                best = likeness(&name);
                best_name = name;
            }
        }

        best_name
    }

    /// Returns whether the record with this name has the timeout of a wait, and whether it has its
    /// position in the source.
    fn likeness(&self, name: &str, origin: &Origin, goal: &Goal) -> Likeness {
        self.records_of(name)
            .map_or(Likeness::default(), |(start, _)| {
                let until = goal.time().map(|time| later(start.since, time));
                let has_timeout = start.until() == until;
                // A deploy can move one call to the former line of another, which must not swap
                // their messages.
                // Test: `a_deploy_that_moves_their_lines_never_changes_their_results`.
                let has_site =
                    start.site == Some(origin.site) || (has_timeout && goal.is_message());
                Likeness {
                    has_timeout,
                    has_site,
                }
            })
    }

    /// Renames the waits that have begun before their records were read.
    pub(super) fn rename_waits(&mut self, is_meant: impl Fn(&str, &Leaf) -> bool) {
        let lacks_record = |(name, leaf): (&String, &Leaf)| {
            leaf.has_rival && is_meant(name, leaf) && self.records_of(name).is_none()
        };
        let is_partial = self.leaves.named().any(lacks_record);
        let mut waits = self.leaves.take_waits(is_meant);

        // A lost worker may have stored only some of the waits for a key. The waits that match a
        // record then choose first.
        // Test: `waits_find_their_records_although_a_lost_worker_has_stored_only_some`.
        waits.sort_by_cached_key(|leaf| {
            is_partial
                && !leaf.origin.as_ref().is_some_and(|origin| {
                    let names = self.leaves.free_names(&origin.base);
                    let mut names = names.take_while(|name| self.known.contains_key(name));
                    names.any(|name| self.likeness(&name, origin, &leaf.goal).is_exact())
                })
        });

        for leaf in waits {
            let name = (leaf.origin.as_ref()).map(|origin| self.name_wait(origin, &leaf.goal));
            let name = name.unwrap_or_default();
            self.leaves.put_back(name.clone(), leaf);
            self.refresh(&name);
        }
    }
}

/// Returns whether a wait is the next round of the `dropped` wait, and not of another wait that was
/// open at the same time. The timeout of a loop may shrink or grow a little in each round.
fn continues(dropped: &Leaf, origin: &Origin, goal: &Goal) -> bool {
    let times = dropped.goal.time().zip(goal.time());
    dropped.origin.as_ref() == Some(origin)
        && times.is_none_or(|(old, new)| old.max(new) / 2 <= old.min(new))
}
