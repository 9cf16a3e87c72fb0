//! However a job ends, it leaves its queue and its steps go. Callers that wait for it learn of the
//! end soon.

use std::time::Duration;

use goqueue::{JobOutcome, JobStatus};

use super::{
    Found, at,
    exceptions::Exception::*,
    fates::BATCH_NOTICE,
    model::{Life, Model, Op, Pass, Place},
};
use crate::{
    history::{Call, Event, Key, Reply, Time},
    world::{PATIENCE, REMOVAL},
};

pub(super) fn check(model: &Model<'_>, found: &mut Found) {
    for (number, op) in model.ops.iter().enumerate() {
        match op.call {
            Call::Result(key, wait) => check_result(model, key, wait, op, found),
            Call::Watch(key) => {
                let before = model.ops[..number].iter().rfind(|one| one.pid == op.pid);
                check_watch(
                    model,
                    key,
                    before.and_then(|one| one.reply.as_ref()),
                    op,
                    found,
                );
            }
            Call::DeleteDead(key) => check_deletion(model, key, op, found),
            _ => {}
        }
    }
    if model.history.is_real {
        return;
    }
    model
        .lives
        .iter()
        .for_each(|life| check_removal(model, life, found));
    for line in &model.history.lines {
        if let Event::StepsSeen(id) = line.event
            && let Some(life) = model.life_at(id, line.at)
            && let Some((op, end)) = model.cancelled_by(life).or(model.deleted_by(life))
            && model.is_overdue(end, PATIENCE[0], line.at)
            && !model.excuses(StepsStayOnSqs, !model.can_remove(op.from))
            && !model.excuses(
                StepsStay,
                model.is_touched(life, (life.offered.0, line.at))
                    || model.has_hit_caller(&[op.pid], (op.from, op.to))
                    || model.has_moved((life.offered.0, line.at)),
            )
            && !model.excuses_copy(life)
        {
            let text = format!(
                "{:?} has steps at {}, after {:?} at {}",
                life.key,
                at(line.at),
                op.call,
                at(op.to)
            );
            return found.add("steps stay", text);
        }
    }
}

impl Model<'_> {
    /// Returns the call that has certainly ended a job, and by when. No worker has seen the job end
    /// in another way.
    pub(super) fn cancelled_by<'s>(&'s self, life: &'s Life<'_>) -> Option<(&'s Op, Time)> {
        let may_be_other_end = |pass: &Pass| match pass.outcome() {
            Some(JobOutcome::LeaseLost) | None => true,
            Some(outcome) => {
                pass.has_succeeded() || (outcome.is_final() && outcome != JobOutcome::Cancelled)
            }
        };
        let is_accepted = life
            .batch
            .is_none_or(|batch| self.accepted(batch).is_some());
        if self.history.is_real
            || !is_accepted
            || life.is_requeued
            || life.is_dead()
            || life.passes.iter().any(may_be_other_end)
        {
            return None;
        }
        if life.place == Place::Node && life.pushes.is_empty() && life.passes.is_empty() {
            return self.cancelled_unpushed(life);
        }
        let is_stored = life
            .pushes
            .last()
            .is_some_and(|(_, told)| *told == crate::history::Told::Stored);
        let (op, time) = self
            .certain_removals(life)
            .min_by_key(|(op, time)| op.to + *time)
            .filter(|_| is_stored && self.silent_duplicate(life).is_none())?;
        Some((
            op,
            if time.is_zero() {
                op.to
            } else {
                self.after_work(op.to, time.max(REMOVAL))
            },
        ))
    }

    /// Returns the cancellation of its workflow, if a job was still waiting for others then.
    fn cancelled_unpushed<'s>(&'s self, life: &'s Life<'_>) -> Option<(&'s Op, Time)> {
        let batch = life.batch.filter(|batch| {
            self.first_push(*batch).is_some() && !self.may_have_expired(*batch, self.end)
        })?;
        let op = self
            .batch_removals(batch)
            .next()
            .filter(|op| op.has_succeeded() && op.call == Call::CancelBatch(batch))?;
        // After a failure, it may have been skipped instead.
        let is_intact = |one: &Life<'_>| {
            let has_failed = |pass: &Pass| {
                pass.start < op.to + BATCH_NOTICE
                    && !pass.has_succeeded()
                    && pass
                        .outcome()
                        .is_none_or(|end| end.is_final() && end != JobOutcome::Cancelled)
            };
            one.spec.unique.is_none()
                && !one.passes.iter().any(has_failed)
                && self.removals(one).all(|other| {
                    other.from >= op.from && (other.call == op.call || other.from > op.to)
                })
        };
        let is_sure = self.first_push(batch)? < op.from && self.members(batch).all(is_intact);
        is_sure.then(|| (op, self.after_work(op.to, REMOVAL)))
    }

    /// Returns the call that has deleted the dead letter of a job, and its end.
    fn deleted_by(&self, life: &Life<'_>) -> Option<(&Op, Time)> {
        let mut calls = self
            .ops
            .iter()
            .filter(|op| (life.offered.0..life.until).contains(&op.from));
        let op = calls.find(|op| op.call == Call::DeleteDead(life.key) && op.has_succeeded())?;
        Some((op, op.to))
    }

    /// Returns whether the outcome of a job is certainly kept until the end of a call, once the job
    /// has ended.
    pub(super) fn has_outcome(&self, life: &Life<'_>, op: &Op) -> bool {
        let is_kept = life
            .spec
            .tracked
            .is_some_and(|keep| op.to < life.offered.0 + keep.0);
        is_kept && self.lives_of(life.key).count() == 1
    }

    /// Returns when a job has ended, if that was so long before the end of a call that the caller
    /// should have been told.
    fn untold_end(&self, life: &Life<'_>, op: &Op) -> Option<Time> {
        let ends = [
            life.reported_end().map(|(at, _)| at),
            self.cancelled_by(life).map(|(_, at)| at),
        ];
        let end = ends
            .into_iter()
            .flatten()
            .min()
            .filter(|_| !self.history.is_real)?;
        let is_late = op.to > end.max(op.from) + self.notice() * 2
            && !self.excuses(CallHit, self.has_hit_caller(&[op.pid], (op.from, op.to)))
            && !self.excuses(RemovalDelayed, self.is_touched(life, (end, op.to)))
            && !self.excuses_copy(life);
        is_late.then_some(end)
    }
}

