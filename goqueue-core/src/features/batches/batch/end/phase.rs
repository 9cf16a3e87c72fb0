//! Decides what the timer of a batch does. This code makes no calls. If it needs a fact from the
//! backend, it returns a [`Question`], which the caller answers before it asks again.
//! `records/mod.rs` explains the terms.

use crate::batch::{
    BatchState,
    records::{
        head::Head,
        marks::{Counts, Mark},
    },
};

/// In milliseconds, like all times of a batch.
pub(crate) const MINUTE: u64 = 60_000;
pub(crate) const DAY: u64 = 24 * 60 * MINUTE;
/// How long a batch that has ended is kept at least while jobs of it are in queues.
pub(crate) const KEEP_PENDING: u64 = 14 * DAY;
/// How long a batch is kept at most while jobs of it that must not run are in queues. They can be
/// delayed by a year.
pub(crate) const KEEP_CANCELLED: u64 = 400 * DAY;
/// How long after its end a batch is kept at most while jobs of it may still be reserved. That is
/// longer than a usual lease.
const KEEP_RESERVED: u64 = 10 * MINUTE;

/// Where a batch is in its life.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Its jobs run, until all have ended or none has for too long.
    Running,
    /// It was cancelled at this time, and waits a little for the jobs that are running.
    Cancelling(u64),
    /// It was cancelled, and the jobs that are left must not run.
    Cancelled,
    /// It has succeeded, failed or expired. Jobs that end late, and dead letters that are retried,
    /// still count.
    Ended,
    /// Its records are being deleted.
    Deleting,
}

impl Head {
    pub(crate) fn phase(&self) -> Phase {
        match (self.state, self.cancelled_at) {
            (BatchState::Running, Some(at)) => Phase::Cancelling(at),
            _ if self.is_deleted => Phase::Deleting,
            (BatchState::Running, None) => Phase::Running,
            (BatchState::Cancelled, _) => Phase::Cancelled,
            _ => Phase::Ended,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Next {
    CheckAt(u64),
    /// Lets the batch expire, and checks it again at this time.
    Expire(u64),
    Delete,
}

/// Each stands for the field of [`Answers`] with its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Question {
    WaitsUntil,
    HasUncountedJobs,
    IsHeld,
    Jobs,
    ReservedJobs,
    HasWorkflow,
    MayBeUnpackedAgain,
}

/// What a search in the queues has found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Presence {
    /// The search has found a job, or has run out of time.
    Some,
    None,
    /// A listing has found none, but may have missed a job that was moving.
    NoneListed,
    /// The backend cannot look up jobs.
    Unknown,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Answers {
    /// The end of the last planned wait, including those that the head does not know.
    pub(crate) waits_until: Option<u64>,
    /// Whether a retried dead letter is in a queue, or a job of a fan-out that was cancelled or has
    /// expired.
    pub(crate) has_uncounted_jobs: Option<bool>,
    /// Whether a queue of its jobs is paused or has a held group.
    pub(crate) is_held: Option<bool>,
    pub(crate) jobs: Option<Presence>,
    pub(crate) reserved_jobs: Option<Presence>,
    /// Whether it is a fan-out of a workflow that still exists.
    pub(crate) has_workflow: Option<bool>,
    /// Whether its packed job may still be in its queue.
    pub(crate) may_be_unpacked_again: Option<bool>,
}

/// A batch at one time.
pub(crate) struct Situation<'a> {
    pub(crate) head: &'a Head,
    pub(crate) counts: Counts,
    /// When a job last ended or was added.
    pub(crate) progress: u64,
    pub(crate) now: u64,
    /// Whether it is to be deleted as soon as no job needs it.
    pub(crate) is_erased: bool,
    /// For how long dead letters are kept.
    pub(crate) retention: u64,
}

impl Situation<'_> {
    pub(crate) fn next(&self, answers: &Answers) -> Result<Next, Question> {
        match self.head.phase() {
            Phase::Running | Phase::Cancelling(_) => self.until_deadline(answers),
            Phase::Cancelled | Phase::Ended => {
                let next = match self.while_kept(answers)? {
                    Some(next) => Some(next),
                    None => self.while_needed(answers)?,
                };
                Ok(next.map_or(Next::Delete, Next::CheckAt))
            }
            Phase::Deleting => Ok(Next::Delete),
        }
    }

