//! Nothing runs twice without a fault, early, or after its cancellation.

use std::{collections::BTreeMap, time::Duration};

use goqueue::{JobErrorKind, JobOutcome};

use super::{
    Found, at,
    dooms::Doom,
    exceptions::Exception::*,
    fates::{KEPT, TICK},
    model::{Life, Model, Pass, Place},
};
use crate::{
    history::{Call, Ending, Event, Key, Time, Told},
    program::{Overlap, SCHEDULED},
};

pub(super) fn check(model: &Model<'_>, found: &mut Found) {
    for life in &model.lives {
        // Two workers may take the result of a forwarded job at once. `forwarded.rs` checks that
        // its request is not repeated.
        if !life.spec.is_forwarded() {
            check_repeats(model, life, found);
        }
        check_times(model, life, found);
        check_dependencies(model, life, found);
    }
    check_refused_cancels(model, found);
    check_steps(model, found);
    check_schedule(model, found);
}

fn is_final(run: &Pass) -> bool {
    match run.outcome() {
        Some(JobOutcome::LeaseLost) | None => matches!(
            run.ending,
            Some(
                Ending::Succeeded
                    | Ending::Failed(JobErrorKind::Discard | JobErrorKind::Permanent, _)
            )
        ),
        Some(outcome) => outcome.is_final() || run.has_succeeded(),
    }
}

fn check_repeats(model: &Model<'_>, life: &Life<'_>, found: &mut Found) {
    for (first, next) in life.runs().zip(life.runs().skip(1)) {
        let is_settled = first.outcome().is_some_and(|outcome| outcome.is_final());
        let (between, is_same) = ((first.start, next.start), first.id == next.id);
        let is_lost = || {
            let is_hit = (!is_settled && model.is_disturbed(first.pid, between))
                || model.is_disturbed(next.pid, between);
            is_hit && !model.has_stored_success(life, first, next)
        };
        // A worker that was late may have lost its lease before it started.
        let was_late =
            || first.outcome() == Some(JobOutcome::LeaseLost) && !model.is_calm(first.period());
        if (next.start < first.end || is_final(first))
            && !model.excuses(DeliveredAgain, is_same && is_lost())
            && !model.excuses(RunsWithoutLease, is_same && was_late())
            && !model.excuses_copy(life)
        {
            let (key, times) = (life.key, [first.start, next.start].map(at));
            found.add(
                "runs twice",
                format!("{key:?} started at {} and again at {}", times[0], times[1]),
            );
        }
    }
}

fn check_times(model: &Model<'_>, life: &Life<'_>, found: &mut Found) {
    let (key, dooms, mut is_unsure) = (life.key, model.dooms(life), false);
    let mut due = life.offered.0 + life.delay();
    if life.place == Place::Scheduled && !life.is_requeued {
        due = Duration::from_millis(key.round);
    }
    let mut expires = life
        .spec
        .expires
        .map(|time| model.first(key).unwrap_or(life).offered.1 + life.spec.delay.0 + time.0);
    // The clocks of a real server and of this process advance a little differently.
    let tick = model.by_clock([TICK, TICK * 25]);
    for run in life.runs() {
        let is_stale = model.is_disturbed(run.pid, (run.start, run.start));
        if run.start + tick < due
            && !model.may_run_now(life)
            && !model.may_be_hurried(life, run.start)
            && !is_retried_by_schedule(model, life, run)
            && !model.excuses(DelayUnconfirmed, is_unsure)
            && !model.excuses(RunsWithoutLease, is_stale)
            && !model.excuses_copy(life)
        {
            found.add(
                "starts early",
                format!(
                    "{key:?} started at {}, and was due at {}",
                    at(run.start),
                    at(due)
                ),
            );
        }
        let is_broken = |doom: &&Doom| {
            run.start > doom.at
                && !model.excuses(StopUnnoticed, is_stale)
                && !model.excuses_any(doom.unless)
        };
        if let Some(&Doom { at: doom, why, .. }) = dooms.iter().find(is_broken) {
            let text = format!(
                "{key:?} started at {}, although {why} by {}",
                at(run.start),
                at(doom)
            );
            found.add("starts after cancel", text);
        }
        if expires.is_some_and(|expires| {
            run.start > expires + model.by_clock([TICK + model.layer_wait(), model.notice()])
        }) {
            found.add(
                "starts after expiry",
                format!("{key:?} started at {}", at(run.start)),
            );
        }
        // A job that has begun a wait or has started afresh goes on.
        let restarts = (life.spec.journal).is_some_and(|journal| journal.restarts > 0);
        if !life.spec.waits.is_empty() || restarts {
            expires = None;
        }
        // After a lost reply, the report may be of a settlement that came too late.
        is_unsure = model.is_disturbed(run.pid, (run.start, run.over()));
        due = match run.outcome() {
            _ if life.may_be_woken() => Time::ZERO,
            Some(JobOutcome::Retried(delay) | JobOutcome::Snoozed(delay)) => run.end + delay,
            _ => Time::ZERO,
        };
    }
}

