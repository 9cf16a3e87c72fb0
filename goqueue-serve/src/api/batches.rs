//! Batches and workflows.

use std::{collections::BTreeMap, time::Duration};

use goqueue_core::{BatchId, BatchState, Error, workflow::MAX_JOBS};
use goqueue_report::{
    batch::{ShownBatch, ShownWorkflow, Status, batch_json, status_json, workflow_json},
    repair::Conditions,
    secrets::hide_text,
    undone,
};
use serde::{Deserialize, Deserializer, de::Error as _};
use serde_json::value::RawValue;
use utoipa::{IntoParams, ToSchema};

use super::{
    Call, Reply,
    call::{Millis, Paging, RunningJob, created, ok, set},
    new_job::{NewJob, Tags},
    replies,
};
use crate::{
    fields::{AtMost, items},
    problem::Problem,
};

/// Declares the body that creates a batch or workflow. `#[serde(flatten)]` would not keep the bytes
/// of payloads.
macro_rules! definition {
    ($name:ident, $job:ident, $jobs:ty) => {
        #[derive(Deserialize, ToSchema)]
        #[serde(deny_unknown_fields)]
        struct $name {
            /// A name for people, which need not be unique.
            name: String,
            /// Its jobs.
            #[schema(value_type = Vec<$job>)]
            jobs: $jobs,
            /// An idempotency key. While a batch or workflow with this key is kept, the request
            /// returns its id and creates no new one. If the existing one is `incomplete`, the
            /// request also stores the missing jobs.
            key: Option<String>,
            /// Tags that all its jobs inherit.
            #[schema(value_type = Option<Vec<String>>, required = false)]
            tags: Tags,
            /// Is enqueued when all jobs have succeeded.
            on_success: Option<NewJob>,
            /// Is enqueued once, when the batch or workflow first ends, whatever the outcome.
            on_end: Option<NewJob>,
            /// Is enqueued when the first job is dead.
            on_first_failure: Option<NewJob>,
            /// The batch or workflow expires if no job ends or is added for this long. The default
            /// is 14 days.
            deadline_ms: Option<Millis>,
            /// How long its status is kept after the end. The default is 14 days.
            keep_ms: Option<Millis>,
        }
    };
}

definition!(NewBatch, NewJob, Vec<ValidJob>);
definition!(NewWorkflow, NewNode, AtMost<NewNode, MAX_JOBS>);

/// A job that was read, checked and dropped. The jobs of a batch would otherwise take many times
/// the memory of its body.
struct ValidJob;

impl<'de> Deserialize<'de> for ValidJob {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let checked = NewJob::deserialize(from)?.check();
        checked.map_err(|problem| D::Error::custom(problem.detail()))?;
        Ok(Self)
    }
}

#[derive(Deserialize)]
struct Members<'a> {
    #[serde(borrow)]
    jobs: Vec<&'a RawValue>,
}

/// Returns the builder with the options of a definition. The two builders have the same setters,
/// but no common trait.
macro_rules! builder {
    ($call:ident, $begin:ident, $given:ident) => {{
        let callback = |job: Option<NewJob>| job.map(|job| job.traced(&$call)).transpose();
        let key = $given.key.as_deref().or($call.idempotency_key()?);
        let mut builder = $call.backend().$begin($given.name);
        builder = items($given.tags).fold(builder, |to, tag| to.tag(tag));
        builder = set(builder, key, |to, key| to.key(key));
        builder = set(builder, callback($given.on_success)?, |to, job| {
            to.on_success(job)
        });
        builder = set(builder, callback($given.on_end)?, |to, job| to.on_end(job));
        builder = set(builder, callback($given.on_first_failure)?, |to, job| {
            to.on_first_failure(job)
        });
        builder = set(builder, $given.deadline_ms, |to, time| {
            to.deadline(time.into())
        });
        set(builder, $given.keep_ms, |to, time| to.keep(time.into()))
    }};
}

/// A job of a workflow.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewNode {
    /// A name that is unique in the workflow.
    name: String,
    /// The job.
    job: NewJob,
    /// The names of earlier jobs that have to succeed first.
    #[schema(value_type = Option<Vec<String>>)]
    after: Option<AtMost<String, MAX_JOBS>>,
    /// The names of earlier jobs that have to end first.
    #[schema(value_type = Option<Vec<String>>)]
    after_end: Option<AtMost<String, MAX_JOBS>>,
}

