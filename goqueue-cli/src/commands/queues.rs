//! `goqueue queues`, and the table that `goqueue stats` shares with it.

use goqueue::{QueueName, backlog::Backlog, state::PauseInfo};
use goqueue_report::problems::Overview;

use crate::{
    args::Output,
    backend::Backend,
    failure::Result,
    output::{
        self,
        human::{age, at_least, count, plain, time},
        json::{QueueLine, Queues},
        table::{Look, Table},
    },
};

const COLUMNS: [&str; 6] = [
    "QUEUE",
    ">READY",
    ">SCHEDULED",
    ">RUNNING",
    ">DEAD",
    ">OLDEST READY",
];

pub(super) async fn run(backend: &Backend, output: Output) -> Result {
    let lines = all_counts(backend, output).await?;
    let overview = Overview::read(backend.queue(), lines).await;
    if output.json {
        return output::json(&overview);
    }

    // `RETRYING` comes last, so that the other columns are where `goqueue stats` has them.
    let mut table = Table::new(&[&COLUMNS[..], &[">RETRYING"]].concat());
    for row in &overview.queues {
        let retrying = if row.has_more_retrying {
            at_least(row.retrying)
        } else {
            count(row.retrying)
        };
        add_row(
            &mut table,
            &row.line,
            Some(&retrying),
            overview.backlogs.get(&row.line.queue),
        );
    }
    table.print()?;

    for problem in &overview.found.problems {
        say!("problem: {}", problem.text());
        say!("  -> {}", plain(&problem.fix));
    }
    for error in &overview.found.unchecked {
        say!("warning: {}", plain(error));
    }
    for spot in &overview.found.blind_spots {
        say!("note: {}", plain(spot));
    }

    Ok(())
}

/// Returns the counts of all queues that have been used.
pub(super) async fn all_counts(backend: &Backend, output: Output) -> Result<Vec<QueueLine>> {
    let names = backend.inspect()?.queues().await?;
    if names.is_empty() && !output.json {
        say!("note: no queue has been used yet");
    }
    counts(backend, &names).await
}

/// Returns the counts of each queue.
pub(super) async fn counts(backend: &Backend, names: &[QueueName]) -> Result<Vec<QueueLine>> {
    // Fails with advice if the backend cannot be inspected.
    backend.inspect()?;
    Ok(goqueue_report::counts(backend.queue(), names).await?)
}

/// Prints only the counts, which takes no list of jobs.
pub(super) async fn print(backend: &Backend, queues: Vec<QueueLine>, output: Output) -> Result {
    if output.json {
        return output::json(&Queues { queues });
    }

    let backlogs = super::backlog::of_ready(backend, &queues).await;
    let mut table = Table::new(&COLUMNS);
    for line in &queues {
        add_row(
            &mut table,
            line,
            None,
            backlogs.iter().find(|one| one.queue.as_str() == line.queue),
        );
    }

    table.print()
}

fn add_row(table: &mut Table, line: &QueueLine, retrying: Option<&str>, backlog: Option<&Backlog>) {
    let [ready, scheduled, running, dead] =
        [line.ready, line.scheduled, line.running, line.dead].map(count);
    let oldest = oldest(line);

    let mut cells = vec![
        (line.queue.as_str(), Look::Plain),
        (&ready, Look::Plain),
        (&scheduled, Look::Plain),
        (&running, Look::Plain),
        (
            &dead,
            if line.dead > 0 {
                Look::Bad
            } else {
                Look::Plain
            },
        ),
        (&oldest, Look::Plain),
    ];
    cells.extend(retrying.map(|jobs| (jobs, Look::Plain)));
    table.row(&cells);

    let note = line.paused.as_ref().map(paused);
    if let Some(note) = note.or_else(|| super::backlog::note(backlog?)) {
        table.note(&note);
    }
}

/// Describes a pause: `paused since 2026-11-30T22:15:04Z by ann: provider is down`.
fn paused(pause: &PauseInfo) -> String {
    let mut text = format!("paused since {}", time(pause.since));
    if let Some(until) = pause.until {
        text += &format!(" until {}", time(until));
    }
    if let Some(author) = &pause.by {
        text += &format!(" by {author}");
    }
    if let Some(reason) = &pause.reason {
        text += &format!(": {reason}");
    }

    text
}

/// How long the oldest ready job has been due.
pub(super) fn oldest(line: &QueueLine) -> String {
    let since = line.oldest_ready_ms.map(std::time::Duration::from_millis);
    since.map_or_else(|| "-".into(), age)
}
