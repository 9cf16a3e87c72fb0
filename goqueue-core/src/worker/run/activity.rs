//! Notes when a run last made progress, whether it waits for another job, and whether the worker
//! has interrupted it.
//!
//! The report of the worker and the history pass this on. Without it, the test of health could only
//! judge a run by its length.

use std::hash::BuildHasher;

use foldhash::fast::FixedState;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::stopping::has_yielded_to_shutdown;
use crate::{
    context::{Attachment, JobContext, RunningJob},
    telemetry::warn_once,
};

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Activity {
    /// When the run last reported new progress, ended a step, or asked a limit for units.
    pub(crate) advanced_at: Option<Instant>,
    /// The hash of its last progress.
    progress: Option<u64>,
    /// How often the run has stored steps. The next run of the job skips those steps.
    pub(crate) stored_steps: u32,
    /// Whether the handler keeps its slot while it waits for another job.
    pub(crate) awaits_job: bool,
    /// Whether the worker has stopped the handler in order to release the job.
    pub(crate) is_interrupted: bool,
    /// Whether the handler had learned of the shutdown by then.
    pub(crate) has_yielded: bool,
}

/// Attached to a run when there is something to note, so that other runs pay nothing.
#[derive(Debug, Default)]
struct Noted(Mutex<Activity>);

impl Attachment for Noted {}

impl RunningJob {
    /// Returns `None` if nothing was noted of this run.
    pub(crate) fn activity(&self) -> Option<Activity> {
        self.attachments.get::<Noted>().map(|noted| *noted.0.lock())
    }

    fn note(&self, change: impl FnOnce(&mut Activity)) {
        change(&mut self.attachments.get_or_default::<Noted>().0.lock());
    }

    /// Notes an advance if the progress differs from the last one. A timer that repeats the same
    /// value beside a hanging call must not hide the hang.
    pub(crate) fn note_progress(&self, done: u64, total: u64, text: &str) {
        // A repeated value is still reported as a hang, but does not get the run stopped.
        self.note_sign_of_life();

        let hash = FixedState::default().hash_one((done, total, text));
        self.note(|activity| {
            if activity.progress.replace(hash) != Some(hash) {
                activity.advanced_at = Some(Instant::now());
            }
        });
    }

    pub(crate) fn note_stored_step(&self) {
        self.note_sign_of_life();
        self.note(|activity| {
            activity.advanced_at = Some(Instant::now());
            activity.stored_steps = activity.stored_steps.saturating_add(1);
        });
    }

    pub(crate) fn stored_steps(&self) -> u32 {
        self.activity().map_or(0, |activity| activity.stored_steps)
    }

    pub(crate) fn note_advance(&self) {
        self.note_sign_of_life();
        self.note(|activity| activity.advanced_at = Some(Instant::now()));
    }

    pub(super) fn note_interruption(&self) {
        let has_yielded = has_yielded_to_shutdown(self);
        self.note(|activity| {
            activity.is_interrupted = true;
            activity.has_yielded = has_yielded;
        });
    }
}

/// Notes that a handler has begun or ceased to wait for another job.
///
/// It also logs a warning, since enough such handlers take all slots of their queue. Jobs of that queue
/// that they wait for then never start.
#[cold]
pub(super) fn note_wait_for_job(job: &JobContext, awaits_job: bool) {
    let running = job.running();
    running.note(|activity| activity.awaits_job = awaits_job);
    if !awaits_job {
        return running.end_timed_await();
    }

    running.begin_timed_await();
    let message = format!(
        "job `{}` keeps its slot while it awaits `result` or `wait`, so that many such jobs can \
         stop their queue: use `cx.child`, which frees the slot",
        job.name()
    );
    warn_once(&["result in a handler", job.name()], &message);
}
