//! The list of schedules.

use goqueue_core::Result;
use maud::html;

use super::parts::{button, count, time};
use crate::{
    dashboard::{Reply, RequestContext},
    link::link,
    report::json::{ScheduleLine, Schedules},
};

pub(super) async fn show(cx: &RequestContext<'_>) -> Result<Reply> {
    let infos = cx.queue().schedules().await?;
    if cx.wants_json {
        let schedules = infos.iter().map(ScheduleLine::new).collect();
        return Ok(Reply::json(&Schedules { schedules }));
    }
    Ok(cx.page("Schedules", "goqueue schedule list", &html! {
        @if infos.is_empty() {
            p.empty { "No worker has declared a schedule. " code { "#[job(cron = \"0 6 * * *\")]" } " on a job type declares one." }
        } @else { div.scroll { table.stack {
            tr { th { "Name" } th { "Schedule" } th { "Next" } th { "Last" } th.number { "Skipped" } th {} }
            @for info in &infos {
                @let name = [("schedule", info.name.as_str())];
                tr data-row {
                    td.text.name { (info.name) }
                    td { code { (info.schedule.to_string()) } }
                    td.when data-label="Next" {
                        @if info.is_paused { span.faint { "paused" } }
                        @else if let Some(next) = info.next { (time(next, cx.now)) }
                        @else { "never" }
                    }
                    td.when data-label="Last" {
                        @if let (Some(last), Some((queue, id))) = (info.last_run, &info.last_job) {
                            a href=(link(&[("queue", queue.as_str()), ("job", &id.to_string())])) { (time(last, cx.now)) }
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
    }))
}
