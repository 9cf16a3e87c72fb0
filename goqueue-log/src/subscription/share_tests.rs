//! Tests how partitions are shared, with a model of a consumer group.

use std::time::Duration;

use super::*;
use crate::names::SubscriberName;

const LEASE: Duration = Duration::from_secs(30);

fn key(n: usize) -> PartitionKey {
    PartitionKey::new(format!("p{n:03}")).unwrap()
}

fn subscriber(n: u64) -> SubscriberId {
    SubscriberId {
        name: SubscriberName::new(format!("s{n}")).unwrap(),
        instance: n,
    }
}

/// A model of a group. Each partition has an endless backlog unless set otherwise.
struct Group {
    config: SubscriptionConfig,
    /// The partitions with messages, in the order in which they wait.
    busy: Vec<PartitionKey>,
    subscribers: Vec<(SubscriberId, Sharer, Vec<Leased>)>,
    now: Instant,
}

impl Group {
    fn new(partitions: usize, subscribers: u64) -> Self {
        let mut group = Self {
            config: SubscriptionConfig::new("s", "g"),
            busy: (0..partitions).map(key).collect(),
            subscribers: Vec::new(),
            now: Instant::now(),
        };
        (0..subscribers).for_each(|n| group.join(n));
        group
    }

    fn join(&mut self, n: u64) {
        self.subscribers
            .push((subscriber(n), Sharer::default(), Vec::new()));
        self.subscribers.sort_by(|a, b| a.0.cmp(&b.0));
    }

    fn leave(&mut self, n: u64) {
        self.subscribers.retain(|(id, ..)| *id != subscriber(n));
    }

    fn drain(&mut self) {
        self.busy.clear();
        for leased in self.subscribers.iter_mut().flat_map(|(.., mine)| mine) {
            leased.idle_since = Some(self.now);
        }
    }

    fn leases(&self) -> Vec<PartitionKey> {
        let all = self.subscribers.iter().flat_map(|(.., mine)| mine);
        all.map(|leased| leased.key.clone()).collect()
    }

    /// Runs one pass of every subscriber except `stuck`, one after the other.
    fn pass(&mut self, stuck: &[u64]) {
        let roster: Vec<_> = self.subscribers.iter().map(|(id, ..)| id.clone()).collect();
        for index in 0..self.subscribers.len() {
            if stuck.iter().any(|n| roster[index] == subscriber(*n)) {
                continue;
            }

            let leases = self.leases();
            let (me, sharer, mine) = &mut self.subscribers[index];
            let free = self.busy.iter().filter(|key| !leases.contains(key));
            let found = Discovered {
                waiting: free.take(self.config.max_partitions + 1).cloned().collect(),
                leased_by_others: leases.len() - mine.len(),
                ..Discovered::default()
            };
            let view = View {
                found: &found,
                roster: &roster,
                me,
                mine,
            };

            let plan = sharer.plan(&view, &self.config, self.now);
            mine.retain(|l| !plan.leave.contains(&l.key) && !plan.finish.contains(&l.key));
            self.busy.sort_by_key(|key| plan.finish.contains(key));
            mine.extend(plan.claim.into_iter().map(|key| Leased {
                key,
                is_given_up: false,
                is_finishing: false,
                idle_since: None,
                is_recurring: false,
                served_at: Some(self.now),
                held: 0,
            }));
            assert!(mine.len() <= self.config.max_partitions);
        }

        self.now += Duration::from_secs(1);
    }

    fn passes(&mut self, count: usize) {
        (0..count).for_each(|_| self.pass(&[]));
    }

    fn shares(&self) -> Vec<usize> {
        self.subscribers
            .iter()
            .map(|(_, _, mine)| mine.len())
            .collect()
    }
}

#[test]
fn the_caps_sum_to_the_partitions() {
    for partitions in 0..50 {
        for subscribers in 1..20 {
            let caps: Vec<_> = (0..subscribers)
                .map(|r| cap(partitions, subscribers, r))
                .collect();
            assert_eq!(caps.iter().sum::<usize>(), partitions);

            let most = caps.iter().max().unwrap();
            let least = caps.iter().min().unwrap();
            assert!(most - least <= 1, "{caps:?}");
        }
    }

    assert_eq!(cap(12, 0, 0), 0);
}

