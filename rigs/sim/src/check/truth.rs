//! Status, counts and outputs agree with what happened, and the payloads of finished jobs are gone.

use std::{collections::BTreeMap, time::Duration};

use goqueue::{BatchState, JobOutcome, JobStatus};

use super::{
    Found, at,
    deadlines::DEADLINE,
    exceptions::Exception::*,
    fates::TICK,
    model::{Batch, Life, Model, Op, Pass, Place},
    reasons::LATEST_START,
};
use crate::{
    history::{Call, Event, Key, Line, Progress, Reply, Time},
    program::{Caller, SCHEDULED},
    world::RECOVERY,
};

pub(super) fn check(model: &Model<'_>, found: &mut Found) {
    for op in &model.ops {
        if let (
            Call::Status(key) | Call::Result(key, _) | Call::Watch(key),
            Some(Reply::Status(status)),
        ) = (op.call, &op.reply)
            && let Some(problem) = wrong_status(model, key, op, status)
        {
            found.add(
                "wrong status",
                format!(
                    "{key:?} was `{status}` at {}, although {problem}",
                    at(op.to)
                ),
            );
        }
    }
    for (key, batch) in &model.batches {
        check_batch(model, *key, batch, found);
    }
    for &Line {
        at: time,
        pid,
        ref event,
    } in &model.history.lines
    {
        match *event {
            Event::Read { of, output } => {
                if let Some(problem) = wrong_output(model, of, output, time)
                    && !model.excuses(RunsWithoutLease, model.is_disturbed(pid, (time, time)))
                {
                    found.add(
                        "wrong output",
                        format!(
                            "the output of {of:?} was {:?} at {}: {problem}",
                            output.map(at),
                            at(time)
                        ),
                    );
                }
            }
            Event::PayloadSeen(key) => {
                let is_touched = |life: &Life<'_>| {
                    let creators = life
                        .batch
                        .map_or(&[][..], |batch| &model.batches[&batch].creators);
                    model.is_touched(life, (Time::ZERO, time))
                        || model.has_hit_caller(creators, (Time::ZERO, time))
                };
                // A workflow keeps the payloads of its jobs for a rerun, also of a packed one.
                let is_kept = |batch: Key| {
                    let spec = model.batches[&batch].spec;
                    spec.is_workflow || spec.packed.caller == Some(Caller::Workflow)
                };
                let batch = model.first(key).and_then(|life| life.batch);
                if batch.is_some_and(is_kept) {
                    continue;
                }

                let ended = model.lives_of(key).next_back().and_then(Life::reported_end);
                if ended.is_some_and(|(end, outcome)| {
                    outcome == JobOutcome::Succeeded && end + Duration::from_secs(600) < time
                }) && !model.excuses(PayloadStays, model.lives_of(key).any(is_touched))
                {
                    found.add(
                        "payload stays",
                        format!("the store has the payload of {key:?} at {}", at(time)),
                    );
                }
            }
            _ => {}
        }
    }
}

impl Model<'_> {
    /// Returns whether a batch was accepted, and nothing can have removed any of its members.
    pub(super) fn is_left_alone(&self, batch: Key) -> bool {
        self.accepted(batch).is_some()
            && self.batch_removals(batch).next().is_none()
            && self
                .members(batch)
                .all(|member| !self.may_be_removed(member))
    }

    /// Returns whether a call that creates a batch was dropped so recently that no worker need have
    /// taken over.
    fn has_just_lost_creator(&self, key: Key, time: Time) -> bool {
        let (mut open, since) = (BTreeMap::new(), time.saturating_sub(LATEST_START));
        for line in &self.history.lines {
            match line.event {
                Event::BatchOffered { batch }
                    if batch == key && (since..time).contains(&line.at) =>
                {
                    *open.entry(line.pid).or_insert(0_usize) += 1;
                }
                Event::BatchTold { batch, .. } if batch == key => {
                    open.entry(line.pid)
                        .and_modify(|calls| *calls = calls.saturating_sub(1));
                }
                _ => {}
            }
        }
        open.values().any(|calls| *calls > 0)
    }
}

