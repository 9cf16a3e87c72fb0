//! The list of running workers, and the jobs of one.

use goqueue_core::{Result, select::State, state::WorkerInfo, worker::OVERLOADED};
use maud::html;

use super::{
    parts::{age, ago, cell, count, meter},
    rows,
};
use crate::{
    dashboard::{Reply, RequestContext},
    link::link,
    report::{can_page, human::counted, json::Workers},
    scan::{Limits, Source, scan},
};

pub(super) async fn show(cx: &RequestContext<'_>) -> Result<Reply> {
    let json = Workers {
        workers: cx.queue().fleet().await?.workers,
    };
    if let Some(id) = cx.params.get("worker") {
        return jobs(cx, json.workers.iter().find(|worker| worker.id == id)).await;
    }
    if cx.wants_json {
        return Ok(Reply::json(&json));
    }

    let slots: u64 = json.workers.iter().map(|worker| worker.concurrency).sum();
    let running: u64 = json.workers.iter().map(|worker| worker.slots_in_use).sum();

    Ok(cx.page("Workers", "goqueue workers", &html! {
        @if json.workers.is_empty() {
            p.notice { "No worker is running, or it started less than five seconds ago." }
        } @else {
            p.lead { (count(running)) " of " (count(slots)) " slots are taken." }
            div.scroll { table.stack {
                tr {
                    th { "Host" } th.number { "Process" } th { "Slots in use" }
                    th.number title="Reserved ahead, in a bulk, or waiting to be settled" { "Other jobs" } th.number { "Load" }
                    th.number { "Finished" } th.number { "Failed" } th.number { "Up" } th { "Queues" } th { "Reported" } th {}
                }
                @for worker in &json.workers {
                    @let with_slot = worker.slots_in_use;
                    @let others = worker.running.saturating_sub(with_slot);
                    tr {
                        td.text.name { (cell(&worker.host)) }
                        td.number data-label="Process" { (worker.process) }
                        td { (meter(with_slot, worker.concurrency, &count(worker.concurrency))) }
                        td.number data-label="Other jobs" { (count(others)) }
                        td.number.bad[worker.saturation >= OVERLOADED] data-label="Load" {
                            (format!("{:.0}%", worker.saturation * 100.0))
                        }
                        td.number data-label="Finished" { (count(worker.finished)) }
                        td.number data-label="Failed" { (count(worker.failed)) }
                        td.number data-label="Up" { (age(worker.reported_at.saturating_sub(worker.started_at))) }
                        td.wrap data-label="Queues" { @for queue in &worker.queues { a href=(link(&[("queue", queue.as_str())])) { (queue) } " " } }
                        td data-label="Reported" { (ago(worker.reported_at, cx.now)) }
                        td { @if can_page(cx.queue()) { a href=(link(&[("view", "workers"), ("worker", &worker.id)])) { "Its jobs" } } }
                    }
                }
            } }
        }
    }))
}

/// Lists the jobs that a worker has reported and still runs, the longest run first.
async fn jobs(cx: &RequestContext<'_>, worker: Option<&WorkerInfo>) -> Result<Reply> {
    let queues = worker.iter().flat_map(|worker| &worker.queues);
    let lists = Vec::from_iter(queues.map(|queue| Source::new(queue, State::Running)));
    let limits = Limits {
        enough: Limits::PAGE.matches,
        ..Limits::PAGE
    };

    let mut found = scan(cx, lists, limits).await?;
    found
        .jobs
        .sort_by_key(|row| row.run.as_ref().map(|run| run.started_at));
    if cx.wants_json {
        return Ok(Reply::json(&found));
    }

    let Some(worker) = worker else {
        let content = html! { p.empty { "This worker has stopped. " a href="?view=workers" { "Show the running workers" } } };
        return Ok(cx.page("Worker", "goqueue workers", &content));
    };

    let title = format!(
        "Jobs on {} (process {})",
        cell(&worker.host),
        worker.process
    );
    Ok(cx.page(&title, "goqueue peek --all-queues --state running", &html! {
        p.lead { (counted(found.jobs.len() as u64, "job")) " running." }
        p.faint { "The worker reported its jobs " (ago(worker.reported_at, cx.now)) ". Those that have started since are not listed." }
        @if !found.jobs.is_empty() { (rows::table(cx, &found.jobs, Some(State::Running))) }
        @if !found.complete { (rows::coverage(cx, &found, "running job")) }
    }))
}
