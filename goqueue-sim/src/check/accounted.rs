//! Each accepted job ends in a way that its owner can see, and for a reason of its own.

use goqueue::{JobErrorKind, JobOutcome, dead_letter::DeadReason, driver::UniqueCapability};

use super::{
    Found, at,
    fates::{BATCH_NOTICE, KEPT},
    model::{Life, Model, Pass, Place},
};
use crate::{
    history::{Call, Ending, Key, Pid, Reply, Time, Told},
    program::{BatchSpec, JobSpec, Kind},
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
            Some((time, Told::Failed(error))) if model.is_calm((batch.offered, *time)) => {
                found.add(
                    "call fails",
                    format!("batch {key:?} failed without a fault: {error}"),
                );
            }
            _ => {}
        }
    }
    for op in &model.ops {
        if let Some(Reply::Failed(error)) = &op.reply
            && model.is_calm((op.from, op.to))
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
        if self.has_expired(batch) && life.place != Place::Member && life.place != Place::OnEnd {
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

    /// Returns why it is wrong that a job was dropped as a duplicate.
    fn is_false_duplicate(&self, life: &Life<'_>) -> Option<String> {
        let (time, holder) = life.duplicate()?;
        // The creator was stopped before it could push the job again, and was not told of a success.
        if life.place == Place::Member && self.accepted(life.batch?).is_none() {
            return None;
        }
        // The member that added this job was not told of a success, so it will add the job again.
        if matches!(life.place, Place::Added(_))
            && matches!(life.told, None | Some((_, Told::Failed(_))))
        {
            return None;
        }
        // A later member has taken the place of the holder, and has done the work.
        let takes_over = |other: &Life<'_>| {
            let has_met =
                |(at, told): &(Time, Told)| *at >= time && *told == Told::Duplicate(holder);
            other.pushes.iter().any(has_met) && other.runs().next().is_some()
        };
        let holder = self
            .life_at(holder, time)
            .filter(|holder| holder.key != life.key)?;
        // A requeued job takes over the hold that another one has left.
        let inherits = holder.is_requeued
            && self
                .rivals(holder)
                .any(|other| other.spec.unique_for.is_some());
        if holder.spec.unique_for.is_some() || inherits {
            return None;
        }
        let asked = if life.place == Place::Alone {
            life.offered.0
        } else {
            time.saturating_sub(self.notice())
        };
        // Only a new member takes the key at once; otherwise it is free when the cancellation is done.
        let since = if life.batch.is_some() {
            life.offered.0
        } else {
            asked.saturating_sub(BATCH_NOTICE)
        };
        let has_failed = |batch: Key| matches!(&self.batches[&batch].told, Some((at, Told::Failed(_))) if *at < since);
        // Workers finish a cancellation that has failed, so their faults delay it.
        let is_delayed = |pid: &Pid| life.batch.is_none() && self.is_disturbed(*pid, (since, time));
        let is_abandoned = holder.batch != life.batch
            && holder.batch.is_some_and(has_failed)
            && !self.workers.keys().any(is_delayed)
            && !self.rivals(life).any(takes_over);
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
        let why = if self
            .gone(holder)
            .is_some_and(|gone| gone < asked && self.is_calm((gone, time)))
        {
            "which was gone"
        } else if is_abandoned
            && holder.passes.iter().all(|pass| pass.ending.is_none())
            && !holder.is_dead()
            && self.removals(holder).next().is_none()
            && holder.spec.expires.is_none()
        {
            "which never ran, since the creation of its batch had failed"
        } else if waits_for_it
            && self.removals(holder).next().is_none()
            && holder.until == Time::MAX
            && !holder.is_requeued
        {
            "whose end it had waited for"
        } else {
            return None;
        };
        Some(format!(
            "{:?} was dropped at {} as a duplicate of {:?}, {why}",
            life.key,
            at(time),
            holder.key
        ))
    }
}