/// Create a batch
#[utoipa::path(post, path = "/v1/batches", request_body = NewBatch,
    params(("Idempotency-Key" = Option<String>, Header, nullable = false, description = "Used as `key` if the body has none."), RunningJob),
    responses((status = 201, description = "Created by this request, or by an earlier one with the same key", body = replies::Created)))]
pub(super) async fn create_batch(call: Call) -> Reply {
    let given: NewBatch = call.json()?;
    let batch = builder!(call, batch, given);

    let Members { jobs } = call.json()?;
    let job = |json: &RawValue| {
        serde_json::from_str::<NewJob>(json.get())
            .ok()?
            .traced(&call)
            .ok()
    };
    debug_assert_eq!(jobs.len(), given.jobs.len());

    // `ValidJob` has checked each job, so `filter_map` drops none.
    let id = batch
        .enqueue_all(jobs.into_iter().filter_map(job))
        .await?
        .id();
    created(replies::Created { id: id.to_string() })
}

/// Create a workflow
#[utoipa::path(post, path = "/v1/workflows", request_body = NewWorkflow,
    params(("Idempotency-Key" = Option<String>, Header, nullable = false, description = "Used as `key` if the body has none."), RunningJob),
    responses((status = 201, description = "Created by this request, or by an earlier one with the same key", body = replies::Created)))]
