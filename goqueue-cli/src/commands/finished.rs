//! `goqueue finished list` and `show`.

use goqueue_report::{
    finished::{Finished, FinishedPage},
    timeline::Timeline,
};

use super::timeline;
use crate::{
    args::finished::{Finished as Command, List, Show},
    backend::Backend,
    failure::{Failure, Result},
    output::{
        self,
        human::{count, plain, time},
        job::pretty,
        table::{Look, Table},
    },
};

const NOT_KEPT: &str = "workers keep finished jobs if their configuration has `finished.keep`";

pub(super) async fn run(backend: &Backend, command: Command) -> Result {
    match command {
        Command::List(args) => list(backend, args).await,
        Command::Show(args) => show(backend, &args).await,
    }
}

async fn list(backend: &Backend, args: List) -> Result {
    let mut query = backend.queue().finished().limit(args.limit.into());
    if let Some(tag) = args.tag {
        query = query.tag(tag);
    }
    if let Some(name) = args.name {
        query = query.name(name);
    }
    if let Some(queue) = args.queue {
        query = query.queue(queue);
    }
    if let Some(outcome) = args.outcome {
        query = query.outcome(outcome);
    }
    if let Some(time) = args.since {
        query = query.since(time);
    }
    if let Some(time) = args.until {
        query = query.until(time);
    }
    if let Some(cursor) = args.after {
        query = query.after(cursor);
    }

    let page = query.await?;
    let jobs = page.items.into_iter().map(Finished::from).collect();
    let page = FinishedPage {
        jobs,
        next: page.next,
    };
    if args.output.json {
        return output::json(&page);
    }

    let mut table = Table::new(&[
        "ID",
        "ENDED",
        "OUTCOME",
        ">ATTEMPTS",
        "QUEUE",
        "NAME",
        "TAGS",
    ]);
    let is_empty = page.jobs.is_empty();
    for job in page.jobs.into_iter().map(Finished::without_logged_secrets) {
        let look = if job.reason.is_some() {
            Look::Bad
        } else {
            Look::Plain
        };
        table.row(&[
            (&job.id.to_string(), Look::Plain),
            (&time(job.ended_at), Look::Plain),
            (job.outcome, look),
            (&job.attempt_count().to_string(), Look::Plain),
            (job.queue.as_str(), Look::Plain),
            (&job.name, Look::Plain),
            (&job.tags.join(" "), Look::Plain),
        ]);
        if let Some(error) = &job.error {
            table.note(error);
        }
    }
    table.print()?;

    match &page.next {
        Some(next) => say!("note: there may be more; continue with `--after {next}`"),
        None if is_empty && backend.queue().config().finished.keep.is_none() => {
            say!("note: {NOT_KEPT}");
        }
        None => {}
    }

    Ok(())
}

async fn show(backend: &Backend, args: &Show) -> Result {
    let all = backend.queue().finished();
    let tag = args.tag.as_deref().unwrap_or_default();
    let (query, which) = match args.id {
        Some(id) => (all.id(id), format!("the id `{id}`")),
        None => (all.tag(tag), format!("the tag `{tag}`")),
    };

    let mut page = query.limit(1).await?;
    let Some(job) = page.items.pop().map(Finished::from) else {
        let advice = format!("it may not have ended yet, or too long ago; {NOT_KEPT}");
        return Err(Failure::new(format!("no finished job has {which}")).help(advice));
    };

    if page.next.is_some() {
        say!("note: this is the latest job with the tag; `goqueue finished list --tag` lists all");
    }

    if args.output.json {
        output::json(&job)
    } else {
        output::text(&text(&job.without_logged_secrets()))
    }
}

fn text(job: &Finished) -> String {
    let facts = [
        ("id", Some(job.id.to_string())),
        ("name", Some(job.name.clone())),
        ("queue", Some(job.queue.to_string())),
        ("tags", (!job.tags.is_empty()).then(|| job.tags.join(" "))),
        ("part of", job.batch.map(|id| id.to_string())),
        ("outcome", Some(job.outcome.into())),
        ("reason", job.reason.map(Into::into)),
        ("error", job.error.clone()),
        ("unreadable", job.unreadable.clone()),
        ("enqueued", job.enqueued_at.map(time)),
        ("ended", Some(time(job.ended_at))),
    ];
    let line =
        |(name, value): (&str, Option<String>)| Some(format!("{name:<14}{}\n", plain(&value?)));
    let mut text: String = facts.into_iter().filter_map(line).collect();

    text += &timeline::section(&Timeline::of_finished(job));
    for (name, json) in [("output", &job.output), ("payload", &job.payload)] {
        if let Some(json) = json {
            text += &format!("\n{name}\n{}\n", pretty(json.get()));
        }
    }
    if let Some(start) = &job.payload_start {
        text += &format!(
            "\npayload, the start of {} bytes\n{}…\n",
            count(job.payload_size),
            plain(start)
        );
    }

    text
}
