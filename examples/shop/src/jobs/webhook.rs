//! Webhooks, limited per tenant: one tenant's backlog neither floods its server nor delays the
//! others. If the server stays down, the tenant gets a mail.

use goqueue::{Dead, prelude::*};
use serde::{Deserialize, Serialize};

use crate::services::Services;

/// Delivers an event to a tenant's server.
#[derive(Debug, Serialize, Deserialize, Job)]
#[job(
    name = "webhook.deliver",
    queue = "webhooks",
    max_attempts = 8,
    timeout = "10s"
)]
#[job(initial_delay = "20s", jitter = 0.2, on_dead = ReportUndelivered)]
#[job(group = "self.tenant", group_concurrency = 2, group_rate = "5/s")]
pub struct Webhook {
    /// The receiver.
    pub tenant: String,
    /// What happened.
    pub event: String,
}

impl Handler for Webhook {
    async fn handle(self, cx: JobContext) -> JobResult {
        cx.state::<Services>()?
            .call(&self.tenant, cx.id(), &self.event)
            .await?;
        Ok(())
    }
}

/// Runs after the last attempt of a webhook.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "webhook.report", queue = "mail")]
struct ReportUndelivered(Dead<Webhook>);

impl Handler for ReportUndelivered {
    async fn handle(self, cx: JobContext) -> JobResult {
        let Dead { id, job, error, .. } = self.0;
        let text = format!("{} has missed \"{}\": {error}", job.tenant, job.event);
        cx.state::<Services>()?.call("mailer", id, &text).await?;
        Ok(())
    }
}
