//! Webhooks, limited per tenant: one tenant's backlog neither floods its server nor delays the
//! others.

use goqueue::prelude::*;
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
#[job(initial_delay = "20s", jitter = 0.2)]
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
