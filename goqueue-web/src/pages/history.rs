//! What ran in the last hour, day or 30 days.

use goqueue_core::{
    Result,
    history::{History, Period},
};
use maud::{Markup, html};

use super::{
    chart::{self, Count, Series},
    parts::{cell, count},
};
use crate::{
    dashboard::{Reply, RequestContext},
    link::link,
    report::{
        human::counted,
        runs::{self, OTHER, spans},
        select::quoted,
    },
};

/// The largest number of job names on a page.
const ROWS: usize = 200;

const THROUGHPUT: [Series<Count>; 5] = [
    ("succeeded", "succeeded", |runs| runs.succeeded),
    ("failed", "dead", |runs| runs.failed()),
    ("lost", "lost", |runs| runs.lost),
    ("interrupted", "retrying", |runs| runs.interrupted),
    ("other", "cancelled", |runs| runs.other),
];
const FAILURES: [Series<Count>; 3] = [
    ("dead", "dead", |runs| runs.dead),
    ("retried", "retrying", |runs| runs.retried),
    ("lost", "lost", |runs| runs.lost),
];

pub(super) async fn show(cx: &RequestContext<'_>) -> Result<Reply> {
    let period = cx.params.get("period").unwrap_or("hour").parse()?;
    let queue = cx.params.get("of");
    let name = cx.params.get("name");

    let history = runs::read(cx.queue(), period, queue, name).await?;
    if cx.wants_json {
        return Ok(Reply::json(&runs::json(&history)));
    }

    let mut command = format!("goqueue history --period {period}");
    command.extend(queue.map(|queue| format!(" --queue {queue}")));
    // A link must not put its own shell code into a command that people copy.
    command.extend(name.map(|name| format!(" --name {}", quoted(name))));

    let all = history.total.finished();
    let failed = history.total.failed();
    Ok(cx.page("History", &command, &html! {
        p.lead {
            (counted(all, "run"))
            @if let Some(name) = name { " of " b { (cell(name)) } }
            @if let Some(queue) = queue { " in " a href=(link(&[("queue", queue)])) { (queue) } }
            " in the last " (label(period))
            @if failed > 0 { ", of which " (count(failed)) (format!(" failed ({:.1}%)", 100.0 * failed as f64 / all as f64)) }
            @if history.total.lost > 0 { ". Lost with their workers: " (count(history.total.lost)) }
            @if history.total.interrupted > 0 { ". Interrupted: " (count(history.total.interrupted)) }
            ". "
            @if queue.or(name).is_some() { a href=(cx.params.with(&[("of", None), ("name", None)])) { "Show all jobs" } }
        }
        div.tabs { @for &other in Period::ALL {
            a href=(cx.params.with(&[("period", Some(other.as_str()))]))
                aria-current=[(other == period).then_some("page")] { "Last " (label(other)) }
        } }
        @if all == 0 {
            p.empty { "Workers report their runs every 15 seconds, and when they stop." }
        } @else {
            div.charts {
                (chart::bars("Runs", &history, &THROUGHPUT))
                (chart::bars("Failures", &history, &FAILURES))
                (chart::lines("Waiting time", &history, |runs| runs.wait))
                (chart::lines("Duration", &history, |runs| runs.duration))
            }
            h2 { "By job" }
            (table(cx, &history))
        }
    }))
}

/// Reads the last hour for another page, unless there is no state store or the backend is
/// unavailable.
pub(super) async fn read_last_hour(
    cx: &RequestContext<'_>,
    queue: Option<&str>,
) -> Option<Result<History>> {
    if cx.sample.stats.error.is_some() || cx.queue().state_store().is_none() {
        return None;
    }

    Some(runs::read(cx.queue(), Period::Hour, queue, None).await)
}

/// Draws the last hour, if anything ran.
pub(super) fn last_hour(history: Option<Result<History>>, queue: Option<&str>) -> Markup {
    let Some(history) = history else {
        return html! {};
    };

    let mut params = vec![("view", "history")];
    params.extend(queue.map(|queue| ("of", queue)));

    html! { @match history {
        Err(error) => p.faint { "The history cannot be read: " (cell(&error.to_string())) },
        Ok(history) => @if history.total.finished() > 0 {
            h2 { "Last hour " a href=(link(&params)) { "Full history" } }
            div.charts {
                (chart::bars("Runs", &history, &THROUGHPUT))
                (chart::lines("Waiting time", &history, |runs| runs.wait))
            }
        },
    } }
}

fn label(period: Period) -> &'static str {
    match period {
        Period::Day => "24 hours",
        Period::Month => "30 days",
        _ => period.as_str(),
    }
}

fn table(cx: &RequestContext<'_>, history: &History) -> Markup {
    let filter = |by: &str, value: Option<&str>| {
        html! {
            @if let Some(text) = value { a href=(cx.params.with(&[(by, value)])) { (cell(text)) } } @else { (OTHER) }
        }
    };

    html! {
        div.scroll { table.stack {
            tr {
                th { "Job" } th { "Queue" } th.number { "Runs" } th.number { "Retried" } th.number { "Dead" }
                th.number { "Lost" } th.number { "Interrupted" }
                th.number { "Median wait" } th.number { "95th" } th.number { "Median duration" } th.number { "95th" }
            }
            @for job in history.jobs.iter().take(ROWS) { tr data-row {
                td.text.name { (filter("name", job.name.as_deref())) }
                td data-label="Queue" { (filter("of", job.queue.as_ref().map(AsRef::as_ref))) }
                td.number data-label="Runs" { (count(job.runs.finished())) }
                td.number data-label="Retried" { (count(job.runs.retried)) }
                td.number.bad[job.runs.dead > 0] data-label="Dead" { (count(job.runs.dead)) }
                td.number.bad[job.runs.lost > 0] data-label="Lost" { (count(job.runs.lost)) }
                td.number data-label="Interrupted" { (count(job.runs.interrupted)) }
                @for (label, times) in [("Wait", job.runs.wait), ("Duration", job.runs.duration)] {
                    @let [median, tail] = spans(times, "–");
                    td.number data-label=(label) { (median) }
                    td.number.wide.faint { (tail) }
                }
            } }
        } }
        @if history.jobs.iter().any(|job| job.name.is_none() || job.queue.is_none()) {
            p.faint { (OTHER) " stands for jobs without a handler, such as packed batches and workflows, and for the rarest names if there are more than about 150." }
        }
        @if history.jobs.len() > ROWS { p.faint { (counted((history.jobs.len() - ROWS) as u64, "more job")) } }
    }
}
