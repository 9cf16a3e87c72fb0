//! One queue: its states, its causes of failure, its jobs.

use goqueue_core::{Error, QueueName, Result};
use maud::{Markup, html};

use super::{
    history,
    jobs::{self, List},
    parts::{age, button, cell, count, line, mark, time},
};
use crate::{
    dashboard::{Reply, RequestContext},
    filter,
    link::link,
    report::human::{counted, plain},
};

pub(super) async fn show(cx: &RequestContext<'_>, queue: &str) -> Result<Reply> {
    let name = QueueName::new(queue)?;
    let has_dead = cx.queues_with_dead_letters().contains_key(queue);
    let first = if has_dead { "dead" } else { "ready" };
    let state = cx.params.get("state").unwrap_or(first);

    let list = match state {
        "dead" => jobs::dead(cx, &name).await,
        state => jobs::live(cx, &name, state.parse()?).await,
    };
    let list = match list {
        // A backend that cannot list jobs can still count them.
        Err(error @ Error::Unsupported { .. }) if !cx.wants_json => List {
            rows: html! { p { (plain(&error.to_string())) } },
            command: format!("goqueue stats {name}"),
            ..List::default()
        },
        list => list?,
    };
    if let Some(json) = list.json {
        return Ok(json);
    }

    let pause = pause(cx, queue).await;
    let last_hour = history::last_hour(history::read_last_hour(cx, Some(queue)).await, Some(queue));
    Ok(cx.page(
        queue,
        &list.command,
        &html! {
            (pause)
            (trend(cx, queue))
            (super::why::queue(cx, queue))
            div.wide { (last_hour) }
            (tabs(cx, queue, state))
            (filter::form(cx, &[("queue", queue), ("state", state)], &html! {}))
            (list.rows)
            @if let Some(next) = &list.next {
                p { a href=(cx.params.with(&[("after", Some(next))])) { "Next page" } }
            }
        },
    ))
}

async fn pause(cx: &RequestContext<'_>, queue: &str) -> Markup {
    // The counts lack a queue that has had no job, and may be from before a pause in another process.
    let pause = cx.queue().paused(queue).await.unwrap_or_else(|_| {
        let found = cx.sample.queue(queue)?;
        found.line.paused.clone()
    });

    html! {
        @if let Some(pause) = &pause {
            p.notice {
                "Paused since " (time(pause.since, cx.now))
                @if let Some(author) = &pause.by { " by " (cell(author)) }
                @if let Some(reason) = &pause.reason { ": " (cell(reason)) }
            }
        }
        @if cx.can_change && cx.queue().state_store().is_some() { div.actions {
            @if pause.is_some() { (button("Resume", "resume", &[("queue", queue)])) }
            @else { (button("Pause", "pause", &[("queue", queue)])) }
        } }
    }
}

/// Shows whether the queue grows.
fn trend(cx: &RequestContext<'_>, queue: &str) -> Markup {
    let found = cx.sample.queue(queue);
    html! {
        @if let Some(found) = found && found.line.ready > 0 { p {
            (found.sign("ready")) (counted(found.line.ready, "job")) " ready "
            @if let Some(points) = cx.sample.lines.get(queue) { (line(points)) " " }
            @if let Some(rate) = found.ready_per_second { (format!("{rate:+.1} per second")) }
            @if let Some(oldest) = found.line.oldest_ready_ms { ", the oldest for " (age(oldest)) }
        } }
    }
}

fn tabs(cx: &RequestContext<'_>, queue: &str, current: &str) -> Markup {
    let found = cx.sample.queue(queue).map(|found| &found.line);
    let counts = found.map(|line| [line.dead, line.running, line.ready, line.scheduled]);

    html! {
        div.tabs {
            @for (at, state) in ["dead", "running", "ready", "scheduled"].into_iter().enumerate() {
                a href=(link(&[("queue", queue), ("state", state)])) aria-current=[(state == current).then_some("page")] {
                    (mark(state)) " " (state) " "
                    span data-queue=(queue) data-count=(state) {
                        (cx.sample.queue(queue).map_or("", |found| found.sign(state)))
                        @if let Some(counts) = counts { (count(counts[at])) } @else { "–" }
                    }
                }
            }
            a href=(link(&[("queue", queue), ("state", "retrying")])) aria-current=[(current == "retrying").then_some("page")] {
                (mark("retrying")) " retrying"
            }
        }
    }
}
