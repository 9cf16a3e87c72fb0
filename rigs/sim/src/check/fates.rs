//! What the history says about a job: when it was stored, what may have removed it, and when it was
//! gone.
//!
//! Faults leave much open. So each question is either "is it possible?" or "is it certain?", and
//! says which.

use std::time::Duration;

use goqueue::{JobErrorKind, JobId, JobOutcome, driver::InspectCapability, state::Cancelled};

use super::{
    exceptions::Exception::{self, *},
    model::{Life, Model, Op, Pass, Place},
};
use crate::{
    history::{Call, Ending, Key, Reply, Time, Told},
    program::Overlap,
    world::{REMOVAL, selections::Change},
};

/// The precision of the times that the library stores.
pub(super) const TICK: Duration = Duration::from_millis(2);
/// How long a batch may take to end after it was cancelled.
pub(super) const BATCH_NOTICE: Duration = Duration::from_secs(12);
/// How long a batch is certainly kept by default.
pub(super) const KEPT: Duration = Duration::from_secs(13 * 24 * 3_600);

/// An ordering key, with its queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum OrderKey {
    Own(usize, u8),
    OfReplace(usize, u8),
    OfSchedule,
}

impl Op {
    pub(super) fn has_succeeded(&self) -> bool {
        self.reply == Some(Reply::Done)
    }

    pub(super) fn may_have_effect(&self) -> bool {
        !matches!(
            self.reply,
            Some(Reply::Nothing | Reply::Cancelled(Cancelled::Gone | Cancelled::Ended(_)))
        )
    }
}

impl Life<'_> {
    /// Returns the holder of its unique key, if a call or a push was told of one.
    pub(super) fn duplicate(&self) -> Option<(Time, JobId)> {
        // A job of a batch may be pushed again, once the key is free or without it.
        self.told
            .iter()
            .chain(self.pushes.last())
            .find_map(|(at, told)| match told {
                Told::Duplicate(holder) => Some((*at, *holder)),
                _ => None,
            })
    }

    /// Returns the time by which it was certainly in its queue, or in the outbox, if it ever got
    /// there.
    pub(super) fn stored_by(&self) -> Option<Time> {
        let start = self.passes.first().map(|pass| pass.start);
        let is_own_call = self.place == Place::Alone || self.is_requeued;
        let told = self.told.as_ref().filter(|_| is_own_call).into_iter();
        let answers = told.chain(&self.pushes);
        let mut answers = answers.filter(|(at, _)| start.is_none_or(|start| *at < start));
        let last = answers.clone().map(|(at, _)| *at).max();

        // If each answer is a failure, a later call may have stored the job, and been killed before its answer.
        let have_failed = answers.all(|(_, told)| matches!(told, Told::Failed(_)));
        if have_failed && last.is_some_and(|last| last < self.offered.1) {
            return start.or(last);
        }
        last.or(start)
    }

    pub(super) fn delay(&self) -> Duration {
        if self.is_requeued {
            Duration::ZERO
        } else {
            self.spec.delay.0
        }
    }

    /// Returns the time by which the job is due again after a pass.
    pub(super) fn due_after(&self, pass: &Pass) -> Time {
        self.due_after_report(pass, pass.outcome())
    }

    fn due_after_report(&self, pass: &Pass, outcome: Option<JobOutcome>) -> Time {
        let delay = match (outcome, &pass.ending) {
            (Some(JobOutcome::Retried(delay) | JobOutcome::Snoozed(delay)), _) => delay,
            // A job that lives on heartbeats is put back, and its worker reports that as a release.
            (Some(JobOutcome::Released), Some(Ending::Failed(JobErrorKind::Snooze(delay), _)))
                if self.spec.is_forwarded() =>
            {
                *delay
            }
            (Some(JobOutcome::Released), _) | (_, Some(Ending::Succeeded) | None) => Duration::ZERO,
            (
                _,
                Some(Ending::Failed(JobErrorKind::Snooze(delay) | JobErrorKind::RetryIn(delay), _)),
            ) => *delay,
            _ => self.spec.retry_delay.0,
        };
        pass.over().saturating_add(delay)
    }

    /// Returns the time by which it is due for the last time.
    pub(super) fn last_due(&self) -> Option<Time> {
        let first = self.stored_by().map(|at| at + self.delay());
        self.passes
            .iter()
            .map(|pass| self.due_after(pass))
            .max()
            .or(first)
    }

    /// Returns when a worker has reported its end.
    pub(super) fn reported_end(&self) -> Option<(Time, JobOutcome)> {
        self.passes.iter().find_map(|pass| match pass.settled? {
            // Without a run, it may be a surplus copy that was dropped.
            (at, outcome @ JobOutcome::Dead(_)) => Some((at, outcome)),
            (at, outcome) if outcome.is_final() && pass.ending.is_some() => Some((at, outcome)),
            _ => None,
        })
    }

    pub(super) fn is_dead(&self) -> bool {
        let is_reported = matches!(self.reported_end(), Some((_, JobOutcome::Dead(_))));
        is_reported || self.letter.is_some() || self.until != Time::MAX
    }
}

