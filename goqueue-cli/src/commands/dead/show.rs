use std::{fmt::Write, time::Duration};

use goqueue::{
    Envelope,
    driver::DeadLetterInfo,
    web::report::{
        steps::Step,
        timeline::{Timeline, attempts},
    },
};

use crate::{
    args::dead::Show,
    backend::Backend,
    commands::timeline::section,
    failure::{Failure, Result},
    output::{
        self,
        human::{age, counted, now, plain, plain_lines, time},
        job::{content_in, dead_letter_in, pretty},
        json::Content,
        style::{self, BOLD, RESET},
    },
};

pub(in crate::commands) async fn run(backend: &Backend, args: &Show) -> Result {
    let (queue, id) = (&args.queue, args.id);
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
    if args.output.json {
        return output::json(&dead_letter_in(backend.queue(), &letter));
    }
    let story = timeline(backend, &letter).await.unwrap_or_else(|error| {
        say!("note: earlier attempts cannot be read: {error}");
        String::new()
    });
    output::verbatim(&(page(backend, &letter, now()) + &story))
}

/// Formats the steps and the earlier attempts, as `goqueue show` does.
async fn timeline(backend: &Backend, letter: &DeadLetterInfo) -> goqueue::Result<String> {
    let (queue, id) = (backend.queue(), letter.id);
    let details = queue.job(letter.queue.as_str(), id).details().await?;
    let (steps, attempts) = (queue.steps(id).await?, attempts(queue, id).await?);
    let steps = Vec::from_iter(steps.into_iter().map(Step::from));
    let mut story = Timeline::default();
    story.enqueued_at = content_in(queue, &letter.body).enqueued_at;
    (story.steps, story.attempts, story.errors) = (&steps, &attempts, &details.errors);
    story.end = Some(("dead", letter.died_at, None));
    let has_news = !(steps.is_empty() && attempts.is_empty() && details.errors.is_empty());
    Ok(if has_news {
        section(&story)
    } else {
        String::new()
    })
}

/// Formats the dead letter as text; `now` is in milliseconds since the Unix epoch.
fn page(backend: &Backend, letter: &DeadLetterInfo, now: u64) -> String {
    let content = content_in(backend.queue(), &letter.body);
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
    page.block("error", &plain_lines(&letter.error));
    page.block("history", &history(letter, &content, now));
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
fn history(letter: &DeadLetterInfo, content: &Content, now: u64) -> String {
    let mut lines = Vec::new();
    let ago = |at: u64| age(Duration::from_millis(now.saturating_sub(at)));
    if let Some(at) = content.enqueued_at {
        lines.push(format!("{}  enqueued ({} ago)", time(at), ago(at)));
    }
    let of = content
        .max_attempts
        .map_or_else(String::new, |most| format!(" of at most {most}"));
    let attempts = counted(letter.attempts.into(), "attempt");
    lines.push(format!("{:20}  {attempts}{of}", ""));
    if let Ok(Envelope {
        retry: Some(policy),
        id,
        ..
    }) = Envelope::decode(&letter.body)
    {
        let retries = 1..letter.attempts.min(10);
        let delays: Vec<String> = retries.map(|n| age(policy.delay_after(n, id))).collect();
        if !delays.is_empty() {
            lines.push(format!("{:20}  retry delays: {}", "", delays.join(", ")));
        }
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
        let (name, value) = (self.name(name), plain(value));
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
