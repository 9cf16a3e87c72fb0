//! What a run tells others about the steps of its job.

use super::{
    Journal,
    phase::{Goal, Leaf},
    state::State,
};
use crate::{
    context::RunningJob, job::JobError, step::MAX_STEPS, system::now_millis,
    wait::summary::StepSummary,
};

/// Returns the steps of all runs of a job. `None` if this run has not read them.
pub(crate) fn steps_of(job: &RunningJob) -> Option<Vec<StepSummary>> {
    let state = job.attachments.get::<Journal>()?.lock();
    let stored = state.known.iter().filter_map(|(name, known)| {
        StepSummary::new(name.clone(), known.start.clone(), known.ending.clone())
    });
    let all = state.failures.iter().cloned().chain(stored);
    state.records.is_loaded.then(|| all.collect())
}

impl State {
    /// Notes that the handler gets the error of a step. `first_at` is when an earlier run has got it.
    pub(super) fn note_error(
        &mut self,
        name: &str,
        leaf: &Leaf,
        error: &JobError,
        first_at: Option<u64>,
    ) {
        if matches!(leaf.goal, Goal::Step) && self.failures.len() < MAX_STEPS {
            let (place, at) = (
                self.leaves.place_of(leaf),
                first_at.unwrap_or_else(now_millis),
            );
            let failed = StepSummary::failed(name.into(), place, error.message(), Some(at));
            self.failures.push(failed);
        }
    }
}
