//! The lists of jobs on the page of a queue, with their search.

use std::{pin::Pin, time::Duration};

use goqueue_core::{
    QueueName, Result,
    driver::{JobState, Page, PageRequest},
};
use maud::{Markup, html};
use tokio::time::Instant;

use super::{
    failures,
    parts::{age, button, cell, count, time},
};
use crate::{
    causes::{CauseKey, PageSize},
    dashboard::{Reply, RequestContext},
    link::link,
    report::{
        can_page,
        json::{Content, DeadLetters, Peek},
    },
    secrets::{redacted_dead_letter, redacted_job},
};

/// The number of rows of a page. A search can find some more.
const ROWS: usize = 50;
/// How many jobs a search reads before it shows what it has found, and for how long.
const MAX_READ: usize = 5_000;
const SEARCH_TIME: Duration = Duration::from_secs(3);

/// A list of jobs, ready to be shown.
#[derive(Default)]
pub(super) struct List {
    pub(super) rows: Markup,
    /// The command that prints the same.
    pub(super) command: String,
    /// The cursor of the next page.
    pub(super) next: Option<String>,
    pub(super) is_filtered: bool,
    /// Set instead of all others if JSON was asked for.
    pub(super) json: Option<Reply>,
}

/// What a job has to meet to be listed.
struct Filter<'a> {
    search: Option<&'a str>,
    cause: Option<CauseKey>,
}

impl<'a> Filter<'a> {
    fn new(cx: &'a RequestContext<'_>) -> Self {
        Self {
            search: cx.params.get("search").map(str::trim),
            cause: cx.params.cause(),
        }
    }

    fn is_empty(&self) -> bool {
        self.search.is_none() && self.cause.is_none()
    }

    fn has_cause(&self, body: &[u8], error: &str) -> bool {
        let cause = self.cause.as_ref();
        cause.is_none_or(|cause| CauseKey::new(body, error) == *cause)
    }

    /// Searches what is shown and not what is stored, which would confirm guesses of hidden values.
    fn has_text(&self, id: &str, error: &str, content: &Content) -> bool {
        let Some(search) = self.search else {
            return true;
        };
        if let Some((path, value)) = search
            .strip_prefix("payload.")
            .and_then(|condition| condition.split_once('='))
        {
            let payload = content.payload.as_ref();
            let payload = payload.and_then(|payload| serde_json::from_str(payload.get()).ok());
            let payload: serde_json::Value = payload.unwrap_or_default();
            let found = payload.pointer(&format!("/{}", path.trim().replace('.', "/")));
            let found = found.map(|found| match found {
                serde_json::Value::String(text) => text.clone(),
                other => other.to_string(),
            });
            return found.as_deref() == Some(value.trim());
        }
        let search = search.to_lowercase();
        let name = content.name.as_deref().unwrap_or_default();
        [id, error, name]
            .iter()
            .any(|text| text.to_lowercase().contains(&search))
    }
}

/// A call of the driver that reads a page.
type Reading<'a, S> = Pin<Box<dyn Future<Output = Result<Page<S>>> + Send + 'a>>;

/// The jobs of a page.
struct Found<T> {
    items: Vec<T>,
    next: Option<String>,
    /// How many jobs were read to find them.
    read: usize,
}

/// Reads pages until there are enough rows. `row` returns `None` for jobs that do not match.
async fn collect<'a, S, T>(
    cx: &RequestContext<'_>,
    filter: &Filter<'_>,
    read_page: impl Fn(PageRequest) -> Reading<'a, S>,
    bytes: fn(&S) -> usize,
    row: impl Fn(&S) -> Option<T>,
) -> Result<Found<T>> {
    let can_page = can_page(cx.queue());
    let (started, mut size) = (Instant::now(), PageSize::new());
    let mut found = Found {
        items: Vec::new(),
        next: cx.params.get("after").map(String::from),
        read: 0,
    };
    loop {
        let limit = match filter.is_empty() {
            true => ROWS - found.items.len(),
            false => MAX_READ,
        };
        let limit = if can_page { size.within(limit) } else { limit };
        let after = found.next.take();
        let page = read_page(PageRequest { limit, after }).await?;
        size.adapt(page.items.iter().map(bytes));
        found.read += page.items.len();
        found.items.extend(page.items.iter().filter_map(&row));
        found.next = page.next;
        let is_enough = found.items.len() >= ROWS || found.read >= MAX_READ;
        if found.next.is_none() || is_enough || started.elapsed() > SEARCH_TIME {
            return Ok(found);
        }
    }
}

