//! A batch expires when nothing has happened to it until its deadline, and not before.

use std::time::Duration;

use goqueue::{BatchState, JobOutcome};

use super::{
    Found, at,
    exceptions::Exception::{self, *},
    fates::TICK,
    model::{Life, Model, Place},
    spans::{Period, gap},
};
use crate::history::{Call, Key, Time};

/// The default deadline.
pub(super) const DEADLINE: Duration = Duration::from_secs(14 * 24 * 3_600);
/// The longest wait that may leave a deadline as it is.
const SHORT_WAIT: Duration = Duration::from_secs(60);
/// How long after its deadline a batch may expire.
const LATE: Duration = Duration::from_secs(12);

pub(super) fn check(model: &Model<'_>, found: &mut Found) {
    for (&key, batch) in &model.batches {
        let Some(deadline) = batch.spec.deadline.filter(|_| model.is_left_alone(key)) else {
            continue;
        };
        let expired = model.expiry(&format!("name=\"{key:?}\""));
        if let Some(time) = expired {
            if model.waits_in_paused_queue(key, time)
                || (!model.is_idle(key, time, Duration::ZERO)
                    && !model.excuses(ShortWaitUnnoted, model.may_be_idle(key, time)))
            {
                let why = "although its jobs had ended or waited as planned";
                found.add(
                    "batch expires",
                    format!("batch {key:?} expired at {}, {why}", at(time)),
                );
            } else if model.is_behind_rate(key, time, deadline.0)
                && !model.excuses_lost_lease(key, time, deadline.0)
            {
                found.add(
                    "batch expires",
                    format!("batch {key:?} expired at {}, behind a rate", at(time)),
                );
            }
        }
        if let Some((from, to)) = model.certain_idleness(key, deadline.0 + LATE)
            && expired.is_none_or(|time| time > to)
            && !model.excuses(WorkersAway, !model.is_calm((batch.offered, to)))
        {
            found.add(
                "deadline ignored",
                format!(
                    "no job of batch {key:?} ended from {} to {}",
                    at(from),
                    at(to)
                ),
            );
        }
    }
}

