//! `goqueue dead show`

use std::{fmt::Write, time::Duration};

use goqueue::{Envelope, driver::DeadLetterInfo, state::Fleet};
use goqueue_report::{
    advice,
    steps::Step,
    timeline::{Timeline, attempts},
};

use super::followed;
use crate::{
    args::dead::Show,
    backend::Backend,
    commands::timeline::section,
    failure::{Failure, Result},
    output::{
        self,
        human::{age, counted, now, plain, plain_lines, time},
        job::{Deployed, content_in, pretty},
        style::{self, BOLD, RESET},
    },
};

pub(in crate::commands) async fn run(backend: &Backend, args: &Show) -> Result {
    let queue = &args.queue;
    let id = args.id;
    let letter = backend.inspect()?.dead_letter(queue, id).await;
    let letter = letter.map_err(|error| {
        let advice = format!("`goqueue dead list {queue} --json` shows each dead letter in full");
        Failure::from(error).instead(&advice)
    })?;
    let Some(letter) = letter else {
        let message = format!("queue `{queue}` has no dead letter `{id}`");
        let advice = format!("`goqueue dead list {queue}` lists its dead letters");
        return Err(Failure::new(message).help(advice));
    };

    let deployed = Deployed::read(backend.queue()).await;
    if args.output.json {
        return output::json(&deployed.dead_letter(&letter));
    }

    let story = timeline(backend, &letter).await.unwrap_or_else(|error| {
        say!("note: earlier attempts cannot be read: {error}");
        String::new()
    });
    output::verbatim(&(page(&deployed, &letter, now()) + &story))
}

/// Formats the steps, the earlier attempts and the advice, as `goqueue show` does.
async fn timeline(backend: &Backend, letter: &DeadLetterInfo) -> goqueue::Result<String> {
    let queue = backend.queue();
    let id = letter.id;
    let details = queue.job(letter.queue.as_str(), id).details().await?;
    let steps = queue.steps(id).await?;
    let attempts = attempts(queue, id).await?;
    let steps = Vec::from_iter(steps.into_iter().map(Step::from));

    let story = Timeline {
        enqueued_at: content_in(queue, &letter.body).enqueued_at,
        steps: &steps,
        attempts: &attempts,
        errors: &details.errors,
        end: Some(("dead", letter.died_at, None)),
    };

    let has_news = !(steps.is_empty() && attempts.is_empty() && details.errors.is_empty());
    let text = if has_news {
        section(&story)
    } else {
        String::new()
    };

    let advice = advice::of_job(queue, (&letter.queue, id), &letter.body, true).await?;
    Ok(text + &followed::section(&advice))
}

/// Formats the dead letter as text; `now` is in milliseconds since the Unix epoch.
fn page(deployed: &Deployed, letter: &DeadLetterInfo, now: u64) -> String {
    let content = deployed.dead_letter(letter).content;
    let mut page = Page {
        text: String::new(),
        has_colour: style::has_colour(&std::io::stdout()),
    };

    page.line("id", &letter.id.to_string());
    page.line("queue", letter.queue.as_str());
    page.line("name", content.name.as_deref().unwrap_or("(unreadable)"));
    page.line("reason", letter.reason.as_str());
    for (name, key) in [
        ("unique key", &content.unique_key),
        ("ordering key", &content.ordering_key),
    ] {
        if let Some(key) = key {
            page.line(name, key);
        }
    }
    if !content.tags.is_empty() {
        page.line("tags", &content.tags.join(" "));
    }
    if let Some(batch) = content.batch {
        page.line("part of", &batch.to_string());
    }

    page.block("error", &plain_lines(&letter.error));
    page.block("history", &history(letter, &deployed.fleet, now));
    if !content.headers.is_empty() {
        let headers = content.headers.iter();
        let headers: Vec<String> = headers
            .map(|(name, value)| format!("{}: {}", plain(name), plain(value)))
            .collect();
        page.block("headers", &headers.join("\n"));
    }

    match (&content.payload, &content.body) {
        (Some(payload), _) => page.block("payload", &plain_lines(&pretty(payload.get()))),
        (None, Some(body)) => page.block("stored bytes", &plain_lines(body)),
        (None, None) => {
            let reason = content.unreadable.as_deref().unwrap_or_default();
            page.block("payload", &format!("({})", plain(reason)));
        }
    }

    page.text
}

/// Formats the known events of the job, one per line.
fn history(letter: &DeadLetterInfo, fleet: &Fleet, now: u64) -> String {
    let ago = |at: u64| age(Duration::from_millis(now.saturating_sub(at)));
    let attempts = counted(letter.attempts.into(), "attempt");
    let mut lines = Vec::new();

    if let Ok(job) = Envelope::decode(&letter.body) {
        let at = job.enqueued_at;
        lines.push(format!("{}  enqueued ({} ago)", time(at), ago(at)));

        // After a deploy has changed an option, it is unknown under which value the job has run.
        let stored = Fleet::default().options_of(&job);
        let present = fleet.options_of(&job);
        let limit = match present.max_attempts {
            Some(most) if stored.max_attempts != Some(most) => {
                format!("; its type now allows {most}")
            }
            Some(most) if letter.attempts <= most => format!(" of at most {most}"),
            _ => String::new(),
        };
        lines.push(format!("{:20}  {attempts}{limit}", ""));

        if let Some(policy) = stored.retry
            && present.retry == stored.retry
            && letter.attempts > 1
        {
            let retries = 1..letter.attempts.min(10);
            let delays = Vec::from_iter(retries.map(|n| age(policy.delay_after(n, job.id))));
            lines.push(format!("{:20}  retry delays: {}", "", delays.join(", ")));
        }
    } else {
        lines.push(format!("{:20}  {attempts}", ""));
    }

    lines.push(format!(
        "{}  dead-lettered: {} ({} ago)",
        time(letter.died_at),
        letter.reason,
        ago(letter.died_at)
    ));
    lines.join("\n")
}

struct Page {
    text: String,
    has_colour: bool,
}

impl Page {
    fn name(&self, name: &str) -> String {
        if self.has_colour {
            format!("{BOLD}{name}{RESET}")
        } else {
            name.to_owned()
        }
    }

    fn line(&mut self, name: &str, value: &str) {
        let space = " ".repeat(14usize.saturating_sub(name.len()));
        let name = self.name(name);
        let value = plain(value);
        // Writing to a string cannot fail.
        let _ = writeln!(self.text, "{name}{space}{value}");
    }

    fn block(&mut self, name: &str, lines: &str) {
        let name = self.name(name);
        let _ = writeln!(self.text, "\n{name}");
        for line in lines.lines() {
            let _ = writeln!(self.text, "  {line}");
        }
    }
}
