//! A schedule: one job a minute, however many processes run.

use goqueue::prelude::*;
use serde::{Deserialize, Serialize};

use crate::services::Services;

#[derive(Default, Serialize, Deserialize, Job)]
#[job(name = "rates.refresh", cron = "* * * * *", max_attempts = 3)]
struct RefreshRates;

impl Handler for RefreshRates {
    async fn handle(self, cx: JobContext) -> JobResult {
        cx.state::<Services>()?
            .call("exchange", cx.id(), "read rates")
            .await?;
        Ok(())
    }
}