/// Returns whether this run is a retry at or after the next time of the job's schedule. A schedule whose
/// runs take turns does not wait any longer for it.
fn is_retried_by_schedule(model: &Model<'_>, life: &Life<'_>, run: &Pass) -> bool {
    let Some(schedule) = model.setup.schedule() else {
        return false;
    };

    let next_time = Duration::from_millis(life.key.round) + schedule.every.0;
    let before = life.runs().rfind(|other| other.start < run.start);
    life.place == Place::Scheduled
        && schedule.overlap != Overlap::Allow
        && run.start + TICK >= next_time
        && before.is_some_and(|before| matches!(before.outcome(), Some(JobOutcome::Retried(_))))
}

fn check_dependencies(model: &Model<'_>, life: &Life<'_>, found: &mut Found) {
    let (Some(batch), Some(run), false) = (life.batch, life.runs().next(), life.is_requeued) else {
        return;
    };
    let key_of = |label: &u32| model.first(batch.with(*label)).map(|life| life.key);
    let members = model.batches[&batch]
        .spec
        .jobs
        .iter()
        .map(|job| batch.with(job.label));
    let may_be_duplicate = |key: &Key| {
        model
            .first(*key)
            .is_some_and(|one| one.spec.unique.is_some() && one.place == Place::Member)
    };
    let (succeeded, ended): (Vec<_>, Vec<_>) = match life.place {
        Place::Node => (
            life.spec.after.iter().filter_map(key_of).collect(),
            life.spec.after_end.iter().filter_map(key_of).collect(),
        ),
        Place::OnSuccess => (
            members.filter(|key| !may_be_duplicate(key)).collect(),
            Vec::new(),
        ),
        Place::OnEnd => (Vec::new(), members.collect()),
        _ => return,
    };
    let delay = if model.may_run_now(life) {
        Duration::ZERO
    } else {
        life.delay()
    };
    for other in succeeded {
        if model
            .may_have_succeeded(other)
            .is_none_or(|end| end + delay > run.start + model.by_clock([TICK, TICK * 25]))
        {
            let text = format!(
                "{:?} started at {}, too soon after the success of {other:?} or without it",
                life.key,
                at(run.start)
            );
            found.add("starts before dependency", text);
        }
    }
    // An expired batch does not wait, and jobs that were skipped run after a dead letter is
    // requeued.
    if model.may_have_expired(batch, run.start)
        || model.members(batch).any(|member| member.is_requeued)
    {
        return;
    }
    let began = model.batches[&batch].offered;
    let may_be_blocked = run.start > began + KEPT
        && !model.can_remove(began)
        && model
            .members(batch)
            .any(|member| member.spec.order.is_some());
    let is_revived = || {
        model
            .members(batch)
            .any(|member| model.may_be_revived(member))
    };
    let ended = ended.into_iter().filter_map(|key| model.first(key));
    for other in ended.filter(|other| !model.may_be_removed_by_rule(other)) {
        let is_late = |late: &&Pass| {
            late.start > run.start
                && !model.excuses(
                    RunsWithoutLease,
                    model.is_disturbed(late.pid, late.period()),
                )
                && !model.excuses(ExpiresBlockedOnSqs, may_be_blocked)
                && !model.excuses(DeadRunsAgain, is_revived())
                && !model.excuses_any(model.unseen_removal(other))
                && !model.excuses_copy(other)
        };
        if let Some(late) = other.runs().find(is_late) {
            let text = format!(
                "{:?} started at {}, and {:?} at {}",
                life.key,
                at(run.start),
                other.key,
                at(late.start)
            );
            found.add("starts before dependency", text);
        }
    }
}

/// Checks that no member starts after `cancel` has said that there is nothing to cancel.
fn check_refused_cancels(model: &Model<'_>, found: &mut Found) {
    for op in model.ops.iter().filter(|op| !op.may_have_effect()) {
        let Call::CancelBatch(batch) = op.call else {
            continue;
        };
        // With a key or a schedule, the id that the operator knows may belong to a call that was
        // not needed.
        let is_only_id = !model.batches[&batch].spec.has_key && batch.label != SCHEDULED;
        if model.members(batch).any(|one| one.is_requeued) {
            continue;
        }
        let is_hit = |run: &Pass| {
            let period = (Time::ZERO, run.start);
            model
                .members(batch)
                .any(|one| model.is_touched(one, period))
                || model.has_hit_caller(&model.batches[&batch].creators, period)
        };
        let is_late = |run: &&Pass| {
            run.start > op.to + model.notice()
                && !model.excuses(IdOfLostCall, !is_only_id)
                && !model.excuses(DeliveredAgain, is_hit(run))
        };
        let members = model
            .members(batch)
            .filter(|member| !model.may_be_removed(member));
        if let Some(run) = members.flat_map(Life::runs).find(is_late) {
            let text = format!(
                "a job of {batch:?} started at {}, although `cancel` had found nothing at {}",
                at(run.start),
                at(op.to)
            );
            found.add("starts after cancel", text);
        }
    }
}

