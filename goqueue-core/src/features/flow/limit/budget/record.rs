//! The record of what one group has spent of a budget. This code makes no calls.
//!
//! Times are microseconds since the Unix epoch, by the clock of the store.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{
    driver::RecordKey,
    job::hash_key,
    limit::Rate,
    store::{Entry, Labels, OnMove, Owner, RecordKind, Write},
    window::{Refund, Window},
};

/// The bounds of the time for which a job of a group without budget waits before it asks again.
const SHORTEST_PAUSE: Duration = Duration::from_secs(2);
pub(super) const LONGEST_PAUSE: Duration = Duration::from_secs(600);
/// How long a refusal keeps the jobs of its group from their handlers. The refused job may have been
/// cancelled since, and the others may need less.
const REFUSAL_HOLDS: Duration = Duration::from_secs(3_600);

pub(crate) const BUDGET: RecordKind = RecordKind {
    name: "budget",
    owner: Owner::None,
    on_move: OnMove::WithAllQueues {
        warning: Some("the budgets of groups: each backend counts by itself"),
    },
    labels: Labels::Nowhere,
};

pub(super) fn budget_key(limit: &str, group: &str) -> RecordKey {
    BUDGET.key(format!("{limit} {:032x}", hash_key(group)))
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Spending {
    /// Unlike other windows, it has the times at which units were spent, and [`at`](Self::at) expires
    /// them one period late. So a budget with another period applies to them too.
    #[serde(flatten)]
    window: Window,
    /// The budget that was set for this group, in place of that of the limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) own: Option<Rate>,
    /// The key of the group, which the key of the record has only as a hash. It is set with `own`, so
    /// that these groups can be listed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) group: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    refused: Option<Refused>,
}

/// The last call that did not fit, if none has been granted since.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
struct Refused {
    units: u64,
    at: u64,
    /// When the first of these calls came.
    since: u64,
}

fn micros(time: Duration) -> u64 {
    time.as_micros() as u64
}

/// A record at one time, with the budget that applies to it.
pub(super) struct Balance<'a> {
    record: &'a mut Spending,
    pub(super) budget: Rate,
    now: u64,
}

impl Spending {
    /// Removes what no longer counts. `of_limit` is the budget of a group without its own.
    pub(super) fn at(&mut self, now: u64, of_limit: Rate) -> Balance<'_> {
        let budget = self.own.unwrap_or(of_limit);
        self.window
            .expire(now.saturating_sub(micros(budget.window())));

        Balance {
            record: self,
            budget,
            now,
        }
    }
}

impl Entry<Spending> {
    /// Returns the write that keeps the record while its units count, or its own budget is set.
    pub(super) fn write_at(&self, now: u64, of_limit: Rate) -> Write {
        if self.value.own.is_some() {
            return self.write().listed();
        }

        let last = self.value.window.end().unwrap_or_default();
        let left = (last + micros(of_limit.window())).saturating_sub(now);
        self.write()
            .expires_in(Duration::from_micros(left) + SHORTEST_PAUSE)
    }
}

impl Balance<'_> {
    pub(super) fn used(&self) -> u64 {
        self.record.window.used()
    }

    fn period(&self) -> u64 {
        micros(self.budget.window())
    }

    /// Returns when this many units will fit. `None` if they do now.
    fn room_for(&self, units: u64) -> Option<u64> {
        let others = u64::from(self.budget.count()).saturating_sub(units);
        Some(self.record.window.falls_to(others)? + self.period())
    }

    /// Counts units as spent at this time. Returns the time of their entry, for a refund.
    pub(super) fn add(&mut self, units: u64, at: u64) -> u64 {
        let period = self.period();
        self.record.window.add(units, at, period)
    }

    pub(super) fn refund<'a>(&mut self, refunds: impl Iterator<Item = &'a Refund>) {
        let period = self.period();
        self.record.window.refund(refunds, period);
    }

    /// Spends units if they fit, as [`add`](Self::add) does. Otherwise holds the group until `needs`
    /// fit, which includes what the job will spend again before this call.
    pub(super) fn spend(&mut self, units: u64, needs: u64, at: u64) -> Option<u64> {
        if self.room_for(units).is_none() {
            self.record.refused = None;
            return Some(self.add(units, at));
        }

        let since = self.record.refused.map_or(self.now, |first| first.since);
        self.record.refused = Some(Refused {
            units: needs,
            at: self.now,
            since,
        });
        None
    }

    /// Lets the jobs of the group ask again.
    pub(super) fn forget_refusal(&mut self) {
        self.record.refused = None;
    }

    /// Returns when the last refused call will fit. `None` if there is none, or it fits now.
    pub(super) fn held_until(&self) -> Option<u64> {
        self.room_for(self.record.refused?.units)
    }

    /// Returns for how long a job of the group has to wait before it asks again, if it has to.
    ///
    /// Nothing wakes it when a correction or a deploy makes room. So the pauses are short while the
    /// corrections of running jobs are still to come, and grow up to `longest`.
    pub(super) fn pause(&self, longest: Duration) -> Option<Duration> {
        let refused = self.record.refused?;
        if self.now >= refused.at + micros(REFUSAL_HOLDS) {
            return None;
        }

        let turn = Duration::from_micros(self.held_until()?.saturating_sub(self.now));
        let age = Duration::from_micros(self.now.saturating_sub(refused.since));
        let pause = (age * 3).clamp(SHORTEST_PAUSE, longest);
        Some(pause.min(turn + Duration::from_millis(1)))
    }
}
