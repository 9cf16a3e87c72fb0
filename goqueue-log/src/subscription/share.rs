//! Decides which partitions a subscriber leases. Does no I/O.
//!
//! The partitions that are leased or wait for a reader are shared evenly. If a share is larger than
//! `max_partitions`, the partitions take turns.

use std::collections::{HashMap, HashSet};

use tokio::time::Instant;

use crate::{
    config::SubscriptionConfig,
    names::PartitionKey,
    store::{Discovered, SubscriberId},
};

/// How many lease durations a partition claimed beyond the cap is kept before it is rebalanced
/// among the same subscribers.
const ADOPTED_FOR: u32 = 10;
/// How many lease durations a drained partition stays assigned.
const IDLE_AFTER: u32 = 2;
/// How many drained partitions stay assigned although they had messages only once. Each poll reads
/// them, and with a key per order, most never get another message.
const MOST_USED_ONCE: usize = 100;

/// Returns how many of `partitions` the subscriber with this rank may have. Over all ranks the caps
/// add up to exactly `partitions`, and no two differ by more than one.
pub(super) fn cap(partitions: usize, subscribers: usize, rank: usize) -> usize {
    if subscribers == 0 {
        return 0;
    }
    partitions / subscribers + usize::from(rank < partitions % subscribers)
}

/// A partition whose lease this subscriber holds.
#[derive(Clone, Debug)]
pub(super) struct Leased {
    pub(super) key: PartitionKey,
    /// Whether the lease is about to be released.
    pub(super) is_given_up: bool,
    /// Whether its buffered messages are delivered first, which may take long.
    pub(super) is_finishing: bool,
    pub(super) idle_since: Option<Instant>,
    /// Whether it has had messages more than once.
    pub(super) is_recurring: bool,
    /// When its turn began.
    pub(super) served_at: Option<Instant>,
    /// The number of its deliveries that the program has.
    pub(super) held: usize,
}

/// One subscriber's view of its group.
#[derive(Debug)]
pub(super) struct View<'a> {
    /// Lists more than `max_partitions` waiting partitions only if the list is cut short.
    pub(super) found: &'a Discovered,
    /// The live subscribers, in order.
    pub(super) roster: &'a [SubscriberId],
    pub(super) me: &'a SubscriberId,
    pub(super) mine: &'a [Leased],
}

/// The next steps of one subscriber.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Plan {
    /// Partitions to claim.
    pub(super) claim: Vec<PartitionKey>,
    /// Partitions to release at once: they are drained, or belong to the share of others.
    pub(super) leave: Vec<PartitionKey>,
    /// Partitions to release after their buffered messages, since their turn is over.
    pub(super) finish: Vec<PartitionKey>,
    /// Whether `max_partitions` keeps the subscriber from claiming more.
    pub(super) is_full: bool,
}

/// What a subscriber remembers between two passes.
#[derive(Debug, Default)]
pub(super) struct Sharer {
    /// Since when partitions have waited for a reader.
    waiting: HashMap<PartitionKey, Instant>,
    /// The partitions that were claimed beyond the cap, and when.
    adopted: HashMap<PartitionKey, Instant>,
    roster: Vec<SubscriberId>,
}

