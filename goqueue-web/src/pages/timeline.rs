//! The story of a job: its steps and waits, and its attempts with their errors and logs.

use maud::{Markup, html};

use super::parts::{age, button, cell, count, mark};
use crate::{
    link::link,
    report::{
        finished::Attempt,
        human::{self, plain, plain_lines},
        steps::Step,
        timeline::{Event, Timeline},
    },
};

/// `dead` has the queue and the id of a dead letter that the visitor may run again.
pub(super) fn show(story: &Timeline<'_>, dead: Option<[(&str, &str); 2]>) -> Markup {
    let events = story.events();
    html! { @if events.iter().any(|(_, event)| !matches!(event, Event::Enqueued)) {
        h2 { "Timeline" }
        ol.timeline { @for (at, one) in events { @match one {
            Event::Enqueued => (event("ready", &html! { b { "Enqueued" } }, at, &html! {})),
            Event::Step(one) => (step(one, story.is_over(), at, dead)),
            Event::Attempt(one) => (attempt(one)),
            Event::Failure(failed) => {
                @let title = html! { b { "Attempt " (failed.attempt) } " " span.state { "failed" } };
                (event("failed", &title, at, &html! { pre.error { (plain_lines(&failed.error)) } }))
            }
            Event::End(outcome, why) => {
                @let why = html! { @if let Some(why) = why { p.faint { (plain(why)) } } };
                (event(outcome, &html! { b { "Ended" } " " span.state { (outcome) } }, at, &why))
            }
        } } }
    } }
}

fn event(state: &str, title: &Markup, at: Option<u64>, rest: &Markup) -> Markup {
    html! {
        li.(state) data-mark=(mark(state)) {
            // The time is shown without its changing age, so that a refresh does not replace text
            // that the visitor has selected.
            p { span { (title) } " " @if let Some(at) = at.map(human::time) { time.faint datetime=(at) { (at) } } }
            (rest)
        }
    }
}

fn step(step: &Step, is_over: bool, at: Option<u64>, dead: Option<[(&str, &str); 2]>) -> Markup {
    let state = step.label(is_over);
    let (what, name) = step.title();
    let look = match state {
        "waiting" | "failed" => state,
        "timed out" | "abandoned" | "dropped" => "skipped",
        _ => "succeeded",
    };

    let title = html! {
        b { (what) } " " code { (plain(name)) } " " span.state { (state) } (step.took())
        @if let Some(child) = &step.child {
            " · " a href=(link(&[("queue", &child.queue), ("job", &child.id)])) { (cell(&child.name)) }
        }
    };
    let rest = html! {
        @if let Some(result) = step.result(is_over) {
            @if step.is_waiting() && let Some(until) = step.until.map(human::time) {
                div.faint { "until " time datetime=(until) { (until) } }
            } @else { pre.error[state == "failed"] { (cell(&result)) } }
        }
        @if let Some([queue, id]) = dead {
            (button("Run again from here", "ask-retry-from", &[queue, id, ("step", &step.name)]))
        }
    };

    event(look, &title, at, &rest)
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

    event(state, &title, Some(attempt.ended_at), &rest)
}
