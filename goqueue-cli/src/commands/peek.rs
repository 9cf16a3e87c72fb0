use goqueue::driver::{JobInfo, JobState, PageRequest};

use crate::{
    args::{PageArgs, Peek},
    backend::{Backend, Guess},
    failure::{Failure, Result},
    output::{
        self,
        human::{age, plain},
        job::{content_in, job_in},
        json,
        table::Table,
    },
};

pub(super) async fn run(backend: &Backend, args: &Peek) -> Result {
    let (queue, state) = (&args.queue, args.state);
    let page = backend
        .inspect()?
        .peek(queue, state, request(&args.page))
        .await;
    let page = page.map_err(|error| {
        Failure::from(error).instead(&format!(
            "`goqueue stats {queue}` counts the jobs, and `goqueue dead list {queue}` lists the dead \
             letters"
        ))
    })?;
    if args.output.json {
        return output::json(&json::Peek {
            queue: queue.to_string(),
            state: state.to_string(),
            jobs: page
                .items
                .iter()
                .map(|info| job_in(backend.queue(), info))
                .collect(),
            next: page.next,
        });
    }
    if page.items.is_empty() && args.page.after.is_none() {
        backend.note_unknown(queue, Guess::Nearest).await?;
        say!("note: queue `{queue}` has no {state} jobs");
    }
    table(backend, &page.items, state).print()?;
    more(page.next.as_deref());
    Ok(())
}

fn table(backend: &Backend, jobs: &[JobInfo], state: JobState) -> Table {
    let due = match state {
        JobState::Ready => "DUE",
        JobState::Scheduled => "DUE IN",
        JobState::Running => "LEASE EXPIRES IN",
    };
    let mut table = Table::new(&["ID", "NAME", ">ATTEMPTS", due, "PAYLOAD"]);
    for info in jobs {
        let content = content_in(backend.queue(), &info.body);
        let absent = if content.name.is_some() {
            "(encoded)"
        } else {
            "(unreadable)"
        };
        let due = match state {
            JobState::Ready => "now".into(),
            _ => age(info.due_in),
        };
        table.plain_row(&[
            &info.id.to_string(),
            content.name.as_deref().unwrap_or("-"),
            &info.attempts.to_string(),
            &due,
            content
                .payload
                .as_deref()
                .map_or(absent, |payload| payload.get()),
        ]);
        if let Some(error) = &info.last_error {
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

/// Quotes an argument for a shell, if it needs quotes.
fn quoted(argument: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.:/".contains(c);
    if argument.chars().all(is_plain) {
        return argument.into();
    }
    format!("'{}'", plain(&argument.replace('\'', r"'\''")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_can_be_pasted_into_a_shell() {
        assert_eq!(quoted("20:customer-3"), "20:customer-3");
        assert_eq!(quoted("20:customer 3"), "'20:customer 3'");
        assert_eq!(quoted("1:$(it's)"), r"'1:$(it'\''s)'");
    }
}
