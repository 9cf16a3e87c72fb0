//! The list of all queues, with current problems above it.

use std::{cmp::Reverse, sync::Arc};

use goqueue_core::{Result, history::History};
use maud::{Markup, html};

use super::{
    history,
    parts::{age, cell, count, line, state},
};
use crate::{
    causes::Causes,
    dashboard::{Reply, RequestContext},
    link::link,
    report::{
        can_page,
        human::at_least,
        json::{QueueLine, WatchedQueue},
        problems::{Observed, Problems, find},
    },
};

pub(super) async fn show(cx: &RequestContext<'_>) -> Result<Reply> {
    if cx.wants_json {
        return Ok(Reply::json(&cx.sample.stats));
    }

    let stats = &cx.sample.stats;
    let causes = if can_page(cx.queue()) {
        cx.shared.causes(&cx.sample).await
    } else {
        Arc::new(Causes::unread(cx.queue(), &cx.sample.queue_lines()))
    };
    let last_hour = history::read_last_hour(cx, None).await;
    let found = problems(cx, &causes, last_hour.as_ref()).await;

    let mut queues: Vec<&WatchedQueue> = stats.queues.iter().collect();
    queues.sort_by_cached_key(|queue| {
        let name = &queue.line.queue;
        let has_problem = found.problems.iter().any(|problem| problem.concerns(name));
        let urgency = (has_problem, causes.last_hour_of(name), queue.line.dead);
        (Reverse(urgency), name.clone())
    });

    let is_quiet = found.problems.is_empty() && found.unchecked.is_empty() && stats.error.is_none();
    Ok(cx.page("Queues", "goqueue queues", &html! {
        div #problems data-live="slow" {
            (super::problems::list(cx, &found))
            @if !queues.is_empty() { (super::problems::summary(cx, &found, is_quiet)) }
        }
        @if !queues.is_empty() {
            (totals(&queues, &causes))
            (table(cx, &queues, &causes))
            @if queues.iter().any(|queue| !queue.estimated.is_empty()) {
                p.faint { "~ marks an estimate. " code { "goqueue stats" } " counts every job." }
            }
            @if !causes.partly_checked.is_empty() {
                p.faint { "Retrying jobs are among the scheduled ones. + and ? mark a queue in which not all of those were checked." }
            }
        } @else if stats.error.is_none() {
            p.empty {
                "No queue has been used yet. " code { "goqueue enqueue mail.welcome '{}' --queue mail" }
                " enqueues a job."
            }
        }
        (history::last_hour(last_hour, None))
    }))
}

/// Finds the current problems. Skips the checks while the counts cannot be read, since the page
/// already shows that error.
async fn problems(
    cx: &RequestContext<'_>,
    causes: &Causes,
    last_hour: Option<&Result<History>>,
) -> Problems {
    let sample = &cx.sample;
    if sample.stats.error.is_some() {
        return Problems::default();
    }

    let log = cx.shared.log_problems(sample).await;
    let seen = Observed {
        lines: sample.queue_lines(),
        backlogs: &sample.backlogs,
        causes,
        last_hour,
        log: &log,
    };
    find(cx.queue(), &seen).await
}

/// Formats a number of retrying jobs. It is partial if some scheduled jobs of these queues were not
/// checked.
fn retrying(causes: &Causes, queues: &[&WatchedQueue]) -> String {
    let mut names = queues.iter().map(|queue| queue.line.queue.as_str());
    let jobs = names.clone().map(|name| causes.retrying_of(name)).sum();
    if names.any(|name| causes.is_partial(name)) {
        at_least(jobs)
    } else {
        count(jobs)
    }
}

/// Shows the counts over all queues.
fn totals(queues: &[&WatchedQueue], causes: &Causes) -> Markup {
    let total = |name: &str, of: fn(&QueueLine) -> u64| {
        html! { p {
            b data-count=(name) {
                @if queues.iter().any(|queue| queue.is_estimated(name)) { "~" }
                (count(queues.iter().map(|queue| of(&queue.line)).sum()))
            }
            (state(name))
        } }
    };

    html! { div.figures {
        (total("ready", |line| line.ready))
        (total("scheduled", |line| line.scheduled))
        p { b #retrying data-live="slow" { (retrying(causes, queues)) } (state("retrying")) }
        (total("running", |line| line.running))
        (total("dead", |line| line.dead))
    } }
}

fn table(cx: &RequestContext<'_>, queues: &[&WatchedQueue], causes: &Causes) -> Markup {
    let none = Default::default();

    html! {
        div.scroll { table {
            tr {
                th { "Queue" } th.number { "Ready" } th.wide {} th.number.wide { "Oldest" }
                th.number.wide { "Scheduled" } th.number { "Retrying" } th.number { "Running" } th.number { "Dead" }
            }
            @for queue in queues {
                @let counts = &queue.line;
                @let name = counts.queue.as_str();
                @let open = |state: &str| link(&[("queue", name), ("state", state)]);
                tr data-row {
                    td.name.wrap {
                        a href=(link(&[("queue", name)])) { (name) }
                        @if let Some(pause) = &counts.paused {
                            " " span.faint { "paused" @if let Some(reason) = &pause.reason { ": " (cell(reason)) } }
                        }
                        div.faint { (super::why::blockers(cx, name)) }
                    }
                    (number(queue, "ready", counts.ready, &open("ready")))
                    td.wide { (line(cx.sample.lines.get(name).unwrap_or(&none))) }
                    td.number.wide { (counts.oldest_ready_ms.map_or_else(|| "–".into(), age)) }
                    (number(queue, "scheduled", counts.scheduled, &open("scheduled")))
                    td.number {
                        a id=(format!("retrying-{name}")) data-live="slow" href=(open("retrying")) { (retrying(causes, &[queue])) }
                    }
                    (number(queue, "running", counts.running, &open("running")))
                    (number(queue, "dead", counts.dead, &open("dead")))
                }
            }
        } }
    }
}

fn number(queue: &WatchedQueue, state: &str, number: u64, open: &str) -> Markup {
    let is_bad = state == "dead" && number > 0;
    html! {
        td.number.wide[state == "scheduled"] {
            a href=(open) data-queue=(queue.line.queue) data-count=(state) class=[is_bad.then_some("bad")] {
                (queue.sign(state)) (count(number))
            }
        }
    }
}
