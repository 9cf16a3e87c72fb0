//! A refund that waits for its approval, with a reminder after a day and a timeout after three.

use std::time::Duration;

use goqueue::{JobId, OutputHandler, prelude::*};
use serde::{Deserialize, Serialize};

use crate::services::Services;

const DAY: Duration = Duration::from_secs(24 * 3600);

/// Starts the refund of an order, unless one is in progress. Returns the id of the refund.
pub async fn request(queue: &Queue, tenant: &str, order: u64) -> goqueue::Result<JobId> {
    let key = format!("refund:{tenant}:{order}");
    let tenant = tenant.to_owned();
    Ok(queue
        .enqueue(Refund { tenant, order })
        .unique_key(key)
        .await?
        .id())
}

/// Approves or rejects a refund. Returns false if it has an answer already.
pub async fn answer(queue: &Queue, refund: JobId, is_approved: bool) -> goqueue::Result<bool> {
    queue.signal(approval_key(refund), is_approved).await
}

/// Returns the key of the signal. It names the refund and not the order, since a signal stays
/// true: a second refund of the order would get the answer to the first.
fn approval_key(refund: JobId) -> String {
    format!("refund:{refund}")
}

#[derive(Serialize, Deserialize, Job)]
#[job(name = "order.refund", queue = "orders")]
#[job(tag = "order:{self.order}", tag = "tenant:{self.tenant}")]
struct Refund {
    tenant: String,
    order: u64,
}

impl Handler for Refund {
    // After each wait, the handler starts again from the top. So each effect before a wait is a
    // step.
    async fn handle(self, cx: JobContext) -> JobResult {
        let services = cx.state::<Services>()?;
        let Self { tenant, order } = self;
        let id = cx.id();
        let mail = async |step: &str, text: String| {
            let idempotency_key = format!("{id}-{step}");
            cx.step(step, || services.call("mailer", idempotency_key, &text))
                .await
        };
        let key = approval_key(id);

        mail("ask", format!("please approve {id} for order {order}")).await?;
        let mut answer = cx.wait_for(&key, DAY).await?;
        if answer.is_none() {
            mail("remind", format!("reminder of refund {order}")).await?;
            answer = cx.wait_for(&key, 2 * DAY).await?;
        }

        let outcome = match answer {
            Some(true) => {
                let receipt = cx.child("pay", PayBack { tenant, order }).await?;
                format!("paid with {receipt}")
            }
            Some(false) => "rejected".into(),
            None => "not answered in time".into(),
        };

        mail("tell", format!("refund {order} was {outcome}")).await?;
        Ok(())
    }
}

// A job of its own, with its own attempts and timeout.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "order.pay_back", queue = "orders", timeout = "30s")]
#[job(tag = "order:{self.order}", output = String)]
struct PayBack {
    tenant: String,
    order: u64,
}

impl OutputHandler for PayBack {
    async fn run(self, cx: JobContext) -> Result<String, JobError> {
        let request = format!("pay back order {}", self.order);
        // The bank pays an order back once, even if two of its refunds are approved.
        let idempotency_key = format!("refund-{}-{}", self.tenant, self.order);
        let receipt = cx
            .state::<Services>()?
            .call("bank", idempotency_key, &request)
            .await?;
        Ok(receipt)
    }
}
