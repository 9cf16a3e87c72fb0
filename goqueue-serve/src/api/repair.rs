//! Reruns, continues or cancels the workflows that conditions select.

use std::time::Duration;

use goqueue_core::workflow::{Repair, WorkflowSelection};
use goqueue_report::repair::{Conditions, RepairOutcome};
use serde::Deserialize;
use tokio::time::Instant;
use utoipa::ToSchema;

use super::{
    Call, Reply,
    call::{Millis, ok, set},
};
use crate::problem::Problem;

/// After this time a request stops changing workflows, so that its reply comes before the timeout.
const CHANGE_TIME: Duration = Duration::from_secs(40);

/// Declares a body with the conditions. `#[serde(flatten)]` would accept unknown fields.
macro_rules! selection {
    ($(#[$doc:meta])* $name:ident { $($more:tt)* }) => {
        $(#[$doc])*
        #[derive(Deserialize, ToSchema)]
        #[serde(deny_unknown_fields)]
        struct $name {
            $($more)*
            /// Only workflows that are `running`, `succeeded`, `failed`, `cancelled` or `expired`.
            #[schema(pattern = "^(running|succeeded|failed|cancelled|expired)$")]
            state: Option<String>,
            /// Only those with exactly this tag.
            tag: Option<String>,
            /// Only those with exactly this name.
            name: Option<String>,
            /// Only those with this text in their name, ignoring case.
            name_contains: Option<String>,
            /// Only those that were created at least this long ago.
            older_than_ms: Option<Millis>,
            /// Only those that were created at most this long ago.
            newer_than_ms: Option<Millis>,
            /// Only counts the workflows, and the jobs that would be changed.
            dry_run: Option<bool>,
        }

        impl $name {
            fn select(&self, call: &Call) -> Result<WorkflowSelection, Problem> {
                let conditions = Conditions {
                    state: self.state.as_deref().map(str::parse).transpose()?,
                    tag: self.tag.clone(),
                    name: self.name.clone(),
                    name_contains: self.name_contains.clone(),
                    older_than: self.older_than_ms.map(Into::into),
                    newer_than: self.newer_than_ms.map(Into::into),
                };
                Ok(conditions.select(call.backend()))
            }
        }
    };
}

selection! {
    /// The workflows to change. They have to meet every condition that is given, and at least one has
    /// to be given.
    WorkflowConditions {}
}

selection! {
    /// The workflows to rerun. They have to meet every condition that is given, and at least one has to
    /// be given.
    RerunConditions {
        /// The name of the job that starts afresh in each workflow.
        from: String,
    }
}

async fn change(call: &Call, repair: Repair, dry_run: Option<bool>) -> Reply {
    let began = Instant::now();
    let repair = set(repair, call.idempotency_key()?, Repair::key);
    let mut plan = repair.plan().await?;

    if dry_run != Some(true) {
        while plan.step().await? && began.elapsed() < CHANGE_TIME {}
    }
    ok(RepairOutcome::from(plan.report()))
}

/// Rerun the ended workflows that meet conditions
#[utoipa::path(post, path = "/v1/workflows/rerun", request_body = RerunConditions,
    params(("Idempotency-Key" = Option<String>, Header, nullable = false, description = "For a day, a request with the same key and body changes no workflow twice. Without a key, that only holds until a request has changed the last one.")),
    responses((status = 200, description = "What this request has done. Repeat it until `left` is 0", body = RepairOutcome)))]
pub(super) async fn rerun_matching_workflows(call: Call) -> Reply {
    let given: RerunConditions = call.json()?;
    let repair = given.select(&call)?.rerun_from(&given.from);
    change(&call, repair, given.dry_run).await
}

/// Retry the dead jobs of the workflows that meet conditions
#[utoipa::path(post, path = "/v1/workflows/continue", request_body = WorkflowConditions,
    params(("Idempotency-Key" = Option<String>, Header, nullable = false, description = "As for `POST /v1/workflows/rerun`.")),
    responses((status = 200, description = "What this request has done. Repeat it until `left` is 0", body = RepairOutcome)))]
pub(super) async fn continue_matching_workflows(call: Call) -> Reply {
    let given: WorkflowConditions = call.json()?;
    change(&call, given.select(&call)?.retry(), given.dry_run).await
}

/// Cancel the workflows that meet conditions
#[utoipa::path(post, path = "/v1/workflows/cancel", request_body = WorkflowConditions,
    params(("Idempotency-Key" = Option<String>, Header, nullable = false, description = "As for `POST /v1/workflows/rerun`.")),
    responses((status = 200, description = "What this request has done. Repeat it until `left` is 0", body = RepairOutcome)))]
pub(super) async fn cancel_matching_workflows(call: Call) -> Reply {
    let given: WorkflowConditions = call.json()?;
    change(&call, given.select(&call)?.cancel(), given.dry_run).await
}
