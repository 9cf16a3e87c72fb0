//! Counting, pausing and resuming queues.

use goqueue_core::{backlog::MAX_GROUPS, state::Pause};
use goqueue_report::{
    self as report,
    backlog::{GroupLine, GroupLines},
    json,
};
use serde::Deserialize;
use utoipa::{IntoParams, ToSchema};

use super::{
    Call, Reply,
    call::{Millis, no_content, ok, set},
    replies,
};
use crate::problem::Problem;

/// The most bytes of the reason and the author of a pause, which every worker reads each second.
const LONGEST_TEXT: usize = 1_024;

/// List all queues with their counts
#[utoipa::path(get, path = "/v1/queues",
    responses((status = 200, description = "The queues that have been used, by name", body = json::Queues)))]
pub(super) async fn list_queues(call: Call) -> Reply {
    let names = call.backend().inspect()?.queues().await?;
    let queues = report::counts(call.backend(), &names).await?;
    ok(json::Queues { queues })
}

/// Get the counts of a queue
#[utoipa::path(get, path = "/v1/queues/{queue}",
    responses((status = 200, description = "The counts; 0 if the queue has never been used", body = json::QueueLine)))]
pub(super) async fn get_queue(call: Call) -> Reply {
    ok(report::counts(call.backend(), &[call.queue()?])
        .await?
        .pop())
}

/// Get the counts that show how many workers a queue needs
///
/// It is meant for an autoscaler.
#[utoipa::path(get, path = "/v1/queues/{queue}/scale",
    responses((status = 200, description = "The counts; those of a large backlog are estimates", body = replies::Scale)))]
pub(super) async fn get_scale(call: Call) -> Reply {
    let backlog = call.backend().backlog(call.param("queue")).await?;
    ok(replies::Scale {
        queue: backlog.queue.to_string(),
        startable: backlog.startable,
        running: backlog.running,
    })
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct WhichGroups {
    /// Only the group with this key, even if it has no jobs.
    group: Option<String>,
}

/// List the groups of a queue, with what they have spent of their budgets
#[utoipa::path(get, path = "/v1/queues/{queue}/groups", params(WhichGroups),
    responses((status = 200, description = "The 100 largest groups and the held ones", body = GroupLines)))]
pub(super) async fn list_groups(call: Call) -> Reply {
    let (backend, name) = (call.backend(), call.queue()?);
    ok(match call.query::<WhichGroups>()?.group {
        Some(key) => GroupLines::of_one(GroupLine::read(backend, &name, &key).await?),
        None => GroupLines::read(backend, &[name], MAX_GROUPS).await?,
    })
}

#[derive(Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewPause {
    /// Resumes the queue after this time.
    resume_after_ms: Option<Millis>,
    /// Why it is paused.
    #[schema(max_length = 1024)]
    reason: Option<String>,
    /// Who pauses it.
    #[schema(max_length = 1024)]
    by: Option<String>,
}

/// Pause a queue
#[utoipa::path(post, path = "/v1/queues/{queue}/pause", request_body = Option<NewPause>,
    responses((status = 204, description = "Within two seconds, no worker starts another job of the queue")))]
pub(super) async fn pause_queue(call: Call) -> Reply {
    let given: Option<NewPause> = if call.body.is_empty() {
        None
    } else {
        call.json()?
    };
    let given = given.unwrap_or_default();

    if given
        .reason
        .iter()
        .chain(&given.by)
        .any(|text| text.len() > LONGEST_TEXT)
    {
        let detail = format!("expected `reason` and `by` of at most {LONGEST_TEXT} bytes");
        return Err(Problem::bad_request(detail));
    }

    let mut pause = call.backend().pause(call.queue()?);
    pause = set(
        pause,
        given.resume_after_ms.map(Into::into),
        Pause::resume_after,
    );
    pause = set(pause, given.reason, Pause::reason);
    set(pause, given.by, Pause::by).await?;
    no_content()
}

/// Resume a queue
#[utoipa::path(post, path = "/v1/queues/{queue}/resume",
    responses((status = 204, description = "The queue is now resumed, or was not paused")))]
pub(super) async fn resume_queue(call: Call) -> Reply {
    call.backend().resume(call.queue()?).await?;
    no_content()
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct JobName {
    /// The name of the jobs.
    #[schema(pattern = "^[A-Za-z0-9_.:/-]{1,128}$")]
    name: String,
}

/// Cancel a queue's jobs by job name
#[utoipa::path(post, path = "/v1/queues/{queue}/cancel", request_body = JobName,
    responses((status = 204, description = "Waiting jobs do not start, and running ones are stopped")))]
pub(super) async fn cancel_jobs(call: Call) -> Reply {
    let JobName { name } = call.json()?;
    call.backend()
        .cancel_named(call.param("queue"), &name)
        .await?;
    no_content()
}
