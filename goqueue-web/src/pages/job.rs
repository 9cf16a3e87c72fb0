//! One job: its state, errors, payload and output.

use goqueue_core::select::State;
use goqueue_core::{
    JobId, JobRef, JobStatus, QueueName, Result,
    driver::DeadLetterInfo,
    state::{FailedAttempt, JobDetails},
};
use maud::{Markup, html};
use serde::Serialize;
use serde_json::value::RawValue;

use super::rows::{can_run_now, can_stop};
use super::{
    finished, followed,
    parts::{age, button, count, meter, state, tags, time},
    steps, timeline, why,
};
use crate::{
    dashboard::{Reply, RequestContext},
    link::link,
    report::{
        advice::{self, Advice},
        can_page,
        finished::Attempt,
        human::{counted, plain, plain_lines, run_text},
        job::{batch_of, pretty},
        json::{Content, DeadLetter, Detailed, Shown},
        steps::Step,
        timeline::{Timeline, attempts},
    },
    secrets::{hide_text, redacted_dead_letter, redacted_job},
};

/// The longest payload or error that is shown, in bytes.
const MAX_SHOWN: usize = 256 * 1024;

pub(super) async fn show(cx: &RequestContext<'_>, queue: &str, id: &str) -> Result<Reply> {
    let name: QueueName = QueueName::new(queue)?;
    let id: JobId = id.parse()?;
    let (queue, reference) = (cx.queue(), cx.queue().job(queue, id));
    cx.read_deployed().await;

    if let Some(letter) = queue.inspect()?.dead_letter(&name, id).await? {
        let stored = async {
            let advice = advice::of_job(queue, (&name, id), &letter.body, true).await?;
            Ok((
                details(cx, &reference).await?,
                steps::read(cx, id).await?,
                advice,
            ))
        };
        return Ok(dead(cx, &letter, stored.await, &attempts(queue, id).await));
    }

    let status = reference.status().await?;
    let info = if can_page(queue) {
        reference.info().await?
    } else {
        None
    };
    let shown = Shown {
        id: id.to_string(),
        queue: name.to_string(),
        status: plain(&hide_text(&status.to_string())),
        job: info.as_ref().map(|info| redacted_job(cx, info)),
    };

    let mut all = Detailed::new(shown, &status, details(cx, &reference).await?);
    // The steps of a cancelled job stay in the store for a while, and are not shown.
    if !status.has_ended() {
        all.steps = steps::read(cx, id).await?;
    }
    if let Some(progress) = &mut all.progress {
        progress.text = if cx.hides_payloads() {
            String::new()
        } else {
            hide_text(&progress.text).into()
        };
    }

    let why = why::job(cx, &mut all, info.as_ref()).await;
    if cx.wants_json {
        return Ok(Reply::json(&all));
    }

    if info.is_none()
        && status != JobStatus::Waiting
        && let Ok([job]) = finished::find(cx, &[id]).await.as_deref()
    {
        return Ok(finished::one(cx, job));
    }

    let attempts = attempts(queue, id).await;
    let live = info.as_ref().zip(all.shown.job.as_ref());
    let now = info.as_ref().map(State::of);

    let jobs = format!("{name} {id}");
    let can_cancel = now.is_some_and(|now| now != State::Running) || queue.state_store().is_some();
    let buttons = html! {
        @if now.is_some_and(can_run_now) { (button("Run now", "run-now", &[("jobs", &jobs)])) }
        @if now.is_some_and(|now| can_stop(cx, now)) { (button("Stop and retry", "stop-run", &[("jobs", &jobs)])) }
        @if !status.has_ended() && can_cancel { (button("Cancel", "cancel-jobs", &[("jobs", &jobs)])) }
    };

    let story = Timeline {
        enqueued_at: live.and_then(|(_, job)| job.content.enqueued_at),
        steps: &all.steps,
        attempts: attempts.as_deref().unwrap_or_default(),
        errors: &all.errors,
        end: None,
    };
    let results = html! {
        (why)
        (followed::advice(cx, &all.advice))
        @if let Some(output) = &all.output { h2 { "Output" } pre { (long(&pretty(output.get()))) } }
        @if let Some(reason) = &all.unreadable_output { h2 { "Output" } p.notice { (plain(reason)) } }
        @let last = live.and_then(|(_, job)| job.last_error.as_ref());
        @if let Some(error) = last && all.errors.last().is_none_or(|failed| failed.error != *error) {
            h2 { "Last error" } pre.error { (long(error)) }
        }
        (steps::signal_forms(cx, &all.steps))
        @if let Err(error) = &attempts { (finished::unreadable(error)) }
        (timeline::show(&story, None))
    };

    // A job that has died since the first lookup gets its buttons with the next refresh.
    let may_change = !status.has_ended() || matches!(status, JobStatus::Dead { .. });
    let content = html! {
        (changing(cx, may_change && can_page(queue), &summary(cx, &status, now, &all), &buttons, &results))
        dl {
            (place(name.as_str(), id, info.as_ref().map_or(&[], |info| &info.body)))
            @if let Some((_, job)) = live { (facts(cx, &job.content)) }
        }
        @if let Some((_, job)) = live { (body(&job.content)) }
    };

    let title = plain(all.name.as_ref().unwrap_or(&all.shown.id));
    Ok(cx.page(&title, &format!("goqueue show {name} {id}"), &content))
}

