//! The dependencies between the jobs of a workflow. Skipped jobs are computed and never stored, so
//! nothing has to be undone when a dead job succeeds after all.
//!
//! Without names and ids, the dependencies are mostly short enough for the head. Then workers need
//! not read the graph.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{
    graph::{Graph, NodeState},
    head::{CALLBACKS, Head},
    marks::{Counts, Mark},
};
use crate::batch::BatchState;

/// The most bytes of a shape in a head.
const MAX_STORED: usize = 1_024;

/// Positions of jobs, as half-open ranges.
type Ranges = Vec<(usize, usize)>;

/// For each run of jobs with the same dependencies: their number, `after` and `after_end`. Each refers
/// only to earlier jobs. This is a stored format.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Shape(Vec<(usize, Ranges, Ranges)>);

fn ranges(positions: &[usize]) -> Ranges {
    let mut ranges = Ranges::new();
    for at in BTreeSet::from_iter(positions) {
        match ranges.last_mut() {
            Some((_, end)) if end == at => *end += 1,
            _ => ranges.push((*at, at + 1)),
        }
    }
    ranges
}

impl Shape {
    pub(crate) fn of(graph: &Graph) -> Self {
        let runs = graph
            .0
            .chunk_by(|a, b| a.after == b.after && a.after_end == b.after_end);
        let runs = runs.map(|run| (run.len(), ranges(&run[0].after), ranges(&run[0].after_end)));
        Self(runs.collect())
    }

    pub(crate) fn fits_in_head(&self) -> bool {
        serde_json::to_vec(self).is_ok_and(|json| json.len() <= MAX_STORED)
    }

    /// Returns the state of each job. One that no longer waits is `Enqueued` even before its release.
    pub(crate) fn states(&self, head: &Head) -> Vec<NodeState> {
        let mut states = Vec::new();
        // Whether each job, or one before it, is still to run. A job can be cancelled while it waits.
        // In `build`, `mail`, `cleanup`, cancelling `mail` must not start `cleanup` beside `build`.
        let mut is_open = Vec::<bool>::new();

        for (jobs, after, after_end) in &self.0 {
            let state_of = |(from, to): &(usize, usize)| (*from..*to).map(|at| states.get(at));
            let waits = (after.iter().chain(after_end).flat_map(state_of))
                .any(|state| matches!(state, Some(NodeState::Waiting | NodeState::Enqueued)));
            let is_skipped =
                (after.iter().flat_map(state_of)).any(|state| state != Some(&NodeState::Succeeded));
            let mut earlier = after
                .iter()
                .chain(after_end)
                .flat_map(|(from, to)| *from..*to);
            let follows_open = waits || earlier.any(|at| is_open.get(at) == Some(&true));

            let state = |at| match head.dependents.get(CALLBACKS + at) {
                Mark::Succeeded => NodeState::Succeeded,
                Mark::Dead | Mark::FanFailed => NodeState::Dead,
                Mark::Cancelled | Mark::Void => NodeState::Cancelled,
                _ if head.state == BatchState::Cancelled => NodeState::Cancelled,
                Mark::Unset if head.cancelled_at.is_some() => NodeState::Cancelled,
                Mark::Unset if !head.is_sealed || waits => NodeState::Waiting,
                Mark::Unset if is_skipped => NodeState::Skipped,
                Mark::Unset if follows_open => NodeState::Waiting,
                Mark::Unset | Mark::Released | Mark::Queued | Mark::FannedOut => {
                    NodeState::Enqueued
                }
            };
            let first = states.len();
            states.extend((first..first + jobs).map(state));
            is_open.extend(states[first..].iter().map(|state| match state {
                NodeState::Waiting | NodeState::Enqueued => true,
                NodeState::Cancelled | NodeState::Skipped => follows_open,
                NodeState::Succeeded | NodeState::Dead => false,
            }));
        }

        states
    }

    /// Releases the jobs that no longer wait, and counts all.
    pub(crate) fn release(&self, head: &mut Head) -> Counts {
        let mut counts = Counts::default();
        for (at, state) in self.states(head).into_iter().enumerate() {
            if state == NodeState::Enqueued {
                head.dependents
                    .change(CALLBACKS + at, Mark::Unset, Mark::Released);
            }

            *match state {
                NodeState::Waiting | NodeState::Enqueued => &mut counts.pending,
                NodeState::Succeeded => &mut counts.succeeded,
                NodeState::Dead => &mut counts.dead,
                NodeState::Cancelled => &mut counts.cancelled,
                NodeState::Skipped => &mut counts.skipped,
            } += 1;
        }

        head.has_failure |= counts.dead > 0;
        counts
    }
}
