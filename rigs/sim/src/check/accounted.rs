//! Each accepted job ends in a way that its owner can see, and for a reason of its own.

use goqueue::{JobErrorKind, JobOutcome, dead_letter::DeadReason, driver::UniqueCapability};

use super::{
    Found, at,
    exceptions::Exception::*,
    fates::KEPT,
    model::{Life, Model, Op, Pass, Place},
};
use crate::{
    history::{Call, Ending, Key, Reply, Time, Told},
    program::{BatchSpec, Form, JobSpec, Kind},
    world::SCRIPTED,
};

pub(super) fn check(model: &Model<'_>, found: &mut Found) {
    for life in &model.lives {
        check_end(model, life, found);
        check_answer(model, life, found);
        check_attempts(model, life, found);
        check_errors(model, life, found);
    }
    for (key, batch) in &model.batches {
        match &batch.told {
            Some((_, Told::Refused(error))) if !model.may_refuse_batch(batch.spec) => {
                found.add("valid call refused", format!("batch {key:?}: {error}"));
            }
            Some((time, Told::Failed(error)))
                if !model.excuses(
                    CallHit,
                    model.has_hit_caller(&batch.creators, (batch.offered, *time)),
                ) =>
            {
                found.add(
                    "call fails",
                    format!("batch {key:?} failed without a fault: {error}"),
                );
            }
            _ => {}
        }
    }
    for op in &model.ops {
        // These are also made by handlers and movers, under another number.
        let is_relayed = matches!(
            op.call,
            Call::Move | Call::HoldLimit(_) | Call::HoldGroup(..)
        );
        let is_hit = || {
            model.has_hit_caller(&[op.pid], (op.from, op.to))
                || (is_relayed && !model.is_calm((op.from, op.to)))
        };
        // On SQS, a purge reports the jobs that it cannot reach.
        let is_report = |error: &str| !model.can_remove(op.from) && error.contains("were purged");
        if let Some(Reply::Failed(error)) = &op.reply
            && !is_report(error)
            && !model.excuses(CallHit, is_hit())
        {
            found.add(
                "call fails",
                format!(
                    "{:?} at {} failed without a fault: {error}",
                    op.call,
                    at(op.from)
                ),
            );
        }
    }
}

impl Model<'_> {
    /// Returns whether the guides say that a job is refused.
    fn may_refuse(&self, job: &JobSpec, is_alone: bool, is_in_batch: bool) -> bool {
        let can = &self.history.can;
        let is_full = can.unique == UniqueCapability::Exact;
        (job.group.is_some() && (job.order.is_some() || !is_full))
            || (job.replace
                && (job.unique.is_none()
                    || job.unique_for.is_some()
                    || job.group.is_some()
                    || !is_alone))
            || (job.until_started
                && (job.unique.is_none() || job.group.is_some() || is_in_batch || !is_full))
            || (job.order.is_some() && !can.ordering)
            || (job.unique.is_some() && can.unique == UniqueCapability::None)
            || (!is_full
                && (job.priority != 0 || job.replace || (job.unique.is_some() && is_in_batch)))
    }

    fn may_refuse_batch(&self, batch: &BatchSpec) -> bool {
        batch
            .jobs
            .iter()
            .chain(batch.callbacks())
            .any(|job| self.may_refuse(&job.spec, false, true))
    }

    /// Returns whether a job has to run, unless it is removed.
    fn is_owed(&self, life: &Life<'_>) -> bool {
        let is_stored = |(_, told): &(Time, Told)| *told == Told::Stored;
        let batch = match (life.place, life.batch) {
            (Place::Scheduled, _) if !life.is_requeued => return life.pushes.iter().any(is_stored),
            (Place::Added(_), _) => return life.told.as_ref().is_some_and(is_stored),
            (_, Some(batch)) if !life.is_requeued => batch,
            _ => return life.told.as_ref().is_some_and(is_stored),
        };
        // Whether it was right to expire is another rule.
        if self.may_have_expired(batch, self.end)
            && life.place != Place::Member
            && life.place != Place::OnEnd
        {
            return false;
        }
        let jobs = &self.batches[&batch].spec.jobs;
        match life.place {
            Place::Node => {
                let after = life
                    .spec
                    .after
                    .iter()
                    .filter(|label| jobs.iter().any(|job| job.label == **label));
                after
                    .into_iter()
                    .all(|label| self.has_succeeded(batch.with(*label)))
            }
            Place::OnSuccess => self.has_all_done(batch),
            Place::OnFirstFailure => self
                .members(batch)
                .any(|member| member.is_dead() && !self.may_be_removed(member)),
            _ => true,
        }
    }

    pub(super) fn has_all_done(&self, batch: Key) -> bool {
        // The first end counts, also if a fault lets the job run again.
        let discards =
            |pass: &Pass| matches!(pass.ending, Some(Ending::Failed(JobErrorKind::Discard, _)));
        let mut jobs = self.batches[&batch].spec.jobs.iter();
        jobs.all(|job| self.counts_as_done(batch.with(job.label)))
            && !self.members(batch).flat_map(Life::runs).any(discards)
    }
}

