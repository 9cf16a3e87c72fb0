use goqueue::{QueueName, state::PauseInfo, web::report};

use crate::{
    args::Output,
    backend::Backend,
    failure::Result,
    output::{
        self,
        human::{age, count, time},
        json::{QueueLine, Queues},
        table::{Look, Table},
    },
};

pub(super) async fn run(backend: &Backend, output: Output) -> Result {
    let names = backend.inspect()?.queues().await?;
    let queues = counts(backend, &names).await?;
    if names.is_empty() && !output.json {
        say!("note: no queue has been used yet");
    }
    print(backend, queues, output).await
}

/// Returns the counts of each queue.
pub(super) async fn counts(backend: &Backend, names: &[QueueName]) -> Result<Vec<QueueLine>> {
    // Its error has advice.
    backend.inspect()?;
    Ok(report::counts(backend.queue(), names).await?)
}

pub(super) async fn print(backend: &Backend, queues: Vec<QueueLine>, output: Output) -> Result {
    if output.json {
        return output::json(&Queues { queues });
    }
    let notes = super::backlog::notes(backend, &queues).await;
    let mut table = Table::new(&[
        "QUEUE",
        ">READY",
        ">SCHEDULED",
        ">RUNNING",
        ">DEAD",
        ">OLDEST READY",
    ]);
    for line in &queues {
        let dead = if line.dead > 0 {
            Look::Bad
        } else {
            Look::Plain
        };
        table.row(&[
            (&line.queue, Look::Plain),
            (&count(line.ready), Look::Plain),
            (&count(line.scheduled), Look::Plain),
            (&count(line.running), Look::Plain),
            (&count(line.dead), dead),
            (&oldest(line), Look::Plain),
        ]);
        if let Some(pause) = &line.paused {
            table.note(&paused(pause));
        } else if let Some((_, note)) = notes.iter().find(|(name, _)| name.as_str() == line.queue) {
            table.note(note);
        }
    }
    table.print()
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
