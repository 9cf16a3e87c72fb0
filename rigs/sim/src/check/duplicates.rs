//! A job is only dropped as a duplicate of one that does the work.

use super::{
    at,
    exceptions::Exception::*,
    fates::BATCH_NOTICE,
    model::{Life, Model, Pass, Place},
};
use crate::history::{Key, Pid, Time, Told};

impl Model<'_> {
    /// Returns why it is wrong that a job was dropped as a duplicate.
    pub(super) fn is_false_duplicate(&self, life: &Life<'_>) -> Option<String> {
        let (time, holder) = life.duplicate()?;
        // The creator was stopped before it could push the job again, and was not told of a
        // success.
        if life.place == Place::Member && self.accepted(life.batch?).is_none() {
            return None;
        }
        // The member that added this job was not told of a success, so it will add the job again.
        if matches!(life.place, Place::Added(_))
            && matches!(life.told, None | Some((_, Told::Failed(_))))
        {
            return None;
        }
        // A later member has taken the place of the holder, and has done the work.
        let takes_over = |other: &Life<'_>| {
            let has_met =
                |(at, told): &(Time, Told)| *at >= time && *told == Told::Duplicate(holder);
            other.pushes.iter().any(has_met) && other.runs().next().is_some()
        };
        let holder = self
            .life_at(holder, time)
            .filter(|holder| holder.key != life.key)?;
        // A requeued job takes over the hold that another one has left.
        let inherits = holder.is_requeued
            && self
                .rivals(holder)
                .any(|other| other.spec.unique_for.is_some());
        // Only the members of one batch are duplicates of each other. Other such jobs wait.
        if life.batch.is_some() && life.batch != holder.batch && self.is_calm((time, time)) {
            let (job, holder) = (life.key, holder.key);
            return Some(format!(
                "{job:?} was dropped as a duplicate of the unrelated {holder:?}"
            ));
        }
        if holder.spec.unique_for.is_some() {
            return None;
        }
        let asked = if life.place == Place::Alone {
            life.offered.0
        } else {
            time.saturating_sub(self.notice())
        };
        // The key of a batch whose creation has failed is free when its cancellation is done.
        let since = asked.saturating_sub(BATCH_NOTICE);
        let has_failed = |batch: Key| matches!(&self.batches[&batch].told, Some((at, Told::Failed(_))) if *at < since);
        // Workers finish a cancellation that has failed, so their faults delay it.
        let is_delayed = |pid: &Pid| self.is_disturbed(*pid, (since, time));
        let is_abandoned = life.batch.is_none()
            && holder.batch.is_some_and(has_failed)
            && !self.rivals(life).any(takes_over);
        let waits_for_it = match life.place {
            Place::OnSuccess | Place::OnEnd => life.batch == holder.batch && !holder.is_callback(),
            Place::Node => life
                .spec
                .after
                .iter()
                .chain(&life.spec.after_end)
                .any(|label| life.key.with(*label) == holder.key),
            _ => false,
        };
        let gone = self.first_copy_gone(holder).filter(|gone| *gone < asked);
        let has_started = |run: &Pass| run.start < asked && !self.excuses_copy(holder);
        let why = if holder.spec.until_started && holder.runs().any(has_started) {
            "which had started"
        } else if gone.is_some_and(|gone| {
            !self.excuses_copy(holder) && !self.excuses(RemovalDelayed, !self.is_calm((gone, time)))
        }) {
            "which was gone"
        } else if is_abandoned
            && holder.passes.iter().all(|pass| pass.ending.is_none())
            && !holder.is_dead()
            && self.removals(holder).next().is_none()
            && holder.spec.expires.is_none()
            && !self.excuses(WorkersAway, self.workers.keys().any(is_delayed))
        {
            "which never ran, since the creation of its batch had failed"
        } else if waits_for_it
            && self.removals(holder).next().is_none()
            && holder.until == Time::MAX
            && !holder.is_requeued
        {
            "whose end it had waited for"
        } else {
            return None;
        };
        if self.excuses(HoldInherited, inherits) {
            return None;
        }
        Some(format!(
            "{:?} was dropped at {} as a duplicate of {:?}, {why}",
            life.key,
            at(time),
            holder.key
        ))
    }
}
