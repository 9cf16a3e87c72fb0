//! `goqueue schedule …`

use goqueue::{
    driver::PageRequest,
    job::{DEFAULT_QUEUE, reserved},
    schedule::{self, ScheduledJob},
};

use super::{enqueue::input, peek::more};
use crate::{
    args::schedule::{Backfill, List, Overlap, Schedule, Set},
    backend::Backend,
    confirm::confirm,
    failure::{Failure, Result},
    output::{
        self,
        human::{count, counted, time},
        json,
        table::Table,
    },
};

pub(super) async fn run(backend: &Backend, command: Schedule) -> Result {
    let queue = backend.queue();
    match command {
        Schedule::List(args) => list(backend, args).await,
        Schedule::Set(args) => set(backend, *args).await,
        Schedule::Next { name, count } => next(backend, &name, count).await,
        Schedule::Run { name } => {
            queue.run_schedule(&name).await?;
            output::text(&format!("`{name}` will run within ten seconds\n"))
        }
        Schedule::Backfill(args) => backfill(backend, args).await,
        Schedule::Pause { name } => {
            queue.pause_schedule(&name).await?;
            output::text(&format!("paused schedule `{name}`\n"))
        }
        Schedule::Resume { name } => {
            queue.resume_schedule(&name).await?;
            output::text(&format!("resumed schedule `{name}`\n"))
        }
        Schedule::Delete { name } => {
            queue.delete_existing_schedule(&name).await?;
            output::text(&format!("deleted schedule `{name}`\n"))
        }
    }
}

async fn set(backend: &Backend, args: Set) -> Result {
    let queue = backend.queue();
    let name = &args.name;
    reserved::check_job(&args.job, None, None)?;

    let mut rule = match args.cron {
        Some(cron) => goqueue::Schedule::cron(cron),
        None => goqueue::Schedule::every(args.every.unwrap_or_default()),
    };
    if let Some(zone) = args.timezone {
        rule = rule.timezone(zone);
    }
    if let Some(first) = args.starting {
        rule = rule.starting(first);
    }
    if let Some(last) = args.until {
        rule = rule.until(last);
    }
    let rule = rule
        .catch_up(args.catch_up)
        .jitter(args.jitter.unwrap_or_default())
        .overlap(match args.overlap {
            Overlap::Skip => schedule::Overlap::Skip,
            Overlap::Queue => schedule::Overlap::Queue,
            Overlap::Allow => schedule::Overlap::Allow,
        });

    let payload = match args.payload.as_str() {
        "-" => input::read_all(queue.capabilities())?,
        _ => args.payload,
    };
    let mut job = queue
        .enqueue_raw(args.job, payload)
        .queue(args.queue.as_str())
        .priority(args.priority.unwrap_or_default());
    if let Some(key) = args.group {
        job = job.group(key);
    }
    for (name, value) in args.headers {
        job = job.header(name, value);
    }

    queue.set_schedule(name, rule, job).await?;
    if args.queue.as_str() == DEFAULT_QUEUE {
        say!("note: its jobs go to queue `{DEFAULT_QUEUE}`; use `--queue` to choose another");
    }

    let next = match queue.schedule(name).await? {
        Some(stored) if stored.is_paused => "it is paused".into(),
        stored => stored.and_then(|stored| stored.next).map_or_else(
            || "it has no further times".into(),
            |next| format!("it runs next at {}", time(next)),
        ),
    };
    output::text(&format!("set schedule `{name}`; {next}\n"))
}