fn check_end(model: &Model<'_>, life: &Life<'_>, found: &mut Found) {
    let is_last = |run: &Pass| match (&run.ending, run.outcome()) {
        // Also if it was released, since its end may have been recorded although the call has failed.
        (Some(Ending::Succeeded | Ending::Failed(JobErrorKind::Discard, _)), _)
            if model.is_disturbed(run.pid, (run.start, run.over())) =>
        {
            true
        }
        (_, Some(outcome)) if outcome != JobOutcome::LeaseLost => {
            outcome.is_final() && outcome != JobOutcome::Cancelled
        }
        (Some(Ending::Failed(kind, _)), _) => *kind == JobErrorKind::Discard,
        (ending, _) => *ending == Some(Ending::Succeeded),
    };
    // Its worker may have been killed before the report, and the dead letter may have passed its retention unseen.
    if life.runs().any(is_last) || life.is_dead() {
        return;
    }
    // A job with a stored outcome does not run again, and a copy of a dead letter may have stored one.
    let mut all_runs = model.lives_of(life.key).flat_map(Life::runs);
    if life.is_requeued && all_runs.any(Pass::has_succeeded) {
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
    if model.is_owed(life)
        && !is_duplicate
        && !model.may_be_removed(life)
        && !model.may_be_silent_duplicate(life)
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
    // A batch with a key stays incomplete after an error, and `on_end` reports that at its deadline.
    let is_kept = life.place == Place::OnEnd
        && life
            .batch
            .is_some_and(|batch| model.batches[&batch].spec.has_key);
    let is_only_call = life.offered.0 == life.offered.1 && !is_kept;
    // A driver may repeat a push whose reply was lost, and find the job itself.
    let is_own_duplicate = |told: &Told| matches!(told, Told::Duplicate(holder) if model.keys.get(holder) == Some(&key));
    match told {
        Some((_, told @ (Told::RolledBack | Told::Refused(_) | Told::Duplicate(_))))
            if has_run && is_only_call && !is_own_duplicate(told) =>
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
                && model.is_calm((life.offered.0, *time)) =>
        {
            found.add(
                "call fails",
                format!("{key:?} failed without a fault: {error}"),
            );
        }
        _ => {}
    }
}

fn check_attempts(model: &Model<'_>, life: &Life<'_>, found: &mut Found) {
    let (key, can, retries) = (life.key, &model.history.can, life.spec.retries as usize);
    let retried = life
        .passes
        .iter()
        .filter(|pass| matches!(pass.outcome(), Some(JobOutcome::Retried(_))));
    if retried.count() > retries && !model.may_have_copies(life) {
        found.add(
            "too many attempts",
            format!("{key:?} was retried more than {retries} times"),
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
    let is_calm = model.is_calm((life.offered.0, life.until.min(model.end)));
    let cancels_its_batch =
        |call: &Call| matches!(call, Call::CancelBatch(batch) if life.batch == Some(*batch));
    let has_reason = match reason {
        // The letter of an earlier life, whose requeueing has failed.
        _ if life.is_requeued && !matches!(life.told, Some((_, Told::Stored))) => true,
        DeadReason::UnknownJob => life.spec.kind == Kind::Unknown,
        // A requeued letter of a cancelled batch becomes a letter again. So does a job whose death was only recorded in its batch.
        DeadReason::Permanent
            if (life.is_requeued || (!is_calm && life.runs().count() > 0))
                && model.ops.iter().any(|op| cancels_its_batch(&op.call)) =>
        {
            true
        }
        DeadReason::Permanent => life
            .runs()
            .any(|run| matches!(run.ending, Some(Ending::Failed(JobErrorKind::Permanent, _)))),
        _ if !can.release_without_attempt || (!can.lost_deliveries && !is_calm) => true,
        // A delivery that is given back after a fault may count as an attempt.
        DeadReason::Exhausted => life.runs().filter(is_failure).count() > retries,
        DeadReason::WorkerLost => !is_calm,
        _ => false,
    };
    if !has_reason && !model.may_have_copies(life) {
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
            // A dead letter may be retried just when the time to keep its batch is over.
            && !(life.is_requeued && error.contains("no longer kept"))
            && !(is_batch_over && error.contains("until it has ended"))
            && !(life.spec.timeout.is_some() && error.contains("timed out"))
            && (*kind == JobErrorKind::Permanent || !model.is_disturbed(run.pid, run.period()))
        {
            found.add(
                "handler's call fails",
                format!("{:?} failed at {}: {error}", life.key, at(run.end)),
            );
        }
    }
}
