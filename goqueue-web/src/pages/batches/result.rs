//! What follows the end of a workflow: its result, and a rerun.

use goqueue_core::{
    BatchStatus, Error, Result, Workflow,
    workflow::{NodeState, NodeStatus},
};
use maud::{Markup, html};
use serde_json::value::RawValue;

use super::workflow::ROWS;
use crate::{
    dashboard::{Reply, RequestContext, invalid},
    link::{Params, link},
    pages::parts::{button, cell},
    report::{
        human::{plain, plain_lines},
        job::pretty,
    },
    secrets::hide_text,
};

/// The most jobs whose outputs the page shows unasked.
const OUTPUTS: usize = 20;

/// Shows the error of a workflow that has failed, and the outputs of its last jobs that have one.
pub(super) async fn show(
    cx: &RequestContext<'_>,
    status: &BatchStatus,
    jobs: &[NodeStatus],
) -> Markup {
    let succeeded = jobs.iter().filter(|job| job.state == NodeState::Succeeded);
    let names = Vec::from_iter(succeeded.map(|job| job.name.as_str()));
    let last = &names[names.len().saturating_sub(OUTPUTS)..];
    let outputs = if status.has_ended() {
        outputs(cx, status, last).await
    } else {
        Vec::new()
    };

    html! {
        @if let Some(error) = &status.error { h2 { "Result" } pre { (plain_lines(&hide_text(error))) } }
        @if !outputs.is_empty() {
            h2 { "Outputs" }
            @for output in outputs { (output) }
            @if names.len() > OUTPUTS { p.faint { "These are from the last " (OUTPUTS) " of the " (names.len()) " jobs that have succeeded." } }
        }
    }
}

/// Shows the outputs of those of these jobs that have one.
async fn outputs(cx: &RequestContext<'_>, status: &BatchStatus, jobs: &[&str]) -> Vec<Markup> {
    if jobs.is_empty() {
        return Vec::new();
    }
    let stored = match cx.queue().workflow_by_id(status.id).outputs_of(jobs).await {
        Ok(stored) => stored,
        Err(error) => return vec![html! { p.notice { (plain(&error.to_string())) } }],
    };

    let show = |(name, output): (&&str, Option<Result<Box<RawValue>>>)| {
        let text = match output? {
            Ok(json) if json.get() == "null" => return None,
            Ok(json) => pretty(&cx.shown_json(json.get())),
            Err(error) => error.to_string(),
        };
        Some(html! { p { b { (cell(name)) } } pre { (plain_lines(&text)) } })
    };
    jobs.iter().zip(stored).filter_map(show).collect()
}

/// Shows the output of the job that the parameter `output` names, and the choice of another one.
pub(super) async fn output_form(
    cx: &RequestContext<'_>,
    status: &BatchStatus,
    jobs: &[NodeStatus],
) -> Markup {
    let chosen = cx.params.typed("output");
    let output = outputs(cx, status, chosen.as_slice()).await;
    let shows_all = status.has_ended() && jobs.len() <= OUTPUTS;

    html! { @if !jobs.is_empty() && (!shows_all || chosen.is_some()) {
        form.actions method="get" action="#output" {
            input type="hidden" name="view" value="workflows";
            input type="hidden" name="id" value=(status.id);
            label { "Output of " input name="output" list="output-names" required placeholder="name of a job" value=[chosen]; }
            datalist #output-names { @for job in jobs.iter().take(ROWS) { option value=(plain(&job.name)) {} } }
            button { "Show" }
        }
        @if chosen.is_some() && output.is_empty() { p.faint { "That job has no output." } }
        @for output in output { (output) }
    } }
}

/// Shows the choice of the job from which to run a workflow again.
pub(super) fn rerun_form(
    cx: &RequestContext<'_>,
    status: &BatchStatus,
    jobs: &[NodeStatus],
) -> Markup {
    let has_ended = status.has_ended() && status.pending == 0;
    html! { @if cx.can_change && has_ended && !jobs.is_empty() {
        form.actions method="post" {
            (crate::sent::new_id())
            input type="hidden" name="batch" value=(status.id);
            input type="hidden" name="reruns" value=(status.reruns);
            label { "Run again from " input name="from" list="job-names" required placeholder="name of a job"; }
            datalist #job-names { @for job in jobs.iter().take(ROWS) { option value=(plain(&job.name)) {} } }
            button name="action" value="rerun" { "Rerun" }
        }
    } }
}

/// Asks for confirmation, and then reruns the workflow. A second click does nothing.
pub(super) async fn rerun(
    cx: &RequestContext<'_>,
    flow: &Workflow,
    form: &Params,
    by: Option<&str>,
) -> Result<Reply> {
    let id = flow.id().to_string();
    let from = form.get("from").unwrap_or_default();
    let reruns = form.get("reruns").unwrap_or_default();
    let back = html! { a href=(cx.params.with(&[])) { "Go back" } };

    if !form.has("confirmed") {
        if flow.jobs().await?.iter().all(|job| job.name != from) {
            let allowed = "the name of a job of this workflow";
            return Err(invalid("job", Some(from), allowed));
        }

        let name = flow.status().await?.name;
        let fields = [
            ("batch", &*id),
            ("from", from),
            ("reruns", reruns),
            ("confirmed", "yes"),
        ];
        let content = html! {
            p {
                "In " b { (cell(&name)) } ", " b { (cell(from)) } " starts afresh, and so does each job that waits for it. Their outputs and dead letters are replaced. "
                "Any other job that has not succeeded continues."
            }
            div.actions { (button("Run these jobs again", "rerun", &fields)) (back) }
        };
        return Ok(cx.page("Run this workflow again?", "", &content));
    }

    match flow.rerun_unless_done(from, reruns.parse().ok()).await {
        Err(Error::NoRerun { reason, .. }) => {
            let content = html! { p.notice { "This workflow cannot run again: " (plain(&reason)) "." } p { (back) } };
            return Ok(cx.page("Nothing was started", "", &content));
        }
        rerun => drop(rerun?),
    }

    tracing::info!(
        by,
        action = "rerun",
        batch = id,
        "workflow run again in the dashboard"
    );
    cx.shared.sampler.expire();
    Ok(Reply::Goto(link(&[("view", "workflows"), ("id", &id)])))
}