    /// Returns the latest time of the next check. A batch that ends does not move its timer.
    fn soon(&self) -> u64 {
        self.now + self.head.keep.max(MINUTE)
    }

    fn after_waits(&self) -> u64 {
        self.progress.max(self.head.waits_until)
    }

    fn kept_until(&self, end: u64) -> Option<u64> {
        (self.now < end).then(|| end.min(self.soon()))
    }

    fn until_deadline(&self, answers: &Answers) -> Result<Next, Question> {
        let now = self.now;
        let patience = self.head.patience();

        // The batch of a job that has fanned out has its own deadline.
        let has_fan = self.head.dependents.0.contains(&Mark::FannedOut);
        let mut since = if has_fan { now } else { self.after_waits() };

        // Waits are also checked halfway to the deadline, since a pause that has ended by the
        // deadline leaves no trace.
        let checks = [patience.div_ceil(2), patience];
        if now >= since.saturating_add(checks[0]) {
            since = since.max(answers.waits_until.ok_or(Question::WaitsUntil)?);
        }

        let next = checks
            .into_iter()
            .find_map(|time| self.kept_until(since.saturating_add(time)));
        Ok(next.map_or(Next::Expire(self.soon().min(now + patience)), Next::CheckAt))
    }

    /// Returns when to check a batch again that has ended, unless its time is over.
    fn while_kept(&self, answers: &Answers) -> Result<Option<u64>, Question> {
        let Self {
            head, counts, now, ..
        } = *self;

        let has = |mark| head.dependents.0.contains(&mark);
        // A creator that was lost may have pushed jobs that are not counted.
        let has_uncounted = !head.is_sealed && head.added > 0;
        let has_pending = counts.pending > 0 || has(Mark::Queued) || has(Mark::Released);
        if has_pending
            || has_uncounted
            || answers
                .has_uncounted_jobs
                .ok_or(Question::HasUncountedJobs)?
        {
            return self.with_pending_jobs(answers);
        }

        // A dead letter that was retried may be waiting.
        let is_healing = head.state == BatchState::Failed && counts.dead > 0;
        let since = if is_healing {
            self.after_waits()
        } else {
            self.progress
        };
        if let Some(next) = self.kept_until(since.saturating_add(head.keep)) {
            return Ok(Some(next));
        }
        // A retried dead letter needs its batch. Backends delete old ones a little late.
        let letters_end = self.progress + self.retention.min(KEEP_CANCELLED) + 60 * MINUTE;
        if counts.dead > 0 && !self.is_erased && now < letters_end {
            // Poll with a doubling pause. A retried dead letter restarts the deadline, which may then
            // pass long before `letters_end`.
            return Ok(Some(
                letters_end.min(self.soon().max(now + (now - self.progress))),
            ));
        }
        if is_healing && head.queues.is_some() && answers.is_held.ok_or(Question::IsHeld)? {
            return Ok(Some(self.soon()));
        }

        if !self.may_have_leftover_jobs() {
            return Ok(None);
        }

        let keep = match answers.jobs.ok_or(Question::Jobs)? {
            // A pause or an ordering key may hold it for longer than any planned wait.
            Presence::Some => head.keep.max(KEEP_CANCELLED),
            Presence::None => return Ok(None),
            Presence::NoneListed => 0,
            // For such jobs, `erase` leaves a head without data.
            Presence::Unknown if self.is_erased => return Ok(None),
            Presence::Unknown => head.keep.max(KEEP_PENDING),
        };

        let last = self.after_waits().saturating_add(keep);
        // The pauses double, since the check looks for each job.
        let next = self.soon().max(now + (now - self.progress));
        Ok((now < last).then(|| last.min(next)))
    }

    /// Returns whether a queue may have a job that needs the head, although all jobs have their
    /// marks.
    pub(crate) fn may_have_leftover_jobs(&self) -> bool {
        let Self { head, counts, .. } = *self;

        // Without the head, a surplus copy would run. Each one that a member has added leaves a
        // number unused.
        let may_have_copies =
            head.has_copies || (head.added > 0 && counts.total() < head.initial + head.added);
        // A retried dead letter may wait behind another job with its ordering key.
        let may_be_blocked = head.state == BatchState::Failed && counts.dead > 0 && head.has_keys;
        // A job whose worker was lost after it had recorded the end comes again, and must not run
        // after a cancellation.
        may_have_copies || may_be_blocked || head.cancelled_at.is_some()
    }