/// Returns the details of a job as they may be shown.
async fn details(cx: &RequestContext<'_>, job: &JobRef) -> Result<JobDetails> {
    let mut details = job.details().await?;
    details.output = details
        .output
        .and_then(|output| RawValue::from_string(cx.shown_json(output.get())).ok());
    for failed in &mut details.errors {
        failed.error = hide_text(&failed.error).into();
    }
    Ok(details)
}

/// Shows a dead letter, also while the state store is unavailable.
fn dead(
    cx: &RequestContext<'_>,
    letter: &DeadLetterInfo,
    stored: Result<(JobDetails, Vec<Step>, Vec<Advice>)>,
    attempts: &Result<Vec<Attempt>>,
) -> Reply {
    #[derive(Serialize)]
    struct WithErrors {
        #[serde(flatten)]
        shown: DeadLetter,
        errors: Option<Vec<FailedAttempt>>,
        steps: Option<Vec<Step>>,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        advice: Vec<Advice>,
    }

    let shown = redacted_dead_letter(cx, letter);
    let (stored, advice) = match stored {
        Ok((details, steps, advice)) => (Ok((details.errors, steps)), advice),
        Err(error) => (Err(error), Vec::new()),
    };
    if cx.wants_json {
        let (errors, steps) = stored.ok().unzip();
        return Reply::json(&WithErrors {
            shown,
            errors,
            steps,
            advice,
        });
    }

    let summary = html! {
        p.lead { (state("dead")) " after " (counted(shown.attempts.into(), "attempt")) ": " (shown.reason) }
        pre.error { (long(&shown.error)) }
        (followed::advice(cx, &advice))
    };
    let fields = [("queue", &*shown.queue), ("id", &shown.id)];
    let buttons =
        html! { (button("Run again", "retry", &fields)) (button("Delete", "delete", &fields)) };

    let results = match stored {
        Ok((errors, steps)) => {
            let story = Timeline {
                enqueued_at: shown.content.enqueued_at,
                steps: &steps,
                attempts: attempts.as_deref().unwrap_or_default(),
                errors: &errors,
                end: Some(("dead", shown.died_at, None)),
            };
            html! {
                @if let Err(error) = &attempts { (finished::unreadable(error)) }
                (timeline::show(&story, cx.can_change.then_some(fields)))
            }
        }
        Err(error) => {
            html! { p.notice { "Earlier attempts cannot be read: " (plain(&error.to_string())) } }
        }
    };

    let content = html! {
        (changing(cx, false, &summary, &buttons, &results))
        dl {
            (place(&shown.queue, letter.id, &letter.body))
            dt { "Died" } dd { (time(shown.died_at, cx.now)) }
            (facts(cx, &shown.content))
        }
        (body(&shown.content))
    };

    let title = plain(shown.content.name.as_ref().unwrap_or(&shown.id));
    cx.page(
        &title,
        &format!("goqueue dead show {} {}", shown.queue, shown.id),
        &content,
    )
}

