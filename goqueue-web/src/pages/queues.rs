//! The list of all queues, with current problems above it.

use std::cmp::Reverse;

use goqueue_core::{Result, schedule::HeldUp};
use maud::{Markup, html};

use super::parts::{age, cell, count, line, state};
use crate::{
    causes::{Cause, Causes},
    dashboard::{Reply, RequestContext},
    link::link,
    report::{
        human::counted,
        json::{QueueLine, WatchedQueue},
        limits::Limits,
    },
};

/// A ready job of a queue that runs none should not wait longer, in milliseconds.
const MAX_WAIT: u64 = 60_000;

pub(super) async fn show(cx: &RequestContext<'_>) -> Result<Reply> {
    if cx.wants_json {
        return Ok(Reply::json(&cx.sample.stats));
    }
    let stats = &cx.sample.stats;
    let causes = cx.shared.causes(&cx.sample).await;
    let mut queues: Vec<&WatchedQueue> = stats.queues.iter().collect();
    queues.sort_by_cached_key(|queue| {
        let name = queue.line.queue.as_str();
        let recent = causes.last_hour_of(name);
        let urgency = (recent, is_waiting(queue), queue.line.dead);
        (Reverse(urgency), name.to_owned())
    });
    let problems: Vec<Markup> = deaths(&causes)
        .into_iter()
        .chain(waiting(cx).await)
        .chain(cx.sample.held_up.iter().map(held_up))
        .collect();
    let is_quiet = problems.is_empty() && stats.error.is_none() && causes.error.is_none();
    let last_hour = super::history::last_hour(cx, None).await;
    Ok(cx.page("Queues", "goqueue stats --watch", &html! {
        @for problem in &problems { p.notice { (problem) } }
        @if !queues.is_empty() {
            @if is_quiet { p.done { "No problems found." } }
            (totals(&queues))
            (table(cx, &queues))
            @if queues.iter().any(|queue| !queue.estimated.is_empty()) {
                p.faint { "~ marks an estimate. " code { "goqueue stats" } " counts every job." }
            }
        } @else if stats.error.is_none() {
            p.empty {
                "No queue has been used yet. " code { "goqueue enqueue mail.welcome '{}' --queue mail" }
                " enqueues a job."
            }
        }
        (last_hour)
    }))
}

/// Shows the counts over all queues.
fn totals(queues: &[&WatchedQueue]) -> Markup {
    let counts = |line: &QueueLine| [line.ready, line.scheduled, line.running, line.dead];
    html! {
        div.figures { @for (at, name) in ["ready", "scheduled", "running", "dead"].into_iter().enumerate() { p {
            b data-count=(name) {
                @if queues.iter().any(|queue| queue.is_estimated(name)) { "~" }
                (count(queues.iter().map(|queue| counts(&queue.line)[at]).sum()))
            }
            (state(name))
        } } }
    }
}

fn table(cx: &RequestContext<'_>, queues: &[&WatchedQueue]) -> Markup {
    let none = Default::default();
    html! {
        div.scroll { table {
            tr {
                th { "Queue" } th.number { "Ready" } th.wide {} th.number { "Oldest" }
                th.number.wide { "Scheduled" } th.number { "Running" } th.number { "Dead" }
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
                    td.number { (counts.oldest_ready_ms.map_or_else(|| "–".into(), age)) }
                    (number(queue, "scheduled", counts.scheduled, &open("scheduled")))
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

/// Whether jobs have been ready for a while and none is running.
fn is_waiting(queue: &WatchedQueue) -> bool {
    let line = &queue.line;
    line.running == 0
        && line.paused.is_none()
        && line.oldest_ready_ms.is_some_and(|age| age > MAX_WAIT)
}

/// Describes the most frequent failure of the last hour.
fn deaths(causes: &Causes) -> Option<Markup> {
    let recent = |cause: &&Cause| cause.all.last_hour;
    let cause = causes.causes.iter().max_by_key(recent)?;
    if cause.all.last_hour == 0 {
        return None;
    }
    let least = if causes.read < causes.all {
        "At least "
    } else {
        ""
    };
    let queues: Vec<&str> = cause.queues.keys().map(String::as_str).collect();
    Some(html! {
        a href="?view=failures" { (least) (counted(causes.last_hour(), "job")) " died in the last hour" }
        ". Most frequent error: " (cause.error) " (" (queues.join(", ")) ")"
    })
}

/// Describes a schedule whose last job waits for a retry.
fn held_up(held: &HeldUp) -> Markup {
    let job = link(&[
        ("queue", held.queue.as_str()),
        ("job", &held.job.to_string()),
    ]);
    html! {
        "Schedule " a href="?view=schedules" { (held.schedule) } " skips its times: " a href=(job) { "its last job" }
        " has failed after " (counted(held.attempts.into(), "attempt")) ", and is retried in "
        (age(u64::try_from(held.retry_in.as_millis()).unwrap_or(u64::MAX))) "."
    }
}

/// Describes queues whose jobs have been ready for a while although none of them runs.
async fn waiting(cx: &RequestContext<'_>) -> Vec<Markup> {
    let queues = cx.sample.stats.queues.iter();
    let waiting: Vec<_> = queues.filter(|queue| is_waiting(queue)).collect();
    if waiting.is_empty() {
        return Vec::new();
    }
    // Without a store for their reports, it is unknown which workers there are.
    let workers = cx.queue().workers().await.ok();
    let is_served = |queue: &str| {
        let mut served = workers.iter().flatten().flat_map(|worker| &worker.queues);
        workers.is_none() || served.any(|name| name.as_str() == queue)
    };
    let limits = Limits::read(cx.queue())
        .await
        .map(|all| all.limits)
        .unwrap_or_default();
    let describe = |queue: &WatchedQueue| {
        let line = &queue.line;
        html! {
            (queue.sign("ready")) (counted(line.ready, "job")) " of " b { (line.queue) }
            " ready, none running; the oldest has waited for "
            (age(line.oldest_ready_ms.unwrap_or_default()))
            @if !is_served(&line.queue) { ". " a href="?view=workers" { "No worker" } " has this queue." }
            @else if let Some(limit) = limits.iter().find(|limit| limit.queues.contains(&line.queue) && limit.state() != "open") {
                ". Limit " a href="?view=limits" { (cell(&limit.name)) } ": " (limit.state()) "."
            }
            @else if cx.sample.backlogs.get(&line.queue).is_some_and(|backlog| backlog.waiting.key + backlog.waiting.group > 0) {
                ". Of these: " (super::why::blockers(cx, &line.queue)) "."
            }
        }
    };
    waiting.into_iter().map(describe).collect()
}