#[test]
fn shares_settle_even_odd_and_few() {
    for (partitions, subscribers, expected) in [
        (12, 4, vec![3, 3, 3, 3]),
        (12, 5, vec![3, 3, 2, 2, 2]),
        (7, 2, vec![4, 3]),
        (2, 4, vec![1, 1, 0, 0]),
        (0, 2, vec![0, 0]),
    ] {
        let mut group = Group::new(partitions, 1);
        group.passes(1);
        assert_eq!(group.shares(), [partitions]);

        (1..subscribers).for_each(|n| group.join(n));
        group.passes(3);
        assert_eq!(group.shares(), expected);

        let before = group.leases();
        group.passes(3);
        assert_eq!(
            group.leases().len(),
            before.len(),
            "balanced shares do not change"
        );
    }
}

#[test]
fn what_a_subscriber_leaves_is_taken() {
    let mut group = Group::new(12, 3);
    group.passes(3);
    assert_eq!(group.shares(), [4, 4, 4]);

    group.leave(1);
    group.passes(2);
    assert_eq!(group.shares(), [6, 6]);
}

#[test]
fn what_nobody_comes_for_is_swept() {
    let mut group = Group::new(6, 3);
    // Subscriber 2 has a heartbeat and claims nothing.
    for _ in 0..3 {
        group.pass(&[2]);
    }
    assert_eq!(group.shares(), [2, 2, 0]);

    group.now += LEASE;
    for _ in 0..3 {
        group.pass(&[2]);
    }
    assert_eq!(
        group.shares().iter().sum::<usize>(),
        6,
        "{:?}",
        group.shares()
    );

    for _ in 0..5 {
        group.pass(&[2]);
    }
    assert_eq!(
        group.shares().iter().sum::<usize>(),
        6,
        "orphans are kept after they are claimed"
    );

    // When subscriber 2 works again, the partitions are rebalanced.
    group.now += LEASE * (ADOPTED_FOR + 1);
    group.passes(3);
    assert_eq!(group.shares(), [2, 2, 2]);
}

#[test]
fn a_drained_partition_is_given_up_and_not_taken_again() {
    let mut group = Group::new(4, 2);
    group.passes(3);

    group.drain();
    group.now += LEASE * IDLE_AFTER - Duration::from_secs(5);
    group.passes(1);
    assert_eq!(group.shares(), [2, 2]);

    group.now += Duration::from_secs(10);
    group.passes(1);
    assert_eq!(group.shares(), [0, 0]);

    group.now += LEASE * 3;
    group.passes(2);
    assert_eq!(group.shares(), [0, 0]);

    group.busy.push(key(1));
    group.passes(1);
    assert_eq!(group.shares().iter().sum::<usize>(), 1);
}

#[test]
fn drained_partitions_that_are_still_warm_are_shared_out() {
    // The new subscriber goes first, as it does right after its first heartbeat.
    let mut group = Group::new(8, 0);
    group.join(1);
    group.passes(1);
    group.drain();

    group.join(0);
    group.passes(3);

    group.busy = (0..8).map(key).collect();
    group.passes(1);
    assert_eq!(group.shares(), [4, 4]);
}

#[test]
fn partitions_beyond_the_bound_take_turns() {
    for (partitions, subscribers) in [(5, 1), (9, 2), (40, 1), (40, 3)] {
        let mut group = Group::new(partitions, subscribers);
        group.config.max_partitions = 4;

        let mut read = HashSet::new();
        for _ in 0..20 {
            group.passes(1);
            read.extend(group.leases());
        }

        assert_eq!(read.len(), partitions);
    }
}

#[test]
fn few_partitions_that_were_used_once_stay_leased() {
    let mut group = Group::new(500, 1);
    group.passes(1);
    for leased in &mut group.subscribers[0].2[..200] {
        leased.is_recurring = true;
    }

    group.drain();
    group.passes(1);
    assert_eq!(group.shares(), [200 + MOST_USED_ONCE]);
}