async fn backfill(backend: &Backend, args: Backfill) -> Result {
    let queue = backend.queue();
    let name = &args.name;
    let until = args.until.unwrap_or_else(std::time::SystemTime::now);
    let backfill = queue.backfill_schedule(name, args.from, until);

    let planned = backfill.preview().await?;
    if planned.done > 0 {
        let times = counted(planned.done as u64, "time");
        say!("note: leaving out {times} for which `{name}` has had a job, or will have one");
    }
    let (Some(first), Some(last)) = (planned.runs.first(), planned.runs.last()) else {
        return output::text(&format!("`{name}` has no runs to make up in this period\n"));
    };

    let runs = counted(planned.runs.len() as u64, "run");
    let what = format!("{runs} of `{name}`, from {first} to {last}");
    if args.dry_run {
        say!("note: this would start {what}");
        let lines = planned.runs.iter().map(|slot| format!("{slot}\n"));
        return output::text(&String::from_iter(lines));
    }
    confirm(&format!("this starts {what}"), args.confirm.yes)?;

    let runs = counted(backfill.await?.runs.len() as u64, "run");
    if queue
        .schedule(name)
        .await?
        .is_some_and(|stored| stored.is_paused)
    {
        say!("note: schedule `{name}` is paused, so they wait until it is resumed");
    }
    output::text(&format!("started {runs} of `{name}`\n"))
}

async fn list(backend: &Backend, args: List) -> Result {
    let prefix = args.prefix.as_deref().unwrap_or_default();
    let most = args.limit.map_or(usize::MAX, |limit| limit as usize);

    let mut schedules = Vec::new();
    let mut next = args.after.clone();
    loop {
        let limit = most - schedules.len();
        let after = next;
        let request = PageRequest { limit, after };
        let page = backend.queue().schedules_page(prefix, request).await?;

        schedules.extend(page.items);
        next = page.next;
        if next.is_none() || schedules.len() == most {
            break;
        }
    }

    if args.output.json {
        let schedules = schedules.iter().map(json::ScheduleLine::new).collect();
        return output::json(&json::Schedules { schedules, next });
    }

    if schedules.is_empty() && prefix.is_empty() && args.after.is_none() {
        say!("note: no schedule has been declared or set yet");
    }

    let mut table = Table::new(&[
        "NAME", "NEXT", "LAST", ">SKIPPED", "QUEUE", "CATCH-UP", "OVERLAP", "SCHEDULE",
    ]);
    for schedule in &schedules {
        let next = if schedule.is_paused {
            "paused".into()
        } else {
            schedule.next.map_or_else(|| "-".into(), time)
        };
        table.plain_row(&[
            &schedule.name,
            &next,
            &schedule.last_run.map_or_else(|| "-".into(), time),
            &count(schedule.skipped),
            schedule.job.as_ref().map_or("-", |job| job.queue.as_str()),
            &schedule.schedule.catch_up_text(),
            schedule.schedule.overlap_text(),
            &schedule.schedule.to_string(),
        ]);
    }
    table.print()?;

    more(next.as_deref());
    Ok(())
}

/// Names the schedules whose jobs have this tag. They go on after a cancellation or an erasure.
pub(super) async fn note_tagged(backend: &Backend, tag: &str) {
    const LISTED: usize = 10;

    // Without a state store there are none, and the command has done its work in any case.
    let schedules = backend.queue().schedules().await.unwrap_or_default();
    let has_tag = |job: &ScheduledJob| job.tags.iter().any(|own| own == tag);
    let tagged = schedules
        .iter()
        .filter(|one| one.job.as_ref().is_some_and(has_tag));
    let names = Vec::from_iter(tagged.map(|one| one.name.as_str()));

    for name in names.iter().take(LISTED) {
        say!(
            "warning: schedule `{name}` goes on enqueueing jobs with this tag; `goqueue schedule delete {name}` ends it"
        );
    }
    if names.len() > LISTED {
        let more = counted((names.len() - LISTED) as u64, "more schedule");
        say!("warning: so do {more}");
    }
}

async fn next(backend: &Backend, name: &str, count: u32) -> Result {
    let Some(schedule) = backend.queue().schedule(name).await? else {
        let message = format!("there is no schedule `{name}`");
        return Err(Failure::new(message).help("`goqueue schedule list` lists all schedules"));
    };
    if schedule.is_paused {
        say!("note: schedule `{name}` is paused");
    }

    let times = schedule.upcoming(count as usize).into_iter();
    let lines: String = times.map(|at| time(at) + "\n").collect();
    output::text(&lines)
}
