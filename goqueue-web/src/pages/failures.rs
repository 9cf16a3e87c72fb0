//! The failures of all queues, grouped by cause.

use goqueue_core::Result;
use maud::{Markup, html};

use super::parts::{ago, button, cell, count, time};
use crate::{
    causes::{Cause, MAX_VARIANTS},
    dashboard::{Reply, RequestContext},
    link::link,
    report::can_page,
};

/// The largest number of causes on a page.
const ROWS: usize = 200;

pub(super) async fn show(cx: &RequestContext<'_>) -> Result<Reply> {
    let causes = cx.shared.causes(&cx.sample).await;
    if cx.wants_json {
        return Ok(Reply::json(&*causes));
    }

    let log = cx.shared.log_problems(&cx.sample).await;
    Ok(cx.page("Failures", "goqueue dead list QUEUE", &html! {
        (super::problems::list(cx, &log))
        @if let Some(error) = &causes.error {
            p.notice { "Not all failures can be read: " (cell(error)) }
        } @else if causes.causes.is_empty() && causes.all == 0 {
            p.empty { "No queue has dead letters" @if causes.partly_checked.is_empty() { ", and no job is scheduled for a retry" } "." }
        }
        @if !causes.partly_checked.is_empty() {
            p.notice {
                "More jobs may wait for a retry in " (cell(&causes.partly_checked.join(", "))) ": "
                @if can_page(cx.queue()) { "only the scheduled jobs that are due first were checked." }
                @else { "this backend cannot list them." }
            }
        }
        @if causes.read < causes.all {
            p.notice { "The newest " (count(causes.read)) " of " (count(causes.all)) " dead letters. Older ones may have these causes or others:" }
        }
        @if !causes.causes.is_empty() { (table(cx, &causes.causes, None)) }
    }))
}

/// Lists causes, of all queues or of one.
pub(super) fn table(cx: &RequestContext<'_>, causes: &[Cause], only: Option<&str>) -> Markup {
    let before = cx.now.to_string();
    let open = |cause: &Cause, queue: &str| {
        let dead = cause.queues.get(queue).is_some_and(|one| one.count > 0);
        let state = if dead { "dead" } else { "scheduled" };
        link(&[
            ("queue", queue),
            ("state", state),
            ("name", &cause.name),
            ("error", &cause.error),
        ])
    };

    html! {
        div.scroll { table.stack {
            tr {
                th.number { "✕ Dead" } th.number { "◔ Retrying" } th { "Job and error" } @if only.is_none() { th { "Queue" } }
                th.wide { "First died" } th { "Last died" } th {}
            }
            @for cause in causes.iter().take(ROWS) {
                @let address = match (only, Vec::from_iter(cause.queues.keys()).as_slice()) {
                    (Some(queue), _) => open(cause, queue),
                    (None, [queue]) => open(cause, queue),
                    (None, _) => link(&[("view", "search"), ("name", &cause.name), ("error", &cause.error)]),
                };
                tr data-row {
                    td.number.bad[cause.all.count > 0] data-label="Dead" { (count(cause.all.count)) }
                    td.number data-label="Retrying" { (count(cause.all.retrying)) }
                    td.wrap.cause {
                        a href=(address) {
                            b { @if cause.name.is_empty() { "(unreadable)" } @else { (cell(&cause.name)) } }
                        }
                        div { (cause.error) }
                        @if cause.variants.len() > 1 { (variants(cause)) }
                    }
                    @if only.is_none() { td.wrap data-label="Queue" {
                        @for (queue, counts) in &cause.queues {
                            a href=(open(cause, queue)) { (queue) } " "
                            @if cause.queues.len() > 1 { span.faint { (count(counts.count)) " " } }
                        }
                    } }
                    td.wide { @if cause.all.count > 0 { (ago(cause.all.first, cx.now)) } }
                    td.when { @if cause.all.count > 0 { (time(cause.all.last, cx.now)) } }
                    td { @if cx.can_change { div.actions {
                        @let fields = [("name", &*cause.name), ("error", &cause.error), ("queue", only.unwrap_or_default())];
                        @if cause.all.retrying > 0 {
                            (button("Run retries now", "run-now-all", &[&fields[..], &[("state", "retrying"), ("shown", &cause.all.retrying.to_string())]].concat()))
                        }
                        @if cause.all.count > 0 {
                            (button("Run again", "retry-all", &[&fields[..], &[("before", &*before), ("shown", &cause.all.count.to_string())]].concat()))
                        }
                    } } }
                }
            }
        } }
        @if causes.len() > ROWS { p.faint { (count((causes.len() - ROWS) as u64)) " more causes" } }
    }
}

/// Lists the different errors of a cause, since its buttons are for all of them.
fn variants(cause: &Cause) -> Markup {
    let mut all = Vec::from_iter(&cause.variants);
    all.sort_by_key(|(_, jobs)| std::cmp::Reverse(**jobs));
    let least = if all.len() == MAX_VARIANTS {
        "At least "
    } else {
        ""
    };

    html! { details {
        summary { (least) (all.len()) " different errors" }
        @for (error, jobs) in all { div { b { (count(*jobs)) } " " (error) } }
    } }
}
