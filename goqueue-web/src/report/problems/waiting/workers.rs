//! Explains waiting jobs by their workers: there is none, none has the handler, or they get lost.

use goqueue_core::{Result, state::WorkerInfo};

use super::{
    super::{
        Cure, PATIENCE, Problem, Problems, REPORT_DELAY,
        evidence::{Evidence, has_waited},
        hangs::is_long,
    },
    ready_jobs,
};
use crate::{
    causes::SeenJob,
    report::{
        human::{counted, run_text},
        json::{QueueLine, millis},
    },
    select::quoted,
};

/// The loss of one worker is ordinary.
const LOSSES: u32 = 2;
/// A worker that has not reported for this many milliseconds has probably been killed.
const SILENCE: u64 = REPORT_DELAY + 5_000;

/// Reports a queue without a worker. If there is no worker at all, all queues share one problem.
pub(super) fn add_absent(evidence: &Evidence<'_>, line: &QueueLine, found: &mut Problems) {
    let queue = &line.queue;
    let title = format!("no worker serves queue `{queue}`");
    let mut problems = found.problems.iter_mut();
    if evidence.fleet.workers.is_empty()
        && let Some(first) = problems.find(|one| one.kind == "no_worker")
    {
        first.add_queue(queue);
        first.add_also(title);
        first.fix = "start the workers; if they have crashed, their logs say why".into();
        return;
    }

    let fix = format!(
        "start a worker that has it in `worker.queues`, or move the jobs with \
         `goqueue reassign {queue} --to-queue QUEUE`"
    );
    let problem = Problem::new("no_worker", title, ready_jobs(line), fix, Cure::Workers);
    found.problems.push(problem.in_queue(queue));
}

pub(super) fn no_handler(name: &str) -> Problem {
    Problem::new(
        "no_worker",
        format!("no worker has a handler for `{name}`"),
        "its jobs are put off, and become dead letters after `worker.unknown_job_timeout`".into(),
        format!(
            "deploy a worker with that handler; if the name is wrong, run \
             `goqueue cancel --all-queues --name {}`",
            quoted(name)
        ),
        Cure::Workers,
    )
}

/// Returns whether several deliveries of a job have ended without a result.
fn is_lost(evidence: &Evidence<'_>, job: &SeenJob) -> bool {
    let has_had_time = job.enqueued_at.saturating_add(PATIENCE) <= evidence.now();
    job.error.is_none() && job.earlier_attempts() >= LOSSES && has_had_time
}

fn has_free_slot(worker: &WorkerInfo) -> bool {
    worker.jobs_with_and_without_slot().0 < worker.concurrency
}

/// Reports a queue whose jobs lose their workers. Such runs leave no trace in the history.
pub(super) async fn lost(evidence: &Evidence<'_>, line: &QueueLine) -> Result<Option<Problem>> {
    let queue = &line.queue;
    let workers = evidence.workers_of(queue);
    let mut jobs = Vec::new();

    // A worker is closed for a part of such a job's run, and those of 0.1.6 for all of it. So other
    // jobs may wait beside free slots while a few succeed.
    let can_start = evidence.backlog(line).is_some_and(|own| own.startable > 0);
    if can_start && has_waited(line) && workers.iter().any(|worker| has_free_slot(worker)) {
        let running = &evidence.running(line).await?.jobs;
        if running.iter().all(|job| is_lost(evidence, job)) {
            jobs.extend(running);
        }
    }

    // A job that has failed and then snoozed looks the same, but its workers last.
    let is_down =
        !evidence.has_progress(queue) && !workers.iter().any(|one| is_steady(evidence, one));
    if jobs.is_empty() && is_down {
        let running = evidence.running(line).await?.jobs.iter();
        jobs.extend(running.filter(|job| is_lost(evidence, job) && !is_long(job)));
    }
    if jobs.is_empty() && is_down && !workers.is_empty() {
        let ready = evidence.ready(line).await?.jobs.iter();
        jobs.extend(ready.filter(|job| is_lost(evidence, job)));
    }

    let mut cause = match jobs.first() {
        Some(first) => format!(
            "{} lost {LOSSES} or more workers, such as {} {}",
            counted(jobs.len() as u64, "job"),
            first.name,
            first.id
        ),
        // Behind a backlog, no job comes back a second time.
        None if is_down && keep_dying(evidence, line, &workers).await? => {
            "no run succeeds, a worker has vanished, and all others are new".into()
        }
        None => return Ok(None),
    };
    if has_waited(line) {
        cause += &format!("; {}", ready_jobs(line));
    }

    let mut problem = Problem::new(
        "stalled",
        format!("workers get lost while they run jobs of queue `{queue}`"),
        cause,
        format!(
            "find out why they crash, for example for lack of memory; \
             `goqueue peek {queue} --state running` lists their jobs"
        ),
        Cure::Workers,
    );
    problem.names = jobs.iter().map(|job| job.name.clone()).collect();
    Ok(Some(problem.in_queue(queue)))
}