fn check_result(model: &Model<'_>, key: Key, wait: Duration, op: &Op, found: &mut Found) {
    let (Some(life), Some(reply)) = (model.first(key), &op.reply) else {
        return;
    };
    let mut report = |rule, what: String| {
        found.add(
            rule,
            format!(
                "`result` of {key:?} from {} gave {reply:?} at {}{what}",
                at(op.from),
                at(op.to)
            ),
        );
    };
    let mut runs = model.lives_of(key).flat_map(Life::runs);
    match reply {
        Reply::Output(start)
            if !runs.any(|run| run.start == *start && run.has_succeeded() && run.end < op.to) =>
        {
            report("wrong output", ", which no run has succeeded with".into());
        }
        Reply::Status(status) if !status.has_ended() && op.to + model.notice() < op.from + wait => {
            report(
                "result too soon",
                format!(", instead of waiting for {wait:?}"),
            );
        }
        Reply::Output(_) | Reply::Status(_) if model.has_outcome(life, op) => {
            if let Some(end) = model.untold_end(life, op) {
                report(
                    "result late",
                    format!(", although the job had ended by {}", at(end)),
                );
            }
        }
        _ => {}
    }
}

/// `before` is the item that came before this one.
fn check_watch(model: &Model<'_>, key: Key, before: Option<&Reply>, op: &Op, found: &mut Found) {
    let (Some(life), Some(reply)) = (model.first(key), &op.reply) else {
        return;
    };
    let has_ended = matches!(before, Some(Reply::Status(status)) if status.has_ended());
    let text = format!(
        "`watch` of {key:?} gave {reply:?} at {}, after {before:?}",
        at(op.to)
    );
    // Where jobs cannot be looked up, only an outcome shows their end.
    let is_visible = model.has_outcome(life, op)
        || (model.can_remove(op.from) && model.lives_of(key).count() == 1);
    let is_repeated = before == Some(reply) && *reply != Reply::Status(JobStatus::Unknown);
    if has_ended != (*reply == Reply::Done) || is_repeated {
        found.add("wrong update", text);
    } else if is_visible
        && !matches!(reply, Reply::Failed(_))
        && model.untold_end(life, op).is_some()
    {
        found.add("update late", text);
    }
}

/// The operator has just seen the dead letter, and no other one acts on it meanwhile.
fn check_deletion(model: &Model<'_>, key: Key, op: &Op, found: &mut Found) {
    let Some(life) = model.lives_of(key).rfind(|life| life.offered.0 < op.from) else {
        return;
    };
    let is_seen_again = |later: &&Op| {
        let is_letter = match later.call {
            Call::RetryDead(of) | Call::DeleteDead(of) => of == key,
            Call::RetryChild(of) => of == key && later.reply == Some(Reply::Done),
            _ => false,
        };
        is_letter && later.from > op.to
    };
    if op.has_succeeded()
        && let Some(later) = model.ops.iter().find(is_seen_again)
        && !model.excuses_copy(life)
    {
        let text = format!(
            "that of {key:?} was deleted at {}, and listed at {}",
            at(op.to),
            at(later.from)
        );
        found.add("dead letter stays", text);
    }
}

/// Checks that a job which should have been removed does not wait until a worker gets it.
fn check_removal(model: &Model<'_>, life: &Life<'_>, found: &mut Found) {
    if let Some(last) = life.passes.last()
        && let Some((op, time)) = model
            .certain_removals(life)
            .min_by_key(|(op, time)| op.to + *time)
        && model.is_overdue(op.to, time.max(REMOVAL), last.start)
        && !model.excuses(
            RemovalDelayed,
            model.is_touched(life, (op.from, last.start)),
        )
        && !model.excuses_copy(life)
    {
        let text = format!(
            "{:?} was delivered at {}, after {:?} at {}",
            life.key,
            at(last.start),
            op.call,
            at(op.to)
        );
        found.add("cancelled job stays", text);
    }
}
