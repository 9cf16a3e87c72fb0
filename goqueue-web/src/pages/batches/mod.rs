//! Batches and workflows: their lists, and one of them with its progress.

pub(crate) mod change;
mod graph;
pub(crate) mod repair;
mod result;
mod workflow;

use goqueue_core::{
    BatchId, BatchState, BatchStatus, Error, Queue, Result, Workflow, batch::FanOut,
    driver::PageRequest,
};
use maud::{Markup, html};
use serde_json::{Value, json};

use super::parts::{age, ago, button, cell, count, meter, state, tags, time};
use crate::{
    dashboard::{Reply, RequestContext},
    filter,
    link::{Params, link},
    report::{
        batch::{batch_json, status_json, workflow_json},
        human::counted,
        repair::Conditions,
        undone::{self, Undone},
    },
};

/// The length of a list. Each row takes a few reads.
const ROWS: usize = 25;
/// The most batches that are checked for one page of a filtered list.
const CHECKED: u64 = 5_000;
/// The parameters of the filter, each with its label and an example.
const FIELDS: [(&str, &str, &str); 4] = [
    ("tag", "Tag", "order:4711"),
    ("name", "Name contains", "checkout"),
    ("older_than", "Older than", "1h"),
    ("newer_than", "Newer than", "2d"),
];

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

/// Returns the conditions of a list.
fn conditions(params: &Params) -> Result<Conditions> {
    Ok(Conditions {
        state: params.get("state").map(str::parse).transpose()?,
        tag: params.typed("tag").map(String::from),
        name: None,
        name_contains: params.typed("name").map(String::from),
        older_than: filter::age(params, "older_than")?,
        newer_than: filter::age(params, "newer_than")?,
    })
}

