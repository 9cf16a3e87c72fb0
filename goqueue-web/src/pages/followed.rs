//! Asks for confirmation before retrying dead letters that ran further steps after their failure. A
//! retry skips these dead letters, and shows this question at its end. Also shows the advice on
//! jobs for which a plain retry is not enough.

use std::collections::BTreeSet;

use goqueue_core::{JobId, QueueName, Result};
use maud::{Markup, html};

use super::parts::{button, count};
use crate::{
    dashboard::RequestContext,
    link::link,
    report::{
        advice::Advice,
        human::{counted, plain},
    },
};

/// The action that retries such dead letters nevertheless.
pub(crate) const RETRY: &str = "retry-followed";
/// The command that starts such a job over.
pub(crate) const COMMAND: &str = "goqueue dead retry QUEUE ID --from-step STEP";
/// The most dead letters that the question or the advice describes.
pub(crate) const LISTED: usize = 20;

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
            (crate::sent::new_id())
            input type="hidden" name="confirmed" value="yes";
            @for (queue, id) in jobs { input type="hidden" name="jobs" value=(format!("{queue} {id}")); }
            button name="action" value=(RETRY) { "Retry only the failed steps" }
        } }
    };

    Ok((format!("Run {letters} again?"), content))
}

/// Shows the advice on the page of a job.
pub(super) fn advice(cx: &RequestContext<'_>, all: &[Advice]) -> Markup {
    html! { @for advice in all {
        p.remark { (plain(&advice.why)) }
        div.actions {
            @if cx.can_change && let Some(step) = &advice.from_step {
                @let fields = [("queue", advice.queue.as_str()), ("id", &advice.id.to_string()), ("step", step)];
                (button(&format!("Run again from {}", plain(step)), "ask-retry-from", &fields))
            }
            @if advice.id != advice.job { (link_to(advice)) }
            code { (plain(&advice.command)) }
        }
    } }
}

/// Shows the advice after a retry. It has no buttons, since the jobs may still be running.
pub(crate) fn advice_after_retry(all: &[Advice]) -> Markup {
    html! {
        @for advice in all.iter().take(LISTED) {
            p.remark { "Job " (advice.job) ": " (plain(&advice.why)) }
            div.actions { (link_to(advice)) code { (plain(&advice.command)) } }
        }
        @if all.len() >= LISTED { p.faint { "Further jobs may need the same. The page of each job has its advice." } }
    }
}

fn link_to(advice: &Advice) -> Markup {
    let id = advice.id.to_string();
    html! { a href=(link(&[("queue", advice.queue.as_str()), ("job", &id)])) { "Open job " (id) } }
}
