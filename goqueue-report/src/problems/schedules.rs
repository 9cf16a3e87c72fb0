//! Finds the schedules that stand still: no worker fires them, or their last job does not end.

use std::{collections::BTreeSet, time::Duration};

use goqueue_core::{
    Result,
    backlog::Reason,
    schedule::{HeldUp, ScheduleInfo},
    select::State,
};

use super::{
    Cure, MINUTE, PATIENCE, Problem, Problems,
    evidence::Evidence,
    hangs::{self, Hangs},
};
use crate::{
    causes::SeenJob,
    human::{age, counted},
    json::millis,
    select::quoted,
};

pub(super) async fn find(evidence: &Evidence<'_>, hangs: &mut Hangs, found: &mut Problems) {
    let late = evidence.queue.late_schedules().await;
    let Some(mut late) = found.unless_failed("read the schedules", late) else {
        return;
    };
    if late.is_partial {
        let spot = "there are too many schedules to check all of them";
        found.blind_spots.push(spot.into());
    }

    late.overdue.retain(|(_, due_for)| *due_for >= PATIENCE);
    let overdue = BTreeSet::from_iter(late.overdue.iter().map(|(one, _)| one.name.clone()));

    let removed = late
        .overdue
        .extract_if(.., |(one, _)| is_removed(evidence, one));
    found
        .leftovers
        .extend(removed.map(|(one, _)| removed_from_code(&one)));
    add_overdue(evidence, &late.overdue, found);

    for held in late
        .held_up
        .iter()
        .filter(|held| !overdue.contains(&held.schedule))
    {
        let checked = check(evidence, held, hangs, found).await;
        found.unless_failed(&format!("check the schedule `{}`", held.schedule), checked);
    }
}

/// Returns whether a deploy has removed a schedule from the code: its queue has new workers, and
/// none declares it. Without new workers, the one process that declares it may have died.
fn is_removed(evidence: &Evidence<'_>, schedule: &ScheduleInfo) -> bool {
    /// How long the old workers of a rolling deploy may still fire it.
    const OVERLAP: u64 = 15 * MINUTE;

    let fleet = &evidence.fleet;
    let workers = match &schedule.last_job {
        Some((queue, _)) => evidence.workers_of(queue.as_str()),
        None => fleet.workers.iter().collect(),
    };
    let last_fired = schedule.last_run.map(|at| at.saturating_sub(OVERLAP));
    let last_alive = last_fired.max(fleet.lost_with_schedule(&schedule.name));

    let has_new_worker = workers.iter().any(|one| Some(one.started_at) >= last_alive);
    has_new_worker && schedule.job.is_none() && !fleet.may_declare(&schedule.name)
}

fn removed_from_code(schedule: &ScheduleInfo) -> Problem {
    Problem::new(
        "schedules",
        format!("schedule `{}` no longer runs", schedule.name),
        "no running worker declares it".into(),
        format!(
            "if you have removed it from the code, run `goqueue schedule delete {}`",
            quoted(&schedule.name)
        ),
        Cure::Schedules,
    )
}

/// Adds one problem for all schedules that no worker fires.
fn add_overdue(evidence: &Evidence<'_>, all: &[(ScheduleInfo, u64)], found: &mut Problems) {
    let title = |(schedule, due_for): &(ScheduleInfo, u64)| {
        let due_for = age(Duration::from_millis(*due_for));
        format!("schedule `{}` is overdue by {due_for}", schedule.name)
    };
    let Some((first, others)) = all.split_first() else {
        return;
    };

    let has_workers = !evidence.fleet.workers.is_empty();
    let mut problems = found.problems.iter_mut();
    let explains_absence = |one: &&mut Problem| one.kind == "no_worker" || one.ends_workers;
    if !has_workers && let Some(absent) = problems.find(explains_absence) {
        all.iter().for_each(|one| absent.add_also(title(one)));
        return;
    }

    let schedule = &first.0;
    let start = "start a worker for it";
    let (cause, fix) = if !has_workers {
        ("no worker is running", start)
    } else if schedule.job.is_none() && !evidence.fleet.may_declare(&schedule.name) {
        ("no running worker declares it", start)
    } else {
        (
            "the workers do not fire it",
            "fix the cause, which the logs of the workers have",
        )
    };
    let fix = format!(
        "{fix}; if it is no longer wanted, run `goqueue schedule delete {}`",
        quoted(&schedule.name)
    );

    let mut problem = Problem::new(
        "schedules",
        title(first),
        cause.into(),
        fix,
        Cure::Schedules,
    );
    others.iter().for_each(|one| problem.add_also(title(one)));
    found.problems.push(problem);
}

