//! The lists of jobs on the page of a queue, with their search.

use goqueue_core::{QueueName, Result};
use maud::{Markup, html};

use super::{
    failures,
    parts::{button, cell, time},
    rows::{self, job_name, payload},
};
use crate::{
    causes::CauseKey,
    dashboard::{Reply, RequestContext},
    filter::Filter,
    report::{
        human::counted,
        json::{DeadLetters, Peek},
    },
    scan::{Found, Limits, Source, State, scan},
};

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

/// Returns the jobs of a page, and the cursor of the next one.
async fn collect(
    cx: &RequestContext<'_>,
    name: &QueueName,
    state: State,
) -> Result<(Found, Option<String>)> {
    let source = Source {
        next: cx.params.get("after").map(String::from),
        ..Source::new(name, state)
    };
    let mut limits = Limits::PAGE;
    if !is_filtered(cx, state) {
        limits.matches = limits.enough;
    }
    let mut found = scan(cx, vec![source], limits).await?;
    let source = found.lists.remove(0);
    source.refusal.map_or(Ok((found, source.next)), Err)
}

fn is_filtered(cx: &RequestContext<'_>, state: State) -> bool {
    state == State::Retrying || !Filter::new(cx).is_empty()
}

pub(super) async fn dead(cx: &RequestContext<'_>, name: &QueueName) -> Result<List> {
    let filter = Filter::new(cx);
    let (found, next) = collect(cx, name, State::Dead).await?;
    if cx.wants_json {
        let json = DeadLetters {
            queue: name.to_string(),
            dead_letters: found.dead_letters,
            next,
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
        (summary("dead letter", !filter.is_empty(), &found))
        @if !found.dead_letters.is_empty() {
            form method="post" {
                // What Enter does in a checkbox.
                @if cx.can_change { button name="action" value="retry" hidden {} }
                input type="hidden" name="queue" value=(name);
                div.scroll { table.stack {
                    tr { th {} th { "Job" } th { "Error" } th { "Died" } th.number { "Attempts" } th { "Payload" } th {} }
                    @for letter in &found.dead_letters {
                        tr data-row {
                            td { @if cx.can_change {
                                input type="checkbox" name="id" value=(letter.id) aria-label="Select";
                            } }
                            (job_name(name.as_str(), &letter.id, &letter.content))
                            td.text title=(cell(&letter.error)) { (cell(&letter.error)) }
                            td { (time(letter.died_at, cx.now)) }
                            td.number data-label="Attempts" { (letter.attempts) }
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
        next,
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

pub(super) async fn live(cx: &RequestContext<'_>, name: &QueueName, state: State) -> Result<List> {
    let (found, next) = collect(cx, name, state).await?;
    if cx.wants_json {
        let json = Peek {
            queue: name.to_string(),
            state: state.as_str().into(),
            jobs: found.jobs.into_iter().map(|row| row.job).collect(),
            next,
        };
        return Ok(List {
            json: Some(Reply::json(&json)),
            ..List::default()
        });
    }
    let listed = state.listed().as_str();
    let rows = html! {
        (summary(&format!("{listed} job"), is_filtered(cx, state), &found))
        @if !found.jobs.is_empty() { (rows::table(cx, &found.jobs, Some(state))) }
    };
    Ok(List {
        rows,
        command: format!("goqueue peek {name} --state {listed}"),
        next,
        is_filtered: !Filter::new(cx).is_empty(),
        json: None,
    })
}

/// Says how many jobs were checked, or that there is none. `what` is one of them.
fn summary(what: &str, is_filtered: bool, found: &Found) -> Markup {
    let checked = counted(found.checked as u64, what);
    let end = if found.complete {
        "."
    } else {
        " so far. The search continues on the next page."
    };
    html! {
        @match (found.matches(), is_filtered) {
            (0, false) => { p.empty { "No " (what) "s" (end) } }
            (0, true) => { p.empty { "None found among " (checked) (end) } }
            (matches, true) => { p.faint { (matches) " found among " (checked) (end) } }
            (_, false) => {}
        }
    }
}