fn is_steady(evidence: &Evidence<'_>, worker: &WorkerInfo) -> bool {
    let is_silent = worker.reported_at + SILENCE < evidence.now();
    worker.started_at + PATIENCE <= worker.reported_at && !is_silent
}

/// Returns whether a worker has died young, and its successors have not lasted longer yet.
async fn keep_dying(
    evidence: &Evidence<'_>,
    line: &QueueLine,
    workers: &[&WorkerInfo],
) -> Result<bool> {
    let is_young = |worker: &&WorkerInfo| worker.started_at + PATIENCE > worker.reported_at;
    if workers.is_empty() || !workers.iter().all(is_young) {
        return Ok(false);
    }

    // A killed worker leaves its last report behind, and counts as running for another minute.
    let serves = |one: &&WorkerInfo| one.queues.iter().any(|own| own.as_str() == line.queue);
    let lost = evidence.fleet.lost.iter().filter(serves).filter(is_young);
    let is_replaced = |old: &WorkerInfo| {
        let is_recent = old.reported_at + 2 * PATIENCE > evidence.now();
        is_recent && workers.iter().any(|new| new.started_at > old.reported_at)
    };
    let has_died = lost.chain(workers.iter().copied()).any(is_replaced);
    if !has_died || !evidence.has_overdue_jobs(line).await? {
        return Ok(false);
    }

    // Long runs need not have ended yet.
    let usual = evidence.usual_time(&line.queue, None).await?;
    Ok(usual.is_none_or(|time| millis(time) < PATIENCE))
}

/// Reports a queue whose workers have only overdue runs, on a backend that cannot list jobs.
pub(super) async fn all_busy(evidence: &Evidence<'_>, line: &QueueLine) -> Result<Option<Problem>> {
    let queue = &line.queue;
    let workers = evidence.workers_of(queue);
    let runs = evidence.fleet.runs();
    let runs = runs.filter(|run| workers.iter().any(|worker| worker.id == run.worker));
    let youngest = runs.min_by_key(|run| run.running_for_ms);
    let Some(youngest) = youngest.filter(|run| run.running_for_ms >= PATIENCE) else {
        return Ok(None);
    };
    if workers.iter().any(|worker| has_free_slot(worker)) {
        return Ok(None);
    }

    // The runs may belong to any queue of these workers.
    for served in workers.iter().flat_map(|worker| &worker.queues) {
        let usual = evidence.usual_time(served.as_str(), None).await?;
        if usual.is_some_and(|time| time.saturating_mul(2) >= youngest.running_for()) {
            return Ok(None);
        }
    }

    let problem = Problem::new(
        "stalled",
        format!("jobs of queue `{queue}` wait for runs that do not end"),
        format!(
            "{}; even the newest run has been running {}",
            ready_jobs(line),
            run_text(youngest)
        ),
        "restart the workers, and give the types of their jobs a `timeout`".into(),
        Cure::Workers,
    );
    Ok(Some(problem.in_queue(queue)))
}
