//! What follows the end of a workflow: its result, and a rerun.

use std::{collections::BTreeSet, time::Duration};

use goqueue_core::{BatchState, BatchStatus, Error, Result, Workflow, workflow::NodeStatus};
use maud::{Markup, html};
use serde_json::value::RawValue;

use super::workflow::ROWS;
use crate::{
    dashboard::{Reply, RequestContext},
    link::{Params, link},
    pages::parts::{button, cell},
    report::{
        human::{plain, plain_lines},
        job::pretty,
    },
    secrets::hide_text,
};

/// The most outputs on the page. Each takes a few reads.
const OUTPUTS: usize = 5;

/// Shows the error of a workflow that has failed. Of one that has succeeded, it shows the outputs of
/// its last jobs: those for which no other job waits.
pub(super) async fn show(
    cx: &RequestContext<'_>,
    status: &BatchStatus,
    jobs: &[NodeStatus],
) -> Markup {
    if let Some(error) = &status.error {
        return html! { h2 { "Result" } pre { (plain_lines(&hide_text(error))) } };
    }
    if status.state != BatchState::Succeeded {
        return html! {};
    }

    let awaited = jobs.iter().flat_map(|job| [&job.after, &job.after_end]);
    let awaited: BTreeSet<_> = awaited.flatten().collect();
    let last = jobs.iter().filter(|job| !awaited.contains(&job.name));

    let flow = cx.queue().workflow_by_id(status.id);
    let mut outputs = Vec::new();
    for job in last.take(OUTPUTS) {
        let output = flow.result::<Box<RawValue>>(&job.name, Duration::ZERO);
        match output.await {
            Ok(json) if json.get() == "null" => {}
            Ok(json) => outputs.push((&job.name, pretty(&cx.shown_json(json.get())))),
            Err(error) => outputs.push((&job.name, error.to_string())),
        }
    }

    html! { @if !outputs.is_empty() {
        h2 { "Result" }
        @for (name, output) in outputs { p { b { (cell(name)) } } pre { (plain_lines(&output)) } }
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
        let fields = [
            ("batch", &*id),
            ("from", from),
            ("reruns", reruns),
            ("confirmed", "yes"),
        ];
        let content = html! {
            p {
                b { (cell(from)) } " starts afresh, and so does each job that waits for it. Their outputs and dead letters are replaced. "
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
