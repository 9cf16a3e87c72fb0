//! Finished jobs.

use std::time::{Duration, UNIX_EPOCH};

use goqueue_core::finished::FinishedQuery;
use goqueue_web::report::finished::{Finished, FinishedPage};
use serde::Deserialize;
use utoipa::IntoParams;

use super::{
    Call, Reply,
    call::{Millis, Paging, ok, set},
    replies,
};
use crate::problem::Problem;

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct Filter {
    /// Only jobs with this tag.
    tag: Option<String>,
    /// Only jobs with this name.
    name: Option<String>,
    /// Only jobs of this queue.
    queue: Option<String>,
    /// Only jobs that ended as `succeeded`, `discarded`, `cancelled` or `dead`.
    #[param(pattern = "^(succeeded|discarded|cancelled|dead)$")]
    outcome: Option<String>,
    /// Only jobs that ended from this time on.
    #[param(value_type = Option<u64>)]
    since: Option<Millis>,
    /// Only jobs that ended up to this time.
    #[param(value_type = Option<u64>)]
    until: Option<Millis>,
}

/// Search the finished jobs
///
/// Workers keep them if their configuration has `finished.keep`.
#[utoipa::path(get, path = "/v1/finished-jobs", params(Filter, Paging),
    responses((status = 200, description = "The newest first. A page may be short although others follow", body = replies::FinishedJobs)))]
pub(super) async fn list_finished_jobs(call: Call) -> Reply {
    let (filter, page): (Filter, _) = (call.query()?, call.page()?);
    let time = |millis: Option<Millis>| millis.map(|millis| UNIX_EPOCH + Duration::from(millis));
    let outcome = filter.outcome.map(|outcome| outcome.parse()).transpose()?;
    let mut query = call.backend().finished().limit(page.limit);
    query = set(query, filter.tag, FinishedQuery::tag);
    query = set(query, filter.name, FinishedQuery::name);
    query = set(query, filter.queue, FinishedQuery::queue);
    query = set(query, outcome, FinishedQuery::outcome);
    query = set(query, time(filter.since), FinishedQuery::since);
    query = set(query, time(filter.until), FinishedQuery::until);
    let page = set(query, page.after, FinishedQuery::after).await?;
    ok(FinishedPage {
        jobs: page.items.into_iter().map(Finished::from).collect(),
        next: page.next,
    })
}

/// Get a finished job, with its attempts and their logs
#[utoipa::path(get, path = "/v1/finished-jobs/{id}",
    responses((status = 200, description = "The job", body = replies::FinishedJob)))]
pub(super) async fn get_finished_job(call: Call) -> Reply {
    let id = call.id()?;
    let job = call.backend().finished_job(id).await?;
    let detail = || format!("there is no finished job `{id}`: it has not ended, or is not kept");
    ok(Finished::from(
        job.ok_or_else(|| Problem::not_found(detail()))?,
    ))
}
