//! Stops a run that cannot follow its history, before it has an effect that the earlier runs have decided against.

use std::time::Duration;

use super::{idle::LINGER, phase::Phase, state::State};
use crate::{
    context::JobContext,
    job::JobError,
    step::{history::Id, shown},
};

/// For how long a run waits for a drop whose time is unknown, if its job has no timeout.
const UNKNOWN_DROP: Duration = Duration::from_secs(3600);

impl State {
    /// Returns for how long the handler may take to drop a leaf that an earlier run has dropped.
    pub(super) fn patience(&self, cx: &JobContext) -> Duration {
        let known = self.log.dropped_after().or(cx.timeout());
        known.unwrap_or(UNKNOWN_DROP).saturating_add(LINGER)
    }

    /// Returns a leaf that the handler has dropped in this run, although an earlier run has got its result. Also returns whether
    /// the drop came before the records were read.
    pub(super) fn stray(&self) -> Option<(&str, bool)> {
        let mut drops = self.log.unexpected_drops().iter();
        let stray = drops.find(|drop| {
            let has_value = |name| self.known.get(name).is_some_and(|one| one.ending.is_some());
            self.log.position(Id::of(&drop.name)).is_some()
                || (drop.is_step && has_value(&drop.name))
        });
        stray.map(|drop| (shown(&drop.name), drop.was_unread))
    }

    /// Returns the error for a run that has such a leaf, and is about to do more than repeat results.
    pub(super) fn stop_if_astray(&self) -> Option<JobError> {
        let (name, was_unread) = self.stray()?;
        self.leaves.all().find(|leaf| {
            let is_old = matches!(
                leaf.phase,
                Phase::Unread | Phase::Ready(..) | Phase::Running | Phase::Storing
            );
            leaf.is_inside() && leaf.is_listening && !is_old
        })?;
        Some(has_dropped(name, was_unread))
    }

    /// Returns the error for a run that has such a leaf, and whose handler has succeeded. One that has not waited for the records
    /// may simply have had nothing left to do.
    pub(super) fn stop_if_ended_astray(&self) -> Option<JobError> {
        let (name, was_unread) = self.stray()?;
        (!was_unread).then(|| has_dropped(name, false))
    }
}

fn has_dropped(name: &str, was_unread: bool) -> JobError {
    let text = format!(
        "cannot repeat the earlier runs of the job: they have got the result of step `{name}`, but this run has dropped it; give \
         the timeout around it more time, or use `cx.step_with(name).timeout(…)`"
    );
    // The state store may answer sooner in the next run.
    match was_unread {
        true => JobError::from(text),
        false => JobError::permanent(text),
    }
}

/// Returns the error for a run whose handler awaits a leaf that an earlier run has given up.
pub(super) fn awaits_given_up(name: &str) -> JobError {
    let name = shown(name);
    JobError::permanent(format!(
        "cannot repeat the earlier runs of the job: they have given up step `{name}`, but this run awaits it; to let it run \
         again, retry the dead letter with `--from-step '{name}'`"
    ))
}
