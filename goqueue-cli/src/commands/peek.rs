//! `goqueue peek`, and the helpers for paging that other lists share with it.

use goqueue::{driver::PageRequest, select::State};
use goqueue_report::{human::run_text, select::quoted};

use super::select;
use crate::{
    args::{PageArgs, Peek},
    backend::{Backend, Guess},
    failure::{Failure, Result},
    output::{
        self,
        human::age,
        job::Deployed,
        json::{Row, Rows},
        table::Table,
    },
};

pub(super) async fn run(backend: &Backend, args: &Peek) -> Result {
    let queue = args.queues.queue.as_ref();
    let state = args.state.as_str();
    let selector = args.conditions.selector();
    let found = select::list(
        backend,
        (&args.queues, &args.state.0),
        &selector,
        &args.page,
    )
    .await;
    let (found, next) = found.map_err(|error| {
        let queue = queue.map_or("QUEUE", |queue| queue.as_str());
        Failure::from(error).instead(&format!(
            "`goqueue stats {queue}` counts the jobs, and `goqueue dead list {queue}` lists the dead \
             letters"
        ))
    })?;

    let deployed = Deployed::read(backend.queue()).await;
    let row = |job| Row::of(job, |info| deployed.job(info));
    let jobs = Vec::from_iter(found.iter().filter_map(row));
    if args.output.json {
        let queue = queue.map_or("*", |queue| queue.as_str());
        return output::json(&Rows {
            queue,
            state,
            jobs,
            next,
        });
    }

    if jobs.is_empty() && args.page.after.is_none() {
        let which = if selector.is_empty() { "" } else { "matching " };
        match queue {
            Some(queue) => {
                backend.note_unknown(queue, Guess::Nearest).await;
                say!("note: queue `{queue}` has no {which}{state} jobs");
            }
            None => say!("note: no queue has {which}{state} jobs"),
        }
    }

    table(&jobs, queue.is_none(), &args.state.0).print()?;
    more(next.as_deref());
    Ok(())
}

fn table(jobs: &[Row], has_queues: bool, states: &[State]) -> Table {
    let due = match states {
        [State::Ready] => "DUE",
        [State::Running] => "LEASE EXPIRES IN",
        _ => "DUE IN",
    };
    // Which of the columns in `names` are shown.
    let columns = [true, has_queues, states.len() > 1, true, true, true, true];

    fn shown(cells: [&str; 7], columns: [bool; 7]) -> Vec<&str> {
        let all = cells.into_iter().zip(columns);
        all.filter_map(|(cell, is_shown)| is_shown.then_some(cell))
            .collect()
    }

    let names = ["ID", "QUEUE", "STATE", "NAME", ">ATTEMPTS", due, "PAYLOAD"];
    let mut table = Table::new(&shown(names, columns));
    for Row {
        queue,
        state,
        run,
        job,
        ..
    } in jobs
    {
        let content = &job.content;
        let absent = if content.name.is_some() {
            "(encoded)"
        } else {
            "(unreadable)"
        };
        let due = match state {
            State::Ready => "now".into(),
            State::Running if states.len() > 1 => "-".into(),
            _ => age(std::time::Duration::from_millis(job.due_in_ms)),
        };

        let cells = [
            job.id.as_str(),
            queue.as_str(),
            state.as_str(),
            content.name.as_deref().unwrap_or("-"),
            &job.attempts.to_string(),
            &due,
            content
                .payload
                .as_deref()
                .map_or(absent, |payload| payload.get()),
        ];
        table.plain_row(&shown(cells, columns));

        if let Some(run) = run {
            table.note(&format!("running {}", run_text(run)));
        }
        if let Some(error) = &job.last_error {
            table.note(&format!("failed: {error}"));
        }
    }

    table
}

pub(super) fn request(page: &PageArgs) -> PageRequest {
    PageRequest {
        limit: page.limit as usize,
        after: page.after.clone(),
    }
}

/// Prints how to get the next page.
pub(super) fn more(next: Option<&str>) {
    if let Some(next) = next {
        say!(
            "note: more results: continue with `--after {}`",
            quoted(next)
        );
    }
}
