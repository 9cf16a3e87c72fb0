//! `goqueue signal`, `goqueue send` and `goqueue dead retry --from-step`.

use goqueue::{
    JobId,
    job::reserved,
    wait::{DEFAULT_KEEP, WaitingJob},
};
use goqueue_report::{advice, select::Outcome, steps::Step};
use serde::Serialize;
use serde_json::{json, value::RawValue};
use unicode_width::UnicodeWidthStr;

use super::{dead::followed, timeline::cut};
use crate::{
    args::{
        dead::Retry,
        signal::{Send, Signal},
    },
    backend::Backend,
    failure::{Failure, Result},
    output::{
        self,
        human::{age, counted, plain, time},
        table::Table,
    },
};

/// The number of steps that the error for an unknown step names.
const NAMED_STEPS: usize = 20;

/// The most waiting jobs that are listed.
const LISTED: usize = 100;

#[derive(Serialize)]
struct Signalled<'a> {
    /// The key of the signal.
    key: &'a str,
    /// Whether the value was stored or, with `--delete`, deleted. False if there was nothing to
    /// change, and in a dry run.
    changed: bool,
    /// How many jobs were waiting for the signal.
    waiters: usize,
    /// The first 100 of them.
    jobs: &'a [WaitingJob],
}

pub(super) async fn signal(backend: &Backend, args: &Signal) -> Result {
    let queue = backend.queue();
    let key = &args.key;
    reserved::check_signal(key)?;

    let waiters = if args.delete {
        Vec::new()
    } else {
        queue.waiting_for(key, false, usize::MAX).await?
    };

    let value = parse("signal", key, args.value.as_deref())?;
    let keep = args.keep.unwrap_or(DEFAULT_KEEP);
    let is_changed = match (args.dry_run, args.delete) {
        (true, _) => false,
        (_, true) => queue.delete_signal(key).await?,
        _ if args.keep.is_some() => queue.signal(key, value).keep(keep).await?,
        _ => queue.signal(key, value).await?,
    };

    let all = waiters.len();
    let jobs = &waiters[..waiters.len().min(LISTED)];
    let whom = format!("signal `{key}` to {}", counted(all as u64, "waiting job"));
    if args.output.json {
        output::json(&json!(Signalled {
            key,
            changed: is_changed,
            waiters: all,
            jobs
        }))?;
    } else if args.dry_run {
        let mut table = Table::new(&["ID", "QUEUE", "TIMES OUT", "NAME"]);
        for job in jobs {
            let until = job.until.map(time).unwrap_or_default();
            table.plain_row(&[&job.id.to_string(), job.queue.as_str(), &until, &job.name]);
        }
        table.print()?;
        output::text(&format!("would send {whom}\n"))?;
    } else if is_changed && args.delete {
        output::text(&format!("deleted signal `{key}`\n"))?;
    } else if is_changed {
        output::text(&format!("sent {whom}\n"))?;
        if all == 0 {
            say!(
                "note: no job waits for this key; one that begins to within {} gets the value",
                age(keep)
            );
        }
    }

    match (is_changed || args.dry_run, args.delete) {
        (true, _) => Ok(()),
        (false, true) => Err(Failure::new(format!("there is no signal `{key}`"))),
        (false, false) => Err(Failure::new(format!("signal `{key}` has a value already"))
            .help("the first value wins; `--delete` frees the key")),
    }
}

#[derive(Serialize)]
struct Sent<'a> {
    /// The key of the message.
    key: &'a str,
    /// Whether the message was dropped, because an earlier message to this key had the same `--id`.
    duplicate: bool,
}

pub(super) async fn send(backend: &Backend, args: &Send) -> Result {
    let key = &args.key;
    let mut message = backend
        .queue()
        .send(key, parse("message", key, args.value.as_deref())?);
    if let Some(id) = &args.id {
        message = message.id(id);
    }
    let is_new = message.await?;

    if args.output.json {
        return output::json(&json!(Sent {
            key,
            duplicate: !is_new
        }));
    }
    output::text(&if is_new {
        format!("sent a message to `{}`\n", plain(key))
    } else {
        format!(
            "sent nothing: `{}` has had a message with this id\n",
            plain(key)
        )
    })
}

fn parse<'a>(kind: &str, key: &str, value: Option<&'a str>) -> Result<&'a RawValue> {
    serde_json::from_str(value.unwrap_or("null")).map_err(|error| {
        Failure::usage(format!("invalid value of {kind} `{key}`: {error}"))
            .help("expected JSON; a text needs its own quotes, as in '\"yes\"'")
    })
}

pub(super) async fn retry_from(backend: &Backend, args: &Retry, step: &str) -> Result {
    let (Some(queue), &[id]) = (&args.queues.queue, &args.which.ids[..]) else {
        return Err(Failure::usage(
            "`--from-step` needs the ID of exactly one dead letter",
        ));
    };

    let missing = || {
        Failure::new(format!(
            "queue `{queue}` has no dead letter `{id}`, or a live job has its unique key"
        ))
    };
    let letter = backend
        .inspect()?
        .dead_letter(queue, id)
        .await?
        .ok_or_else(missing)?;

    let repeated = match backend.queue().steps_from(id, step).await {
        Err(error @ goqueue::Error::Invalid { .. }) => {
            let steps = backend.queue().steps(id).await?;
            let (earlier, last) = steps.split_at(steps.len().saturating_sub(NAMED_STEPS));
            let names = Vec::from_iter(last.iter().map(|step| format!("`{}`", step.name)));
            let names = names.join(", ");
            return Err(Failure::from(error).help(match (earlier, last) {
                (_, []) => "the job has no steps".into(),
                ([], _) => format!("its steps are {names}"),
                _ => format!(
                    "its last steps are {names}; `goqueue show {queue} {id} --json` names all"
                ),
            }));
        }
        repeated => repeated?,
    };
    let repeated = Vec::from_iter(repeated.into_iter().map(Step::from));

    let dry_run = args.which.dry_run;
    if !args.output.json {
        output::text(&format!(
            "these run again, and each call gets a new child:\n{}",
            lines(&repeated)
        ))?;
    }

    // The user has chosen the step, so this asks only for the advice on a live job.
    let ancestors = advice::of_job(backend.queue(), (queue, id), &letter.body, false).await?;
    if !dry_run && !backend.queue().retry_from(queue.as_str(), id, step).await? {
        return Err(missing());
    }
    followed::warn(&ancestors);

    if args.output.json {
        let mut change = goqueue::select::Details::default();
        change.is_dry = dry_run;
        change.summary.matched = 1;
        change.changed.done = (!dry_run).into();
        return output::json(&Outcome::new(&change, Some(queue), false));
    }

    let verb = if dry_run { "would retry" } else { "retried" };
    output::text(&format!(
        "{verb} dead letter `{id}` from step `{}`\n",
        plain(step)
    ))
}

pub(super) async fn steps(backend: &Backend, job: JobId) -> Result<Vec<Step>> {
    let steps = backend.queue().steps(job).await?;
    Ok(steps.into_iter().map(Step::from).collect())
}

fn lines(steps: &[Step]) -> String {
    let width = steps.iter().map(|step| plain(&step.name).width()).max();
    let width = width.unwrap_or_default();

    let mut text = String::new();
    for step in steps {
        let detail = cut(step.detail());
        let name = plain(&step.name);
        // `format!` pads by characters, and a wide one takes two columns.
        let padding = " ".repeat(width - name.width());
        text += &format!("  {name}{padding}  {:9}  {}\n", step.state, plain(&detail));
    }
    text
}