fn wrong_status(model: &Model<'_>, key: Key, op: &Op, status: &JobStatus) -> Option<&'static str> {
    let life = model.lives_of(key).rfind(|life| life.offered.0 < op.to)?;
    let is_requeueing = life.is_requeued && life.stored_by().is_none_or(|at| at > op.from);
    if is_requeueing {
        return None;
    }
    let starts_later = || {
        life.runs().any(|run| {
            run.start > op.to
                && !model.excuses(RunsWithoutLease, model.is_disturbed(run.pid, run.period()))
        })
    };
    let has_succeeded = life
        .runs()
        .find(|run| run.has_succeeded() && run.end < op.to);
    let kept = life
        .spec
        .tracked
        .zip(has_succeeded.filter(|run| run.outcome() == Some(JobOutcome::Succeeded)));
    let heals = |other: &Life<'_>| {
        other.batch == life.batch
            && model.may_be_revived(other)
            && (!other.is_requeued || other.stored_by().is_none_or(|at| at >= op.from))
    };
    let problem = match status {
        JobStatus::Done if has_succeeded.is_none() && model.done_by_rival(life).is_none() => {
            Some("no run had succeeded")
        }
        JobStatus::Done => None,
        _ if kept.is_some_and(|(keep, run)| {
            run.over() < op.from
                // A move rounds the time that is left to milliseconds.
                && op.to + TICK < run.end + keep.0
                && !model.excuses(EndUnreported, model.is_touched(life, (life.offered.0, op.to)))
        }) =>
        {
            Some("it had succeeded")
        }
        JobStatus::Waiting | JobStatus::Running(_)
            if model.first_copy_gone(life).is_some_and(|gone| {
                gone < op.from && !model.excuses(RemovalDelayed, !model.is_calm((gone, op.to)))
            }) =>
        {
            Some("it had ended")
        }
        JobStatus::Gone
            if model.has_outcome(life, op)
                && model.cancelled_by(life).is_some_and(|(_, end)| {
                    end < op.from
                        && !model.excuses(RemovalDelayed, model.is_touched(life, (end, op.to)))
                }) =>
        {
            Some("it is tracked, and was removed")
        }
        JobStatus::Cancelled
            if life.runs().any(|run| {
                (run.start < op.from && op.to < run.end)
                    && !model.is_disturbed(run.pid, run.period())
            }) && !model.history.is_real
                && (life.batch, life.spec.unique) == (None, None)
                && model.parent_of(life).is_none()
                && (model.removals(life)).all(|one| matches!(one.call, Call::Purge(_))) =>
        {
            Some("it was running, and a purge leaves such jobs")
        }
        // Even if the caller that has removed it was lost, a worker has stored its outcome by now.
        JobStatus::Gone
            if model.has_outcome(life, op)
                && life.stored_by().is_some_and(|at| at < op.from)
                && (life.batch, life.spec.unique, life.outbox) == (None, None, false)
                && life.passes.is_empty()
                && model.can_remove(life.offered.0)
                && !model.history.is_real
                && !model.has_moved((life.offered.0, op.to))
                && model.is_calm((op.from, op.to))
                && (model.removals(life)).all(|one| one.to + RECOVERY < op.from) =>
        {
            Some("it is tracked")
        }
        status if status.has_ended() && starts_later() => {
            let is_gone = *status == JobStatus::Gone;
            // A job that was skipped runs after all if a dead letter of its workflow is retried.
            let may_be_skipped = (is_gone
                || (*status == JobStatus::Cancelled && !life.spec.after.is_empty()))
                && life.batch.is_some()
                && model.lives.iter().any(heals);
            (!may_be_skipped && !model.excuses(StillInOutbox, is_gone && life.outbox))
                .then_some("it started later")
        }
        _ => None,
    };
    problem.filter(|_| !model.excuses_copy(life))
}

fn wrong_output(
    model: &Model<'_>,
    of: Key,
    output: Option<Time>,
    now: Time,
) -> Option<&'static str> {
    let runs: Vec<&Pass> = model
        .lives_of(of)
        .flat_map(Life::runs)
        .filter(|run| run.start < now)
        .collect();
    let Some(start) = output else {
        // A job that was skipped may run later, after a dead letter is requeued.
        // Then the reader does not wait until its end is recorded.
        let batch = model.first(of)?.batch;
        let is_revived =
            batch.is_some_and(|batch| model.members(batch).any(|one| model.may_be_revived(one)));
        let lag = model.notice() * u32::from(is_revived);
        let has_run = model
            .may_have_succeeded(of)
            .is_some_and(|end| end + lag < now);
        let is_sure = has_run && model.has_succeeded(of) && model.lives_of(of).count() == 1;
        return is_sure.then_some("it had succeeded with an output");
    };
    let Some(run) = runs
        .iter()
        .find(|run| run.start == start && run.has_succeeded())
    else {
        return Some("no run has succeeded with it");
    };
    // Once its process is dead, a run has either counted, and there is no further one, or it never
    // will.
    let killed = model.kills.get(&run.pid)?;
    let is_repeat =
        |later: &&&Pass| later.start > *killed && !model.is_disturbed(later.pid, later.period());
    runs.iter()
        .find(is_repeat)
        .map(|_| "that run has not counted, since the job ran again")
}

impl Model<'_> {
    /// Returns whether a worker should have finished the cancellation of a batch by now, even if
    /// its caller was lost.
    fn was_cancelled_long_before(&self, key: Key, time: Time) -> bool {
        let batch = &self.batches[&key];
        if !self.is_direct(key) || !self.is_calm((time, time)) {
            return false;
        }
        let is_cancelled = |(_, seen): &(Time, Option<&Progress>)| {
            seen.is_some_and(|seen| seen.state == BatchState::Cancelled)
        };
        self.accepted(key).is_some()
            && batch.seen.iter().any(is_cancelled)
            && (self.batch_removals(key)).all(|op| self.is_overdue(op.to, RECOVERY / 2, time))
    }

    /// Returns whether a batch was created by one call, which was not to be repeated, and has
    /// stayed where it is.
    pub(super) fn is_direct(&self, key: Key) -> bool {
        let batch = &self.batches[&key];
        let is_repeatable = batch.spec.into_job || batch.spec.has_key || key.label == SCHEDULED;
        !is_repeatable
            && !self.history.is_real
            && batch.creators.len() == 1
            && !self.has_moved((batch.offered, self.end))
    }
}