impl Model<'_> {
    /// Returns when the first warning with this text says that a batch has expired.
    fn expiry(&self, name: &str) -> Option<Time> {
        let mut all = self.expiries.iter();
        all.find(|(_, text)| text.contains(name)).map(|(at, _)| *at)
    }

    /// Returns whether a batch was seen to expire, or had the right to by this time because of its
    /// own deadline.
    pub(super) fn may_have_expired(&self, batch: Key, time: Time) -> bool {
        let has_state = |state| {
            let mut seen = self.batches[&batch].seen.iter().flat_map(|(_, seen)| seen);
            seen.any(|progress| progress.state == state)
        };
        // Only the log shows the batch of the members that a job of a workflow has added.
        let has_fan_expired = || {
            let expired = self.expiry(&format!("name=\"{batch:?}: "));
            expired.is_some() && self.unplanned_wait(batch).is_some()
        };
        has_state(BatchState::Expired)
            || (has_state(BatchState::Failed) && has_fan_expired())
            || self.may_be_idle(batch, time)
    }

    /// Returns whether a lost worker has held a member within the deadline before this time.
    pub(super) fn excuses_lost_lease(&self, batch: Key, time: Time, deadline: Duration) -> bool {
        let period = (time.saturating_sub(deadline), time);
        let mut members = self.members(batch);
        self.excuses(
            ExpiresUnderLostLease,
            members.any(|one| self.has_lost_lease(one, period)),
        )
    }

    /// Returns whether a member has been in a paused queue for a while.
    fn waits_in_paused_queue(&self, batch: Key, time: Time) -> bool {
        let since = time.saturating_sub(LATE);
        let waits = |life: &Life<'_>| {
            life.stored_by().is_some_and(|at| at < since)
                && !life.is_requeued
                && life.passes.first().is_some_and(|pass| pass.start > time)
                && self.is_paused(life.spec.queue, (since, time))
        };
        self.is_calm((since, time)) && self.members(batch).any(waits)
    }

    /// Returns whether a batch has a deadline of its own, and may have gone as long without an end
    /// or a planned wait.
    fn may_be_idle(&self, key: Key, time: Time) -> bool {
        let deadline = self.batches[&key].spec.deadline;
        deadline.is_some_and(|deadline| self.is_idle(key, time, (deadline.0 / 16).min(SHORT_WAIT)))
    }

    /// Likewise, if only the waits count that take longer than `shortest`.
    fn is_idle(&self, key: Key, time: Time, shortest: Duration) -> bool {
        let batch = &self.batches[&key];
        let Some(deadline) = batch.spec.deadline else {
            return false;
        };
        // The members that a job of a workflow adds have a deadline of their own.
        let has_fan = batch.spec.is_workflow
            && self
                .members(key)
                .any(|one| matches!(one.place, Place::Added(_)));
        let members = self.members(key).filter(|_| !has_fan);
        let busy = members.flat_map(|member| self.certain_activity(member, shortest));
        let is_cut_off = |member| self.has_hit_sender(member, (batch.offered, time));
        let time = match self
            .members(key)
            .map(Life::reported_end)
            .collect::<Option<Vec<_>>>()
        {
            // A batch ends with its last member, unless the call that creates it has not finished.
            Some(ends) if !self.members(key).any(is_cut_off) => ends
                .iter()
                .map(|(at, _)| *at)
                .max()
                .map_or(time, |last| last.min(time)),
            _ => time,
        };
        // A wait that ends just after another is not noted either, and a call takes its time.
        let least = deadline
            .0
            .saturating_sub(shortest + self.setup.round_trip.0 * 20 + TICK);
        gap((batch.offered, time), busy.collect(), least).is_some()
    }

    /// Returns the planned waits of a member, and its end.
    fn certain_activity(&self, life: &Life<'_>, shortest: Duration) -> Vec<Period> {
        if life.is_requeued
            || self.may_be_removed(life)
            || self.may_run_now(life)
            || life.may_be_woken()
            || self.is_touched(life, (Time::ZERO, self.end))
        {
            return Vec::new();
        }
        let pushed = life.pushes.first().filter(|_| life.runs().next().is_some());
        let delay = pushed.map(|(at, _)| (*at, *at + life.delay()));
        let later = life.runs().filter_map(|run| match run.outcome()? {
            JobOutcome::Retried(delay) | JobOutcome::Snoozed(delay) => {
                (delay > shortest).then_some((run.end, run.end + delay))
            }
            outcome => outcome.is_final().then_some((run.end, run.end)),
        });
        later
            .chain(delay.filter(|_| life.delay() > shortest))
            .collect()
    }

    /// Returns a period of this length in which a batch has certainly had pending jobs, no end and
    /// no planned wait.
    fn certain_idleness(&self, batch: Key, time: Duration) -> Option<Period> {
        let is_plain = |life: &Life<'_>| {
            let spec = life.spec;
            spec.waits.is_empty()
                && spec.journal.is_none()
                && spec.adds.is_empty()
                && spec.order.is_none()
                && spec.group.is_none()
                && !life.is_requeued
        };
        let stops = self
            .ops
            .iter()
            .any(|op| matches!(op.call, Call::Pause(..) | Call::HoldLimit(_)));
        let has_rate = |life: &Life<'_>| {
            self.setup.is_limited(life.spec.queue)
                && self.setup.limit().is_some_and(|limit| limit.rate.is_some())
        };
        if stops || !self.members(batch).all(is_plain) || self.members(batch).any(has_rate) {
            return None;
        }
        let mut busy = [&self.faults.absences[..], &self.faults.jumps].concat();
        for life in self.members(batch) {
            busy.extend(life.pushes.iter().map(|(at, _)| (*at, *at + life.delay())));
            busy.extend(
                life.passes
                    .iter()
                    .map(|pass| (pass.end, life.due_after(pass))),
            );
        }
        let last = self
            .members(batch)
            .flat_map(Life::runs)
            .map(|run| run.end)
            .max()?;
        gap(
            (
                self.first_push(batch)?.max(self.accepted(batch)?),
                last.min(self.end),
            ),
            busy,
            time,
        )
    }

    /// Returns why the jobs of a batch may have waited for the whole default deadline, without
    /// stopping it.
    pub(super) fn unplanned_wait(&self, batch: Key) -> Option<Exception> {
        let offered = self.batches[&batch].offered;
        self.members(batch)
            .find_map(|member| self.unplanned_wait_of(member, offered))
    }

    fn unplanned_wait_of(&self, member: &Life<'_>, offered: Time) -> Option<Exception> {
        if member.spec.order.is_some() && !self.can_remove(offered) {
            return Some(ExpiresBlockedOnSqs);
        }
        if self.may_await_key(member) {
            return Some(ExpiresAwaitingKey);
        }
        member.spec.may_be_left().then_some(ExpiresWithoutHandler)
    }

    /// Returns whether a member was due for the whole deadline, in a queue whose rate was used up
    /// all that time.
    fn is_behind_rate(&self, batch: Key, time: Time, deadline: Duration) -> bool {
        let Some(rate) = self.setup.limit().and_then(|limit| limit.rate) else {
            return false;
        };
        let since = time.saturating_sub(deadline);
        let is_limited = |life: &Life<'_>| self.setup.is_limited(life.spec.queue);
        let waits = |life: &Life<'_>| {
            let last = life.passes.iter().rfind(|pass| pass.start < time);
            let due = last
                .map(|pass| life.due_after(pass))
                .or(life.stored_by().map(|at| at + life.delay()));
            is_limited(life)
                && due.is_some_and(|due| due <= since + LATE)
                && life.runs().any(|run| run.start > time)
        };
        self.members(batch).any(waits)
            && gap((since, time), self.rate_in_use(rate), Duration::ZERO).is_none()
    }

    /// Returns whether a job may have been released by the deadline of its batch, or by that of a
    /// fan-out in it.
    pub(super) fn may_follow_deadline(&self, life: &Life<'_>, batch: Key, time: Time) -> bool {
        let is_on_end = life.place == Place::OnEnd;
        // A fan-out that expires is a failed job of its workflow.
        let follows_failure =
            life.place == Place::OnFirstFailure || !life.spec.after_end.is_empty();
        let is_awaited = |member: &Life<'_>| {
            is_on_end || (follows_failure && matches!(member.place, Place::Added(_)))
        };
        // A batch whose creator is lost stays incomplete until its deadline. A workflow starts
        // soon, or is withdrawn.
        let is_withdrawn = self.batches[&batch].spec.is_workflow
            && self.is_direct(batch)
            && time > self.batches[&batch].offered + DEADLINE / 2
            && self.is_calm((time.saturating_sub(DEADLINE / 2), time))
            && (self.members(batch)).all(|one| one.spec.unique.is_none() && one.passes.is_empty());
        (is_on_end && self.accepted(batch).is_none() && !is_withdrawn)
            || (self.members(batch).any(is_awaited)
                && (self.may_be_idle(batch, time) || self.excuses_any(self.unplanned_wait(batch))))
    }
}