async fn check(
    evidence: &Evidence<'_>,
    held: &HeldUp,
    hangs: &mut Hangs,
    found: &mut Problems,
) -> Result<()> {
    let queue = held.queue.as_str();
    if !evidence.active().iter().any(|line| line.queue == queue) {
        return Ok(());
    }

    let job = SeenJob::new(&held.queue, &held.job, &evidence.fleet);
    let title = format!("schedule `{}` is held up", held.schedule);

    let is_ready = job.state == State::Ready;
    let is_cause = |one: &&mut Problem| {
        let stops_queue = matches!(one.kind, "no_worker" | "stalled") && one.concerns(queue);
        one.explains(queue, &job.name) || (is_ready && stops_queue)
    };
    if let Some(cause) = found.problems.iter_mut().find(is_cause) {
        cause.add_also(title);
        return Ok(());
    }
    if is_ready && hangs.stop(queue) {
        return Ok(());
    }

    let runs = hangs::overdue(evidence, vec![&job]).await?;
    if !runs.is_empty() {
        hangs.add("schedules", queue, title, runs);
    } else if let Some(cause) = why_unfinished(evidence, held, &job).await? {
        let id = job.id;
        let fix = match job.state {
            State::Retrying => format!("fix the cause, then run `goqueue run-now {queue} {id}`"),
            State::Ready => "add workers or slots".into(),
            _ => "fix the cause".into(),
        };
        let fix = format!("{fix}; `goqueue show {queue} {id}` says more");
        let mut problem = Problem::new("schedules", title, cause, fix, Cure::Job(id));
        problem.names.push(job.name);
        found.problems.push(problem.in_queue(queue));
    }

    Ok(())
}

/// Says why the last job of a schedule has not ended. Returns `None` if the job waits on purpose,
/// or has not waited long.
async fn why_unfinished(
    evidence: &Evidence<'_>,
    held: &HeldUp,
    job: &SeenJob,
) -> Result<Option<String>> {
    let id = job.id;
    let attempts = counted(job.attempts.into(), "attempt");
    let is_late = held.late_by >= PATIENCE;
    let has_advanced = job
        .run
        .as_ref()
        .is_some_and(|run| run.idle_for_ms.is_some());
    let advances = has_advanced && !hangs::is_idle(job);

    Ok(match job.state {
        State::Retrying if held.late_by + millis(job.due_in) >= PATIENCE => Some(format!(
            "its job {id} has failed after {attempts}, and is retried in {}",
            age(job.due_in)
        )),
        // A second run may just be long.
        State::Running if is_late && job.error.is_some() && job.attempts > 2 && !advances => {
            Some(format!("its job {id} has not succeeded in {attempts}"))
        }
        State::Ready if is_late => {
            let reasons = evidence.queue.why_waiting(job.queue.as_str(), id).await?;
            let reasons = reasons.unwrap_or_default();
            let lacks_worker = |reason: &Reason| {
                matches!(
                    reason,
                    Reason::NoWorker | Reason::WorkersBusy | Reason::Turn
                )
            };
            (!reasons.is_empty() && reasons.iter().all(lacks_worker))
                .then(|| format!("its job {id} still waits for a worker"))
        }
        _ => None,
    })
}
