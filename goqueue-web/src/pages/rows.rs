//! Tables of live jobs with their buttons, and how far a scan has looked.

use std::collections::BTreeSet;

use goqueue_core::select::State;
use maud::{Markup, html};

use super::parts::{age, button, cell, count, state};
use crate::{
    dashboard::RequestContext,
    filter::Filter,
    link::link,
    report::{
        can_page,
        human::{counted, plain, run_text},
        json::{Content, Row},
    },
    scan::Found,
};

/// The number of unfinished lists that are named.
const MAX_LISTS: usize = 200;

pub(super) fn can_run_now(state: State) -> bool {
    matches!(state, State::Scheduled | State::Retrying)
}

pub(super) fn can_stop(cx: &RequestContext<'_>, state: State) -> bool {
    state == State::Running && cx.queue().state_store().is_some()
}

/// Lists jobs. `all` is the state that the page lists, if it has only one.
pub(super) fn table(cx: &RequestContext<'_>, rows: &[Row], all: Option<State>) -> Markup {
    let has_queues = !cx.params.has("queue");

    html! {
        form method="post" {
            (crate::sent::new_id())
            // The first button is disabled, so that pressing Enter in a checkbox does nothing.
            @if cx.can_change { button disabled hidden {} }
            div.scroll { table.stack {
                tr {
                    th {} th { "Job" } @if has_queues { th { "Queue" } } @if all.is_none() { th { "State" } }
                    th { "Due" } th.number { "Attempts" } th { "Last error" } th { "Payload" } th {}
                }
                @for Row { queue, state: now, run, job, .. } in rows {
                    @let value = format!("{queue} {}", job.id);
                    @let error = cell(job.last_error.as_deref().unwrap_or_default());
                    tr data-row {
                        td { @if cx.can_change { input type="checkbox" name="jobs" value=(value) aria-label="Select"; } }
                        (job_name(queue.as_str(), &job.id, &job.content))
                        @if has_queues {
                            td { a href=(link(&[("queue", queue.as_str()), ("state", now.as_str())])) { (queue) } }
                        }
                        @if all.is_none() { td { (state(now.as_str())) } }
                        td { @match now {
                            State::Ready => { "now" }
                            State::Running => @match run {
                                Some(run) => { "running " (run_text(run)) }
                                None => { "lease expires in " (age(job.due_in_ms)) }
                            },
                            _ => { "in " (age(job.due_in_ms)) }
                        } }
                        td.number data-label="Attempts" { (job.attempts) }
                        td.wrap.reason { (error) }
                        (payload(&job.content))
                        td { @if cx.can_change {
                            @if can_run_now(*now) { button name="run-now" value=(value) { "Run now" } }
                            @if can_stop(cx, *now) { button name="stop-run" value=(value) { "Stop and retry" } }
                        } }
                    }
                }
            } }
            @if cx.can_change { div.actions {
                @if rows.iter().any(|row| can_run_now(row.state)) {
                    button name="action" value="run-now" { "Run selected now" }
                }
                @if rows.iter().any(|row| can_stop(cx, row.state)) {
                    button name="action" value="stop-run" { "Stop and retry selected" }
                }
                button.bad name="action" value="cancel-jobs" { "Cancel selected" }
            } }
        }
    }
}

/// Buttons for all jobs that match the filter, also those beyond the page. Without a `state` they
/// are for all live jobs.
pub(super) fn all(cx: &RequestContext<'_>, state: Option<State>, with_dead: bool) -> Markup {
    let which = if Filter::is_in(&cx.params) {
        "all matches"
    } else {
        "all"
    };
    let fields = Vec::from_iter(state.map(|state| ("state", state.as_str())));
    let before = cx.now.to_string();

    html! { @if cx.can_change { div.actions {
        @if can_page(cx.queue()) && state != Some(State::Dead) {
            @if state.is_none_or(can_run_now) { (button(&format!("Run {which} now"), "run-now-all", &fields)) }
            (button(&format!("Cancel {which}"), "cancel-all", &fields))
        }
        @if with_dead { (button("Run all dead matches again", "retry-all", &[("before", &before)])) }
    } } }
}

pub(super) fn job_name(queue: &str, id: &str, content: &Content) -> Markup {
    html! {
        td.wrap { a href=(link(&[("queue", queue), ("job", id)])) {
            (cell(content.name.as_deref().unwrap_or("(unreadable)")))
        } }
    }
}

pub(super) fn payload(content: &Content) -> Markup {
    let payload = content.payload.as_ref().map(|payload| payload.get());
    let is_encoded = payload.is_none() && content.name.is_some();
    html! { td.text { @if is_encoded { span.faint { "(encoded)" } } @else { (cell(payload.unwrap_or_default())) } } }
}

/// Says how many jobs were checked, with a link to the rest of each list. `what` is the singular
/// noun, such as "running job".
pub(super) fn coverage(cx: &RequestContext<'_>, found: &Found, what: &str) -> Markup {
    let errors: BTreeSet<_> = found
        .lists
        .iter()
        .filter_map(|list| list.error.as_ref())
        .collect();
    let rest = found
        .lists
        .iter()
        .filter(|list| !list.complete && list.error.is_none());
    let rest: Vec<_> = rest.collect();
    let checked = counted(found.checked as u64, what);

    html! {
        @for error in errors { p.notice { "Not checked: " (plain(error)) } }
        @if found.complete { p.faint { "Checked every queue to its end: " (checked) "." } }
        @else if !rest.is_empty() {
            h2 { "Checked " (checked) ". These lists may have more:" }
            div.scroll { table.stack {
                tr { th { "Queue" } th { "State" } th { "Checked" } th {} }
                @for list in rest.iter().take(MAX_LISTS) {
                    tr {
                        td { (list.queue) }
                        td { (state(if list.state == State::Retrying { "scheduled" } else { list.state.as_str() })) }
                        td data-label="Checked" {
                            (count(list.checked as u64))
                            @if let Some(size) = list.size(cx) { " of about " (count(size.max(list.checked as u64))) }
                        }
                        td { a href=(cx.params.with(&[
                            ("view", None), ("in", None), ("queue", Some(list.queue.as_str())), ("state", Some(list.state.as_str())),
                            ("after", list.next.as_deref()),
                        ])) { "Continue" } }
                    }
                }
            } }
            @if rest.len() > MAX_LISTS { p.faint { (counted((rest.len() - MAX_LISTS) as u64, "more list")) } }
        }
        @else if found.checked > 0 { p.faint { "Checked " (checked) "." } }
    }
}
