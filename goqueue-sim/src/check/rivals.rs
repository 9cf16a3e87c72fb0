//! What jobs with the same unique key may have done to each other.

use goqueue::driver::UniqueCapability;

use super::model::{Life, Model};
use crate::history::{Event, Time, Told};

impl Model<'_> {
    /// Returns the other lives with the unique key of this one.
    pub(super) fn rivals<'s>(&'s self, life: &'s Life<'_>) -> impl Iterator<Item = &'s Life<'s>> {
        let key = |life: &Life<'_>| (life.spec.queue, life.spec.unique);
        let others = self
            .lives
            .iter()
            .filter(move |_| life.spec.unique.is_some());
        others.filter(move |other| other.key != life.key && key(other) == key(life))
    }

    /// Returns the jobs that may have replaced this one.
    pub(super) fn replacements<'s>(
        &'s self,
        life: &'s Life<'_>,
    ) -> impl Iterator<Item = &'s Life<'s>> {
        self.rivals(life).filter(|other| {
            // Jobs in an outbox may arrive at any later time, but in their order.
            let is_ordered = other.outbox == life.outbox || life.outbox;
            let is_earlier =
                matches!(&other.told, Some((at, Told::Stored)) if *at < life.offered.0);
            let is_void = matches!(other.told, Some((_, Told::Refused(_))));
            // A requeued job takes the key only from one that it had replaced before.
            let has_replaced = |other: &Life<'_>| {
                self.first(other.key)
                    .zip(self.first(life.key))
                    .is_some_and(|(other, own)| other.offered.0 > own.offered.0)
            };
            let is_later = if other.is_requeued {
                life.is_requeued && has_replaced(other)
            } else {
                !(is_earlier && is_ordered)
            };
            other.spec.replace && !is_void && is_later
        })
    }

    /// Returns the time by which a job was certainly replaced.
    pub(super) fn replaced_at(&self, life: &Life<'_>) -> Option<Time> {
        let stored = life
            .stored_by()
            .filter(|_| life.spec.replace && !life.outbox && !self.may_lack_key(life))?;
        let later = self.replacements(life).filter(|other| {
            let is_direct = !other.outbox && !other.is_requeued;
            is_direct && other.offered.0 > stored && other.spec.order == life.spec.order
        });
        let accepted = later.filter_map(|other| {
            other
                .told
                .as_ref()
                .filter(|(_, told)| *told == Told::Stored)
        });
        let at = accepted.map(|(at, _)| *at).min()?;
        // A job that was running goes on if the new one is gone first: it was removed, or had no reason to wait.
        let has_started = life
            .passes
            .iter()
            .any(|pass| pass.start < at + self.notice());
        // A job also counts as running if it is reserved, and a worker that stops releases it before it starts.
        let may_be_released = self.history.lines.iter().any(|line| {
            matches!(line.event, Event::WorkerStopping)
                && (life.offered.0..at + self.notice()).contains(&line.at)
        });
        let may_go_first = |other: &Life<'_>| {
            other.spec.order != life.spec.order || self.removals(other).next().is_some()
        };
        // Nor can its worker tell that it was replaced, if a later call has failed just after freeing the key.
        let may_free_key = |other: &Life<'_>| {
            other.spec.replace
                && other.offered.0 < at + self.notice()
                && matches!(other.told, None | Some((_, Told::Failed(_))))
        };
        let hides = |other: &Life<'_>| may_go_first(other) || may_free_key(other);
        if (has_started || may_be_released) && self.rivals(life).any(hides) {
            return None;
        }
        (at < life.until && self.is_calm((life.offered.0, at))).then(|| at + self.notice())
    }

    /// Returns whether a job may have been dropped as a duplicate without any caller being told.
    pub(super) fn may_be_silent_duplicate(&self, life: &Life<'_>) -> bool {
        let is_hidden = life.outbox || self.history.can.unique != UniqueCapability::Exact;
        // A new member takes the place of one whose batch is not complete yet.
        let complete = life
            .batch
            .map(|batch| self.accepted(batch).unwrap_or(Time::MAX));
        let is_displaced = self
            .rivals(life)
            .any(|other| other.batch.is_some() && Some(other.offered.0) < complete);
        let is_unanswered = life.batch.is_some() && !self.is_calm((life.offered.0, self.end));
        (is_hidden || is_unanswered || is_displaced)
            && !life.spec.replace
            && !life.is_requeued
            && self.rivals(life).next().is_some()
    }

    /// Returns whether a requeued job may have been replaced while it was running. Then it has come back without its key.
    pub(super) fn may_lack_key(&self, life: &Life<'_>) -> bool {
        let was_replaced = |earlier: &Life<'_>| {
            let end = earlier.reported_end().map_or(earlier.until, |(at, _)| at);
            self.replacements(earlier).any(|new| new.offered.0 < end)
        };
        let mut lives = self.lives_of(life.key);
        lives.any(|earlier| earlier.until <= life.offered.0 && was_replaced(earlier))
    }
}
