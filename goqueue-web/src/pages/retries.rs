//! The jobs of all queues that have failed and will run again.

use goqueue_core::Result;
use goqueue_core::select::State;
use maud::html;

use super::rows::{all, coverage, table};
use crate::{
    dashboard::{Reply, RequestContext},
    filter::{self, Filter},
    report::{can_page, human::counted},
    scan::{Limits, Source, scan},
};

pub(super) async fn show(cx: &RequestContext<'_>) -> Result<Reply> {
    let mut found = scan(cx, Source::all(cx, &[State::Retrying]).await?, Limits::PAGE).await?;
    found.jobs.sort_by_key(|row| row.job.due_in_ms);
    if cx.wants_json {
        return Ok(Reply::json(&found));
    }

    let what = if !Filter::is_in(&cx.params) {
        "job"
    } else {
        "matching job"
    };
    let content = html! {
        @if can_page(cx.queue()) { (filter::form(cx, &[("view", "retries")], &html! {})) }
        @if !found.jobs.is_empty() {
            p.lead {
                @if !found.complete { "At least " }
                (counted(found.jobs.len() as u64, what)) " failed and will run again."
            }
            (table(cx, &found.jobs, Some(State::Retrying)))
        }
        @else if found.complete { p.empty { "No " (what) " waits for a retry." } }
        @else if found.checked > 0 { p.empty { "None found so far." } }
        @if !found.jobs.is_empty() || (!found.complete && found.checked > 0) { (all(cx, Some(State::Retrying), false)) }
        (coverage(cx, &found, "scheduled job"))
    };

    let conditions = Filter::new(cx)?.exact.arguments();
    let command = format!("goqueue peek --all-queues --state retrying{conditions}");
    Ok(cx.page("Retries", &command, &content))
}
