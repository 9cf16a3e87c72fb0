//! The largest groups of the queues, and their holds.

use std::time::Duration;

use goqueue_core::{QueueName, Result, backlog::MAX_GROUPS};
use maud::{Markup, html};

use super::parts::{age, button, count, meter};
use crate::{
    dashboard::{Reply, RequestContext, invalid},
    link::{Params, link},
    report::{
        backlog::{GroupLine, GroupLines},
        human::{counted, plain},
        select::quoted,
    },
};

/// The most queues that the page shows if no queue is chosen.
const QUEUES: usize = 50;
/// The most groups of each of these queues, not counting held groups.
const OF_EACH: usize = 20;
/// The choices for the length of a hold, with their labels.
pub(super) const HOLDS: [(&str, &str); 4] = [
    ("10m", "10 minutes"),
    ("1h", "1 hour"),
    ("1d", "1 day"),
    ("", "until resumed"),
];

/// Returns the link to the groups of a queue, or to one of them.
pub(super) fn address(queue: &str, key: Option<&str>) -> String {
    let all = [("view", "groups"), ("in", queue)].into_iter();
    link(&Vec::from_iter(all.chain(key.map(|key| ("group", key)))))
}

pub(super) async fn show(cx: &RequestContext<'_>) -> Result<Reply> {
    let chosen = cx.params.get("in").map(QueueName::new).transpose()?;
    if let (Some(name), Some(key)) = (&chosen, cx.params.get("group")) {
        return one(cx, name, key).await;
    }

    let mut all = Vec::from_iter(cx.sample.stats.queues.iter().map(|queue| &queue.line));
    all.sort_by_key(|line| std::cmp::Reverse(line.ready));
    let largest = all.iter().take(QUEUES);
    let (names, most) = match &chosen {
        Some(name) => (vec![name.clone()], MAX_GROUPS),
        None => (
            Vec::from_iter(largest.flat_map(|line| QueueName::new(&line.queue))),
            OF_EACH,
        ),
    };

    let found = GroupLines::read(cx.queue(), &names, most).await?;
    if cx.wants_json {
        return Ok(Reply::json(&found));
    }

    let (title, command) = match &chosen {
        Some(name) => (
            format!("Groups of {name}"),
            format!("goqueue group list {name}"),
        ),
        None => ("Groups".into(), "goqueue group list".into()),
    };

    Ok(cx.page(&title, &command, &html! {
        @if !all.is_empty() { form.actions method="get" {
            input type="hidden" name="view" value="groups";
            select name="in" aria-label="Queue" required { option value="" { "Queue…" } @for line in &all {
                option selected[cx.params.get("in") == Some(line.queue.as_str())] { (line.queue) }
            } }
            input type="search" name="group" aria-label="Key of a group" placeholder="Key of a group";
            button { "Show" }
        } }
        @if found.groups.is_empty() {
            p.empty {
                "No group has a job that is due. The option " code { "group" }
                " gives the jobs of each tenant their own limits."
            }
        } @else {
            (table(cx, &found.groups))
            p.faint {
                "These are up to " (most) " of the largest groups of a queue, the held ones, and those with their own budget. Only a job with a place can run; "
                "the others are blocked, and more workers do not start them."
                @if !found.is_complete { " There are too many groups to compare all, so a large one may be missing." }
            }
        }
        @if chosen.is_none() && all.len() > QUEUES {
            p.faint { "Not read: " (counted((all.len() - QUEUES) as u64, "smaller queue")) }
        }
    }))
}

async fn one(cx: &RequestContext<'_>, name: &QueueName, key: &str) -> Result<Reply> {
    let line = GroupLine::read(cx.queue(), name, key).await?;
    if cx.wants_json {
        return Ok(Reply::json(&line));
    }

    let command = format!("goqueue group show {name} -- {}", quoted(key));
    Ok(cx.page(&format!("Group {}", plain(key)), &command, &html! {
        (table(cx, std::slice::from_ref(&line)))
        @if line.group.jobs() == 0 { p.faint { "None of its jobs is due or running. A hold also applies to those that come later." } }
        div.actions {
            a href=(link(&[("view", "search"), ("in", name.as_str()), ("group", key)])) { "Its jobs" }
            a href=(address(name.as_str(), None)) { "All groups of " (name) }
        }
    }))
}

fn table(cx: &RequestContext<'_>, lines: &[GroupLine]) -> Markup {
    html! { div.scroll { table.stack {
        tr { th { "Group" } th { "State" } th { "Queue" } th.number { "Blocked" } th { "Places" } th { "Rate" } th { "Budget" } th {} }
        @for line in lines { (row(cx, line)) }
    } } }
}

fn row(cx: &RequestContext<'_>, line: &GroupLine) -> Markup {
    let queue = line.queue.as_str();
    let group = &line.group;
    let key = plain(&group.key);
    let fields = [("queue", queue), ("group", &group.key)];

    html! { tr {
        td.text.name title=(key) { a href=(address(queue, Some(&group.key))) { (key) } }
        td {
            @if let Some(hold) = group.hold {
                span.state.dead { "⊘ held" }
                @if let Some(until) = hold.until { " for " (age(until.saturating_sub(cx.now))) } @else { " until resumed" }
            }
            @else if let Some(until) = line.out_of_budget_until() {
                span.state.retrying { "◔ out of budget" } " for " (age(until.saturating_sub(cx.now)))
            }
            @else if group.blocked > 0 { span.state.retrying { "● full" } }
            @else { span.state.succeeded { "○ open" } }
        }
        td data-label="Queue" { a href=(link(&[("queue", queue)])) { (queue) } }
        td.number data-label="Blocked" { a href=(link(&[("view", "search"), ("in", queue), ("group", &group.key)])) { (line.blocked()) } }
        td data-label="Places" {
            @if let Some(most) = group.concurrency { (meter(group.places, most.into(), &count(most.into()))) }
            @else { (count(group.places)) }
        }
        td data-label="Rate" { @if let Some(rate) = &group.rate { (plain(rate)) } }
        td data-label="Budget" { @for one in &group.budgets {
            div title=(format!("limit {}", one.limit)) { (meter(one.used, one.budget.count().into(), &one.budget.to_string())) }
        } }
        td { @if cx.can_change {
            @if group.hold.is_some() { (button("Resume", "resume-group", &fields)) }
            @else { form.actions method="post" {
                (crate::sent::new_id())
                @for (name, value) in fields { input type="hidden" name=(name) value=(value); }
                select name="for" aria-label="Length of the hold" { @for (value, label) in HOLDS { option value=(value) { (label) } } }
                button name="action" value="hold-group" { "Hold" }
            } }
        } }
    } }
}

pub(super) fn length_of_hold(text: &str) -> Result<Duration> {
    let time = humantime::parse_duration(text).ok();
    let time = time.filter(|time| !time.is_zero());
    time.ok_or_else(|| invalid("length of a hold", Some(text), "a time such as `10m`"))
}

/// Holds or resumes the group that a form names.
pub(crate) async fn change(
    cx: &RequestContext<'_>,
    form: &Params,
    action: &str,
    by: Option<&str>,
) -> Result<Reply> {
    let [queue, group] = ["queue", "group"].map(|name| form.get(name).unwrap_or_default());
    if action == "hold-group" {
        let time = form.get("for").map(length_of_hold).transpose()?;
        cx.queue().hold_group(queue, group, time).await?;
    } else {
        cx.queue().resume_group(queue, group).await?;
    }

    tracing::info!(by, action, queue, group, "group changed in the dashboard");
    cx.shared.sampler.expire();
    Ok(Reply::Goto(cx.params.with(&[])))
}
