//! The list of running workers.

use goqueue_core::{Result, worker::OVERLOADED};
use maud::html;

use super::parts::{age, ago, cell, count, meter};
use crate::{
    dashboard::{Reply, RequestContext},
    link::link,
    report::json::Workers,
};

pub(super) async fn show(cx: &RequestContext<'_>) -> Result<Reply> {
    let json = Workers {
        workers: cx.queue().workers().await?,
    };
    if cx.wants_json {
        return Ok(Reply::json(&json));
    }
    let slots: u64 = json.workers.iter().map(|worker| worker.concurrency).sum();
    let running: u64 = json.workers.iter().map(|worker| worker.running).sum();
    Ok(cx.page("Workers", "goqueue workers", &html! {
        @if json.workers.is_empty() {
            p.notice { "No worker is running, or it started less than five seconds ago." }
        } @else {
            p.lead { (count(running)) " of " (count(slots)) " slots are taken." }
            div.scroll { table.stack {
                tr {
                    th { "Host" } th.number { "Process" } th { "Running" } th.number { "Load" }
                    th.number { "Finished" } th.number { "Failed" } th.number { "Up" } th { "Queues" } th { "Reported" }
                }
                @for worker in &json.workers {
                    tr {
                        td.text.name { (cell(&worker.host)) }
                        td.number data-label="Process" { (worker.process) }
                        td { (meter(worker.running, worker.concurrency, &count(worker.concurrency))) }
                        td.number.bad[worker.saturation >= OVERLOADED] data-label="Load" {
                            (format!("{:.0}%", worker.saturation * 100.0))
                        }
                        td.number data-label="Finished" { (count(worker.finished)) }
                        td.number data-label="Failed" { (count(worker.failed)) }
                        td.number data-label="Up" { (age(worker.reported_at.saturating_sub(worker.started_at))) }
                        td.wrap data-label="Queues" { @for queue in &worker.queues { a href=(link(&[("queue", queue.as_str())])) { (queue) } " " } }
                        td data-label="Reported" { (ago(worker.reported_at, cx.now)) }
                    }
                }
            } }
        }
    }))
}
