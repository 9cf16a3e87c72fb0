//! An import as a batch: one job per row of a price list, and a report when all have ended.

use goqueue::{BatchId, prelude::*};
use serde::{Deserialize, Serialize};

use crate::{jobs::webhook::Webhook, services::Services};

/// Starts the import of a price list, whose lines are `PRODUCT,CENTS`.
pub async fn start(queue: &Queue, tenant: &str, prices: &str) -> goqueue::Result<BatchId> {
    let rows: Vec<_> = (1..)
        .zip(prices.lines())
        .filter(|(_, text)| !text.trim().is_empty())
        .map(|(line, text)| ImportRow {
            tenant: tenant.into(),
            line,
            text: text.into(),
        })
        .collect();

    let batch = queue
        .batch(format!("price list of {tenant}"))
        .on_end(ImportReport {
            tenant: tenant.into(),
        })
        .enqueue_all(rows)
        .await?;
    Ok(batch.id())
}

#[derive(Serialize, Deserialize, Job)]
#[job(name = "import.row", queue = "imports", max_attempts = 5)]
#[job(group = "self.tenant", group_concurrency = 3)]
struct ImportRow {
    tenant: String,
    line: u32,
    text: String,
}

impl Handler for ImportRow {
    async fn handle(self, cx: JobContext) -> JobResult {
        let Self { tenant, line, text } = self;
        // No retry fixes a bad row, so it becomes a dead letter at once. The other rows go on.
        let (product, cents) = parse(&text).ok_or_else(|| {
            JobError::permanent(format!("line {line}: expected PRODUCT,CENTS, got {text:?}"))
        })?;

        let request = format!("{tenant} sells {product} for {cents}");
        cx.state::<Services>()?
            .call("catalog", cx.id(), &request)
            .await?;
        Ok(())
    }
}

fn parse(row: &str) -> Option<(&str, u32)> {
    let (product, cents) = row.rsplit_once(',')?;
    let product = product.trim();
    let cents = cents.trim().parse().ok()?;
    (!product.is_empty()).then_some((product, cents))
}

#[derive(Serialize, Deserialize, Job)]
#[job(name = "import.report", queue = "imports")]
struct ImportReport {
    tenant: String,
}

impl Handler for ImportReport {
    async fn handle(self, cx: JobContext) -> JobResult {
        let status = cx.batch()?.status().await?;
        let event = format!("imported {} of {} rows", status.succeeded, status.total);

        cx.queue_handle()
            .enqueue(Webhook {
                tenant: self.tenant,
                event,
            })
            .await?;
        Ok(())
    }
}