fn check_end(model: &Model<'_>, life: &Life<'_>, found: &mut Found) {
    let is_last = |run: &Pass| match (&run.ending, run.outcome()) {
        (_, Some(outcome)) if outcome != JobOutcome::LeaseLost => {
            outcome.is_final() && outcome != JobOutcome::Cancelled
        }
        (Some(Ending::Failed(kind, _)), _) => *kind == JobErrorKind::Discard,
        (ending, _) => *ending == Some(Ending::Succeeded),
    };
    // Its worker may have been killed before the report, and the dead letter may have passed its
    // retention unseen.
    if life.runs().any(is_last) || life.is_dead() || model.done_by_rival(life).is_some() {
        return;
    }
    if life.runs().next().is_none()
        && let Some(text) = model.is_false_duplicate(life)
    {
        return found.add("false duplicate", text);
    }
    let is_duplicate = life
        .duplicate()
        .is_some_and(|(_, holder)| model.keys.get(&holder) != Some(&life.key));
    // Its end may have been recorded although the call has failed, and the job was released.
    let may_be_last = |run: &Pass| {
        matches!(
            run.ending,
            Some(Ending::Succeeded | Ending::Failed(JobErrorKind::Discard, _))
        ) && model.is_disturbed(run.pid, (run.start, run.over()))
    };
    let mut all_runs = model.lives_of(life.key).flat_map(Life::runs);
    if model.is_owed(life)
        && !is_duplicate
        && !model.may_be_removed_by_rule(life)
        && !model.excuses(EndUnreported, life.runs().any(may_be_last))
        && !model.excuses(
            CopyHasSucceeded,
            life.is_requeued && all_runs.any(Pass::has_succeeded),
        )
        && !model.excuses_any(model.unseen_removal(life))
        && !model.excuses_any(model.silent_duplicate(life))
    {
        let (rule, what) = match life.place {
            _ if life.is_requeued => ("requeued job lost", "requeued job"),
            Place::Alone | Place::Scheduled => ("job lost", "job"),
            Place::Member | Place::Added(_) => ("member lost", "member"),
            Place::Node => ("workflow job lost", "workflow job"),
            _ => ("callback lost", "callback"),
        };
        found.add_missing(
            rule,
            format!(
                "{what} {:?} has not ended after {} runs",
                life.key,
                life.runs().count()
            ),
        );
    }
}

fn check_answer(model: &Model<'_>, life: &Life<'_>, found: &mut Found) {
    let (key, has_run) = (life.key, life.runs().next().is_some());
    let told = match life.batch {
        Some(batch) if !life.is_requeued && !matches!(life.place, Place::Added(_)) => {
            &model.batches[&batch].told
        }
        _ => &life.told,
    };
    // A batch with a key stays incomplete after an error, and `on_end` reports that at its
    // deadline.
    let is_kept = life.place == Place::OnEnd
        && life
            .batch
            .is_some_and(|batch| model.batches[&batch].spec.has_key);
    let is_only_call = life.offered.0 == life.offered.1 && !is_kept;
    // A driver may repeat a push whose reply was lost, and find the job itself.
    let is_own_duplicate = |told: &Told| matches!(told, Told::Duplicate(holder) if model.keys.get(holder) == Some(&key));
    match told {
        Some((_, told @ (Told::RolledBack | Told::Refused(_) | Told::Duplicate(_))))
            if has_run && is_only_call && !model.excuses(OwnDuplicate, is_own_duplicate(told)) =>
        {
            found.add(
                "unaccepted job runs",
                format!("{key:?} ran, although its caller was told {told:?}"),
            );
        }
        // One job may make a whole call fail.
        Some((_, Told::Refused(error)))
            if life.place == Place::Alone
                && !life.transaction
                && !model.may_refuse(life.spec, true, false) =>
        {
            found.add("valid call refused", format!("{key:?}: {error}"));
        }
        Some((time, Told::Failed(error)))
            if life.place == Place::Alone
                && !life.is_requeued
                && !model.excuses(
                    CallHit,
                    model.has_hit_caller(&[life.creator], (life.offered.0, *time)),
                ) =>
        {
            found.add(
                "call fails",
                format!("{key:?} failed without a fault: {error}"),
            );
        }
        _ => {}
    }
}

/// Returns whether a job belongs to a batch whose creator was not told of a success.
fn has_failed_batch(model: &Model<'_>, life: &Life<'_>) -> bool {
    life.batch
        .is_some_and(|batch| model.accepted(batch).is_none())
}