impl Model<'_> {
    pub(super) fn order_key(&self, life: &Life<'_>) -> Option<OrderKey> {
        let (spec, overlap) = (life.spec, self.setup.schedule().map(|one| one.overlap));
        let of_schedule = life.place == Place::Scheduled && overlap == Some(Overlap::Queue);
        let own = spec.order.map(|key| OrderKey::Own(spec.queue, key));
        let of_replace = spec
            .unique
            .filter(|_| spec.replace || spec.until_started)
            .map(|key| OrderKey::OfReplace(spec.queue, key));
        of_schedule
            .then_some(OrderKey::OfSchedule)
            .or(own)
            .or(of_replace)
    }

    /// Returns whether waiting jobs can be found and removed at a time.
    pub(super) fn can_remove(&self, at: Time) -> bool {
        self.history.can.inspect == InspectCapability::Full || self.has_moved((Time::ZERO, at))
    }

    /// Returns whether a job may have run again after its batch had counted it as dead. It has if
    /// it was requeued, and may have if a fault came before its worker could settle it.
    pub(super) fn may_be_revived(&self, life: &Life<'_>) -> bool {
        let mut pairs = life.runs().zip(life.runs().skip(1)).enumerate();
        life.is_requeued
            || pairs.any(|(retries, (run, next))| {
                let is_last = match run.ending {
                    Some(Ending::Failed(JobErrorKind::Permanent, _)) => true,
                    Some(Ending::Succeeded | Ending::Failed(JobErrorKind::Snooze(_), _)) => false,
                    _ => retries >= life.spec.retries as usize,
                };
                let is_killed_in_run = self.kills.get(&run.pid) == Some(&run.end);
                is_last && !is_killed_in_run && self.is_disturbed(run.pid, (run.start, next.start))
            })
    }

    /// Returns when the creator of a batch was told that it exists.
    pub(super) fn accepted(&self, batch: Key) -> Option<Time> {
        match &self.batches[&batch].told {
            Some((at, Told::Stored)) => Some(*at),
            // A schedule tells no one.
            None if batch.label == crate::program::SCHEDULED => self.first_push(batch),
            _ => None,
        }
    }

    pub(super) fn first_push(&self, batch: Key) -> Option<Time> {
        let jobs = self.lives.iter().filter(|life| life.batch == Some(batch));
        jobs.filter_map(|life| life.pushes.first().map(|(at, _)| *at).or(life.stored_by()))
            .min()
    }

    /// Returns the calls that may have cancelled a whole batch, or removed the job that it was
    /// packed into.
    pub(super) fn batch_removals(&self, batch: Key) -> impl Iterator<Item = &Op> {
        self.ops.iter().filter(move |op| match op.call {
            Call::CancelBatch(key) => key == batch && op.may_have_effect(),
            _ => self.may_remove_packed(batch, op),
        })
    }

    /// Returns the calls that may have removed a job.
    pub(super) fn removals<'s>(&'s self, life: &'s Life<'_>) -> impl Iterator<Item = &'s Op> {
        let own = self.ops.iter().filter(|op| match op.call {
            Call::Cancel(key) => key == life.key && op.may_have_effect(),
            Call::CancelNamed(queue, kind) => (queue, kind) == (life.spec.queue, life.spec.kind),
            Call::Select(jobs) => jobs.does(Change::Cancel, life.spec) && op.may_have_effect(),
            // A purge leaves the jobs that it has released.
            Call::Purge(queue) => queue == life.spec.queue && !self.is_sent_by(life, op.pid),
            _ => false,
        });
        let of_batch = life
            .batch
            .into_iter()
            .flat_map(|batch| self.batch_removals(batch));
        // `on_end` has the tag too, so it goes if it was in its queue before.
        let finds_tag = |op: &Op| {
            matches!(op.call, Call::CancelTagged(_)) && self.may_be_sent_by(life, op.from + TICK)
        };
        let of_batch = of_batch.filter(move |op| life.place != Place::OnEnd || finds_tag(op));
        // What a member adds to a cancelled batch is cancelled too.
        let since = if matches!(life.place, Place::Added(_)) && !life.is_requeued {
            Time::ZERO
        } else {
            life.offered.0
        };
        let own = own.filter(|op| op.to + TICK >= life.offered.0);
        own.chain(of_batch.filter(move |op| op.to >= since))
            .filter(|op| op.from < life.until)
    }

    /// Returns whether something may have ended a job without a run of its own doing so.
    pub(super) fn may_be_removed(&self, life: &Life<'_>) -> bool {
        self.may_be_removed_by_rule(life) || self.unseen_removal(life).is_some()
    }

    /// Like [`may_be_removed`](Self::may_be_removed), without what needs an exception.
    pub(super) fn may_be_removed_by_rule(&self, life: &Life<'_>) -> bool {
        let is_unaccepted = life
            .batch
            .is_some_and(|batch| self.accepted(batch).is_none())
            && !life.is_requeued;
        let dropped =
            |pass: &Pass| pass.ending.is_none() && pass.outcome() == Some(JobOutcome::Discarded);
        is_unaccepted
            || (life.spec.expires.is_some() && life.passes.iter().any(dropped))
            || self.may_yield_when_expired(life)
            || self.may_be_orphan(life)
            || self.removals(life).next().is_some()
            || self.replacements(life).next().is_some()
    }

    /// Returns why a job may have ended without a call or a report that shows it.
    pub(super) fn unseen_removal(&self, life: &Life<'_>) -> Option<Exception> {
        if life.spec.expires.is_some() && self.is_touched(life, (life.offered.0, self.end)) {
            Some(EndUnreported)
        } else if self.may_be_called_again(life) {
            Some(ChildCalledAgain)
        } else if self.may_lack_key(life) {
            Some(RequeuedWithoutKey)
        } else {
            self.unpacking_lost(life.batch?)
        }
    }

    /// Returns the time by which a job is certainly due again. If a settlement fails while the
    /// worker stops, it reports a release, although only the reply may have been lost.
    pub(super) fn certainly_due_after(&self, life: &Life<'_>, pass: &Pass) -> Time {
        let has_failed = matches!(pass.ending, Some(Ending::Failed(..)));
        let is_unsure = |outcome: &JobOutcome| {
            *outcome == JobOutcome::Released
                && has_failed
                && self.is_disturbed(pass.pid, (pass.end, pass.over()))
        };
        life.due_after_report(pass, pass.outcome().filter(|one| !is_unsure(one)))
    }

    /// Returns the time by which a job has certainly left its queue, with its keys.
    pub(super) fn gone(&self, life: &Life<'_>) -> Option<Time> {
        self.first_copy_gone(life)
            .filter(|_| !self.may_have_copies(life))
    }

    /// Like [`gone`](Self::gone), but a fault may have left another copy.
    pub(super) fn first_copy_gone(&self, life: &Life<'_>) -> Option<Time> {
        let by_calls = self.certain_removals(life).map(|(op, time)| match op.call {
            Call::CancelNamed(..) => self.after_work(op.to, time),
            _ => op.to + time,
        });
        // A job that runs when it is replaced may finish.
        let replaced = self
            .replacement(life)
            .filter(|doom| doom.unless.is_none())
            .map(|doom| {
                life.runs()
                    .map(Pass::over)
                    .fold(doom.at, Time::max)
                    .saturating_add(self.notice())
            });
        let ends = [
            life.reported_end().map(|(at, _)| at),
            life.letter.as_ref().map(|(at, _)| *at),
            replaced,
        ];
        by_calls.chain(ends.into_iter().flatten()).min()
    }

    /// Returns the calls that remove a job if it is still there, each with the time that this may
    /// take afterwards.
    pub(super) fn certain_removals<'s>(
        &'s self,
        life: &'s Life<'_>,
    ) -> impl Iterator<Item = (&'s Op, Duration)> {
        let is_stored = |op: &Op| !life.outbox && life.stored_by().is_some_and(|at| at < op.from);
        let calls = self
            .removals(life)
            .filter(move |op| self.can_remove(op.from) && is_stored(op));
        calls.filter_map(|op| {
            let time = match (op.call, op.reply.as_ref()?) {
                (Call::Cancel(key), Reply::Cancelled(how)) if key == life.key => match how {
                    Cancelled::Cancelled => Duration::ZERO,
                    _ => self.notice() * 2,
                },
                (Call::CancelBatch(_), Reply::Done) if !life.is_callback() => BATCH_NOTICE,
                (Call::CancelNamed(..), Reply::Done)
                    if !self.history.is_real && life.stored_by()? + TICK < op.from =>
                {
                    // The jobs are removed one by one.
                    let jobs = self
                        .lives
                        .iter()
                        .filter(|other| other.spec.queue == life.spec.queue);
                    REMOVAL + self.setup.round_trip.0 * jobs.count() as u32
                }
                (Call::Purge(queue), Reply::Done)
                    if queue == life.spec.queue && self.is_scheduled(life, op) =>
                {
                    Duration::ZERO
                }
                (Call::Select(_), Reply::Done)
                    if life.stored_by()? + TICK < op.from && self.is_scheduled(life, op) =>
                {
                    Duration::ZERO
                }
                _ if life.is_callback() => return None,
                _ => {
                    self.cancelled_as_packed(life.batch?, op)?
                        .saturating_sub(op.to)
                        + BATCH_NOTICE
                }
            };
            Some((op, time))
        })
    }

    /// Returns whether a job certainly waited for its time during a whole call.
    pub(super) fn is_scheduled(&self, life: &Life<'_>, op: &Op) -> bool {
        let due = match life.passes.iter().rfind(|pass| pass.start < op.to) {
            None => life.offered.0 + life.delay(),
            Some(pass) => match pass.settled {
                Some((at, JobOutcome::Retried(delay) | JobOutcome::Snoozed(delay)))
                    if at < op.from =>
                {
                    pass.start + delay
                }
                _ => return false,
            },
        };
        // A signal or a child may have made it due, and a worker starts it some calls after the
        // reservation.
        let soon = op.from..op.to + self.setup.round_trip.0 * 10 + TICK;
        let is_woken =
            life.may_be_woken() && life.passes.iter().any(|pass| soon.contains(&pass.start));
        // The history adds nanoseconds to keep the lines of one instant in order. They do not make
        // a job due any later.
        due.as_micros() > op.to.as_micros()
            && !is_woken
            && !self.may_run_now(life)
            && !self.is_touched(life, (life.offered.0, op.to))
    }

    pub(super) fn may_run_now(&self, life: &Life<'_>) -> bool {
        let is_meant = |op: &Op| match op.call {
            Call::Select(jobs) => jobs.does(Change::RunNow, life.spec),
            call => call == Call::RunNow(life.key),
        };
        (self.ops.iter()).any(|op| is_meant(op) && op.may_have_effect())
    }

    /// Returns whether a selection may have moved one job to the other queue, and have missed one that
    /// came later. An ordering key applies within a queue.
    pub(super) fn may_be_parted(&self, one: &Life<'_>, later: &Life<'_>) -> bool {
        self.ops.iter().any(|op| {
            matches!(op.call, Call::Select(jobs) if jobs.does(Change::ToOtherQueue, one.spec))
                && op.may_have_effect()
                && one.offered.0 <= op.to
                && later.stored_by().is_none_or(|at| at > op.from)
        })
    }

    /// Returns the last time at which a job may have a reason to be in its queue.
    pub(super) fn alive_until(&self, life: &Life<'_>) -> Time {
        let last = match life.last_due() {
            // It waits for a worker that knows it.
            _ if life.spec.may_be_left() || self.may_have_copies(life) => self.end,
            Some(due) => due,
            None if self.is_calm((life.offered.0, self.end)) => life.offered.0,
            None => self.end,
        };
        let last_run = life.passes.last().map_or(Time::ZERO, |pass| pass.end);
        self.gone(life)
            .map_or(last, |gone| gone.max(last_run).min(last.max(last_run)))
    }

    /// Returns the end of the first run that succeeded. For a job that has added others, they have
    /// too.
    pub(super) fn may_have_succeeded(&self, key: Key) -> Option<Time> {
        let own = self
            .lives_of(key)
            .flat_map(Life::runs)
            .filter(|run| run.has_succeeded())
            .map(|run| run.end)
            .min();
        let by_rival = self.first(key).and_then(|life| self.done_by_rival(life));
        let Some(own) = own.filter(|own| by_rival.is_none_or(|other| *own < other)) else {
            return by_rival;
        };
        let added = self
            .first(key)?
            .spec
            .adds
            .iter()
            .filter_map(|job| self.first(key.with(job.label)));
        let mut added = added
            .filter(|job| job.spec.unique.is_none() && matches!(job.told, Some((_, Told::Stored))));
        added.try_fold(own, |latest, job| {
            Some(latest.max(self.may_have_succeeded(job.key)?))
        })
    }

    /// Returns whether a job and those that it has added have certainly succeeded, and have counted
    /// in their batch.
    pub(super) fn has_succeeded(&self, key: Key) -> bool {
        let lives: Vec<_> = self.lives_of(key).collect();
        let Some(last) = lives.last() else {
            return false;
        };
        let is_kept = last
            .batch
            .is_none_or(|batch| self.batches[&batch].spec.keep.is_none())
            && lives.windows(2).all(|pair| {
                pair[0]
                    .stored_by()
                    .is_some_and(|at| pair[1].offered.0 < at + KEPT)
            });
        let is_sure = |run: &Pass| match run.outcome() {
            Some(outcome) => {
                outcome == JobOutcome::Succeeded && !self.may_be_removed_late(last, run)
            }
            None => run.has_succeeded() && !self.may_be_removed(last) && !last.is_dead(),
        };
        let added = |job: &crate::program::Labelled<_>| self.counts_as_done(key.with(job.label));
        (!last.is_requeued || is_kept)
            && last.runs().next_back().is_some_and(is_sure)
            && last.spec.adds.iter().all(added)
    }

    /// A copy of a job that a fault has left may be removed, and be counted instead.
    fn may_be_removed_late(&self, life: &Life<'_>, run: &Pass) -> bool {
        self.is_touched(life, (life.offered.0, run.over())) && self.may_be_removed(life)
    }

    /// Returns whether a member has certainly succeeded, or was left out as a duplicate.
    pub(super) fn counts_as_done(&self, key: Key) -> bool {
        let is_duplicate = |life: &Life<'_>| {
            let holder = life
                .duplicate()
                .and_then(|(_, holder)| self.keys.get(&holder));
            life.place != Place::Node
                && life.passes.is_empty()
                && life
                    .pushes
                    .iter()
                    .all(|(_, told)| matches!(told, Told::Duplicate(_)))
                && holder.is_some_and(|holder| *holder != key)
        };
        self.first(key).is_some_and(is_duplicate) || self.has_succeeded(key)
    }
}