/// The parts that the script refreshes. Each is replaced only if it has changed.
fn changing(
    cx: &RequestContext<'_>,
    is_live: bool,
    summary: &Markup,
    buttons: &Markup,
    results: &Markup,
) -> Markup {
    html! {
        div #summary data-live[is_live] { (summary) }
        div #buttons .actions data-live[is_live] { @if cx.can_change { (buttons) } }
        div #results data-live[is_live] { (results) }
        h2 { "Details" }
    }
}

fn summary(
    cx: &RequestContext<'_>,
    status: &JobStatus,
    now: Option<State>,
    all: &Detailed,
) -> Markup {
    html! {
        p.lead { @match (status, now.zip(all.shown.job.as_ref())) {
            (JobStatus::Gone, _) => {
                "Job not found. It may have finished or been cancelled: only jobs enqueued with `tracked` keep their outcome, unless `finished.keep` is set."
            }
            (JobStatus::Unknown, _) => {
                "Driver `" (cx.queue().capabilities().driver) "` does not support looking up a job, and this "
                "one has no outcome yet."
            }
            (JobStatus::Done, _) => { (state("succeeded")) }
            (JobStatus::Cancelled, _) => { (state("cancelled")) }
            (JobStatus::Waiting, Some((State::Scheduled, _))) if all.steps.iter().any(Step::is_waiting) => {
                (state("scheduled")) ", in a wait"
            }
            (JobStatus::Waiting | JobStatus::Running(_), Some((now, job))) => {
                (state(now.as_str())) ", attempt " (u64::from(job.attempts) + u64::from(now != State::Running))
                @if can_run_now(now) { " is due in " (age(job.due_in_ms)) }
                @if let Some(run) = &all.run { ", " (run_text(run)) }
            }
            _ => { (all.shown.status) }
        } }
        @if let Some(progress) = &all.progress {
            @let separator = if progress.text.is_empty() { "" } else { " · " };
            (meter(progress.done, progress.total, &(count(progress.total) + separator + &plain(&progress.text))))
        }
    }
}

/// Shows the id of a job, its queue, and its batch or workflow.
fn place(queue: &str, id: JobId, body: &[u8]) -> Markup {
    let batch = batch_of(body).map(|id| id.to_string());
    html! {
        dt { "Id" } dd { (id) }
        dt { "Queue" } dd { a href=(link(&[("queue", queue)])) { (queue) } }
        (why::group(queue, body))
        @if let Some(batch) = batch { dt { "Part of" } dd { a href=(link(&[("view", "batches"), ("id", &batch)])) { (batch) } } }
    }
}

/// Shows the properties that both live jobs and dead letters have.
fn facts(cx: &RequestContext<'_>, content: &Content) -> Markup {
    html! {
        @if !content.tags.is_empty() { dt { "Tags" } dd { (tags(&content.tags)) } }
        @if let Some(at) = content.enqueued_at { dt { "Enqueued" } dd { (time(at, cx.now)) } }
        @if let Some(most) = content.max_attempts { dt { "Maximum attempts" } dd { (most) } }
        @if let Some(timeout) = content.timeout_ms { dt { "Timeout" } dd { (age(timeout)) } }
        @if let Some(key) = &content.unique_key { dt { "Unique key" } dd { (plain(key)) } }
        @if let Some(key) = &content.ordering_key { dt { "Ordering key" } dd { (plain(key)) } }
        @for (name, value) in &content.headers { dt { @if name == goqueue_core::schedule::SCHEDULED_FOR { "Scheduled for" } @else { (plain(name)) } } dd { (plain(value)) } }
    }
}

fn body(content: &Content) -> Markup {
    html! {
        @if let Some(payload) = &content.payload { h2 { "Payload" } pre { (long(&pretty(start(payload.get())))) } }
        @if let Some(reason) = &content.unreadable {
            h2 { @if content.name.is_some() { "Payload" } @else { "Raw body" } } p.notice { (plain(reason)) }
        }
        @if let Some(body) = &content.body { pre { (long(body)) } }
    }
}

fn start(text: &str) -> &str {
    &text[..text.floor_char_boundary(MAX_SHOWN)]
}

/// Escapes control characters, and cuts a very long text.
fn long(text: &str) -> String {
    let cut = if text.len() > MAX_SHOWN {
        "\n… (cut after 256 KiB)"
    } else {
        ""
    };
    plain_lines(start(text)) + cut
}
