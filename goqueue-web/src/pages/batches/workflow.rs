//! The jobs of a workflow.

use goqueue_core::{
    Result,
    workflow::{NodeState, NodeStatus},
};
use maud::{Markup, html};

use super::graph;
use crate::{
    dashboard::RequestContext,
    link::link,
    pages::{
        finished,
        parts::{age, cell, count, state},
    },
    report::{can_page, finished::Finished, human},
    secrets::hide_text,
};

/// The largest number of jobs on a page.
pub(super) const ROWS: usize = 200;
/// The largest number of dead letters that are looked up.
const ERRORS: usize = 5;

/// Returns the link to the batch of a job, or to the job if a queue has it.
fn job_link(job: &NodeStatus) -> Option<String> {
    match (job.batch, job.state) {
        (Some(batch), _) => Some(link(&[("view", "batches"), ("id", &batch.to_string())])),
        (_, NodeState::Enqueued | NodeState::Dead) => Some(link(&[
            ("queue", job.queue.as_str()),
            ("job", &job.id.to_string()),
        ])),
        _ => None,
    }
}

/// Says why the first dead jobs have failed.
pub(super) async fn errors(cx: &RequestContext<'_>, jobs: &[NodeStatus]) -> Result<Markup> {
    let mut lines = Vec::new();
    for job in Vec::from_iter(
        jobs.iter()
            .filter(|job| job.state == NodeState::Dead)
            .take(ERRORS),
    ) {
        let text = if job.batch.is_some() {
            "fanned out into a batch that did not succeed.".into()
        } else if !can_page(cx.queue()) {
            "failed.".into()
        } else if let Some(letter) = cx
            .queue()
            .inspect()?
            .dead_letter(&job.queue, job.id)
            .await?
        {
            format!("failed: {}", hide_text(&letter.error))
        } else {
            "failed, and has no dead letter: it is back in its queue, or was deleted.".into()
        };
        lines.push(
            html! { p.notice { a href=[job_link(job)] { (cell(&job.name)) } " " (cell(&text)) } },
        );
    }
    Ok(html! { @for line in lines { (line) } })
}

/// Says why a job has no result of its own, where the graph tells.
fn reason(job: &NodeStatus, all: &[NodeStatus]) -> String {
    let those = |names: &[String], is_meant: fn(NodeState) -> bool| {
        let before = all
            .iter()
            .filter(|other| is_meant(other.state) && names.contains(&other.name));
        Vec::from_iter(before.take(5).map(|other| other.name.as_str()))
    };
    let is_open = |state| matches!(state, NodeState::Waiting | NodeState::Enqueued);
    let has_failed = |state| {
        matches!(
            state,
            NodeState::Dead | NodeState::Cancelled | NodeState::Skipped
        )
    };
    let (before, names, after) = match job.state {
        NodeState::Skipped => ("", those(&job.after, has_failed), " did not succeed"),
        NodeState::Waiting => (
            "waits for ",
            [those(&job.after, is_open), those(&job.after_end, is_open)].concat(),
            "",
        ),
        _ => return String::new(),
    };
    match names.is_empty() {
        true => String::new(),
        false => format!("{before}{}{after}", names.join(", ")),
    }
}

/// Shows the graph, and the jobs as a table, with what is kept of those that have finished.
pub(super) async fn jobs(cx: &RequestContext<'_>, jobs: &[NodeStatus]) -> Markup {
    let mut rows = Vec::from_iter(jobs);
    if rows.len() > ROWS {
        rows.sort_by_key(|job| {
            (
                job.state != NodeState::Dead,
                job.state != NodeState::Enqueued,
            )
        });
        rows.truncate(ROWS);
    }
    let found = finished::find(cx, &Vec::from_iter(rows.iter().map(|job| job.id))).await;
    let ends = found.as_deref().unwrap_or_default();
    // A dead letter that is back in its queue still has its former end.
    let end_of = |job: &NodeStatus| -> Option<&Finished> {
        let is_back = job.state == NodeState::Enqueued && job.batch.is_none();
        ends.iter().find(|end| end.id == job.id && !is_back)
    };
    let link_of = |job: &NodeStatus| job_link(job).or_else(|| end_of(job).map(finished::job_link));
    html! { @if !jobs.is_empty() {
        h2 { "Jobs" }
        @if let Some(graph) = graph::draw(jobs, &link_of) { (graph) } @else {
            p.faint { "Workflows with more than " (graph::MAX_JOBS) " jobs or " (graph::MAX_EDGES) " dependencies are not drawn." }
        }
        @if let Err(error) = &found { (finished::unreadable(error)) }
        div.scroll { table.stack {
            tr {
                th { "Job" } th { "State" } th { "Queue" }
                @if !ends.is_empty() { th { "Started" } th.number { "Took" } th.number { "Attempts" } }
                th { "Output or reason" } th { "After" }
            }
            @for job in &rows {
                @let after_end = job.after_end.iter().map(|name| format!("end of {name}"));
                @let end = end_of(job);
                @let result = cell(&end.map_or_else(|| reason(job, jobs), |end| end.result().into()));
                tr {
                    td.text.name { a href=[link_of(job)] { (cell(&job.name)) } }
                    td { (state(&job.state.to_string())) @if job.is_duplicate { " as a duplicate" } }
                    td data-label="Queue" { a href=(link(&[("queue", job.queue.as_str())])) { (job.queue) } }
                    @if !ends.is_empty() {
                        @let first = end.and_then(|end| end.attempts.first());
                        td.wide { @if let Some(at) = first.map(|first| human::time(first.started_at)) { time datetime=(at) { (at) } } }
                        td.number data-label="Took" { @if let Some((first, end)) = first.zip(end) { (age(end.ended_at.saturating_sub(first.started_at))) } }
                        td.number data-label="Attempts" { @if let Some(end) = end { (end.attempts.len()) } }
                    }
                    td.text title=(result) { (result) }
                    td.text.wide { (cell(&Vec::from_iter(job.after.iter().cloned().chain(after_end)).join(", "))) }
                }
            }
        } }
        @if jobs.len() > ROWS { p.faint { (ROWS) " of " (count(jobs.len() as u64)) " jobs, dead and enqueued ones first." } }
    } }
}
