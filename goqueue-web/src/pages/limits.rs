//! The limits, with the workers that hold their permits.

use goqueue_core::Result;
use maud::{Markup, html};

use super::{
    groups::{HOLDS, length_of_hold},
    parts::{age, button, cell, count, meter},
};
use crate::{
    dashboard::{Reply, RequestContext},
    link::{Params, link},
    report::{
        human::counted,
        limits::{LimitLine, Limits},
    },
    sent,
};

/// The largest number of limits on a page, and of holders of each.
const ROWS: usize = 200;
const HOLDERS: usize = 20;

pub(super) async fn show(cx: &RequestContext<'_>) -> Result<Reply> {
    let all = Limits::read(cx.queue()).await?;
    if cx.wants_json {
        return Ok(Reply::json(&all));
    }

    Ok(cx.page("Limits", "goqueue limit list", &html! {
        @if all.limits.is_empty() {
            p.empty { "No limit is set. " code { "goqueue limit set" } " limits the running jobs or the rate of queues over all workers." }
        } @else { div.scroll { table.stack {
            tr { th { "Limit" } th { "State" } th { "Queues" } th { "Permits" } th { "Starts" } th { "Units" } th { "Held by" } th {} }
            @for limit in all.limits.iter().take(ROWS) { (row(cx, limit)) }
        } } }
        @if all.limits.len() > ROWS { p.faint { (counted((all.limits.len() - ROWS) as u64, "more limit")) } }
    }))
}

fn row(cx: &RequestContext<'_>, limit: &LimitLine) -> Markup {
    // Each cell is refreshed by itself, so that new numbers do not reset the choice of a length.
    let id = |part: &str| format!("{part}-{}", limit.name);

    html! { tr {
        td.text.name { (cell(&limit.name)) @if limit.set_at_run_time { " " span.faint { "set at run time" } } }
        td id=(id("state")) data-live {
            @if let Some(until) = limit.held_until { span.state.dead { "⊘ held" } " for " (age(until.saturating_sub(cx.now))) }
            @else if let Some(until) = limit.next_start_at { span.state.retrying { "◔ rate reached" } " for " (age(until.saturating_sub(cx.now))) }
            @else if limit.units_waiters > 0 { span.state.retrying { "◔ " (count(limit.units_waiters.into())) " waiting for units" } }
            @else if limit.concurrency.is_some_and(|most| limit.permits >= most) { span.state.retrying { "● full" } }
            @else { span.state.succeeded { "○ open" } }
        }
        td.wrap data-label="Queues" { @for queue in &limit.queues { a href=(link(&[("queue", queue)])) { (cell(queue)) } " " } }
        td id=(id("permits")) data-live data-label="Permits" { @if let Some(most) = limit.concurrency {
            (meter(limit.permits.into(), most.into(), &count(most.into())))
        } }
        td id=(id("starts")) data-live data-label="Starts" { @if let (Some(most), Some(rate)) = (limit.rate_count, &limit.rate) {
            (meter(limit.starts.into(), most.into(), rate))
        } }
        td id=(id("units")) data-live data-label="Units" { @if let (Some(most), Some(units)) = (limit.units_count, &limit.units) {
            (meter(limit.units_used, most.into(), units))
        } @else if let Some(budget) = &limit.budget {
            (budget) " for " a href="?view=groups" { "each group" }
        } }
        td.text id=(id("holders")) data-live {
            @for holder in limit.holders.iter().take(HOLDERS) { div {
                b { (count(holder.permits.into())) } " on " a href="?view=workers" { (cell(&holder.host)) }
                span.faint { " process " (holder.process) }
            } }
            @if limit.holders.len() > HOLDERS { div.faint { (counted((limit.holders.len() - HOLDERS) as u64, "more worker")) } }
        }
        td id=(id("buttons")) data-live { @if cx.can_change && limit.budget.is_none() {
            @if limit.held_until.is_some() { (button("Resume", "resume-limit", &[("limit", &limit.name)])) }
            @else { form.actions method="post" {
                (sent::new_id())
                input type="hidden" name="limit" value=(limit.name);
                // A limit is only held for a time.
                select name="for" aria-label="Length of the hold" {
                    @for (value, label) in HOLDS.iter().filter(|(value, _)| !value.is_empty()) { option value=(value) { (label) } }
                }
                button name="action" value="hold-limit" { "Hold" }
            } }
        } }
    } }
}

/// Holds or resumes the limit that a form names.
pub(crate) async fn change(
    cx: &RequestContext<'_>,
    form: &Params,
    action: &str,
    by: Option<&str>,
) -> Result<Reply> {
    let [limit, time] = ["limit", "for"].map(|name| form.get(name).unwrap_or_default());
    if action == "hold-limit" {
        cx.queue().hold_limit(limit, length_of_hold(time)?).await?;
    } else {
        cx.queue().resume_limit(limit).await?;
    }

    tracing::info!(by, action, limit, "limit changed in the dashboard");
    cx.shared.sampler.expire();
    Ok(Reply::Goto(cx.params.with(&[])))
}
