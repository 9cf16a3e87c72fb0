//! Status, counts and outputs agree with what happened, and the payloads of finished jobs are gone.

use std::{collections::BTreeMap, time::Duration};

use goqueue::{BatchState, JobOutcome, JobStatus};

use super::{
    Found, at,
    fates::TICK,
    model::{Batch, Life, Model, Op, Pass, Place},
    progress::LATEST_START,
    spans::gap,
};
use crate::{
    history::{Call, Event, Key, Line, Progress, Reply, Time},
    program::{Kind, SCHEDULED},
};

pub(super) fn check(model: &Model<'_>, found: &mut Found) {
    for op in &model.ops {
        if let (Call::Status(key), Some(Reply::Status(status))) = (op.call, &op.reply)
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
            Event::Read { of, output } if !model.is_disturbed(pid, (time, time)) => {
                if let Some(problem) = wrong_output(model, of, output, time) {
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
            // After a fault it goes with its batch.
            Event::PayloadSeen(key) if model.hits.is_empty() => {
                let ended = model.lives_of(key).next_back().and_then(Life::reported_end);
                if ended.is_some_and(|(end, outcome)| {
                    outcome == JobOutcome::Succeeded && end + Duration::from_secs(600) < time
                }) {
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
    pub(super) fn has_expired(&self, batch: Key) -> bool {
        let has_state = |state| {
            let mut seen = self.batches[&batch].seen.iter().flat_map(|(_, seen)| seen);
            seen.any(|progress| progress.state == state)
        };
        has_state(BatchState::Expired)
            || (has_state(BatchState::Failed) && self.has_fan_expired(batch))
    }

    /// Returns whether the members that a job of a workflow has added were right to expire. Only the log shows that batch.
    fn has_fan_expired(&self, workflow: Key) -> bool {
        let name = format!("name=\"{workflow:?}: ");
        self.history.lines.iter().any(|line| {
            matches!(&line.event, Event::Logged(text) if text.contains("until its deadline") && text.contains(&name))
                && self.may_expire(workflow, line.at)
        })
    }

    /// Returns whether the jobs of a batch may have waited for a reason that does not stop its deadline.
    fn may_expire(&self, batch: Key, time: Time) -> bool {
        let offered = self.batches[&batch].offered;
        let may_wait = |member| self.may_wait_unplanned(member, offered);
        self.members(batch).any(may_wait) || is_behind_rate(self, batch, time)
    }

    /// Returns whether the deadline may run on while this member waits, in a batch from this time.
    fn may_wait_unplanned(&self, member: &Life<'_>, offered: Time) -> bool {
        // Where jobs cannot be looked up, a batch cannot know that one is blocked by another's delay.
        let is_blocked = member.spec.order.is_some() && !self.can_remove(offered);
        // Workers forget a job without a handler when the clock jumps, so it may wait for any time.
        is_blocked || member.spec.kind == Kind::Unknown
    }

    /// Returns whether a call that creates a batch was dropped so recently that no worker need have taken over.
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
    if is_requeueing || model.may_have_copies(life) {
        return None;
    }
    let starts_later = life
        .runs()
        .any(|run| run.start > op.to && !model.is_disturbed(run.pid, run.period()));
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
    match status {
        JobStatus::Done if has_succeeded.is_none() => Some("no run had succeeded"),
        JobStatus::Done => None,
        _ if kept.is_some_and(|(keep, run)| {
            run.over() < op.from
                // A move rounds the time that is left to milliseconds.
                && op.to + TICK < run.end + keep.0
                && model.is_calm((life.offered.0, op.to))
        }) =>
        {
            Some("it had succeeded")
        }
        JobStatus::Waiting | JobStatus::Running(_)
            if model
                .gone(life)
                .is_some_and(|gone| gone < op.from && model.is_calm((gone, op.to))) =>
        {
            Some("it had ended")
        }
        // The target of an outbox knows a job once it has arrived.
        JobStatus::Gone if life.outbox => None,
        // A job that was skipped runs after all if a dead letter of its workflow is retried.
        JobStatus::Gone if life.batch.is_some() && model.lives.iter().any(heals) => None,
        status if status.has_ended() && starts_later => Some("it started later"),
        _ => None,
    }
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
    // Once its process is dead, a run has either counted, and there is no further one, or it never will.
    let killed = model.kills.get(&run.pid)?;
    let is_repeat =
        |later: &&&Pass| later.start > *killed && !model.is_disturbed(later.pid, later.period());
    runs.iter()
        .find(is_repeat)
        .map(|_| "that run has not counted, since the job ran again")
}

/// Returns whether a batch's queue has a rate, and has started jobs on each day of the deadline. The batch may then have
/// waited behind them. Unlike a delay or a pause, that does not stop the deadline.
fn is_behind_rate(model: &Model<'_>, batch: Key, time: Time) -> bool {
    const DAY: Duration = Duration::from_secs(24 * 3_600);
    let is_limited = |life: &Life<'_>| model.setup.is_limited(life.spec.queue);
    let runs = model.runs_where(is_limited);
    let busy = runs.iter().map(|run| run.period()).collect();
    model
        .setup
        .limit()
        .is_some_and(|limit| limit.rate.is_some())
        && model.members(batch).any(is_limited)
        && gap((time.saturating_sub(DAY * 14), time), busy, DAY).is_none()
}

/// Returns whether a job may have been released by the deadline of its batch, or by that of a fan-out in it.
pub(super) fn may_follow_deadline(
    model: &Model<'_>,
    life: &Life<'_>,
    batch: Key,
    time: Time,
) -> bool {
    let is_on_end = life.place == Place::OnEnd;
    // A fan-out that expires is a failed job of its workflow.
    let follows_failure = life.place == Place::OnFirstFailure || !life.spec.after_end.is_empty();
    let is_awaited = |member: &&Life<'_>| {
        is_on_end || (follows_failure && matches!(member.place, Place::Added(_)))
    };
    let awaited = || model.members(batch).filter(is_awaited);
    (is_on_end && model.accepted(batch).is_none())
        || awaited().any(|member| model.may_wait_unplanned(member, life.offered.0))
        || (awaited().next().is_some() && is_behind_rate(model, batch, time))
}

fn check_batch(model: &Model<'_>, key: Key, batch: &Batch<'_>, found: &mut Found) {
    let is_untouched = model.accepted(key).is_some()
        && model.batch_removals(key).next().is_none()
        && model
            .members(key)
            .all(|member| !model.may_be_removed(member));
    // After a fault, the job that finishes the unpacking may be held back like any other.
    let may_be_unpacking =
        (batch.spec.into_job || key.label == SCHEDULED) && !model.hits.is_empty();
    let is_packed = batch.spec.into_job && model.batch_removals(key).next().is_some();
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
        } else if state == BatchState::Expired && is_untouched && !model.may_expire(key, time) {
            ("batch expires", "its jobs only waited as planned")
        } else if state == BatchState::Cancelled
            && model.accepted(key).is_some()
            && model.batch_removals(key).next().is_none()
        {
            ("wrong batch state", "it was not cancelled")
        } else if state == BatchState::Running
            && pending == 0
            && !progress.is_incomplete
            && !may_be_unpacking
            && !model.may_hold_back_repair(time)
            && !model.has_just_lost_creator(key, time)
            && !model.history.is_real
        {
            ("batch hangs", "nothing is pending")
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
    let Some((time, progress)) = last.filter(|_| !is_packed) else {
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
