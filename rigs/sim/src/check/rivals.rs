//! What jobs with the same unique key may have done to each other.

use std::time::Duration;

use goqueue::{JobErrorKind, driver::UniqueCapability};

use super::{
    dooms::Doom,
    exceptions::Exception::{self, *},
    model::{Life, Model, Pass},
    spans::Period,
};
use crate::history::{Ending, Time, Told};

/// The longest pause of a job that waits for its unique key.
const NEXT_TRY: Duration = Duration::from_secs(60);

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

    /// Returns whether a job may have expired, and a new one with a deadline then taken its key.
    pub(super) fn may_yield_when_expired(&self, life: &Life<'_>) -> bool {
        let Some(time) = life.spec.expires else {
            return false;
        };
        let deadline = life.offered.0 + life.spec.delay.0 + time.0;
        let takes_key =
            |other: &Life<'_>| other.spec.expires.is_some() && self.sending(other).1 >= deadline;
        self.rivals(life).any(takes_key)
    }

    /// Returns the time by which a job was certainly replaced.
    pub(super) fn replacement(&self, life: &Life<'_>) -> Option<Doom> {
        let stored = life
            .stored_by()
            .filter(|_| life.spec.replace && !life.outbox)?;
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
        let at = accepted
            .map(|(at, _)| *at)
            .min()
            .filter(|at| *at < life.until)?;
        // A call that a fault has hit may have freed the key, so that the next one finds no job to
        // replace.
        let may_free_key = |other: &Life<'_>| {
            let told = other.told.as_ref().map_or(Time::MAX, |(at, _)| *at);
            let period = (other.offered.0.max(life.offered.0), told.min(at));
            other.spec.replace
                && other.offered.0 < at
                && (self.has_hit_caller(&[other.creator], period)
                    || other.outbox && self.is_touched(other, (life.offered.0, at)))
        };
        let has_other_order = |other: &Life<'_>| other.spec.order != life.spec.order;
        let has_started = life
            .passes
            .iter()
            .any(|pass| pass.start < at + self.notice());
        let unless = if self.may_lack_key(life) {
            Some(RequeuedWithoutKey)
        } else if self.rivals(life).chain([life]).any(may_free_key)
            || (self.history.is_real && !self.is_calm((life.offered.0, at)))
        {
            Some(ReplaceFailed)
        } else {
            let may_run = has_started || self.history.is_real;
            (may_run && self.rivals(life).any(has_other_order)).then_some(ReplacedWithOtherOrder)
        };
        Some(Doom {
            at: at + self.notice(),
            why: "it was replaced",
            unless,
            call: None,
        })
    }

    /// Returns why a job may have been dropped as a duplicate without any caller being told.
    pub(super) fn silent_duplicate(&self, life: &Life<'_>) -> Option<Exception> {
        let (sent, is_exact) = (
            self.sending(life),
            self.history.can.unique == UniqueCapability::Exact,
        );
        let may_hold_key = |other: &Life<'_>| {
            let is_free = |gone: Time| gone < sent.0 && !self.is_touched(other, (gone, sent.1));
            let keeps_key = !is_exact || self.history.is_real || other.spec.unique_for.is_some();
            other.offered.0 < sent.1 && (keeps_key || !self.gone(other).is_some_and(is_free))
        };
        let has_holder = self.rivals(life).any(may_hold_key);
        if life.spec.replace || life.is_requeued {
            None
        } else if has_holder && life.outbox {
            Some(DuplicateInOutbox)
        } else {
            (has_holder && !is_exact).then_some(DuplicateOnSqs)
        }
    }

    /// Returns whether a newer job with `unique_until_started` may have brought the retry of this one
    /// forward to `start`.
    pub(super) fn may_be_hurried(&self, life: &Life<'_>, start: Time) -> bool {
        let Some(failed) = life.runs().rfind(|run| run.start < start) else {
            return false;
        };
        let is_change = |other: &Life<'_>| other.spec.until_started && other.offered.0 <= start;
        let is_since = |other: &Life<'_>| self.sending(other).1 + NEXT_TRY > failed.start;
        life.spec.until_started
            && self
                .rivals(life)
                .any(|other| is_change(other) && is_since(other))
    }

    /// Returns whether a job has met a holder of its unique key, and is of a kind that then waits.
    pub(super) fn may_await_key(&self, life: &Life<'_>) -> bool {
        let mut pushes = self.lives_of(life.key).flat_map(|one| &one.pushes);
        (life.batch.is_some() || self.parent_of(life).is_some())
            && pushes.any(|(_, told)| matches!(told, Told::Duplicate(_)))
    }

    /// Returns the periods in which a job may wait for its unique key.
    pub(super) fn waits_for_key(&self, life: &Life<'_>) -> Vec<Period> {
        // A job that is pushed again after a fault meets itself as the holder.
        let is_stored = |other: &&Life<'_>| {
            let holder = other.duplicate().map(|(_, holder)| self.keys.get(&holder));
            holder.is_none_or(|holder| holder == Some(&other.key))
        };
        let holders = self.rivals(life).filter(is_stored);
        let holders = holders.filter(|_| self.may_await_key(life));
        Vec::from_iter(holders.map(|holder| {
            let gone = self.gone(holder).unwrap_or(self.end);
            let kept = holder.spec.unique_for.map_or(Time::ZERO, |time| time.0);
            // The period of a holder that has itself waited for the key begins when it gets that.
            let took_key = if self.may_await_key(holder) {
                holder.runs().next().map(|run| run.start)
            } else {
                holder.stored_by()
            };
            let free = gone.max(took_key.unwrap_or(gone) + kept);
            (holder.offered.0, free + NEXT_TRY)
        }))
    }

    /// Returns the jobs whose end this one may take as its own, because of `unique_for`.
    fn stands_for<'s>(&'s self, life: &'s Life<'_>) -> impl Iterator<Item = &'s Life<'s>> {
        let may_follow = life.spec.unique_for.is_some() && self.may_await_key(life);
        (self.rivals(life)).filter(move |other| may_follow && other.spec.unique_for.is_some())
    }

    /// Returns the earliest time at which another job has done the work of this one.
    pub(super) fn done_by_rival(&self, life: &Life<'_>) -> Option<Time> {
        let ends = self.stands_for(life).flat_map(|other| {
            // A job of its own that discards itself leaves nothing that tells it from a success.
            let is_done = |run: &&Pass| match run.ending {
                Some(Ending::Failed(JobErrorKind::Discard, _)) => other.batch.is_none(),
                _ => run.has_succeeded(),
            };
            other.runs().filter(is_done).map(|run| run.end)
        });
        ends.min()
    }

    /// Returns whether a job that was to do the work of this one may have failed.
    pub(super) fn may_fail_with_rival(&self, life: &Life<'_>) -> bool {
        self.stands_for(life).any(|other| {
            !other.runs().any(Pass::has_succeeded) || other.is_dead() || self.may_be_removed(other)
        })
    }

    /// Returns whether a requeued job may have been replaced while it was running. Then it has come
    /// back without its key.
    pub(super) fn may_lack_key(&self, life: &Life<'_>) -> bool {
        let was_replaced = |earlier: &Life<'_>| {
            let end = earlier.reported_end().map_or(earlier.until, |(at, _)| at);
            self.replacements(earlier).any(|new| new.offered.0 < end)
        };
        let mut lives = self.lives_of(life.key);
        lives.any(|earlier| earlier.until <= life.offered.0 && was_replaced(earlier))
    }
}
