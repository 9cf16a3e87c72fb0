//! What jobs wait for, on the pages of a job, of a queue and of all queues.

use goqueue_core::{JobId, backlog::Reason, driver::JobInfo};
use maud::{Markup, html};

use super::{groups, parts::count};
use crate::{
    dashboard::RequestContext,
    link::link,
    report::{
        backlog::{blocked, group_of, ready},
        human::plain,
        json::Detailed,
    },
};

/// Reads the reasons why a job is not running, stores them in `all`, and renders them.
pub(super) async fn job(
    cx: &RequestContext<'_>,
    all: &mut Detailed,
    info: Option<&JobInfo>,
) -> Markup {
    if let Err(error) = all.explain(cx.queue(), info).await {
        return html! { p.notice { "Why it waits cannot be read: " (plain(&error.to_string())) } };
    }

    // The page has the due time already.
    let is_news = |one: &&Reason| !matches!(one, Reason::Scheduled { .. } | Reason::Retry { .. });
    let reasons = Vec::from_iter(all.reasons.iter().filter(is_news));

    html! {
        @if !reasons.is_empty() { ul.reasons aria-label="Why it is not running" { @for reason in reasons { li {
            (sentence(reason))
            @if let Some((label, to)) = next_page(&all.shown.queue, reason) { " " a href=(to) { (label) } }
        } } } }
    }
}

/// Shows a reason, with what it quotes as code.
fn sentence(reason: &Reason) -> Markup {
    let text = plain(&reason.to_string());
    // No reason quotes twice, so any further backtick is part of a key.
    let quoted = text
        .split_once('`')
        .and_then(|(before, rest)| Some((before, rest.rsplit_once('`')?)));
    html! {
        @if let Some((before, (name, after))) = quoted { (before) code { (name) } (after) } @else { (text) }
    }
}

/// Returns the label and the address of the page that tells more about a reason.
pub(super) fn next_page(queue: &str, reason: &Reason) -> Option<(&'static str, String)> {
    let job = |queue: &str, id: &JobId| link(&[("queue", queue), ("job", &id.to_string())]);
    Some(match reason {
        Reason::Child { job: id, queue, .. } => ("Show the child", job(queue.as_str(), id)),
        Reason::OrderingKey { job: id, .. } => ("Show that job", job(queue, id.as_ref()?)),
        Reason::GroupHeld { group, .. }
        | Reason::GroupFull { group, .. }
        | Reason::GroupBudget { group, .. }
        | Reason::GroupRate { group, .. } => {
            ("Show the group", groups::address(queue, Some(group)))
        }
        Reason::Paused { .. } => ("Show the queue", link(&[("queue", queue)])),
        Reason::LimitHeld { .. }
        | Reason::LimitFull { .. }
        | Reason::LimitUnits { .. }
        | Reason::LimitRate { .. } => ("Show the limits", "?view=limits".into()),
        Reason::NoWorker | Reason::WorkersBusy => ("Show the workers", "?view=workers".into()),
        _ => return None,
    })
}

/// Names the group of a stored job in a list of details.
pub(super) fn group(queue: &str, body: &[u8]) -> Markup {
    html! {
        @if let Some(key) = group_of(body) {
            dt { "Group" } dd { a href=(groups::address(queue, Some(&key))) { (plain(&key)) } }
        }
    }
}

/// Says what blocks the ready jobs of a queue, as in `1,968 waiting for a group`. Empty if nothing
/// does.
pub(super) fn blockers(cx: &RequestContext<'_>, queue: &str) -> Markup {
    let blocked = cx
        .sample
        .backlogs
        .get(queue)
        .map(blocked)
        .unwrap_or_default();
    html! {
        @for (at, (by, jobs)) in blocked.iter().enumerate() {
            @if at > 0 { ", " }
            (jobs) " waiting for "
            @match *by {
                "group" => a href=(groups::address(queue, None)) { "a group" },
                "limit" => a href="?view=limits" { "a limit" },
                _ => "a key",
            }
        }
    }
}

/// Says how many jobs of a queue could start, if some wait for something else than a worker or
/// their time.
pub(super) fn queue(cx: &RequestContext<'_>, queue: &str) -> Markup {
    let Some(backlog) = cx.sample.backlogs.get(queue) else {
        return html! {};
    };

    let waiting = backlog.waiting;
    let more = if waiting.has_more_waits { "+" } else { "" };
    html! {
        @if !blocked(backlog).is_empty() {
            p { "Ready jobs: " b { (ready(backlog, backlog.startable)) " can start" } ", " (blockers(cx, queue)) "." }
        }
        @if waiting.signal + waiting.child > 0 {
            p {
                "Scheduled jobs: " (count(waiting.signal)) (more) " waiting for a signal, "
                (count(waiting.child)) (more) " for a child."
            }
        }
    }
}