/// `view` is `batches` or `workflows`.
pub(super) async fn show(cx: &RequestContext<'_>, view: &str) -> Result<Reply> {
    if let Some(id) = cx.params.get("id") {
        return one(cx, id.parse()?).await;
    }

    let params = &cx.params;
    let conditions = conditions(params)?;
    let (state, filter) = (conditions.state, conditions.filter());

    let request = PageRequest {
        limit: ROWS,
        after: params.get("after").map(String::from),
    };
    let (title, kind) = match view {
        "batches" => ("Batches", "batch"),
        _ => ("Workflows", "workflow"),
    };

    let is_filtered = !conditions.is_empty();
    let most = if is_filtered { CHECKED } else { 0 };
    let (page, read) = cx
        .queue()
        .find_batches(kind == "workflow", &filter, request, most)
        .await?;
    let checked = read
        + params
            .get("checked")
            .and_then(|text| text.parse::<u32>().ok())
            .map_or(0, u64::from);

    if cx.wants_json {
        let all = Value::from_iter(page.items.iter().map(status_json));
        let json = json!({ view: all, "more": page.next.is_some(), "next": page.next, "checked": checked });
        return Ok(Reply::json(&json));
    }

    let states = ["running", "failed", "expired", "succeeded", "cancelled"].map(Some);
    let older = page.next.as_deref().map(|next| {
        params.with(&[
            ("after", Some(next)),
            ("checked", Some(&checked.to_string())),
        ])
    });

    Ok(cx.page(title, &format!("goqueue {kind} list{}", conditions.arguments()), &html! {
        form.conditions method="get" {
            input type="hidden" name="view" value=(view);
            @if let Some(state) = state { input type="hidden" name="state" value=(state); }
            @for (name, label, example) in FIELDS { label { (label) input name=(name) value=[params.get(name)] placeholder=(example); } }
            button { "Filter" }
        }
        div.tabs { @for state in [None].into_iter().chain(states) {
            a href=(params.with(&[("state", state), ("after", None), ("checked", None)]))
                aria-current=[(state == params.get("state")).then_some("page")] { (state.unwrap_or("all")) }
        } }
        @match (page.items.is_empty(), &older) {
            (false, _) => (table(cx, view, &page.items)),
            (true, None) if !is_filtered => p.empty { "No " (view) " here. " code { "queue." (kind) "(\"name\")" } " begins one." },
            (true, None) => p.empty { "No " @if params.has("after") { "further " } (kind) " matches." },
            (true, Some(_)) => p.empty { "None found so far." },
        }
        @if is_filtered { p.faint {
            @if older.is_some() { "Checked " (count(checked)) " so far, the newest first. Older ones may match." } @else { "Checked to the end of the list." }
        } }
        @if cx.can_change && is_filtered && kind == "workflow" && !page.items.is_empty() { (repair::buttons()) }
        @if let Some(older) = &older { div.actions {
            a href=(older) data-next[page.items.is_empty()] { "Older " (view) }
            @if page.items.is_empty() { a #stop href=(link(&[("view", view)])) { "Stop" } }
        } }
    }))
}

/// Lists batches or workflows. `view` says which.
pub(super) fn table(cx: &RequestContext<'_>, view: &str, all: &[BatchStatus]) -> Markup {
    html! { div.scroll { table.stack {
        tr { th { "Name" } th { "State" } th { "Tags" } th { "Ended jobs" } th.number { "Dead" } th.number { "Took" } th.number { "Created" } }
        @for status in all { tr data-row {
            td.text.name { a href=(link(&[("view", view), ("id", &status.id.to_string())])) { (cell(&status.name)) }
                @if let Some(key) = status.key.as_ref().filter(|key| **key != status.name) { br; span.faint { (cell(key)) } }
            }
            td { (state(status.state.as_str())) @if status.is_incomplete { " " (state("incomplete")) } }
            td.text { (tags(&status.tags)) }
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

    let (whys, members) = match &jobs {
        Some(jobs) => (undone::of_workflow(cx.queue(), jobs).await?, Vec::new()),
        None => (
            Vec::new(),
            undone::of_batch(cx.queue(), &cx.queue().batch_by_id(id)).await?,
        ),
    };

    if cx.wants_json {
        return Ok(Reply::json(&match &jobs {
            Some(jobs) => workflow_json(&status, jobs, &whys),
            None => batch_json(&status, &members),
        }));
    }

    let id = id.to_string();
    let can_progress = !matches!(status.state, BatchState::Succeeded | BatchState::Cancelled);
    let is_live = can_progress
        && jobs
            .as_ref()
            .is_none_or(|jobs| jobs.len() <= workflow::ROWS);

    let errors = workflow::causes(jobs.as_deref().unwrap_or_default(), &whys);
    let table = match &jobs {
        Some(jobs) => workflow::jobs(cx, jobs, &whys).await,
        None => member_table(&status, &members),
    };
    let nodes = jobs.as_deref().unwrap_or_default();
    let outcome = result::show(cx, &status, nodes).await;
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
            @if let fans @ FanOut { total: 1.., .. } = status.fan_out {
                (meter(fans.succeeded, fans.total, &(counted(fans.total, "job") + " of fan-outs succeeded")))
            }
            div.figures { @for (label, number) in counts(&status) {
                @if number > 0 { p { b { (count(number)) } (state(label)) } }
            } }
            @if status.cancelled > 0 { p.faint { "Jobs that were purged, or discarded by their handlers, count as cancelled." } }
        }
        div #errors data-live[is_live] {
            (errors)
            @if jobs.is_none() && status.dead > members.iter().filter(|job| job.state == "dead").count() as u64 { p { "The errors of all dead jobs are under " a href="?view=failures" { "Failures" } "." } }
        }
        div #actions .actions data-live[is_live] { @if cx.can_change && can_progress {
            @if status.dead + status.fan_out.dead > 0 { (button(again, "continue", &[("batch", &id)])) }
            @if status.pending > 0 || status.is_incomplete { (button(&format!("Cancel {kind}"), "cancel", &[("batch", &id)])) }
        } }
        div #result data-live[is_live] { (outcome) }
        div #jobs data-live[is_live] { (table) }
        div #output { (result::output_form(cx, &status, nodes).await) }
        div #rerun { (result::rerun_form(cx, &status, nodes)) }
        dl #facts data-live[is_live] {
            @if let Some(workflow) = status.workflow {
                dt { "Part of" } dd { a href=(link(&[("view", "workflows"), ("id", &workflow.to_string())])) { "workflow " (workflow) } }
            }
            @if let Some(key) = &status.key { dt { "Key" } dd { (cell(key)) } }
            @if !status.tags.is_empty() { dt { "Tags" } dd { (tags(&status.tags)) } }
            dt { "Created" } dd { (time(status.created_at, cx.now)) }
            @if let Some(at) = ended_at(&status) { dt { "Ended" } dd { (time(at, cx.now)) } }
        }
    }))
}

/// Lists the jobs of a batch that are not done.
fn member_table(status: &BatchStatus, jobs: &[Undone]) -> Markup {
    html! { @if !jobs.is_empty() {
        h2 { "Jobs that are not done" }
        div.scroll { table.stack {
            tr { th { "Job" } th { "State" } th { "Queue" } th { "Reason" } }
            @for job in jobs { tr {
                td.text.name { a href=(link(&[("queue", job.queue.as_str()), ("job", &job.id.to_string())])) {
                    (cell(job.name.as_deref().unwrap_or("(unreadable)")))
                } }
                td { (state(&job.why.state_or(&job.state))) }
                td data-label="Queue" { (job.queue) }
                td.wrap.reason { (workflow::reason(job.queue.as_str(), &job.why)) }
            } }
        } }
        @if (jobs.len() as u64) < status.pending + status.dead {
            p.faint { "These are " (jobs.len()) " of " (count(status.pending + status.dead)) "." }
        }
    } }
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
