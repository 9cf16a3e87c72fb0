//! Tells the runs of a workflow apart.
//!
//! A rerun keeps the ids of the workflow and its jobs. So each job has the number of the run that
//! has pushed it. A copy from an earlier run does not start, and its end does not count.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{
    head::{CALLBACKS, Head},
    marks::Mark,
};
use crate::{
    batch::BatchState,
    job::{Envelope, membership::Role},
};

/// What the head of a workflow has of its last rerun.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Rerun {
    /// The dependent from which it has started, until it has ended.
    pub(crate) from: Option<usize>,
    /// When it was asked for, by the clock of the caller.
    at: u64,
    /// For each dependent, the [`digit`] of the run in which it was last to be pushed.
    runs: String,
    /// The dependents whose fan-outs keep the parts that have succeeded.
    keeps_parts: BTreeSet<usize>,
}

/// What a rerun does with a callback or a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Way {
    /// It has succeeded, or is a callback that was not set.
    Stays,
    /// Its dead letters are retried.
    Continues,
    /// It is pushed again, and adds only the parts that have not succeeded.
    Completes,
    Afresh,
}

impl Way {
    pub(crate) fn is_pushed(self) -> bool {
        matches!(self, Self::Completes | Self::Afresh)
    }
}

/// Returns one character for a run, so that those of 10,000 jobs fit into the head.
fn digit(run: u32) -> char {
    char::from_u32(u32::from('a') + run).unwrap_or_default()
}

impl Head {
    /// Returns whether a job that the run with this number has pushed is the one that counts.
    pub(crate) fn is_current(&self, role: Role, run: u32) -> bool {
        match (role, &self.rerun) {
            (Role::Dependent(at), Some(rerun)) => rerun.runs.chars().nth(at) == Some(digit(run)),
            _ => run == self.run,
        }
    }

    /// Returns whether a fan-out of this workflow counts. It does not if a rerun has pushed its job
    /// again, until that job has fanned out again.
    pub(crate) fn has_fan(&self, fan: &Self) -> bool {
        (fan.parent).is_some_and(|(_, at)| self.is_current(Role::Dependent(at), fan.run))
    }

    /// Returns whether to retry the dead letters of a released dependent, instead of pushing it.
    pub(crate) fn continues(&self, at: usize) -> bool {
        !self.is_current(Role::Dependent(at), self.run)
    }

    pub(crate) fn keeps_parts(&self, at: usize) -> bool {
        (self.rerun.as_ref()).is_some_and(|rerun| rerun.keeps_parts.contains(&at))
    }

    /// Makes a stored dependent a job of the current run.
    pub(crate) fn stamp(&self, job: &mut Envelope) {
        if let (Some(rerun), Some(of)) = (&self.rerun, &mut job.batch) {
            if let (Role::Dependent(at), Some(copy)) = (of.role, &mut of.copy) {
                copy.key = copy_key(at, self.run);
            }
            // An earlier cancellation of the job's name does not apply to it.
            of.declared_at = Some(rerun.at);
            job.join_rerun(self.run);
        }
    }

    /// Lets a workflow that has ended run again. `ways` has an entry for each dependent.
    pub(crate) fn begin_rerun(&mut self, from: usize, ways: &[Way], now: u64) {
        self.run += 1;
        let former = self
            .rerun
            .take()
            .map(|rerun| Vec::from_iter(rerun.runs.chars()));
        let mut runs = former.unwrap_or_else(|| vec![digit(0); ways.len()]);

        for (at, way) in ways.iter().enumerate() {
            match way {
                Way::Stays => {}
                Way::Continues => self.dependents.set(at, Mark::Released),
                Way::Completes | Way::Afresh => {
                    self.dependents.set(at, Mark::Unset);
                    runs[at] = digit(self.run);
                }
            }
        }

        let completes = (CALLBACKS..ways.len()).filter(|at| ways[*at] == Way::Completes);
        self.rerun = Some(Box::new(Rerun {
            from: Some(from),
            at: now,
            runs: String::from_iter(runs),
            keeps_parts: completes.collect(),
        }));

        (self.is_sealed, self.is_accepted) = (true, true);
        self.reopen();
    }

    /// Forgets how a workflow or a fan-out has ended.
    pub(crate) fn reopen(&mut self) {
        // Cancelled jobs may still be in their queues, and need the head to be dropped.
        self.has_copies |= self.cancelled_at.take().is_some();
        self.state = BatchState::Running;
        (self.ended_at, self.succeeded, self.retry) = (None, None, None);
        (self.has_failure, self.has_ended_unpushed) = (false, false);
    }
}

/// Returns the copy key of a dependent in a run.
pub(crate) fn copy_key(at: usize, run: u32) -> String {
    match run {
        0 => format!("d{at}"),
        _ => format!("d{at}.{run}"),
    }
}
