//! Counts the effects of one handler, and tracks which of them may be repeated after a worker is
//! killed or stopped. `mod.rs` defines the terms.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tokio::time::Instant;

/// The most time that a worker needs to store that a step was dropped.
const STORED_WITHIN: Duration = Duration::from_secs(1);

/// A step that has begun, and that a later run may not know of.
struct Unstored {
    worker: usize,
    /// When the handler received the step's error or gave the step up.
    left_at: Option<u64>,
    /// When the handler dropped the step's future.
    dropped_at: Option<Instant>,
}

#[derive(Default)]
pub(super) struct Effects {
    all: Vec<String>,
    unstored: BTreeMap<String, Unstored>,
    /// The steps that have run again because their worker ended before it had to store their error
    /// or their drop.
    repeated_after_loss: BTreeSet<String>,
    /// The worker that has last run each child.
    children: BTreeMap<String, usize>,
    /// A logical clock that orders the actions of the handler.
    clock: u64,
}

impl Effects {
    /// Returns a time that is later than all earlier ones.
    pub(super) fn tick(&mut self) -> u64 {
        self.clock += 1;
        self.clock
    }

    /// Notes the effect of a step that the handler reached at `asked_at`. Returns false if the
    /// effect is a repetition that the end of a worker does not explain.
    pub(super) fn note(&mut self, path: &str, worker: usize, asked_at: u64) -> bool {
        let step = Unstored {
            worker,
            left_at: None,
            dropped_at: None,
        };
        let before = self.unstored.insert(path.into(), step);

        // This effect may follow from the earlier errors of its run, so those have to be stored by
        // now.
        self.unstored.retain(|_, step| {
            step.worker != worker || step.left_at.is_none_or(|time| time > asked_at)
        });

        if let Some(step) = before.filter(|step| step.worker != worker) {
            self.repeated_after_loss
                .extend(step.left_at.map(|_| path.into()));
            return true;
        }

        let is_first = !self.all.iter().any(|other| other == path);
        self.all.push(path.into());
        is_first
    }

    /// Returns whether a step of this branch has run again because its error or its drop was lost
    /// with a worker.
    pub(super) fn has_lost_end_in(&self, branch: &str) -> bool {
        let mut paths = self.repeated_after_loss.iter();
        paths.any(|path| path.starts_with(branch))
    }

    /// Notes the effect of a child, which is in no step. Only another worker may repeat it.
    pub(super) fn note_child(&mut self, path: &str, worker: usize) {
        let before = self.children.insert(path.into(), worker);
        if before.is_none_or(|other| other == worker) {
            self.all.push(path.into());
        }
    }

    pub(super) fn note_value(&mut self, path: &str) {
        self.unstored.remove(path);
    }

    /// Notes that the handler has gone on without the value of a step.
    pub(super) fn note_left(&mut self, path: &str) {
        let now = self.tick();
        if let Some(step) = self.unstored.get_mut(path) {
            step.left_at = Some(now);
        }
    }

    pub(super) fn note_dropped(&mut self, path: &str) {
        if let Some(step) = self.unstored.get_mut(path) {
            step.dropped_at = Some(Instant::now());
        }
    }

    /// Notes that a worker is killed or told to stop. Steps that were dropped at least
    /// `STORED_WITHIN` ago must not run again.
    pub(super) fn note_end_of_worker(&mut self, worker: usize) {
        self.unstored.retain(|_, step| {
            step.worker != worker || (step.dropped_at).is_none_or(|at| at.elapsed() < STORED_WITHIN)
        });
    }

    /// Notes that a worker has suspended the job, which stores all that the handler has seen.
    pub(super) fn note_suspension(&mut self, worker: usize) {
        self.unstored.retain(|_, step| step.worker != worker);
    }

    pub(super) fn sorted(&self) -> Vec<String> {
        let mut all = self.all.clone();
        all.sort();
        all
    }
}
