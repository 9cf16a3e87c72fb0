//! Asks for confirmation before retrying dead letters that ran further steps after their failure. A
//! retry skips these dead letters, and shows this question at its end.

use std::collections::BTreeSet;

use goqueue_core::{JobId, QueueName, Result};
use maud::{Markup, html};

use super::parts::{button, count};
use crate::{
    dashboard::RequestContext,
    link::link,
    report::human::{counted, plain},
};

/// The action that retries such dead letters nevertheless.
pub(crate) const RETRY: &str = "retry-followed";
/// The command that starts such a job over.
pub(crate) const COMMAND: &str = "goqueue dead retry QUEUE ID --from-step STEP";
/// The most dead letters that the question describes.
const LISTED: usize = 20;

/// Returns the title and the content of the question.
pub(crate) async fn question(
    cx: &RequestContext<'_>,
    jobs: &BTreeSet<(QueueName, JobId)>,
) -> Result<(String, Markup)> {
    let listed = Vec::from_iter(jobs.iter().take(LISTED));
    let ids = Vec::from_iter(listed.iter().map(|(_, id)| *id));
    let failures = cx.queue().followed_failures(&ids).await?;
    let rows = listed.into_iter().filter_map(|(queue, id)| {
        let failure = failures.iter().find(|failure| failure.job == *id)?;
        Some((queue.as_str(), id.to_string(), failure))
    });

    let letters = counted(jobs.len() as u64, "dead letter");
    let content = html! {
        p.notice {
            (letters) " ran further steps after a failure, perhaps to undo earlier ones. A plain retry tries the failed step again. "
            "It does not reverse the later steps, and does not repeat the earlier ones."
        }
        div.scroll { table.stack {
            tr { th { "Job" } th { "Steps" } th {} }
            @for (queue, id, failure) in rows {
                tr {
                    td.text.name { a href=(link(&[("queue", queue), ("job", &id)])) { (id) } }
                    td.text {
                        "After " code { (plain(&failure.step)) } " had failed, it ran "
                        @for (at, step) in failure.later.iter().enumerate() {
                            @if at > 0 { ", " } code { (plain(step)) }
                        }
                        "."
                    }
                    td { @if let Some(first) = failure.earlier.first() {
                        @let fields = [("queue", queue), ("id", &id), ("step", first)];
                        (button(&format!("Start over from {}", plain(first)), "ask-retry-from", &fields))
                    } }
                }
            }
        } }
        @if jobs.len() > LISTED { p.faint { "And " (count((jobs.len() - LISTED) as u64)) " more." } }
        div.actions { form method="post" {
            input type="hidden" name="confirmed" value="yes";
            @for (queue, id) in jobs { input type="hidden" name="jobs" value=(format!("{queue} {id}")); }
            button name="action" value=(RETRY) { "Retry only the failed steps" }
        } }
    };

    Ok((format!("Run {letters} again?"), content))
}
