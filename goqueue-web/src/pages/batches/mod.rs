//! Batches and workflows: their lists, and one of them with its progress.

pub(crate) mod change;
mod graph;
mod workflow;

use goqueue_core::{
    BatchId, BatchState, BatchStatus, Error, Queue, Result, Workflow, driver::PageRequest,
};
use maud::{Markup, html};
use serde_json::{Value, json};

use super::parts::{age, ago, button, cell, count, state, tags, time};
use crate::{
    dashboard::{Reply, RequestContext},
    link::link,
    report::batch::{shown_json, status_json},
};

/// The length of a list. Each row takes a few reads.
const ROWS: usize = 25;

/// Returns the status of a batch or workflow, and the workflow if it is one.
pub(super) async fn find(queue: &Queue, id: BatchId) -> Result<(BatchStatus, Option<Workflow>)> {
    let flow = queue.workflow_by_id(id);
    match flow.status().await {
        Err(Error::UnknownBatch { .. }) => match queue.batch_by_id(id).status().await {
            Err(Error::UnknownBatch { .. }) => Err(Error::UnknownBatch {
                kind: "batch or workflow",
                id,
            }),
            status => Ok((status?, None)),
        },
        status => Ok((status?, Some(flow))),
    }
}

/// `view` is `batches` or `workflows`.
pub(super) async fn show(cx: &RequestContext<'_>, view: &str) -> Result<Reply> {
    if let Some(id) = cx.params.get("id") {
        return one(cx, id.parse()?).await;
    }
    let request = PageRequest {
        limit: ROWS,
        after: cx.params.get("after").map(String::from),
    };
    let (title, kind, page) = match view {
        "batches" => ("Batches", "batch", cx.queue().batches(request).await?),
        _ => (
            "Workflows",
            "workflow",
            cx.queue().workflows(request).await?,
        ),
    };
    if cx.wants_json {
        let all = Value::from_iter(page.items.iter().map(status_json));
        return Ok(Reply::json(
            &json!({ view: all, "more": page.next.is_some() }),
        ));
    }
    Ok(cx.page(title, &format!("goqueue {kind} list"), &html! {
        @if page.items.is_empty() {
            p.empty { "No " (view) " here. " code { "queue." (kind) "(\"name\")" } " begins one." }
        } @else { (table(cx, view, &page.items)) }
        @if let Some(next) = &page.next { p { a href=(cx.params.with(&[("after", Some(next))])) { "Older " (view) } } }
    }))
}

/// Lists batches or workflows. `view` says which.
pub(super) fn table(cx: &RequestContext<'_>, view: &str, all: &[BatchStatus]) -> Markup {
    html! { div.scroll { table.stack {
        tr { th { "Name" } th { "State" } th { "Ended jobs" } th.number { "Dead" } th.number { "Took" } th.number { "Created" } }
        @for status in all { tr data-row {
            td.text.name { a href=(link(&[("view", view), ("id", &status.id.to_string())])) { (cell(&status.name)) } }
            td { (state(status.state.as_str())) @if status.is_incomplete { " " (state("incomplete")) } }
            td.fill { (progress(status)) }
            td.number.bad data-label="Dead" { @if status.dead > 0 { (count(status.dead)) } }
            td.number data-label="Took" { @if let Some(at) = ended_at(status) { (age(at.saturating_sub(status.created_at))) } }
            td.number data-label="Created" { (ago(status.created_at, cx.now)) }
        } }
    } } }
}

async fn one(cx: &RequestContext<'_>, id: BatchId) -> Result<Reply> {
    let (status, flow) = find(cx.queue(), id).await?;
    let (kind, jobs) = match flow {
        Some(flow) => ("workflow", Some(flow.jobs().await?)),
        None => ("batch", None),
    };
    if cx.wants_json {
        return Ok(Reply::json(&shown_json(&status, jobs.as_deref())));
    }
    let id = id.to_string();
    let can_progress = !matches!(status.state, BatchState::Succeeded | BatchState::Cancelled);
    let is_live = can_progress
        && jobs
            .as_ref()
            .is_none_or(|jobs| jobs.len() <= workflow::ROWS);
    let errors = workflow::errors(cx, jobs.as_deref().unwrap_or_default()).await?;
    let table = match &jobs {
        Some(jobs) => Some(workflow::jobs(cx, jobs).await),
        None => None,
    };
    let again = if jobs.is_some() {
        "Continue"
    } else {
        "Run dead jobs again"
    };
    Ok(cx.page(&cell(&status.name), &format!("goqueue {kind} show {id}"), &html! {
        (change::outcome(cx))
        div #status data-live[is_live] {
            p.lead {
                (state(status.state.as_str()))
                @if status.is_incomplete { " It is incomplete: its creator has not stored all jobs." }
                @if status.duplicates > 0 { " Callbacks or jobs that did not run because another job had their unique key: " (count(status.duplicates)) "." }
                @if status.missing > 0 { " The deadline has passed without progress. Pending jobs still count if they end." }
            }
            (progress(&status))
            div.figures { @for (label, number) in counts(&status) {
                @if number > 0 { p { b { (count(number)) } (state(label)) } }
            } }
        }
        div #errors data-live[is_live] {
            (errors)
            @if jobs.is_none() && status.dead > 0 { p { "The errors of dead jobs are under " a href="?view=failures" { "Failures" } "." } }
        }
        div #actions .actions data-live[is_live] { @if cx.can_change && can_progress {
            @if status.dead > 0 { (button(again, "continue", &[("batch", &id)])) }
            @if status.pending > 0 || status.is_incomplete { (button(&format!("Cancel {kind}"), "cancel", &[("batch", &id)])) }
        } }
        @if let Some(table) = table { div #jobs data-live[is_live] { (table) } }
        dl #facts data-live[is_live] {
            @if let Some(key) = &status.key { dt { "Key" } dd { (cell(key)) } }
            @if !status.tags.is_empty() { dt { "Tags" } dd { (tags(&status.tags)) } }
            dt { "Created" } dd { (time(status.created_at, cx.now)) }
            @if let Some(at) = ended_at(&status) { dt { "Ended" } dd { (time(at, cx.now)) } }
        }
    }))
}

fn ended_at(status: &BatchStatus) -> Option<u64> {
    status.ended_at.filter(|_| status.has_ended())
}

fn counts(status: &BatchStatus) -> [(&'static str, u64); 5] {
    [
        ("succeeded", status.succeeded),
        ("dead", status.dead),
        ("cancelled", status.cancelled),
        ("skipped", status.skipped),
        ("pending", status.pending),
    ]
}

/// Draws a bar with a part for each outcome.
fn progress(status: &BatchStatus) -> Markup {
    let parts = counts(status)
        .into_iter()
        .scan(0.0, |end, (label, number)| {
            let width = 100.0 * number as f64 / status.total.max(1) as f64;
            *end += width;
            Some((label, *end - width, width))
        });
    html! {
        div.progress {
            svg aria-hidden="true" { @for (label, x, width) in parts { @if width > 0.0 {
                rect.(label) x=(format!("{x:.2}%")) width=(format!("{width:.2}%")) height="100%" {}
            } } }
            span { (count(status.total - status.pending)) " of " (count(status.total)) }
        }
    }
}
