//! The diagnosis of the backend.

use goqueue_core::{Result, driver::FindingStatus};
use maud::html;

use crate::{
    dashboard::{Reply, RequestContext},
    report::json::{Doctor, FindingLine},
};

pub(super) async fn show(cx: &RequestContext<'_>) -> Result<Reply> {
    let found = cx.shared.findings().await;
    let findings = found.as_deref().map_or(&[][..], Vec::as_slice);

    if cx.wants_json {
        return Ok(Reply::json(&Doctor {
            driver: cx.queue().config().driver.to_string(),
            findings: findings.iter().map(FindingLine::new).collect(),
        }));
    }

    Ok(cx.page("Backend", "goqueue doctor", &html! {
        @if found.is_none() {
            p.empty { "A diagnosis needs the URL of the backend. This program created its driver itself, so set `driver` in its configuration." }
        } @else { div.scroll { table.stack {
            tr { th { "Status" } th { "Check" } th { "Found" } th { "Fix" } }
            @for finding in findings {
                @let (class, status) = match finding.status {
                    FindingStatus::Good => ("good", "✓ ok"),
                    FindingStatus::Unknown => ("faint", "? unknown"),
                    FindingStatus::Warning => ("bad", "! warning"),
                    FindingStatus::Problem => ("bad", "✕ problem"),
                };
                tr {
                    td class=(class) { (status) }
                    td.name { (finding.check) }
                    td.wrap.cause { (finding.found) }
                    td.wrap.cause { (finding.fix.as_deref().unwrap_or_default()) }
                }
            }
        } } }
    }))
}