/// Checks that a step whose value was returned does not run again, until its job has ended.
fn check_steps(model: &Model<'_>, found: &mut Found) {
    let mut returned = BTreeMap::new();
    for line in &model.history.lines {
        match line.event {
            Event::StepReturned { id, step } => drop(returned.entry((id, step)).or_insert(line.at)),
            Event::StepRan { id, step } => {
                let (Some(&before), Some(life)) =
                    (returned.get(&(id, step)), model.life_at(id, line.at))
                else {
                    continue;
                };
                let runs = model.lives_of(life.key).flat_map(|life| &life.passes);
                let may_have_ended = runs.filter(|run| run.start < line.at).any(|run| {
                    run.has_succeeded()
                        || matches!(run.ending, Some(Ending::Failed(JobErrorKind::Discard, _)))
                });
                let is_removed = model
                    .lives_of(life.key)
                    .any(|life| model.may_be_removed(life))
                    && (model.is_touched(life, (before, line.at))
                        || model.is_disturbed(line.pid, (before, line.at)));
                let is_stale = model.is_disturbed(line.pid, (before, before))
                    && line.at < before + crate::world::RECOVERY;
                // SQS would not have kept a job that has been due for two weeks.
                let due = life
                    .passes
                    .iter()
                    .filter(|pass| pass.end < line.at)
                    .map(|pass| life.due_after(pass))
                    .max();
                let is_overdue = !model.can_remove(due.unwrap_or(before))
                    && line.at > due.unwrap_or(before) + Duration::from_secs(14 * 24 * 3_600);
                if !model.excuses(StepsDeletedAtEnd, may_have_ended || is_removed)
                    && !model.excuses(OverdueOnSqs, is_overdue)
                    && !model.excuses(RunsWithoutLease, is_stale)
                    && !model.excuses_copy(life)
                {
                    let text = format!(
                        "step {step} of {:?} returned at {} and ran again at {}",
                        life.key,
                        at(before),
                        at(line.at)
                    );
                    found.add("step repeats", text);
                }
            }
            _ => {}
        }
    }
}

fn check_schedule(model: &Model<'_>, found: &mut Found) {
    let Some(schedule) = model.setup.schedule() else {
        return;
    };
    // The first and the last start of each time's jobs, without callbacks.
    let mut rounds = BTreeMap::<u64, (Time, Time)>::new();
    let is_scheduled = |life: &&Life<'_>| {
        life.place == Place::Scheduled || life.batch.is_some_and(|batch| batch.label == SCHEDULED)
    };
    let lives = model.lives.iter().filter(is_scheduled);
    let has_retries = lives.clone().any(|life| life.is_requeued);
    for life in lives
        .clone()
        .filter(|life| !life.is_callback() && !has_retries && !model.may_be_removed(life))
    {
        for run in life.runs() {
            let period = rounds.entry(life.key.round).or_insert(run.period());
            *period = (period.0.min(run.start), period.1.max(run.end));
        }
    }
    for ((round, earlier), (_, later)) in rounds.iter().zip(rounds.iter().skip(1)) {
        // Where jobs cannot be looked up, a schedule waits for a day.
        let is_forgotten = !model.can_remove(later.0)
            && later.0 >= Duration::from_millis(*round) + Duration::from_secs(24 * 3_600);
        if schedule.overlap == Overlap::Skip
            && later.0 < earlier.1
            && !model.excuses(OverlapOnSqs, is_forgotten)
            && !model.excuses(
                OverlapAfterFault,
                !model.is_calm((Duration::from_millis(*round), earlier.1)),
            )
        {
            let text = format!(
                "the next time started at {}, while that of {round} ms ran until {}",
                at(later.0),
                at(earlier.1)
            );
            found.add("schedule overlaps", text);
        }
    }
    let times: Vec<_> = lives
        .filter(|life| life.place == Place::Scheduled && !life.is_requeued)
        .collect();
    for pair in times
        .windows(2)
        .filter(|_| schedule.catches_up && schedule.overlap != Overlap::Skip)
    {
        let between = Duration::from_millis(pair[1].key.round.saturating_sub(pair[0].key.round));
        let is_refused = matches!(pair[0].pushes.first(), Some((_, Told::Refused(_))));
        if between > schedule.every.0 + TICK
            && !is_refused
            && !model.excuses(
                ScheduleMoved,
                model.has_moved((pair[0].offered.0, pair[1].offered.0)),
            )
        {
            found.add(
                "schedule skips",
                format!("no job between {:?} and {:?}", pair[0].key, pair[1].key),
            );
        }
    }
}