fn check_batch(model: &Model<'_>, key: Key, batch: &Batch<'_>, found: &mut Found) {
    let is_untouched = model.is_left_alone(key);
    // After a fault, the job that finishes the unpacking may be held back like any other.
    let may_be_unpacking = model.is_packed(key)
        && !model.is_calm((
            batch.offered,
            model
                .first_push(key)
                .map_or(model.end, |at| at + model.notice()),
        ));
    let nodes = model.members(key).filter(|one| one.place == Place::Node);
    // A sender that is killed reports no push, although its job may run.
    let pushed_at = |one: &Life<'_>| {
        let reported = one.pushes.first().map(|(at, _)| *at);
        let is_earlier = |pass: &&Pass| reported.is_none_or(|at| pass.start < at);
        let unreported = one.passes.first().filter(is_earlier);
        unreported.map(|_| model.sending(one).0).or(reported)
    };
    if let Some(first) = nodes.filter_map(pushed_at).min()
        && model.is_direct(key)
        && model.accepted(key).is_none()
        && first > batch.offered + RECOVERY * 4
    {
        let text = format!("{key:?} began at {}, long after its call", at(first));
        found.add("workflow starts late", text);
    }
    for (time, progress) in batch
        .seen
        .iter()
        .filter_map(|(time, seen)| Some((*time, (*seen)?)))
    {
        let Progress {
            state,
            succeeded,
            pending,
            ..
        } = *progress;
        let members = || model.members(key).filter(|member| !member.is_requeued);
        let counted =
            || members().filter(|member| !batch.spec.is_workflow || member.place == Place::Node);
        let has_run = |member: &&Life<'_>| {
            model
                .lives_of(member.key)
                .flat_map(Life::runs)
                .any(|run| run.has_succeeded() && run.end < time)
                || model.done_by_rival(member).is_some_and(|end| end < time)
        };
        let is_own = |member: &&Life<'_>| {
            member.spec.unique.is_none() && !matches!(member.place, Place::Added(_))
        };
        let problem = if succeeded > counted().filter(has_run).count() as u64 {
            ("wrong count", "fewer jobs had succeeded")
        } else if state == BatchState::Succeeded
            && model.accepted(key).is_some()
            && !members().filter(is_own).all(|one| has_run(&one))
        {
            ("wrong batch state", "not all jobs had succeeded")
        } else if state == BatchState::Expired
            && is_untouched
            && batch.spec.deadline.is_none()
            && !model.excuses_any(model.unplanned_wait(key))
            && !model.excuses_lost_lease(key, time, DEADLINE)
        {
            ("batch expires", "its jobs only waited as planned")
        } else if state == BatchState::Cancelled
            && model.accepted(key).is_some()
            && model.batch_removals(key).next().is_none()
        {
            ("wrong batch state", "it was not cancelled")
        } else if state == BatchState::Running
            && pending == 0
            && !progress.is_incomplete
            && !model.history.is_real
            && !model.excuses(
                RepairWaitsInQueue,
                may_be_unpacking || model.may_hold_back_repair(time),
            )
            && !model.excuses(CreatorLost, model.has_just_lost_creator(key, time))
        {
            ("batch hangs", "nothing is pending")
        } else if state == BatchState::Running && model.was_cancelled_long_before(key, time) {
            ("batch hangs", "it had been cancelled long before")
        } else {
            continue;
        };
        return found.add(
            problem.0,
            format!(
                "batch {key:?} was {progress:?} at {}, although {}",
                at(time),
                problem.1
            ),
        );
    }
    let last = batch
        .seen
        .iter()
        .rev()
        .find_map(|(time, seen)| Some((*time, (*seen)?)));
    let is_deleted = batch.seen.last().is_some_and(|(_, seen)| seen.is_none());
    let Some((time, progress)) = last else {
        return;
    };
    let has_ended = model
        .members(key)
        .all(|member| member.passes.iter().all(|pass| pass.over() < time));
    if progress.state == BatchState::Running && !is_deleted && model.accepted(key).is_some() {
        found.add_missing(
            "batch never ends",
            format!("batch {key:?} stays {progress:?}"),
        );
    } else if is_untouched
        && has_ended
        && model.has_all_done(key)
        && progress.state != BatchState::Succeeded
        && !(is_deleted && progress.state == BatchState::Running)
    {
        found.add_missing(
            "wrong batch state",
            format!("batch {key:?} is {progress:?}, although all jobs have succeeded"),
        );
    }
}