fn check_attempts(model: &Model<'_>, life: &Life<'_>, found: &mut Found) {
    let (key, can, retries) = (life.key, &model.history.can, life.spec.retries as usize);
    let restarted = model.last_restart(life);
    let retried = life
        .passes
        .iter()
        .filter(|pass| pass.start > restarted)
        .filter(|pass| matches!(pass.outcome(), Some(JobOutcome::Retried(_))));
    let most = life.spec.new_retries.map_or(retries, |new| new as usize);
    if retried.count() > most && !model.excuses_copy(life) {
        found.add(
            "too many attempts",
            format!("{key:?} was retried more than {most} times"),
        );
    }
    let reported = life.reported_end().and_then(|(_, outcome)| match outcome {
        JobOutcome::Dead(reason) => Some(reason),
        _ => None,
    });
    let Some(reason) = reported.or(life.letter.as_ref().map(|(_, letter)| letter.reason)) else {
        return;
    };
    let is_failure = |run: &&Pass| {
        matches!(
            run.ending,
            Some(
                Ending::Dropped | Ending::Failed(JobErrorKind::Retry | JobErrorKind::RetryIn(_), _)
            )
        )
    };
    let is_touched = model.is_touched(life, (life.offered.0, life.until.min(model.end)));
    // A creation that fails cancels its batch too.
    let is_cancelled = || {
        has_failed_batch(model, life)
            || life.batch.is_some_and(|batch| {
                let cancels = |op: &Op| {
                    op.call == Call::CancelBatch(batch) || model.may_remove_packed(batch, op)
                };
                model.ops.iter().any(cancels)
            })
    };
    let has_reason = match reason {
        // The letter of an earlier life, whose requeueing has failed.
        _ if life.is_requeued && !matches!(life.told, Some((_, Told::Stored))) => true,
        DeadReason::UnknownJob => {
            life.spec.kind == Kind::Unknown || life.spec.form == Form::NewName
        }
        DeadReason::Undecodable if life.spec.form == Form::NewPayload => true,
        DeadReason::Permanent => {
            let is_permanent =
                |run: &Pass| matches!(run.ending, Some(Ending::Failed(JobErrorKind::Permanent, _)));
            // A job whose death was only recorded in its batch is like one that is requeued.
            let was_dead = life.is_requeued || (is_touched && life.runs().count() > 0);
            life.runs().any(is_permanent)
                || has_expired_half_done(life)
                || model.may_fail_with_rival(life)
                || model.excuses(DeadInCancelledBatch, was_dead && is_cancelled())
        }
        DeadReason::Exhausted if life.runs().filter(is_failure).count() > retries => true,
        DeadReason::Exhausted if is_touched && life.spec.kind == Kind::Forwarded => {
            model.excuses(AttemptSpentInPlace, true)
        }
        DeadReason::WorkerLost if is_touched => true,
        _ => model.excuses(
            AttemptSpentOnSqs,
            !can.release_without_attempt || (!can.lost_deliveries && is_touched),
        ),
    };
    if !has_reason && !model.excuses_copy(life) {
        found.add(
            "dead without reason",
            format!(
                "{key:?} is dead as `{reason}` after {} runs",
                life.runs().count()
            ),
        );
    }
    if life
        .letter
        .as_ref()
        .is_some_and(|(_, letter)| letter.error.is_empty())
    {
        found.add(
            "error lost",
            format!("the dead letter of {key:?} has no error"),
        );
    }
}

/// Checks that the calls of a handler fail only for a reason.
fn check_errors(model: &Model<'_>, life: &Life<'_>, found: &mut Found) {
    let refuses_added = life
        .spec
        .adds
        .iter()
        .any(|job| model.may_refuse(&job.spec, false, true));
    if refuses_added
        || life
            .spec
            .creates
            .as_ref()
            .is_some_and(|batch| model.may_refuse_batch(&batch.spec))
    {
        return;
    }
    let is_batch_over = life.is_requeued
        && life.batch.is_some_and(|batch| {
            let batch = &model.batches[&batch];
            life.offered.0 > batch.offered + batch.spec.keep.map_or(KEPT, |keep| keep.0)
        });
    for run in life.runs() {
        if let Some(Ending::Failed(kind @ (JobErrorKind::Retry | JobErrorKind::Permanent), error)) =
            &run.ending
            && !error.contains(SCRIPTED)
            && !(life.spec.timeout.is_some() && error.contains("timed out"))
            && !model.excuses(
                RetriedAfterKeep,
                (life.is_requeued && error.contains("no longer kept"))
                    || (is_batch_over && error.contains("until it has ended")),
            )
            && !model.excuses(
                CallHit,
                *kind == JobErrorKind::Retry && model.is_disturbed(run.pid, run.period()),
            )
        {
            found.add(
                "handler's call fails",
                format!("{:?} failed at {}: {error}", life.key, at(run.end)),
            );
        }
    }
}

/// Returns whether a job is dead because its deadline has passed between two runs with steps.
fn has_expired_half_done(life: &Life<'_>) -> bool {
    let (Some(time), Some((seen, letter))) = (life.spec.expires, &life.letter) else {
        return false;
    };
    let has_steps = life.spec.steps > 0 || life.spec.journal.is_some();
    let has_run = life.is_requeued || life.runs().count() > 0;
    let is_late = life.is_requeued || *seen > life.offered.0 + time.0;
    has_steps && has_run && is_late && letter.error.starts_with("expired")
}