pub(super) async fn dead(cx: &RequestContext<'_>, name: &QueueName) -> Result<List> {
    let inspect = cx.queue().inspect()?;
    let filter = Filter::new(cx);
    let read_page = |page| inspect.newest_dead_letters(name, page);
    let found = collect(
        cx,
        &filter,
        read_page,
        |letter| letter.body.len(),
        |letter| {
            let shown = redacted_dead_letter(letter);
            let is_match = filter.has_cause(&letter.body, &letter.error)
                && filter.has_text(&shown.id, &shown.error, &shown.content);
            is_match.then_some(shown)
        },
    )
    .await?;
    if cx.wants_json {
        let json = DeadLetters {
            queue: name.to_string(),
            dead_letters: found.items,
            next: found.next,
        };
        return Ok(List {
            json: Some(Reply::json(&json)),
            ..List::default()
        });
    }
    let causes = match filter.is_empty() {
        true => cx.shared.causes(&cx.sample).await.of_queue(name.as_str()),
        false => Vec::new(),
    };
    let rows = html! {
        @if causes.len() > 1 {
            h2 { "Causes" } (failures::table(cx, &causes, Some(name.as_str())))
            h2 { "Newest jobs first" }
        }
        @if found.items.is_empty() { p { (nothing("dead letters", &filter, &found)) } }
        @else {
            form method="post" {
                // What Enter does in a checkbox.
                @if cx.can_change { button name="action" value="retry" hidden {} }
                input type="hidden" name="queue" value=(name);
                div.scroll { table {
                    tr { th {} th { "Job" } th { "Error" } th { "Died" } th.number { "Attempts" } th { "Payload" } th {} }
                    @for letter in &found.items {
                        tr data-row {
                            td { @if cx.can_change {
                                input type="checkbox" name="id" value=(letter.id) aria-label="Select";
                            } }
                            (job_name(name, &letter.id, &letter.content))
                            td.text title=(cell(&letter.error)) { (cell(&letter.error)) }
                            td { (time(letter.died_at, cx.now)) }
                            td.number { (letter.attempts) }
                            (payload(&letter.content))
                            td { @if cx.can_change { button name="retry" value=(letter.id) { "Run again" } } }
                        }
                    }
                } }
                @if cx.can_change { div.actions {
                    button name="action" value="retry" { "Run selected again" }
                    button.bad name="action" value="delete" { "Delete selected" }
                } }
            }
            @if cx.can_change && filter.search.is_none() { (all(cx, name, filter.cause.as_ref())) }
        }
    };
    Ok(List {
        rows,
        command: format!("goqueue dead list {name}"),
        next: found.next,
        is_filtered: !filter.is_empty(),
        json: None,
    })
}

/// Buttons for all dead letters of the queue, or for all with one cause.
fn all(cx: &RequestContext<'_>, name: &QueueName, cause: Option<&CauseKey>) -> Markup {
    let before = cx.now.to_string();
    let mut fields = vec![("queue", name.as_str()), ("before", before.as_str())];
    let mut which = "all";
    if let Some(cause) = cause {
        fields.extend([("name", cause.name.as_str()), ("error", &cause.error)]);
        which = "all with this cause";
    }
    html! {
        div.actions {
            (button(&format!("Run {which} again"), "retry-all", &fields))
            (button(&format!("Delete {which}"), "delete-all", &fields))
        }
    }
}

pub(super) async fn live(
    cx: &RequestContext<'_>,
    name: &QueueName,
    state: JobState,
) -> Result<List> {
    let inspect = cx.queue().inspect()?;
    let filter = Filter::new(cx);
    let read_page = |page| inspect.peek(name, state, page);
    let found = collect(
        cx,
        &filter,
        read_page,
        |info| info.body.len(),
        |info| {
            let shown = redacted_job(info);
            let error = shown.last_error.as_deref().unwrap_or_default();
            let is_match = filter
                .has_cause(&info.body, info.last_error.as_deref().unwrap_or_default())
                && filter.has_text(&shown.id, error, &shown.content);
            is_match.then_some(shown)
        },
    )
    .await?;
    if cx.wants_json {
        let json = Peek {
            queue: name.to_string(),
            state: state.to_string(),
            jobs: found.items,
            next: found.next,
        };
        return Ok(List {
            json: Some(Reply::json(&json)),
            ..List::default()
        });
    }
    let due = match state {
        JobState::Ready => "Due",
        JobState::Scheduled => "Due in",
        JobState::Running => "Lease expires in",
    };
    let rows = html! {
        @if found.items.is_empty() { p { (nothing(&format!("{state} jobs"), &filter, &found)) } }
        @else { div.scroll { table {
            tr { th { "Job" } th.number { (due) } th.number { "Attempts" } th { "Last error" } th { "Payload" } }
            @for job in &found.items {
                tr data-row {
                    (job_name(name, &job.id, &job.content))
                    td.number { @if state == JobState::Ready { "now" } @else { (age(job.due_in_ms)) } }
                    td.number { (job.attempts) }
                    td.text { (cell(job.last_error.as_deref().unwrap_or_default())) }
                    (payload(&job.content))
                }
            }
        } } }
    };
    Ok(List {
        rows,
        command: format!("goqueue peek {name} --state {state}"),
        next: found.next,
        is_filtered: !filter.is_empty(),
        json: None,
    })
}

fn job_name(queue: &QueueName, id: &str, content: &Content) -> Markup {
    html! {
        td { a href=(link(&[("queue", queue.as_str()), ("job", id)])) {
            (cell(content.name.as_deref().unwrap_or("(unreadable)")))
        } }
    }
}

fn payload(content: &Content) -> Markup {
    let payload = content.payload.as_ref().map(|payload| payload.get());
    html! { td.text { (cell(payload.unwrap_or_default())) } }
}

fn nothing<T>(what: &str, filter: &Filter<'_>, found: &Found<T>) -> String {
    let read = count(found.read as u64);
    match filter.is_empty() {
        true => format!("No {what}."),
        false if found.next.is_some() => {
            format!("Not found among {read} {what} so far. The search continues on the next page.")
        }
        false => format!("Not found among {read} {what}."),
    }
}
