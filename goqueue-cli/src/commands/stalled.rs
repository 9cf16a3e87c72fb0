//! Finds batches and workflows that wait only for jobs that are in no queue, for `goqueue doctor`.

use std::time::Duration;

use goqueue::{
    Error, Queue,
    driver::{Finding, InspectCapability, PageRequest},
};
use tokio::time::timeout;

const CHECK: &str = "batches";
/// The longest time for the batches, and again for the workflows.
const TIME: Duration = Duration::from_secs(15);

/// Returns nothing if no batch or workflow is running, or the backend cannot look up jobs.
pub(super) async fn diagnose(queue: &Queue) -> Vec<Finding> {
    match check(queue).await {
        Ok(findings) => findings,
        Err(Error::Unsupported { .. }) => Vec::new(),
        Err(error) => vec![Finding::unknown(CHECK, error.to_string(), "run this again")],
    }
}

async fn check(queue: &Queue) -> goqueue::Result<Vec<Finding>> {
    let mut findings = Vec::new();
    let mut running = 0;
    if queue.capabilities().inspect != InspectCapability::Full {
        return Ok(findings);
    }

    for kind in ["batch", "workflow"] {
        match timeout(TIME, check_all(queue, kind, &mut findings)).await {
            Ok(checked) => running += checked?,
            Err(_) => findings.push(Finding::unknown(
                CHECK,
                format!("not every {kind} was checked within {TIME:?}; the newest come first"),
                format!("look for old ones that are running in `goqueue {kind} list`"),
            )),
        }
    }

    if findings.is_empty() && running > 0 {
        let found = format!("no stalled batch or workflow found among {running} running");
        findings.push(Finding::good(CHECK, found));
    }
    Ok(findings)
}

/// Adds a warning for each stalled batch or workflow, depending on `kind`, and returns the number
/// that are running.
async fn check_all(queue: &Queue, kind: &str, findings: &mut Vec<Finding>) -> goqueue::Result<u64> {
    let is_batch = kind == "batch";
    let mut running = 0;
    let mut after = None;

    loop {
        let request = PageRequest { limit: 100, after };
        let page = if is_batch {
            queue.batches(request).await?
        } else {
            queue.workflows(request).await?
        };

        for status in page.items.iter().filter(|status| !status.has_ended()) {
            let id = status.id;
            let name = &status.name;
            let is_stalled = if is_batch {
                queue.batch_by_id(id).is_stalled().await
            } else {
                queue.workflow_by_id(id).is_stalled().await
            };

            running += 1;
            if !matches!(is_stalled, Err(Error::UnknownBatch { .. })) && is_stalled? {
                findings.push(Finding::warning(
                    CHECK,
                    format!("{kind} `{name}` waits for jobs that are in no queue: the state store may have lost their ends"),
                    format!("run `goqueue {kind} cancel {id}`, which ends it and runs its `on_end`"),
                ));
            }
        }

        after = page.next;
        if after.is_none() {
            return Ok(running);
        }
    }
}
