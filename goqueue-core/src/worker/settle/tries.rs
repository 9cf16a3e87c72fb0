//! What a recorder does after an error.
//!
//! The handlers of its jobs have run, and would run again if the jobs were released. So it goes on
//! trying for as long as the backend fails, also if that refuses the call: an operator can cure a
//! missing privilege or a full disk, and the worker is unhealthy until then.

use std::time::Duration;

use tokio::time::{Sleep, sleep};
use tracing::field::display;

use super::Run;
use crate::{
    error::Error,
    retry::TransientBackoff,
    worker::{Decision, Shared, monitor::health::Failing},
};

/// How long the recorders of a stopping worker try, and the maximum pause between two tries. Their
/// sum is shorter than the worker's wait for its last settlements.
const LAST_TRIES: Duration = Duration::from_secs(3);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// The delay with which a job is released if this worker can never record its result.
const LEFT_FOR: Duration = Duration::from_secs(60);

/// The tries to store some results. After an error, the worker is unhealthy until this is dropped.
pub(crate) struct Tries<'a> {
    shared: &'a Shared,
    /// What has failed, as in "failed to …".
    action: &'static str,
    backoff: TransientBackoff,
    failing: Option<Failing<'a>>,
}

impl<'a> Tries<'a> {
    pub(crate) fn new(shared: &'a Shared, action: &'static str) -> Self {
        Self {
            shared,
            action,
            backoff: TransientBackoff::new(),
            failing: None,
        }
    }

    /// Returns whether a try has failed. It may have taken effect nevertheless.
    pub(crate) fn has_failed(&self) -> bool {
        self.failing.is_some()
    }

    /// Returns the pause before the next try. If there is none, it releases the jobs of `runs`.
    pub(crate) fn after<'r>(
        &mut self,
        error: &Error,
        runs: impl IntoIterator<Item = &'r mut Run>,
    ) -> Option<Sleep> {
        let runs = Vec::from_iter(runs);
        let is_new_refusal = !error.is_transient() && !self.has_failed();
        if self.shared.may_warn_of_store() || is_new_refusal {
            let first = runs.first().map(|run| display(run.running.lease().id));
            tracing::warn!(%error, job = first, jobs = runs.len(), "failed to {}", self.action);
        }

        let delay = if self.shared.must_give_up() {
            Duration::ZERO
        } else if is_of_backend(error) {
            self.failing = Some(self.shared.health.failing(error));
            return Some(sleep(self.backoff.next_pause().min(LONGEST_PAUSE)));
        } else {
            // Such as a record that only a newer worker can read. More tries cannot help, and would
            // hold up the results behind these. So all of `runs` are released, also the sound ones.
            LEFT_FOR
        };

        for run in runs {
            let error = run.decision.error.take();
            run.decision = Decision {
                error,
                ..Decision::released_for(delay)
            };
        }
        None
    }
}

fn is_of_backend(error: &Error) -> bool {
    match error {
        Error::Backend { .. } => true,
        Error::Batch(shared) => is_of_backend(shared),
        error => error.is_transient(),
    }
}

impl Shared {
    /// Returns whether a recorder must stop waiting, since the worker is stopping.
    pub(crate) fn must_give_up(&self) -> bool {
        self.running
            .stopped_for()
            .is_some_and(|time| time >= LAST_TRIES)
    }
}
