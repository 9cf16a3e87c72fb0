//! The attempts of a job in order, each with its error and its log.

use goqueue_core::{JobId, Result};
use maud::{Markup, html};

use super::parts::{age, count, mark};
use crate::{
    dashboard::RequestContext,
    report::{
        finished::{Attempt, Finished},
        human::{self, plain, plain_lines},
    },
};

/// Returns the timeline of a job that is live or a dead letter. `None` if no attempt of it is stored.
pub(super) async fn of_job(cx: &RequestContext<'_>, id: JobId) -> Result<Option<Markup>> {
    if !cx.queue().has_finished_store() {
        return Ok(None);
    }
    let stored = cx.queue().attempts_of(id).await?;
    let attempts = Vec::from_iter(
        stored
            .into_iter()
            .map(|one| Attempt::from(one).without_secrets()),
    );
    Ok((!attempts.is_empty()).then(|| {
        html! { h2 { "Timeline" } ol.timeline { @for one in &attempts { (attempt(one)) } } }
    }))
}

pub(super) fn of_finished(job: &Finished) -> Markup {
    let has_own_end = job
        .attempts
        .last()
        .is_none_or(|last| last.outcome != job.outcome);
    html! {
        h2 { "Timeline" }
        ol.timeline {
            @if let Some(at) = job.enqueued_at { (event("ready", &html! { b { "Enqueued" } }, at, &html! {})) }
            @for one in &job.attempts { (attempt(one)) }
            @if has_own_end {
                @let why = html! { @if let Some(error) = &job.error { p.faint { (plain(error)) } } };
                (event(job.outcome, &html! { b { "Ended" } " " span.state { (job.outcome) } }, job.ended_at, &why))
            }
        }
    }
}

fn event(state: &str, title: &Markup, at: u64, rest: &Markup) -> Markup {
    // Without its age, so that a refresh leaves selected text alone.
    let at = human::time(at);
    html! {
        li.(state) data-mark=(mark(state)) {
            p { span { (title) } " " time.faint datetime=(at) { (at) } }
            (rest)
        }
    }
}

fn attempt(attempt: &Attempt) -> Markup {
    let state = match attempt.outcome.as_str() {
        "retried" => "failed",
        "snoozed" => "waiting",
        end @ ("succeeded" | "dead" | "discarded") => end,
        _ => "cancelled",
    };
    let title = html! {
        b { "Attempt " (attempt.attempt) } " " span.state { (plain(attempt.label())) }
        " after " (age(attempt.took())) " on " (plain(&attempt.worker))
    };
    let rest = html! {
        @if let Some(error) = &attempt.error { pre.error[matches!(state, "failed" | "dead")] { (plain_lines(error)) } }
        @if !attempt.log.is_empty() {
            pre.log aria-label="Log" { @for line in &attempt.log {
                @let tone = match line.level.as_str() { "ERROR" => "bad", "WARN" | "CUT" => "warn", _ => "faint" };
                span {
                    span.faint { (attempt.offset(line)) } " " span.(tone) { (plain(&line.level)) } " "
                    span { (plain_lines(&line.text)) }
                }
            } }
        }
        @if attempt.log_cut > 0 { p.faint { "The log is cut: " (count(attempt.log_cut)) " bytes are not kept." } }
    };
    event(state, &title, attempt.started_at, &rest)
}
