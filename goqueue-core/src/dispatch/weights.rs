//! Divides the free slots of a worker among its queues.
//!
//! This is smooth weighted round-robin. For each slot, the queues that compete for it earn one
//! credit together, in proportion to their weights. The queue with the most credit gets the slot,
//! and pays one credit. If that queue turns out to be empty, the others compete for the slot again
//! in the same way. So an empty queue saves up no credit.

use std::{cmp::Reverse, collections::BTreeMap};

use crate::{
    driver::{QueueShare, Reserved},
    job::QueueName,
};

/// The most credit that a queue saves up while it runs as many jobs as it may. Without savings, a
/// queue that is only full now and then would stay below its weight.
const MAX_SAVINGS: f64 = 32.0;

/// The weights and credits of some queues.
#[derive(Debug)]
pub(crate) struct Weights {
    /// In order of preference.
    queues: Vec<Entry>,
    positions: BTreeMap<QueueName, usize>,
    strict: bool,
}

#[derive(Debug)]
struct Entry {
    name: QueueName,
    weight: u32,
    credit: f64,
    /// How many more jobs the current reservation may take from this queue.
    room: usize,
}

impl Weights {
    /// With `strict`, queues of higher weight always come first. Queues of equal weight keep their
    /// order.
    pub(crate) fn new(queues: &[(QueueName, u32)], strict: bool) -> Self {
        let mut queues = Vec::from_iter(queues.iter().map(|(name, weight)| Entry {
            name: name.clone(),
            weight: *weight,
            credit: 0.0,
            room: usize::MAX,
        }));
        if strict {
            queues.sort_by_key(|queue| Reverse(queue.weight));
        }

        let names = queues.iter().map(|queue| queue.name.clone());
        Self {
            positions: names.zip(0..).collect(),
            queues,
            strict,
        }
    }

    /// Creates weights that give all slots to the first queue that has jobs.
    pub(super) fn in_order(shares: &[QueueShare]) -> Self {
        let queues = shares.iter().map(|share| (share.queue.clone(), 1));
        Self::new(&Vec::from_iter(queues), true)
    }

    /// Begins a reservation for `free` slots. Returns the queues that are served and have room,
    /// each with its share.
    pub(crate) fn shares(
        &mut self,
        free: usize,
        is_served: impl Fn(&QueueName) -> bool,
        room: impl Fn(&QueueName) -> usize,
    ) -> Vec<QueueShare> {
        for queue in &mut self.queues {
            queue.room = room(&queue.name);
        }

        let is_open = |queue: &&Entry| queue.room > 0 && is_served(&queue.name);
        let mut open = Vec::from_iter(self.queues.iter().filter(is_open));
        open.sort_by(|one, other| other.credit.total_cmp(&one.credit));

        let empty_share = |queue: &Entry| QueueShare::new(queue.name.clone(), 0);
        let mut shares = Vec::from_iter(open.into_iter().map(empty_share));
        self.divide(free, &mut shares);
        shares
    }

    /// Adds slots to these shares, as far as their queues have room.
    pub(super) fn divide(&mut self, mut slots: usize, shares: &mut [QueueShare]) {
        if self.strict || self.queues.len() == 1 {
            for from in shares {
                let added = slots.min(self.room(&from.queue).saturating_sub(from.share));
                from.share += added;
                slots -= added;
            }
            return;
        }

        let mut by_position = Vec::from_iter(self.queues.iter().map(|_| None));
        for from in shares {
            by_position[self.positions[&from.queue]] = Some(&mut from.share);
        }

        while slots > 0 && self.give_slot(&mut by_position) {
            slots -= 1;
        }
    }