    /// Returns when to check a batch again that has ended with pending jobs. They still need the
    /// head: to be dropped, or to read the status.
    fn with_pending_jobs(&self, answers: &Answers) -> Result<Option<u64>, Question> {
        let head = self.head;
        let mut until = self.after_waits();
        if head.phase() == Phase::Cancelled {
            return Ok(self.kept_until(until.saturating_add(head.keep.max(KEEP_CANCELLED))));
        }

        let keep = head.keep.max(KEEP_PENDING);
        if self.now >= until.saturating_add(keep) {
            until = until.max(answers.waits_until.ok_or(Question::WaitsUntil)?);
        }
        Ok(self.kept_until(until.saturating_add(keep)))
    }

    /// Returns when to check a batch again whose time is over, if a job or a workflow would go
    /// wrong without it.
    fn while_needed(&self, answers: &Answers) -> Result<Option<u64>, Question> {
        let head = self.head;
        let age = self.now.saturating_sub(self.progress);

        // A job whose worker was lost before it had settled the job would run again.
        if age < KEEP_RESERVED && !self.is_erased {
            let is_reserved = match answers.reserved_jobs.ok_or(Question::ReservedJobs)? {
                Presence::Unknown => self.counts.succeeded + self.counts.dead > 0,
                found => found == Presence::Some,
            };
            if is_reserved {
                return Ok(Some(self.now + age.clamp(1_000, MINUTE)));
            }
        }

        let is_needed = (head.parent.is_some()
            && answers.has_workflow.ok_or(Question::HasWorkflow)?)
            || (!head.packed_jobs().is_empty()
                && answers
                    .may_be_unpacked_again
                    .ok_or(Question::MayBeUnpackedAgain)?);
        Ok(is_needed.then(|| self.soon()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn next(state: BatchState, pending: u64, now: u64, answers: Answers) -> Result<Next, Question> {
        let head = Head {
            state,
            cancelled_at: (state == BatchState::Cancelled).then_some(0),
            is_sealed: true,
            deadline: 2 * DAY,
            keep: 3 * DAY,
            ..Head::default()
        };
        let counts = Counts {
            pending,
            ..Counts::default()
        };
        let situation = Situation {
            head: &head,
            counts,
            progress: 0,
            now,
            is_erased: false,
            retention: 0,
        };

        situation.next(&Answers {
            has_uncounted_jobs: Some(false),
            ..answers
        })
    }

    #[test]
    fn a_batch_expires_only_after_a_search_for_waits() {
        let none = Answers::default();
        let running = BatchState::Running;
        let waits = |until| Answers {
            waits_until: Some(until),
            ..none
        };

        assert_eq!(next(running, 1, 0, none), Ok(Next::CheckAt(DAY)));
        assert_eq!(next(running, 1, 2 * DAY, none), Err(Question::WaitsUntil));
        assert_eq!(
            next(running, 1, 2 * DAY, waits(2 * DAY)),
            Ok(Next::CheckAt(3 * DAY))
        );
        assert_eq!(
            next(running, 1, 2 * DAY, waits(0)),
            Ok(Next::Expire(4 * DAY))
        );
    }

    #[test]
    fn a_cancelled_batch_stays_while_a_job_of_it_may_be_in_a_queue() {
        let none = Answers::default();
        let cancelled = BatchState::Cancelled;
        let jobs = |found| Answers {
            jobs: Some(found),
            ..none
        };

        assert_eq!(
            next(BatchState::Succeeded, 0, 3 * DAY, none),
            Ok(Next::Delete)
        );
        assert_eq!(
            next(cancelled, 1, 300 * DAY, none),
            Ok(Next::CheckAt(303 * DAY))
        );
        assert_eq!(next(cancelled, 0, 3 * DAY, none), Err(Question::Jobs));
        assert_eq!(
            next(cancelled, 0, 3 * DAY, jobs(Presence::Some)),
            Ok(Next::CheckAt(6 * DAY))
        );
        assert_eq!(
            next(cancelled, 0, 3 * DAY, jobs(Presence::None)),
            Ok(Next::Delete)
        );
    }
}
