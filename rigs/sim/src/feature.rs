//! What a program can use, and which pairs of it have met.

use std::{collections::BTreeSet, fmt};

use clap::ValueEnum;

/// An option, an action or a kind of fault. Each seed turns on a few.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
#[allow(missing_docs, reason = "the generator shows what each one does")]
pub enum Feature {
    Delays,
    Months,
    OrderingKeys,
    UniqueKeys,
    Replace,
    UntilStarted,
    Groups,
    GroupRates,
    HoldGroups,
    Priorities,
    Concurrency,
    Rates,
    Units,
    Tracking,
    Finished,
    Steps,
    StoredNow,
    StepWith,
    RestartWith,
    Waits,
    Forwarded,
    Once,
    Bulk,
    Expiry,
    Layers,
    Encryption,
    Bursts,
    MixedCalls,
    Bystanders,
    Transactions,
    Outbox,
    Batches,
    Workflows,
    Results,
    Owed,
    IntoJob,
    Packed,
    Repeats,
    Adding,
    Deadlines,
    Schedules,
    SetSchedules,
    Failures,
    Snoozes,
    LongJobs,
    UnknownJobs,
    Deploys,
    Crashes,
    Cancel,
    CancelIn,
    Pause,
    Purge,
    Selections,
    RetryDead,
    RunNow,
    StopRuns,
    ChangeLimits,
    Move,
    Prefetch,
    Fleet,
    Restarts,
    Kills,
    Outages,
    LostReplies,
    Traps,
    SeparateStore,
    Sqs,
}

impl Feature {
    pub(crate) fn all() -> &'static [Self] {
        Self::value_variants()
    }
}

/// The pairs of features that some program has used together.
#[derive(Clone, Debug, Default)]
pub struct Pairs(BTreeSet<(Feature, Feature)>);

impl Pairs {
    /// Adds the pairs of one program.
    pub fn add(&mut self, used: &BTreeSet<Feature>) {
        self.0.extend(pairs(used.iter().copied()));
    }

    /// Returns how many pairs of one program have not met yet.
    #[must_use]
    pub fn count_new(&self, used: &BTreeSet<Feature>) -> usize {
        let pairs = pairs(used.iter().copied());
        pairs.filter(|pair| !self.0.contains(pair)).count()
    }

    /// Returns the pairs that have not met.
    #[must_use]
    pub fn missing(&self) -> Vec<(Feature, Feature)> {
        let all = pairs(Feature::all().iter().copied());
        all.filter(|pair| !self.0.contains(pair)).collect()
    }
}

fn pairs(all: impl Iterator<Item = Feature> + Clone) -> impl Iterator<Item = (Feature, Feature)> {
    let with = move |all: Vec<Feature>, one| all.into_iter().map(move |other| (one, other));
    let others: Vec<_> = all.clone().collect();
    all.flat_map(move |one| with(others.clone(), one))
        .filter(|(one, other)| one < other)
}

impl fmt::Display for Pairs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (met, missing) = (self.0.len(), self.missing());
        let (all, features) = (met + missing.len(), Feature::all());
        write!(f, "{met} of {all} pairs of features met")?;
        match missing.len() {
            0 => write!(f, ": each of {features:?} with each other one"),
            1..=30 => write!(f, "; missing: {missing:?}"),
            _ => Ok(()),
        }
    }
}
