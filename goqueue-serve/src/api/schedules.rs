//! Schedules.

use std::time::SystemTime;

use goqueue_core::{
    Error, Schedule,
    schedule::{CatchUp, Overlap},
};
use goqueue_report::json::{ScheduleLine, Schedules};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::{
    Call, Reply,
    call::{Millis, Paging, Time, no_content, ok, set},
    new_job::NewJob,
};
use crate::problem::Problem;

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct Prefix {
    /// Lists only the names that begin with this.
    prefix: Option<String>,
}

/// List the schedules
#[utoipa::path(get, path = "/v1/schedules", params(Prefix, Paging),
    responses((status = 200, description = "The schedules, by name", body = Schedules)))]
pub(super) async fn list_schedules(call: Call) -> Reply {
    let prefix = call.query::<Prefix>()?.prefix.unwrap_or_default();
    let page = call.backend().schedules_page(&prefix, call.page()?).await?;
    ok(Schedules {
        schedules: page.items.iter().map(ScheduleLine::new).collect(),
        next: page.next,
    })
}

fn unknown(name: &str) -> Problem {
    Problem::not_found(format!("there is no schedule `{name}`"))
}

/// Get a schedule
#[utoipa::path(get, path = "/v1/schedules/{name}",
    responses((status = 200, description = "The schedule", body = ScheduleLine)))]
pub(super) async fn get_schedule(call: Call) -> Reply {
    let name = call.param("name");
    let found = call.backend().schedule(name).await?;
    ok(ScheduleLine::new(&found.ok_or_else(|| unknown(name))?))
}

/// When to enqueue a job. Needs either `cron` or `every_ms`.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewSchedule {
    /// The job.
    job: NewJob,
    /// A cron expression.
    cron: Option<String>,
    /// A fixed interval of at least a second.
    every_ms: Option<Millis>,
    /// The time zone of `cron`, or of an interval of whole days, such as `Europe/Berlin`. The default is UTC.
    timezone: Option<String>,
    /// It does not run before this time, in milliseconds since the Unix epoch. `every_ms` counts
    /// from here.
    #[schema(value_type = Option<Millis>)]
    starts_at: Option<Time>,
    /// Runs that would be due after this time do not take place.
    #[schema(value_type = Option<Millis>)]
    ends_at: Option<Time>,
    /// Which missed runs to make up: `"latest"` (the default), `"none"`, or `{"all": N}` for up to
    /// N.
    #[schema(value_type = Value, required = false)]
    catch_up: Option<CatchUp>,
    /// What to do while the last job has not ended: `skip` (the default), `queue` or `allow`.
    #[schema(value_type = Option<String>, pattern = "^(skip|queue|allow)$")]
    overlap: Option<Overlap>,
    /// Delays each run by up to this long.
    jitter_ms: Option<Millis>,
}

/// Create or replace a schedule
#[utoipa::path(put, path = "/v1/schedules/{name}", request_body = NewSchedule,
    responses((status = 200, description = "The schedule", body = ScheduleLine)))]
pub(super) async fn set_schedule(call: Call) -> Reply {
    let given: NewSchedule = call.json()?;
    let mut rule = match (given.cron, given.every_ms) {
        (Some(cron), None) => Schedule::cron(cron),
        (None, Some(interval)) => Schedule::every(interval.into()),
        _ => return Err(Problem::bad_request("expected either `cron` or `every_ms`")),
    };
    rule = set(rule, given.timezone, Schedule::timezone);
    rule = set(rule, given.starts_at, |to, first| to.starting(first.0));
    rule = set(rule, given.ends_at, |to, last| to.until(last.0));
    rule = set(rule, given.jitter_ms.map(Into::into), Schedule::jitter);
    rule = set(rule, given.catch_up, Schedule::catch_up);
    rule = set(rule, given.overlap, Schedule::overlap);

    let job = given.job.into_enqueue(call.backend())?;
    call.backend()
        .set_schedule(call.param("name"), rule, job)
        .await?;

    get_schedule(call).await
}

fn changed(result: goqueue_core::Result<()>) -> Reply {
    result.map_err(problem)?;
    no_content()
}

fn problem(error: Error) -> Problem {
    match error {
        Error::Invalid {
            what: "schedule",
            given,
            ..
        } => unknown(&given),
        error => error.into(),
    }
}

/// A past period. Both bounds are inclusive, and in milliseconds since the Unix epoch.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Period {
    /// Its start.
    #[schema(value_type = Millis)]
    from: Time,
    /// Its end. The default is now.
    #[schema(value_type = Option<Millis>)]
    until: Option<Time>,
    /// Only reports the runs, and changes nothing.
    dry_run: Option<bool>,
}

/// The times of a period.
#[derive(Serialize, ToSchema)]
struct Backfilled {
    /// The times that get a job, the earliest first, in the time zone of the schedule.
    runs: Vec<String>,
    /// How many times are left out, since they have had a job or wait for one.
    done: usize,
}

/// Run the times of a past period that have had no job
#[utoipa::path(post, path = "/v1/schedules/{name}/backfill", request_body = Period,
    responses((status = 200, description = "The runs, at most 1,000. They take place one after the other, and a repeated request adds none", body = Backfilled)))]
pub(super) async fn backfill_schedule(call: Call) -> Reply {
    let given: Period = call.json()?;
    let until = given.until.map_or_else(SystemTime::now, |time| time.0);
    let backfill = (call.backend()).backfill_schedule(call.param("name"), given.from.0, until);

    let found = match given.dry_run {
        Some(true) => backfill.preview().await,
        _ => backfill.await,
    };
    let found = found.map_err(problem)?;
    ok(Backfilled {
        runs: found.runs.iter().map(ToString::to_string).collect(),
        done: found.done,
    })
}

/// Delete a schedule
#[utoipa::path(delete, path = "/v1/schedules/{name}",
    responses((status = 204, description = "Deleted. A worker whose code declares the schedule recreates it")))]
pub(super) async fn delete_schedule(call: Call) -> Reply {
    changed(
        call.backend()
            .delete_existing_schedule(call.param("name"))
            .await,
    )
}

/// Run the job of a schedule now
#[utoipa::path(post, path = "/v1/schedules/{name}/run",
    responses((status = 204, description = "A worker enqueues the job within ten seconds")))]
pub(super) async fn run_schedule(call: Call) -> Reply {
    changed(call.backend().run_schedule(call.param("name")).await)
}

/// Pause a schedule
#[utoipa::path(post, path = "/v1/schedules/{name}/pause",
    responses((status = 204, description = "Its runs are skipped until it is resumed")))]
pub(super) async fn pause_schedule(call: Call) -> Reply {
    changed(call.backend().pause_schedule(call.param("name")).await)
}

/// Resume a schedule
#[utoipa::path(post, path = "/v1/schedules/{name}/resume",
    responses((status = 204, description = "The schedule is resumed, and runs when it is next due")))]
pub(super) async fn resume_schedule(call: Call) -> Reply {
    changed(call.backend().resume_schedule(call.param("name")).await)
}
