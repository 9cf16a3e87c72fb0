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
    pages::parts::{cell, count, state},
    report::can_page,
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

/// Shows the graph, and the jobs as a table.
pub(super) fn jobs(jobs: &[NodeStatus]) -> Markup {
    let mut rows = Vec::from_iter(jobs);
    if rows.len() > ROWS {
        rows.sort_by_key(|job| {
            (
                job.state != NodeState::Dead,
                job.state != NodeState::Enqueued,
            )
        });
    }
    html! { @if !jobs.is_empty() {
        h2 { "Jobs" }
        @if let Some(graph) = graph::draw(jobs, job_link) { (graph) } @else {
            p.faint { "Workflows with more than " (graph::MAX_JOBS) " jobs or " (graph::MAX_EDGES) " dependencies are not drawn." }
        }
        div.scroll { table.stack {
            tr { th { "Job" } th { "State" } th { "Queue" } th { "After" } }
            @for job in rows.iter().take(ROWS) {
                @let ends = job.after_end.iter().map(|name| format!("end of {name}"));
                tr {
                    td.text.name { a href=[job_link(job)] { (cell(&job.name)) } }
                    td { (state(&job.state.to_string())) @if job.is_duplicate { " as a duplicate" } }
                    td data-label="Queue" { a href=(link(&[("queue", job.queue.as_str())])) { (job.queue) } }
                    td.text.wide { (cell(&Vec::from_iter(job.after.iter().cloned().chain(ends)).join(", "))) }
                }
            }
        } }
        @if rows.len() > ROWS { p.faint { (ROWS) " of " (count(rows.len() as u64)) " jobs, dead and enqueued ones first." } }
    } }
}
