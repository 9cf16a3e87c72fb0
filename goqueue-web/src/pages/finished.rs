//! Finished jobs: their list, the page of one, and running it again.

use goqueue_core::{
    JobId, Result,
    finished::{FinishedJob, FinishedOutcome},
};
use maud::{Markup, html};
use serde_json::value::RawValue;

use super::{
    parts::{age, ago, button, cell, count, state, tags, time},
    steps, timeline,
};
use crate::{
    dashboard::{Reply, RequestContext, invalid},
    link::{Params, link},
    report::{
        finished::{Finished, FinishedPage},
        human::{counted, plain, plain_lines},
        job::pretty,
        timeline::Timeline,
    },
};

/// Returns a finished job as it may be shown.
pub(super) fn redacted(cx: &RequestContext<'_>, job: FinishedJob) -> Finished {
    let job = Finished::from(job).without_logged_secrets();
    let shown = |json: Box<RawValue>| RawValue::from_string(cx.shown_json(json.get())).ok();
    Finished {
        payload: job.payload.and_then(shown),
        payload_start: job.payload_start.map(|text| cx.shown_json(&text)),
        output: job.output.and_then(shown),
        steps: steps::redacted(cx, job.steps),
        ..job
    }
}

/// Returns the finished jobs among `ids`. The list is empty if there is no store of finished jobs.
pub(super) async fn find(cx: &RequestContext<'_>, ids: &[JobId]) -> Result<Vec<Finished>> {
    if !cx.queue().has_finished_store() {
        return Ok(Vec::new());
    }

    let jobs = cx.queue().finished_jobs(ids).await?;
    Ok(jobs.into_iter().map(|job| redacted(cx, job)).collect())
}

/// Renders the notice that the store of finished jobs cannot be read.
pub(super) fn unreadable(error: &goqueue_core::Error) -> Markup {
    html! { p.notice { "Finished jobs cannot be read: " (plain(&error.to_string())) } }
}

pub(super) async fn list(cx: &RequestContext<'_>) -> Result<Reply> {
    let param = |name| cx.params.typed(name);
    let mut query = cx.queue().finished();
    if let Some(id) = param("id") {
        query = query.id(id.parse()?);
    }
    if let Some(tag) = param("tag") {
        query = query.tag(tag);
    }
    if let Some(name) = param("name") {
        query = query.name(name);
    }
    // This parameter is named `in`, because `queue` leads to the page of a queue.
    if let Some(queue) = param("in") {
        query = query.queue(queue);
    }
    if let Some(outcome) = param("outcome") {
        query = query.outcome(outcome.parse()?);
    }
    if let Some(cursor) = param("after") {
        query = query.after(cursor);
    }

    let page = query.await?;
    let jobs = page
        .items
        .into_iter()
        .map(|job| redacted(cx, job))
        .collect();
    let page = FinishedPage {
        jobs,
        next: page.next,
    };

    if cx.wants_json {
        return Ok(Reply::json(&page));
    }

    let outcomes = FinishedOutcome::ALL
        .iter()
        .map(|outcome| Some(outcome.as_str()));
    let content = html! {
        form.actions.filters method="get" {
            input type="hidden" name="view" value="finished";
            @if let Some(outcome) = param("outcome") { input type="hidden" name="outcome" value=(outcome); }
            @for (name, label) in [("tag", "Tag"), ("name", "Job name"), ("in", "Queue")] {
                input name=(name) aria-label=(label) placeholder=(label) value=[param(name)];
            }
            button { "Filter" }
        }
        div.tabs { @for outcome in [None].into_iter().chain(outcomes) {
            a href=(cx.params.with(&[("outcome", outcome), ("after", None)]))
                aria-current=[(outcome == param("outcome")).then_some("page")] { (outcome.unwrap_or("all")) }
        } }
        @if !page.jobs.is_empty() { (table(cx, &page.jobs)) }
        @else if page.next.is_some() { p.empty { "None among the last 20,000 runs. Older ones may match." } }
        @else if cx.queue().config().finished.keep.is_some() { p.empty { "No finished jobs here." } }
        @else { p.empty { "No finished jobs here. Workers keep them with " code { "finished.keep = \"7d\"" } " in the configuration." } }
        @if let Some(next) = &page.next { p { a href=(cx.params.with(&[("after", Some(next))])) { "Older jobs" } } }
    };

    Ok(cx.page("Finished jobs", "goqueue finished list", &content))
}

pub(super) fn job_link(job: &Finished) -> String {
    link(&[("queue", job.queue.as_str()), ("job", &job.id.to_string())])
}

