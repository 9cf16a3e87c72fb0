//! A job is only dropped as a duplicate of one that does the work.

use super::{
    at,
    exceptions::Exception::*,
    model::{Life, Model, Pass, Place},
};
use crate::history::{Time, Told};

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
