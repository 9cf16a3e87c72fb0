//! `goqueue backlog`

use goqueue::{QueueName, backlog};
use goqueue_report::backlog::{Backlogs, blocked, ready};

use crate::{
    args::group::Backlog,
    backend::{Backend, Guess},
    failure::Result,
    output::{self, human::count, json::QueueLine, table::Table},
};

/// Returns the given queues, or else all. Notes those that were never used.
pub(super) async fn chosen(backend: &Backend, given: &[QueueName]) -> Result<Vec<QueueName>> {
    if given.is_empty() {
        return Ok(backend.inspect()?.queues().await?);
    }

    for name in given {
        backend.note_unknown(name, Guess::Nearest).await;
    }
    Ok(given.to_vec())
}

pub(super) async fn run(backend: &Backend, args: &Backlog) -> Result {
    let names = chosen(backend, &args.queues).await?;
    let all = Backlogs::read(backend.queue(), &names).await?;
    if args.output.json {
        return output::json(&all);
    }

    if names.is_empty() {
        say!("note: no queue has been used yet");
    }

    let mut table = Table::new(&[
        "QUEUE",
        ">STARTABLE",
        ">RUNNING",
        ">KEY",
        ">GROUP",
        ">PAUSE",
        ">LIMIT",
        ">SIGNAL",
        ">CHILD",
    ]);
    for one in &all.queues {
        let waiting = one.waiting;
        let waits = |jobs| count(jobs) + if waiting.has_more_waits { "+" } else { "" };
        table.plain_row(&[
            one.queue.as_str(),
            &ready(one, one.startable),
            &count(one.running),
            &ready(one, waiting.key),
            &ready(one, waiting.group),
            &ready(one, waiting.pause),
            &ready(one, waiting.limit),
            &waits(waiting.signal),
            &waits(waiting.child),
        ]);
    }

    table.print()
}

/// Returns the backlogs of the queues that have ready jobs, or none after a warning.
pub(super) async fn of_ready(backend: &Backend, lines: &[QueueLine]) -> Vec<backlog::Backlog> {
    let with_jobs = lines.iter().filter(|line| line.ready > 0);
    let names = Vec::from_iter(with_jobs.flat_map(|line| QueueName::new(&line.queue)));
    let read = backend.queue().backlogs(&names).await;
    read.unwrap_or_else(|error| {
        say!("warning: cannot tell which ready jobs are blocked: {error}");
        Vec::new()
    })
}

/// Returns a note for a queue with blocked jobs, such as
/// `ready: 2 can start, 1,968 waiting for a group`.
pub(super) fn note(backlog: &backlog::Backlog) -> Option<String> {
    let parts = blocked(backlog).into_iter();
    let parts = String::from_iter(parts.map(|(by, jobs)| format!(", {jobs} waiting for a {by}")));
    let startable = ready(backlog, backlog.startable);
    (!parts.is_empty()).then(|| format!("ready: {startable} can start{parts}"))
}