    /// Adds one slot to a share. A queue without a share is empty, paused or full. Returns false if
    /// no queue has room.
    fn give_slot(&mut self, shares: &mut [Option<&mut usize>]) -> bool {
        let is_full = |at: usize, queue: &Entry| queue.room <= *shares[at].as_deref().unwrap_or(&0);
        let may_win = |at: usize, queue: &Entry| shares[at].is_some() && !is_full(at, queue);
        let earns = |at: usize, queue: &Entry| {
            may_win(at, queue) || (is_full(at, queue) && queue.credit < MAX_SAVINGS)
        };

        let all = || self.queues.iter().enumerate();
        let earners = all().filter(|(at, queue)| earns(*at, queue));
        let total: f64 = earners.map(|(_, queue)| f64::from(queue.weight)).sum();

        // All credits add up to zero, so the savings of a full queue are debts of its rivals. The
        // comparison spreads these debts by weight. Equal parts would give extra slots to a queue
        // of low weight.
        let rivals = || all().filter(|(at, queue)| may_win(*at, queue));
        let credits: f64 = rivals().map(|(_, queue)| queue.credit).sum();
        let weights: f64 = rivals().map(|(_, queue)| f64::from(queue.weight)).sum();
        let claim =
            |queue: &Entry| queue.credit + (1.0 - credits) * f64::from(queue.weight) / weights;
        let Some((winner, _)) =
            rivals().min_by(|(_, one), (_, other)| claim(other).total_cmp(&claim(one)))
        else {
            return false;
        };

        for (at, queue) in self.queues.iter_mut().enumerate() {
            if earns(at, queue) {
                queue.credit += f64::from(queue.weight) / total;
            }
        }
        self.queues[winner].credit -= 1.0;

        if let Some(share) = &mut shares[winner] {
            **share += 1;
        }
        true
    }

    /// Returns how many more jobs the current reservation may take from a queue.
    pub(super) fn room(&self, queue: &QueueName) -> usize {
        self.queues[self.positions[queue]].room
    }

    /// Orders the jobs of a reservation so that each part of them has the ratio of the weights. A
    /// queue's jobs keep their order.
    pub(crate) fn interleave(&self, jobs: &mut Vec<Reserved>) {
        if self.strict || self.queues.len() == 1 {
            return;
        }

        let mut counts = vec![0_u32; self.queues.len()];
        let mut turn = |job: &Reserved| {
            // The jobs of a queue are spaced evenly, at distances of 1 / weight.
            let at = *self.positions.get(&job.lease.queue)?;
            counts[at] += 1;
            Some((f64::from(counts[at]) - 0.5) / f64::from(self.queues[at].weight))
        };

        let turns = jobs.drain(..).map(|job| (turn(&job).unwrap_or(0.0), job));
        let mut turns = Vec::from_iter(turns);
        turns.sort_by(|(a, _), (b, _)| a.total_cmp(b));
        jobs.extend(turns.into_iter().map(|(_, job)| job));
    }

    /// Counts the jobs that a queue has returned against its room.
    pub(super) fn took(&mut self, queue: &QueueName, jobs: usize) {
        let entry = &mut self.queues[self.positions[queue]];
        entry.room = entry.room.saturating_sub(jobs);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn weights(queues: &[(&str, u32)], strict: bool) -> Weights {
        let queues: Vec<_> = queues
            .iter()
            .map(|(name, weight)| (QueueName::new(name).unwrap(), *weight))
            .collect();
        Weights::new(&queues, strict)
    }

    fn served(weights: &mut Weights, rounds: usize, free: usize) -> BTreeMap<String, usize> {
        let mut served = BTreeMap::new();
        for _ in 0..rounds {
            for share in weights.shares(free, |_| true, |_| usize::MAX) {
                *served.entry(share.queue.to_string()).or_default() += share.share;
            }
        }
        served
    }

    #[test]
    fn full_queues_are_served_by_weight_whatever_the_number_of_free_slots() {
        for free in [1, 2, 3, 7, 10, 64] {
            let mut weights = weights(&[("a", 6), ("b", 3), ("c", 1)], false);
            let served = served(&mut weights, 1000, free);
            let total = 1000 * free;
            for (name, weight) in [("a", 6), ("b", 3), ("c", 1)] {
                assert!(
                    served[name].abs_diff(total * weight / 10) <= 1,
                    "{free}: {served:?}"
                );
            }
        }
    }

    #[test]
    fn every_queue_is_asked_each_time() {
        let mut weights = weights(&[("a", 1000), ("b", 1)], false);
        let names: Vec<_> = weights
            .shares(1, |_| true, |_| usize::MAX)
            .into_iter()
            .map(|share| share.queue.to_string())
            .collect();
        assert_eq!(names, ["a", "b"]);
    }

    #[test]
    fn strict_order_is_by_weight_and_takes_everything() {
        let mut weights = weights(&[("low", 1), ("high", 9), ("also-low", 1)], true);
        let shares: Vec<_> = weights
            .shares(5, |_| true, |_| usize::MAX)
            .into_iter()
            .map(|s| (s.queue.to_string(), s.share))
            .collect();
        assert_eq!(
            shares,
            [
                ("high".into(), 5),
                ("low".into(), 0),
                ("also-low".into(), 0)
            ]
        );
    }
}
