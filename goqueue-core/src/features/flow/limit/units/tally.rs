//! Counts the units that a run would spend again after a snooze.
//!
//! A snooze repeats the handler from its last stored step, and drops its concurrent steps. So a job that
//! is snoozed for one call has to wait until there is room for all of these. Otherwise it would use up
//! each window without ever getting further.

use std::collections::BTreeMap;

use parking_lot::{Mutex, MutexGuard};

use crate::context::{Attachment, JobContext};

/// Units by the name of their limit.
type Sums = BTreeMap<String, u64>;

#[derive(Debug, Default)]
struct Counts {
    /// The calls that have no answer yet.
    asked: Sums,
    /// The calls that were granted since the last step was stored.
    spent: Sums,
    /// How many steps were stored then.
    stored_steps: u32,
}

impl Attachment for Mutex<Counts> {}

/// The units of one run.
#[derive(Clone, Copy)]
pub(super) struct Tally<'a>(&'a JobContext);

/// Counts a call as asked until it is dropped.
pub(super) struct Asking<'a> {
    tally: Tally<'a>,
    limits: &'a [&'a str],
    units: u64,
}

fn add(sums: &mut Sums, limits: &[&str], units: u64) {
    for limit in limits {
        *sums.entry((*limit).into()).or_default() += units;
    }
}

impl<'a> Tally<'a> {
    pub(super) fn of(cx: &'a JobContext) -> Self {
        Self(cx)
    }

    fn counts(self) -> MutexGuard<'a, Counts> {
        let job = self.0.running();
        let stored_steps = job.stored_steps();

        let mut counts = job.attachments.get_or_default::<Mutex<Counts>>().lock();
        if counts.stored_steps != stored_steps {
            counts.stored_steps = stored_steps;
            counts.spent.clear();
        }
        counts
    }

    pub(super) fn ask(self, limits: &'a [&'a str], units: u64) -> Asking<'a> {
        add(&mut self.counts().asked, limits, units);
        Asking {
            tally: self,
            limits,
            units,
        }
    }

    pub(super) fn add_spent(self, limits: &[&str], units: u64) {
        add(&mut self.counts().spent, limits, units);
    }

    /// Replaces an estimate with the real cost, unless a step has been stored since.
    pub(super) fn correct(self, limit: &str, estimate: u64, real: u64) {
        if let Some(sum) = self.counts().spent.get_mut(limit) {
            *sum = (*sum + real).saturating_sub(estimate);
        }
    }

    /// Returns how much room in a limit the run needs to get past its present calls.
    pub(super) fn needs(self, limit: &str) -> u64 {
        let counts = self.counts();
        counts.asked.get(limit).unwrap_or(&0) + counts.spent.get(limit).unwrap_or(&0)
    }

    /// Returns whether the run has spent from any limit since its last step.
    pub(super) fn has_spent(self) -> bool {
        !self.counts().spent.is_empty()
    }
}

impl Drop for Asking<'_> {
    fn drop(&mut self) {
        let mut counts = self.tally.counts();
        for limit in self.limits {
            if let Some(sum) = counts.asked.get_mut(*limit) {
                *sum -= self.units;
            }
        }
    }
}
