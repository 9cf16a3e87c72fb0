//! The lists of jobs on the page of a queue, with their search.

use goqueue_core::select::State;
use goqueue_core::{QueueName, Result};
use maud::{Markup, html};

use super::{
    failures,
    parts::{button, cell, time},
    rows::{self, job_name, payload},
};
use crate::{
    dashboard::{Reply, RequestContext},
    filter::Filter,
    report::{
        human::counted,
        json::{DeadLetters, Rows},
    },
    scan::{Found, Limits, Source, scan},
};

/// A list of jobs, ready to be shown.
#[derive(Default)]
pub(super) struct List {
    pub(super) rows: Markup,
    /// The command that prints the same.
    pub(super) command: String,
    /// The cursor of the next page.
    pub(super) next: Option<String>,
    /// The reply if JSON was requested. All other fields are empty then.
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
    state == State::Retrying || Filter::is_in(&cx.params)
}

pub(super) async fn dead(cx: &RequestContext<'_>, name: &QueueName) -> Result<List> {
    let filter = Filter::new(cx)?;
    let is_filtered = Filter::is_in(&cx.params);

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

    let causes = if is_filtered {
        Vec::new()
    } else {
        cx.shared.causes(&cx.sample).await.of_queue(name.as_str())
    };

    let rows = html! {
        @if causes.len() > 1 {
            h2 { "Causes" } (failures::table(cx, &causes, Some(name.as_str())))
            h2 { "Newest jobs first" }
        }
        (summary("dead letter", is_filtered, &found))
        @if !found.dead_letters.is_empty() {
            form method="post" {
                (crate::sent::new_id())
                // Pressing Enter in a checkbox triggers the first button of the form.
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
                            td.wrap.reason { (cell(&letter.error)) }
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
        }
        @if cx.can_change && (!found.dead_letters.is_empty() || !found.complete) { (all(cx, name, &filter, found.matches())) }
    };

    Ok(List {
        rows,
        command: command(&filter, &format!("dead list {name}")),
        next,
        json: None,
    })
}

/// Buttons for all dead letters of the queue that match the filter.
fn all(cx: &RequestContext<'_>, name: &QueueName, filter: &Filter<'_>, found: usize) -> Markup {
    let (before, found) = (cx.now.to_string(), found.to_string());
    let fields = [("queue", name.as_str()), ("before", before.as_str())];
    let which = match (
        &filter.cause,
        filter.exact.is_empty() && filter.search.is_none(),
    ) {
        (_, false) => "all matches",
        (Some(_), true) => "all with this cause",
        (None, true) => "all",
    };

    let mut of_retry = fields.to_vec();
    if which == "all with this cause" {
        of_retry.push(("shown", &found));
    }

    html! {
        div.actions {
            (button(&format!("Run {which} again"), "retry-all", &of_retry))
            (button(&format!("Delete {which}"), "delete-all", &fields))
        }
    }
}

pub(super) async fn live(cx: &RequestContext<'_>, name: &QueueName, state: State) -> Result<List> {
    let (found, next) = collect(cx, name, state).await?;
    if cx.wants_json {
        let json = Rows {
            queue: name.as_str(),
            state: state.as_str(),
            jobs: found.jobs,
            next,
        };
        return Ok(List {
            json: Some(Reply::json(&json)),
            ..List::default()
        });
    }

    let listed = match state {
        State::Retrying => State::Scheduled,
        other => other,
    };
    let rows = html! {
        (summary(&format!("{listed} job"), is_filtered(cx, state), &found))
        @if !found.jobs.is_empty() { (rows::table(cx, &found.jobs, Some(state))) }
        @if !found.jobs.is_empty() || !found.complete { (rows::all(cx, Some(state), false)) }
    };

    Ok(List {
        rows,
        command: command(
            &Filter::new(cx)?,
            &format!("peek {name} --state {}", state.as_str()),
        ),
        next,
        json: None,
    })
}

/// Returns the command that lists the same jobs, or nothing if it cannot select them.
fn command(filter: &Filter<'_>, list: &str) -> String {
    let command = filter
        .arguments()
        .map(|conditions| format!("goqueue {list}{conditions}"));
    command.unwrap_or_default()
}

/// Says how many jobs were checked, or that there is none. `what` is the singular noun, such as
/// "dead letter".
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