impl Sharer {
    /// Returns the next steps for the current view.
    pub(super) fn plan(
        &mut self,
        view: &View<'_>,
        config: &SubscriptionConfig,
        now: Instant,
    ) -> Plan {
        let mut plan = Plan::default();
        let Some(rank) = view.roster.iter().position(|s| s == view.me) else {
            return plan;
        };

        let mut free = self.remember(view, config, now);
        let mut kept = keep(view, config, now, &mut plan);
        let mut wanted = free.len();
        if view.found.waiting.len() <= config.max_partitions {
            let subscribers = view.roster.len();
            let all = view.found.leased_by_others + view.mine.len() - plan.leave.len() + free.len();
            // Keep at least one partition while the program works on it. Another subscriber would
            // gain nothing by taking it over.
            let is_working = kept.iter().any(|leased| leased.held > 0);
            let cap = cap(all, subscribers, rank).max(is_working.into());

            // Give up the partitions beyond the cap, starting with those whose turn is over.
            let mut finishing: Vec<_> = view.mine.iter().filter(|l| l.is_finishing).collect();
            finishing.sort_unstable_by_key(|leased| (leased.held, &leased.key));
            let excess = (kept.len() + finishing.len()).saturating_sub(cap + self.adopted.len());
            plan.leave
                .extend(finishing.iter().take(excess).map(|l| l.key.clone()));

            let excess = kept.len().saturating_sub(cap + self.adopted.len());
            let shared = kept.extract_if(.., |leased| !self.adopted.contains_key(&leased.key));
            plan.leave
                .extend(shared.take(excess).map(|l| l.key.clone()));

            // Partitions that have waited for a lease duration are claimed first, and regardless of
            // the cap. This subscriber claims only its part of them, since other subscribers do the
            // same.
            let is_orphan = |key: &&PartitionKey| self.waiting[*key] + config.lease_duration <= now;
            // Each rank starts at another position, so that concurrent claims seldom collide.
            free.rotate_left(rank * wanted / subscribers);
            free.sort_by_key(|key| !is_orphan(key));

            let room = cap
                .saturating_sub(kept.len() + finishing.len())
                .min(free.len());
            wanted = room.max(free.partition_point(is_orphan).div_ceil(subscribers));
            self.adopted
                .extend(free[room..wanted].iter().map(|key| ((*key).clone(), now)));
        }

        // Idle partitions make room at once, and busy ones after their turn.
        let is_busy = |leased: &&Leased| leased.idle_since.is_none();
        let going =
            view.mine.iter().filter(is_busy).count() - kept.iter().copied().filter(is_busy).count();
        let lacking = (kept.len() + going + wanted).saturating_sub(config.max_partitions);

        let idle = kept
            .partition_point(|l| l.idle_since.is_some())
            .min(lacking);
        plan.leave.extend(kept.drain(..idle).map(|l| l.key.clone()));
        let lacking = lacking - idle;

        let turn = config.partition_discovery_interval;
        kept.retain(|leased| leased.served_at.is_some_and(|at| at + turn <= now));
        kept.sort_by_key(|leased| leased.served_at);
        kept.truncate(lacking.saturating_sub(going));
        plan.finish = kept.iter().map(|leased| leased.key.clone()).collect();

        free.truncate(wanted.saturating_sub(lacking));
        plan.claim = free.into_iter().cloned().collect();
        plan.is_full = lacking > 0;
        plan
    }

    /// Records the view, and returns the partitions that this subscriber could claim.
    fn remember<'v>(
        &mut self,
        view: &View<'v>,
        config: &SubscriptionConfig,
        now: Instant,
    ) -> Vec<&'v PartitionKey> {
        if self.roster != view.roster {
            self.roster = view.roster.to_vec();
            self.adopted.clear();
        }

        let mine: HashSet<_> = view.mine.iter().map(|leased| &leased.key).collect();
        let longest = config.lease_duration * ADOPTED_FOR;
        self.adopted
            .retain(|key, since| mine.contains(key) && now < *since + longest);

        let free: Vec<_> = view
            .found
            .waiting
            .iter()
            .filter(|key| !mine.contains(key))
            .collect();
        let since = |key: &PartitionKey| (key.clone(), *self.waiting.get(key).unwrap_or(&now));
        self.waiting = free.iter().copied().map(since).collect();
        free
    }
}

/// Plans to release the partitions that are drained. Returns the others that are being read, those
/// that are cheapest to give up first.
fn keep<'v>(
    view: &View<'v>,
    config: &SubscriptionConfig,
    now: Instant,
    plan: &mut Plan,
) -> Vec<&'v Leased> {
    let mut kept: Vec<_> = view
        .mine
        .iter()
        .filter(|leased| !leased.is_given_up)
        .collect();
    kept.sort_unstable_by_key(|l| {
        (
            l.idle_since.is_none(),
            l.held,
            l.is_recurring,
            l.idle_since,
            &l.key,
        )
    });

    let used_once = kept.partition_point(|l| l.idle_since.is_some() && !l.is_recurring);
    let surplus = kept.drain(..used_once.saturating_sub(MOST_USED_ONCE));
    plan.leave.extend(surplus.map(|leased| leased.key.clone()));

    let is_idle_for = |leased: &Leased, time| leased.idle_since.is_some_and(|at| at + time <= now);
    let is_drained = |leased: &Leased| {
        if leased.is_recurring {
            is_idle_for(leased, config.partition_discovery_interval)
        } else {
            leased.idle_since.is_some()
        }
    };

    // Drained partitions count towards a share. They are given up if the other subscribers have, on
    // average, more busy partitions than this one would have with one more.
    let busy = view
        .mine
        .iter()
        .filter(|leased| !is_drained(leased))
        .count();
    let has_less = view.found.busy_at_others > (view.roster.len() - 1) * (busy + 1);

    let old = kept.extract_if(.., |leased| {
        (has_less && is_drained(leased)) || is_idle_for(leased, config.lease_duration * IDLE_AFTER)
    });
    plan.leave.extend(old.map(|leased| leased.key.clone()));
    kept
}

#[cfg(test)]
#[path = "share_tests.rs"]
mod tests;