pub(super) async fn create_workflow(call: Call) -> Reply {
    let given: NewWorkflow = call.json()?;
    let mut flow = builder!(call, workflow, given);

    let mut ids = BTreeMap::new();
    for node in given.jobs.0 {
        let find = |name: String| {
            let detail = || {
                format!(
                    "expected an earlier job for `{}` to wait for, got `{name}`",
                    node.name
                )
            };
            ids.get(&name)
                .copied()
                .ok_or_else(|| Problem::bad_request(detail()))
        };

        let mut job = flow.add(&node.name, node.job.traced(&call)?);
        for name in items(node.after) {
            job = job.after(find(name)?);
        }
        for name in items(node.after_end) {
            job = job.after_end(find(name)?);
        }
        ids.insert(node.name, job.id());
    }

    let id = flow.enqueue().await?.id();
    created(replies::Created { id: id.to_string() })
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct Filter {
    /// Only those that are `running`, `succeeded`, `failed`, `cancelled` or `expired`.
    #[param(pattern = "^(running|succeeded|failed|cancelled|expired)$")]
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
}

async fn list(what: &str, call: &Call) -> Reply {
    /// The most batches or workflows that are checked for one page.
    const CHECKED: u64 = 20_000;

    let given: Filter = call.query()?;
    let conditions = Conditions {
        state: given.state.map(|state| state.parse()).transpose()?,
        tag: given.tag,
        name: given.name,
        name_contains: given.name_contains,
        older_than: given.older_than_ms.map(Into::into),
        newer_than: given.newer_than_ms.map(Into::into),
    };
    let filter = conditions.filter();

    let found = call
        .backend()
        .find_batches(what == "workflows", &filter, call.page()?, CHECKED);
    let (page, _) = found.await?;

    let all = page.items.iter().map(Status::from).collect();
    let (more, next) = (page.next.is_some(), page.next.clone());
    if what == "workflows" {
        ok(replies::Workflows {
            workflows: all,
            more,
            next,
        })
    } else {
        ok(replies::Batches {
            batches: all,
            more,
            next,
        })
    }
}

/// List the batches
#[utoipa::path(get, path = "/v1/batches", params(Filter, Paging),
    responses((status = 200, description = "The newest first. A short page need not be the last", body = replies::Batches<'_>)))]
pub(super) async fn list_batches(call: Call) -> Reply {
    list("batches", &call).await
}

/// List the workflows
#[utoipa::path(get, path = "/v1/workflows", params(Filter, Paging),
    responses((status = 200, description = "The newest first. A short page need not be the last", body = replies::Workflows<'_>)))]
pub(super) async fn list_workflows(call: Call) -> Reply {
    list("workflows", &call).await
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct Explain {
    /// Also says why jobs are not done. This costs a few backend calls per job.
    why: Option<bool>,
}

/// Get the state and the counts of a batch
#[utoipa::path(get, path = "/v1/batches/{id}", params(Explain),
    responses((status = 200, description = "The batch", body = ShownBatch<'_>)))]
pub(super) async fn get_batch(call: Call) -> Reply {
    let batch = call.backend().batch_by_id(call.id()?);
    let status = batch.status().await?;
    ok(match call.query::<Explain>()?.why {
        Some(true) => batch_json(&status, &undone::of_batch(call.backend(), &batch).await?),
        _ => status_json(&status),
    })
}

/// Get the state, the counts and the jobs of a workflow
#[utoipa::path(get, path = "/v1/workflows/{id}", params(Explain),
    responses((status = 200, description = "The workflow", body = ShownWorkflow<'_>)))]
pub(super) async fn get_workflow(call: Call) -> Reply {
    let flow = call.backend().workflow_by_id(call.id()?);
    let status = flow.status().await?;
    let jobs = flow.jobs().await?;
    let whys = match call.query::<Explain>()?.why {
        Some(true) => undone::of_workflow(call.backend(), &jobs).await?,
        _ => Vec::new(),
    };
    ok(workflow_json(&status, &jobs, &whys))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct ResultOf {
    /// The name of the job in the workflow.
    job: String,
    /// Waits up to this long for the workflow to end, at most 20 seconds. The default is 0.
    wait_ms: Option<Millis>,
}

/// Get the output of one job of a workflow, or the error of the workflow
#[utoipa::path(get, path = "/v1/workflows/{id}/result", params(ResultOf),
    responses((status = 200, description = "The state of the workflow, and the output if it has succeeded", body = replies::WorkflowResult)))]
pub(super) async fn get_workflow_result(call: Call) -> Reply {
    const LONGEST_WAIT: Duration = Duration::from_secs(20);

    let given: ResultOf = call.query()?;
    let wait = given.wait_ms.map_or(Duration::ZERO, Duration::from);
    let flow = call.backend().workflow_by_id(call.id()?);

    let (state, output, error) = match flow.result(&given.job, wait.min(LONGEST_WAIT)).await {
        Ok(output) => (BatchState::Succeeded, Some(output), None),
        Err(Error::WorkflowFailed(status) | Error::BatchNotEnded(status)) => {
            (status.state, None, status.error)
        }
        Err(error) => return Err(error.into()),
    };

    ok(replies::WorkflowResult {
        state: state.as_str(),
        output,
        error: error.map(|error| hide_text(&error).into_owned()),
    })
}

/// Where a rerun begins.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Rerun {
    /// The name of the job that starts afresh. So does each job that waits for it. Any other job that
    /// has not succeeded continues.
    from: String,
}

/// Rerun an ended workflow from one of its jobs
#[utoipa::path(post, path = "/v1/workflows/{id}/rerun", request_body = Rerun,
    responses((status = 201, description = "The workflow runs again, under the same id. Until it has ended, the same request changes nothing", body = replies::Created)))]
pub(super) async fn rerun_workflow(call: Call) -> Reply {
    let flow = call.backend().workflow_by_id(call.id()?);
    let Rerun { from } = call.json()?;

    let id = flow.rerun_from(&from).await?.id();
    created(replies::Created { id: id.to_string() })
}

/// Retry the dead jobs of a workflow
#[utoipa::path(post, path = "/v1/workflows/{id}/continue",
    responses((status = 200, description = "The jobs that wait for the retried ones follow", body = replies::Continued)))]
pub(super) async fn continue_workflow(call: Call) -> Reply {
    let id: BatchId = call.id()?;
    let retried = call.backend().workflow_by_id(id).retry().await?;
    ok(replies::Continued {
        id: id.to_string(),
        retried,
    })
}

/// Cancel a batch
#[utoipa::path(post, path = "/v1/batches/{id}/cancel",
    responses((status = 200, description = "`cancelled` is false if all jobs had already ended", body = replies::CancelledBatch)))]
pub(super) async fn cancel_batch(call: Call) -> Reply {
    let id: BatchId = call.id()?;
    let is_cancelled = call.backend().batch_by_id(id).cancel().await?;
    ok(replies::CancelledBatch {
        id: id.to_string(),
        cancelled: is_cancelled,
    })
}

/// Cancel a workflow
#[utoipa::path(post, path = "/v1/workflows/{id}/cancel",
    responses((status = 200, description = "`cancelled` is false if all jobs had already ended", body = replies::CancelledBatch)))]
pub(super) async fn cancel_workflow(call: Call) -> Reply {
    let id: BatchId = call.id()?;
    let is_cancelled = call.backend().workflow_by_id(id).cancel().await?;
    ok(replies::CancelledBatch {
        id: id.to_string(),
        cancelled: is_cancelled,
    })
}
