//! What several pages have in common.

use std::{collections::VecDeque, time::Duration};

use maud::{Markup, html};

use crate::{
    report::human::{self, plain},
    sent,
};

/// The longest text of a table cell in characters.
const CELL: usize = 200;

pub(crate) use crate::report::human::count;

/// Shows a time with how long ago it was. A script adds the time zone of the browser.
pub(crate) fn time(millis: u64, now: u64) -> Markup {
    let text = human::time(millis);
    let distance = human::age(Duration::from_millis(now.abs_diff(millis)));
    html! {
        time datetime=(text) { (text) } " "
        span.faint { @if millis > now { "in " (distance) } @else { (distance) " ago" } }
    }
}

/// Shows how long ago a time was, and the time itself as a tooltip.
pub(crate) fn ago(millis: u64, now: u64) -> Markup {
    let distance = human::age(Duration::from_millis(now.saturating_sub(millis)));
    html! { span title=(human::time(millis)) { (distance) " ago" } }
}

pub(crate) fn age(millis: u64) -> String {
    human::age(Duration::from_millis(millis))
}

/// Cuts a text for a table cell, and puts it on one line.
pub(crate) fn cell(text: &str) -> String {
    let mut shown: String = text.chars().take(CELL).collect();
    if shown.len() < text.len() {
        shown.push('…');
    }
    plain(&shown)
}

/// The mark of a state, which does not depend on colours.
pub(crate) fn mark(state: &str) -> &'static str {
    match state {
        "running" | "enqueued" => "●",
        "ready" | "pending" | "waiting" => "○",
        "scheduled" | "retrying" => "◔",
        "succeeded" => "✓",
        "cancelled" | "discarded" | "skipped" => "⊘",
        _ => "✕",
    }
}

/// Shows a state with its mark and its colour.
pub(crate) fn state(state: &str) -> Markup {
    html! { span.state.(state) { (mark(state)) " " (state) } }
}

/// Shows tags, each as a link to a search for that tag.
pub(crate) fn tags(tags: &[String]) -> Markup {
    html! { @for tag in tags {
        a.tag href=(crate::link::link(&[("view", "search"), ("tag", tag)])) { (plain(tag)) } " "
    } }
}

/// Shows how much of a capacity is used. `of` describes the capacity.
pub(crate) fn meter(used: u64, capacity: u64, of: &str) -> Markup {
    html! { div.progress { progress max=(capacity) value=(used) {} span { (count(used)) " of " (of) } } }
}

/// Draws a sparkline of recent counts, oldest first.
pub(crate) fn line(points: &VecDeque<u64>) -> Markup {
    let most = points.iter().max().copied().unwrap_or_default().max(1);
    let place = |(at, value): (usize, &u64)| {
        let height = 19.0 - 18.0 * *value as f64 / most as f64;
        format!("{at},{height:.1}")
    };
    let places: Vec<String> = points.iter().enumerate().map(place).collect();
    let width = points.len().saturating_sub(1).max(1);

    html! {
        @if points.len() > 1 {
            svg.line viewBox=(format!("0 0 {width} 20")) preserveAspectRatio="none" role="img"
                aria-label=(format!("up to {} in the last 15 minutes", count(most))) {
                polyline points=(places.join(" ")) {}
            }
        }
    }
}

/// A button that sends a form to the current page. `action` is what it does.
pub(crate) fn button(label: &str, action: &str, fields: &[(&str, &str)]) -> Markup {
    let is_deletion = action.starts_with("delete") || action == "cancel-all";
    html! {
        form method="post" {
            (sent::new_id())
            @for (name, value) in fields {
                input type="hidden" name=(name) value=(value);
            }
            button.bad[is_deletion].primary[action == "continue"] name="action" value=(action) { (label) }
        }
    }
}
