//! Continues and cancels batches and workflows, and passes a rerun on to `result.rs`.

use goqueue_core::{BatchId, BatchStatus, Result, Workflow};
use maud::{Markup, html};
use serde::Deserialize;

use super::{find, result};
use crate::{
    dashboard::{Reply, RequestContext, invalid},
    link::{Params, link},
    pages::parts::{button, cell, tags},
    report::human::counted,
    selection,
};

/// Does what a form with the field `batch` asks for.
pub(crate) async fn run(cx: &RequestContext<'_>, form: &Params, by: Option<&str>) -> Result<Reply> {
    let id = form.get("batch").unwrap_or_default().parse()?;
    let (status, flow) = find(cx.queue(), id).await?;

    match (form.get("action"), flow) {
        (Some("continue"), Some(flow)) => continue_workflow(cx, &flow, by).await,
        (Some("continue"), None) if status.dead == 0 => Ok(back(cx, "0")),
        (Some("continue"), None) => retry_members(cx, id, by).await,
        (Some("rerun"), Some(flow)) => result::rerun(cx, &flow, form, by).await,
        (Some("cancel"), _) if !form.has("confirmed") => Ok(confirm(cx, &status)),
        (Some(action @ "cancel"), flow) => {
            let changed = match flow {
                Some(flow) => flow.cancel().await?,
                None => cx.queue().batch_by_id(id).cancel().await?,
            };

            tracing::info!(by, action, batch = %id, changed, "batch changed in the dashboard");
            Ok(back(cx, if changed { "cancelled" } else { "ended" }))
        }
        (action, _) => Err(invalid("action", action, "`continue`, `rerun` or `cancel`")),
    }
}

async fn continue_workflow(
    cx: &RequestContext<'_>,
    flow: &Workflow,
    by: Option<&str>,
) -> Result<Reply> {
    let changed = flow.retry().await?;

    tracing::info!(by, action = "continue", batch = %flow.id(), changed, "dead letters changed in the dashboard");
    cx.shared.expire().await;
    Ok(back(cx, &changed.to_string()))
}

/// A batch does not store the ids of its members, so this begins a pass over the dead letters of
/// all queues.
async fn retry_members(cx: &RequestContext<'_>, batch: BatchId, by: Option<&str>) -> Result<Reply> {
    let form = link(&[
        ("member_of", &batch.to_string()),
        ("before", &cx.now.to_string()),
    ]);

    // The slice skips the leading `?` of the link.
    selection::run(cx, &Params::parse(&form.as_bytes()[1..]), "retry-all", by).await
}

/// Returns whether a stored job belongs to the batch with this id.
pub(crate) fn is_member(body: &[u8], batch: &str) -> bool {
    #[derive(Deserialize)]
    struct Job {
        member_of: Membership,
    }

    #[derive(Deserialize)]
    struct Membership {
        id: String,
    }

    serde_json::from_slice(body).is_ok_and(|job: Job| job.member_of.id == batch)
}

fn confirm(cx: &RequestContext<'_>, status: &BatchStatus) -> Reply {
    let fields = [("batch", &*status.id.to_string()), ("confirmed", "yes")];
    let content = html! {
        @if !status.tags.is_empty() { p { (tags(&status.tags)) } }
        p { "All jobs of " b { (cell(&status.name)) } " that have not ended are cancelled. This cannot be undone." }
        div.actions {
            (button("Cancel the jobs", "cancel", &fields))
            a href=(cx.params.with(&[])) { "Keep them" }
        }
    };

    cx.page(
        &format!("Cancel {}?", counted(status.pending, "job")),
        "",
        &content,
    )
}

fn back(cx: &RequestContext<'_>, done: &str) -> Reply {
    Reply::Goto(cx.params.with(&[("done", Some(done))]))
}

/// Shows the outcome of the action that redirected to this page.
pub(super) fn outcome(cx: &RequestContext<'_>) -> Markup {
    let done = cx.params.get("done").unwrap_or_default();
    html! { @match (done, done.parse()) {
        ("cancelled", _) => p.done { "Cancelled. Running jobs stop within two seconds." },
        ("ended", _) => p.notice { "Nothing was cancelled: all jobs had ended." },
        (_, Ok(0)) => p.notice { "No job was run again: the dead letters are gone, or other jobs have their unique keys." },
        (_, Ok(jobs)) => p.done { (counted(jobs, "job")) " run again." },
        _ => {}
    } }
}
