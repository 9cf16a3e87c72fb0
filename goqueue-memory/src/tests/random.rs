//! Random calls, after which the maps of a queue must agree with each other.

use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::queue::Queue;

/// SplitMix64, so that a failure can be repeated from its seed.
struct Random(u64);

impl Random {
    fn below(&mut self, end: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut x = self.0;
        x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (x ^ (x >> 31)) % end
    }

    fn delay(&mut self) -> Duration {
        Duration::from_secs(self.below(6).saturating_sub(2))
    }

    fn job(&mut self) -> NewJob {
        let ordering = self.below(6);
        let key = self.below(8);
        let hold = self.delay();
        let unique = UniqueKey {
            key: key.to_string(),
            hold,
        };

        NewJob {
            ordering_key: (ordering < 3).then(|| ordering.to_string()),
            unique: (key < 4).then_some(unique),
            ..delayed("", self.delay())
        }
    }

    fn verdict(&mut self) -> Verdict {
        match self.below(5) {
            0 => retry(self.delay()),
            1 => release(self.delay()),
            2 => dead(),
            _ => Verdict::Ack,
        }
    }
}

fn check(queue: &Queue) {
    let tokens = queue.running.keys().map(|(until, token)| (*token, *until));
    assert_eq!(tokens.collect::<BTreeMap<_, _>>(), queue.leases);

    let blocked = queue.ordering_keys.values().flatten().copied();
    let ranks = queue.blocked.keys().copied();
    assert_eq!(blocked.collect::<BTreeSet<_>>(), ranks.collect());

    // One job of each ordering key is not blocked.
    let first = queue.waiting.values().chain(queue.running.values());
    let mut first: Vec<_> = first.filter_map(|job| job.ordering_key.as_ref()).collect();
    first.sort_unstable();
    assert!(first.into_iter().eq(queue.ordering_keys.keys()));

    let live = [&queue.waiting, &queue.blocked, &queue.running].map(|jobs| jobs.values());
    let unique = live
        .into_iter()
        .flatten()
        .filter_map(|job| Some((job.unique_key.as_ref()?, job.id)));
    let holders = queue
        .unique_keys
        .iter()
        .filter(|(_, holder)| holder.is_live);
    let holders = holders.map(|(key, holder)| (key, holder.id));
    assert_eq!(unique.collect::<BTreeMap<_, _>>(), holders.collect());
}

#[test]
fn the_maps_of_a_queue_agree_after_random_calls() {
    for seed in 0..50 {
        let mut random = Random(seed);
        let mut store = Store::default();
        let mut jobs = Vec::new();
        store.put([job("first")]);

        for _ in 0..500 {
            match random.below(20) {
                0..8 => drop(store.push(random.job())),
                8..12 => {
                    let max = random.below(4) as usize;
                    jobs.extend(store.q().claim(max, random.delay()).jobs);
                }
                12..17 if !jobs.is_empty() => {
                    let job = jobs.swap_remove(random.below(jobs.len() as u64) as usize);
                    store.end(&job, random.verdict());
                }
                17 if !jobs.is_empty() => {
                    let job = &jobs[random.below(jobs.len() as u64) as usize];
                    store.q().extend(&job.lease, random.delay());
                }
                18 if random.below(4) == 0 => drop(store.q().purge()),
                18 => drop(store.q().requeue_dead(Selection::All)),
                _ => store.advance(SECOND),
            }

            check(store.q());
        }

        store.advance(MINUTE);
        store.q().purge();
        store.q().delete_dead(Selection::All);
        store.q().clean_up(MINUTE);

        let queue = store.q();
        check(queue);
        assert_eq!(
            (queue.len(), queue.unique_keys.len()),
            (0, 0),
            "seed {seed}"
        );
    }
}