fn name(job: &Finished) -> String {
    cell(if job.name.is_empty() {
        "(unreadable)"
    } else {
        &job.name
    })
}

pub(super) fn table(cx: &RequestContext<'_>, jobs: &[Finished]) -> Markup {
    html! { div.scroll { table.stack {
        tr {
            th { "Job" } th { "Outcome" } th { "Queue" } th.number { "Attempts" } th.number { "Took" } th.number { "Ended" }
            th { "Tags" } th { "Error or output" }
        }
        @for job in jobs { tr data-row {
            td.text.name { a href=(job_link(job)) { (name(job)) } }
            td { (state(job.outcome)) }
            td.wide { (job.queue) }
            td.number data-label="Attempts" { @if !job.attempts.is_empty() { (job.attempt_count()) } }
            td.number data-label="Took" { @if let Some(took) = job.took() { (age(took)) } }
            td.number { (ago(job.ended_at, cx.now)) }
            td.text { (tags(&job.tags)) }
            td.text title=(cell(job.result())) { (cell(job.result())) }
        } }
    } } }
}

/// Shows a job that is in no queue any more.
pub(super) fn one(cx: &RequestContext<'_>, job: &Finished) -> Reply {
    let id = job.id.to_string();
    let summary = html! {
        p.lead {
            (state(job.outcome))
            @if !job.attempts.is_empty() { " after " (counted(job.attempt_count(), "attempt")) }
            @if let Some(reason) = job.reason { ": " (reason) }
        }
    };

    let content = html! {
        // When a live job ends, its open page refreshes itself with the parts that have these ids.
        div #summary { (summary) }
        div #buttons .actions { @if cx.can_change && job.can_run_again { (button("Run again", "run-again", &[("id", &id)])) } }
        div #results {
            (timeline::show(&Timeline::of_finished(job), None))
            @if let Some(output) = &job.output { h2 { "Output" } pre { (plain_lines(&pretty(output.get()))) } }
        }
        h2 { "Details" }
        dl {
            dt { "Id" } dd { (id) }
            dt { "Queue" } dd { a href=(link(&[("queue", job.queue.as_str())])) { (job.queue) } }
            @if let Some(batch) = job.batch {
                dt { "Part of" } dd { a href=(link(&[("view", "batches"), ("id", &batch.to_string())])) { (batch) } }
            }
            @if !job.tags.is_empty() { dt { "Tags" } dd { (tags(&job.tags)) } }
            dt { "Ended" } dd { (time(job.ended_at, cx.now)) }
        }
        @if let Some(payload) = &job.payload { h2 { "Payload" } pre { (plain_lines(&pretty(payload.get()))) } }
        @if let Some(why) = &job.unreadable { p.notice { "The payload or the output cannot be read: " (plain(why)) } }
        @if let Some(start) = &job.payload_start {
            h2 { "Payload" }
            p.faint { "Only the first 4 KiB of " (count(job.payload_size)) " bytes are kept, so the job cannot be run again." }
            pre { (plain_lines(start)) "…" }
        }
    };

    cx.page(&name(job), &format!("goqueue finished show {id}"), &content)
}

/// Enqueues a job like a finished one, and shows the new job.
pub(crate) async fn run_again(
    cx: &RequestContext<'_>,
    form: &Params,
    by: Option<&str>,
) -> Result<Reply> {
    let queue = cx.queue();
    let id = form.get("id").unwrap_or_default();
    let refused = || {
        invalid(
            "job",
            Some(id),
            "a finished job whose whole payload is kept",
        )
    };

    let job = queue.finished_job(id.parse()?).await?.ok_or_else(refused)?;
    let again = queue.enqueue_again(&job).ok_or_else(refused)?;

    if let Some(batch) = job.batch.filter(|_| !form.has("confirmed")) {
        let batch = link(&[("view", "batches"), ("id", &batch.to_string())]);
        let content = html! {
            p {
                "This job was part of " a href=(batch) { "a batch or workflow" } ", and the new job will not be. "
                "Its outcome changes no count there, and starts no callback or later step."
            }
            div.actions {
                (button("Run it alone", "run-again", &[("id", id), ("confirmed", "yes")]))
                a href=(cx.params.with(&[])) { "Go back" }
            }
        };
        return Ok(cx.page("Run this job outside its batch?", "", &content));
    }

    let new = again.await?.id();
    tracing::info!(by, job = id, %new, "finished job run again in the dashboard");
    cx.shared.sampler.expire();

    Ok(Reply::Goto(link(&[
        ("queue", job.queue.as_str()),
        ("job", &new.to_string()),
    ])))
}
