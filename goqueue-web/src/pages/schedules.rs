//! The list of schedules.

use std::time::{SystemTime, UNIX_EPOCH};

use goqueue_core::{Result, Schedule, driver::PageRequest};
use maud::{Markup, html};

use super::parts::{age, button, count};
use crate::{
    dashboard::{Reply, RequestContext},
    link::link,
    report::json::{ScheduleLine, Schedules, millis},
};

const ROWS: usize = 100;

pub(super) async fn show(cx: &RequestContext<'_>) -> Result<Reply> {
    let prefix = cx.params.get("prefix");
    let after = cx.params.get("after");
    let is_part = prefix.or(after).is_some();

    // JSON clients get all schedules, unless they ask for pages.
    let (infos, next) = if cx.wants_json && !cx.params.has("prefix") && !cx.params.has("after") {
        (cx.queue().schedules().await?, None)
    } else {
        let limit = ROWS;
        let after = after.map(String::from);
        let page = cx
            .queue()
            .schedules_page(prefix.unwrap_or_default(), PageRequest { limit, after });
        page.await.map(|page| (page.items, page.next))?
    };

    if cx.wants_json {
        let schedules = infos.iter().map(ScheduleLine::new).collect();
        return Ok(Reply::json(&Schedules { schedules, next }));
    }

    Ok(cx.page("Schedules", "goqueue schedule list", &html! {
        @if is_part || next.is_some() {
            form.actions method="get" {
                input type="hidden" name="view" value="schedules";
                input type="search" name="prefix" aria-label="Start of the name" placeholder="start of the name" value=[prefix];
                button { "Filter" }
            }
        }
        @if infos.is_empty() && is_part {
            p.empty { "No schedule matches." }
        } @else if infos.is_empty() {
            p.empty {
                "There is no schedule. " code { "#[job(cron = \"0 6 * * *\")]" } " on a job type declares one, and "
                code { "goqueue schedule set" } " creates one."
            }
        } @else { div.scroll { table.stack {
            tr { th { "Name" } th { "Schedule" } th { "Next" } th { "Last" } th.number { "Skipped" } th {} }
            @for info in &infos {
                @let name = [("schedule", info.name.as_str())];
                tr data-row {
                    td.text.name {
                        (info.name)
                        @if let Some(job) = &info.job { br; span.faint { (job.name) " in " (job.queue) } }
                    }
                    td.wrap { code { (info.schedule.rule_text()) } (bounds(&info.schedule)) }
                    td.when data-label="Next" {
                        @if info.is_paused { span.faint { "paused" } }
                        @else if let Some(next) = info.next { (time(&info.schedule, next, cx.now)) }
                        @else { "never" }
                    }
                    td.when data-label="Last" {
                        @if let (Some(last), Some((queue, id))) = (info.last_run, &info.last_job) {
                            a href=(link(&[("queue", queue.as_str()), ("job", &id.to_string())])) { (time(&info.schedule, last, cx.now)) }
                        } @else { "–" }
                    }
                    td.number data-label="Skipped" { (count(info.skipped)) }
                    td { @if cx.can_change { div.actions {
                        (button("Run now", "run-schedule", &name))
                        @if info.is_paused { (button("Resume", "resume-schedule", &name)) }
                        @else { (button("Pause", "pause-schedule", &name)) }
                    } } }
                }
            }
        } } }
        @if let Some(next) = &next { p { a href=(cx.params.with(&[("after", Some(next))])) { "Next page" } } }
    }))
}

/// Shows a time in the zone of its schedule. The script would show a `time` element in the zone of the
/// browser.
fn time(schedule: &Schedule, at: u64, now: u64) -> Markup {
    let distance = age(now.abs_diff(at));
    html! {
        div { (schedule.time_text(at)) }
        span.faint { @if at > now { "in " (distance) } @else { (distance) " ago" } }
    }
}

fn bounds(schedule: &Schedule) -> Markup {
    let text = |time: SystemTime| {
        schedule.time_text(millis(time.duration_since(UNIX_EPOCH).unwrap_or_default()))
    };
    html! {
        @if let Some(start) = schedule.start() { div.faint { "from " (text(start)) } }
        @if let Some(end) = schedule.end() { div.faint { "until " (text(end)) } }
    }
}
