//! The pages.
//!
//! They are HTML from the server, and work without the script. The script only refreshes numbers,
//! shows local times and adds keyboard shortcuts. It never moves rows, since a visitor may be
//! reading them.

mod backend;
pub(crate) mod batches;
pub(crate) mod changes;
mod chart;
mod ended;
mod failures;
pub(crate) mod finished;
pub(crate) mod followed;
pub(crate) mod groups;
mod history;
mod job;
mod jobs;
pub(crate) mod limits;
#[cfg(feature = "log")]
pub(crate) mod log;
pub(crate) mod parts;
mod problems;
mod queue;
mod queues;
mod retries;
mod rows;
mod schedules;
mod search;
pub(crate) mod steps;
mod timeline;
mod why;
mod workers;

use goqueue_core::{Error, Result};
use maud::{DOCTYPE, Markup, html};

use crate::{
    dashboard::{Reply, RequestContext, invalid},
    link::link,
    report::human::plain,
    service::FILES_HASH,
};

/// The pages that the navigation lists, by the parameter `view`.
const VIEWS: &[(&str, &str)] = &[
    ("", "Queues"),
    ("failures", "Failures"),
    ("retries", "Retries"),
    ("finished", "Finished"),
    ("schedules", "Schedules"),
    ("batches", "Batches"),
    ("workflows", "Workflows"),
    ("groups", "Groups"),
    ("limits", "Limits"),
    ("history", "History"),
    ("log", "Log"),
    ("workers", "Workers"),
    ("backend", "Backend"),
];

/// Shows the page that the parameters ask for.
pub(crate) async fn show(cx: &RequestContext<'_>) -> Result<Reply> {
    let params = &cx.params;
    match (params.get("queue"), params.get("job"), params.get("view")) {
        (Some(queue), Some(job), _) => job::show(cx, queue, job).await,
        (Some(queue), None, _) => queue::show(cx, queue).await,
        (None, _, None) => queues::show(cx).await,
        (None, _, Some("failures")) => failures::show(cx).await,
        (None, _, Some("retries")) => retries::show(cx).await,
        (None, _, Some("finished")) => finished::list(cx).await,
        (None, _, Some("search")) => search::show(cx).await,
        (None, _, Some("schedules")) => schedules::show(cx).await,
        (None, _, Some(view @ ("batches" | "workflows"))) => batches::show(cx, view).await,
        (None, _, Some("groups")) => groups::show(cx).await,
        (None, _, Some("limits")) => limits::show(cx).await,
        (None, _, Some("history")) => history::show(cx).await,
        #[cfg(feature = "log")]
        (None, _, Some("log")) => log::show(cx).await,
        #[cfg(not(feature = "log"))]
        (None, _, Some("log")) => Err(invalid(
            "view",
            Some("log"),
            "another page, since this program is built without the Cargo feature `log`",
        )),
        (None, _, Some("workers")) => workers::show(cx).await,
        (None, _, Some("backend")) => backend::show(cx).await,
        (None, _, view) => Err(invalid(
            "view",
            view,
            "`failures`, `retries`, `finished`, `search`, `schedules`, `batches`, `workflows`, `groups`, `limits`, `history`, `log`, `workers` or `backend`",
        )),
    }
}

/// Wraps content in the layout of a page. `command` is the CLI command that shows the same data.
pub(crate) fn layout(
    cx: &RequestContext<'_>,
    title: &str,
    command: &str,
    content: &Markup,
) -> Markup {
    let file = |name: &str| link(&[("file", name), ("v", &FILES_HASH)]);
    let view = cx.params.get("view").unwrap_or_default();
    let is_current = |name: &str| name == view;
    let has_own_search =
        matches!(view, "search" | "retries") || (cx.params.has("queue") && !cx.params.has("job"));
    let sample = &cx.sample;
    let problem = sample.stats.error.as_ref();

    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width";
                title { (title) " · goqueue" }
                link rel="stylesheet" href=(file("style"));
                link rel="icon" href="data:,";
                script src=(file("script")) defer {}
            }
            body class=[problem.map(|_| "stale")] {
                header {
                    a.brand href="?" {
                        svg viewBox="0 0 26 16" aria-hidden="true" { path d="M0 4h3v8H0zM6 2h4v12H6zM13 0l13 8-13 8z" {} }
                        "goqueue"
                    }
                    span.backend {
                        @if cx.shared.is_configured() { (cx.queue().config().driver.to_string()) }
                        @else { (cx.queue().capabilities().driver) }
                    }
                    @if !cx.can_change { span { "read-only" } }
                    @if !has_own_search { form method="get" role="search" {
                        input type="hidden" name="view" value="search";
                        input type="search" name="search" aria-label="Search all queues" placeholder="Id, tag or text";
                    } }
                }
                nav {
                    @for &(name, label) in VIEWS.iter().filter(|(name, _)| *name != "log" || cx.shared.has_log()) {
                        a href=(if name.is_empty() { "?".into() } else { link(&[("view", name)]) })
                            aria-current=[is_current(name).then_some("page")] {
                            (label)
                            @if name == "failures" && sample.dead() > 0 {
                                " " span.bad data-count="dead" { (parts::count(sample.dead())) }
                            }
                        }
                    }
                }
                p #notice .notice role="status" hidden[problem.is_none()] {
                    @if let Some(problem) = problem {
                        "Counts are out of date: " (problem)
                        @if sample.stats.at > 0 { ". These are from " (parts::time(sample.stats.at, cx.now)) "." }
                    }
                }
                main { h1 { (title) } (content) }
                @if !command.is_empty() {
                    footer { "In a terminal: " code { (command) } }
                }
            }
        }
    }
}

/// Shows why a page or an action failed.
pub(crate) fn error(cx: &RequestContext<'_>, error: &Error) -> Markup {
    let content = html! {
        p.notice { (plain(&error.to_string())) }
        p { a href="?" { "Back to the queues" } }
    };
    let title = match error {
        Error::Unsupported { .. } => "Not available on this backend",
        Error::UnknownBatch { .. } => "Not found",
        _ => "Request failed",
    };

    layout(cx, title, "goqueue doctor", &content)
}
