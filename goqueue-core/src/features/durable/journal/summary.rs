//! Summarizes the steps of a running job for other features, such as the list of finished jobs.

use super::{
    Journal,
    phase::{Goal, Leaf},
    state::State,
};
use crate::{
    context::RunningJob,
    job::JobError,
    step::{MAX_STEPS, history::Id},
    system::now_millis,
    wait::summary::StepSummary,
};

/// Returns the steps of all runs of a job. `None` if this run has not read them.
pub(crate) fn steps_of(job: &RunningJob) -> Option<Vec<StepSummary>> {
    let state = job.attachments.get::<Journal>()?.lock();
    let stored = state.known.iter().filter_map(|(name, known)| {
        let step = StepSummary::new(name.clone(), known.start.clone(), known.ending.clone())?;
        Some(step.dropped_if(state.log.is_lost(Id::of(name))))
    });

    let all = state.failures.iter().cloned().chain(stored);
    state.records.is_loaded.then(|| all.collect())
}

impl State {
    /// Returns whether the handler has yet to come to leaves that earlier runs have stored.
    pub(super) fn is_replaying(&self) -> bool {
        let is_ahead = |name: &String| {
            let place = self.known[name].place();
            place.is_some_and(|place| place.within.is_none()) && !self.leaves.is_seen(name)
        };
        !self.activity.has_passed_history() && self.known.keys().any(is_ahead)
    }

    /// Notes that the handler gets the error of a step. `first_at` is when an earlier run has got
    /// it.
    pub(super) fn note_error(
        &mut self,
        name: &str,
        leaf: &Leaf,
        error: &JobError,
        first_at: Option<u64>,
    ) {
        if matches!(leaf.goal, Goal::Step) && self.failures.len() < MAX_STEPS {
            let place = self.leaves.place_of(leaf);
            let at = first_at.unwrap_or_else(now_millis);
            let failed = StepSummary::failed(name.into(), place, error.message(), Some(at));
            self.failures.push(failed);
        }
    }
}
