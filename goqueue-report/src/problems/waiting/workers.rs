//! Explains waiting jobs by their workers: there is none, none has the handler, or all are busy.

use goqueue_core::Result;

use super::{
    super::{Cure, PATIENCE, Problem, Problems, evidence::Evidence, hangs::AWAITS_JOB},
    ready_jobs,
};
use crate::{
    human::run_text,
    json::{QueueLine, millis},
    secrets::hide_text,
    select::quoted,
};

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
         `goqueue reassign {queue} --to-queue QUEUE`; workflows and run-time schedules keep their queue"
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
            "deploy a worker that has this name or alias; if no build will ever have it, run \
             `goqueue cancel --all-queues --name {}`",
            quoted(name)
        ),
        Cure::Workers,
    )
}

pub(super) fn no_reader(name: &str, error: &str) -> Problem {
    Problem::new(
        "no_worker",
        format!("no worker can read some jobs of `{name}`"),
        format!(
            "\"{}\"; they keep their unique and ordering keys, and become dead letters after `worker.unknown_job_timeout`",
            hide_text(error)
        ),
        "deploy a type that reads their payloads, for example with a default for a new field; or cancel them"
            .into(),
        Cure::Workers,
    )
}

/// Reports a queue whose workers have only overdue runs, on a backend that cannot list jobs.
pub(super) async fn all_busy(evidence: &Evidence<'_>, line: &QueueLine) -> Result<Option<Problem>> {
    let queue = &line.queue;
    let workers = evidence.workers_of(queue);

    let runs = evidence.fleet.runs();
    let runs = runs.filter(|run| workers.iter().any(|worker| worker.id == run.worker));
    let youngest = runs.min_by_key(|run| run.idle_for());
    let Some(youngest) = youngest.filter(|run| millis(run.idle_for()) >= PATIENCE) else {
        return Ok(None);
    };
    if workers.iter().any(|worker| worker.has_free_slot()) {
        return Ok(None);
    }

    // The runs may belong to any queue of these workers.
    for served in workers.iter().flat_map(|worker| &worker.queues) {
        let usual = evidence.usual_time(served.as_str(), None).await?;
        if usual.is_some_and(|time| time.saturating_mul(2) >= youngest.idle_for()) {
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
        if youngest.awaits_job {
            AWAITS_JOB.into()
        } else {
            "fix the cause, and restart the workers; in any case, give the types of their jobs a `timeout`".into()
        },
        Cure::Workers,
    );
    Ok(Some(problem.in_queue(queue)))
}
