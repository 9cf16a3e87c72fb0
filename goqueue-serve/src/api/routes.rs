//! The handlers, and the right that each one needs. A handler's method and path come from its
//! OpenAPI description, so the routes and the description cannot differ.

use std::{
    sync::{Arc, LazyLock},
    time::Duration,
};

use axum::{
    Router,
    extract::Request,
    response::Response,
    routing::{MethodFilter, get, on},
};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use goqueue_core::queue::on_behalf_of_job;
use http::{Method, StatusCode, Uri, header};
use tokio::time::timeout;
use tracing::Level;
use utoipa::OpenApi;

use super::{
    Call, Reply, Shared, batches, dead, description::Description, events, finished, jobs, queues,
    repair, schedules, select, signals,
};
use crate::{problem::Problem, tokens::Right};

/// The time for a handler. Some administrative calls have no deadline of their own.
const TIMEOUT: Duration = Duration::from_secs(60);

type Handler = fn(Call) -> BoxFuture<'static, Reply>;

macro_rules! routes {
    ($($right:ident: $($module:ident::$handler:ident),+;)+) => {
        #[derive(OpenApi)]
        #[openapi(paths($($($module::$handler,)+)+))]
        struct Generated;

        const ROUTES: &[(Right, &str, Handler)] = &[
            $($((Right::$right, stringify!($handler), |call| Box::pin($module::$handler(call))),)+)+
        ];
    };
}

routes! {
    Enqueue: jobs::enqueue, signals::send_signal, signals::send_message, batches::create_batch, batches::create_workflow;
    Metrics: queues::list_queues, queues::get_queue, queues::get_scale;
    Read: queues::list_groups, jobs::list_jobs, jobs::get_job, events::watch_job, signals::list_waiters,
        dead::list_dead_letters, dead::get_dead_letter, schedules::list_schedules, schedules::get_schedule,
        finished::list_finished_jobs, finished::get_finished_job,
        batches::list_batches, batches::get_batch, events::watch_batch,
        batches::list_workflows, batches::get_workflow, batches::get_workflow_result, events::watch_workflow;
    Admin: select::cancel_matching_jobs, select::run_matching_jobs_now, select::retry_matching_jobs,
        jobs::cancel_job, jobs::run_job_now, queues::cancel_jobs, queues::pause_queue, queues::resume_queue,
        dead::retry_dead_letter, dead::retry_dead_letters, dead::delete_dead_letter, signals::delete_signal,
        batches::cancel_batch, batches::cancel_workflow, batches::rerun_workflow, batches::continue_workflow,
        repair::rerun_matching_workflows, repair::continue_matching_workflows, repair::cancel_matching_workflows,
        schedules::set_schedule, schedules::delete_schedule,
        schedules::run_schedule, schedules::backfill_schedule,
        schedules::pause_schedule, schedules::resume_schedule;
}

/// The router that all `Api`s share. Each `Api` adds its own state to the request.
pub(super) static ROUTER: LazyLock<Router> = LazyLock::new(|| {
    let mut description = Description::new(&Generated::openapi());
    let mut router = Router::new();
    for &(right, name, handler) in ROUTES {
        let (method, path, parameters) = description.complete(name, right);
        let method = MethodFilter::try_from(method).expect("a standard method");
        let answer =
            move |request: Request| answer(request, right, Arc::clone(&parameters), handler);
        router = router.route(&path, on(method, answer));
    }

    let json = Bytes::from(description.to_json());
    let json = ([(header::CONTENT_TYPE, "application/json")], json);
    router
        .route("/v1/openapi.json", get(json))
        .method_not_allowed_fallback(wrong_method)
        .fallback(unknown_path)
        .with_state(())
});

async fn answer(
    mut request: Request,
    right: Right,
    parameters: Arc<[String]>,
    handler: Handler,
) -> Reply {
    let shared: Option<Arc<Shared>> = request.extensions_mut().remove();
    let call = Call::read(shared.expect("added by `Api`"), request, right, &parameters).await?;

    // New jobs and signals are too many for a log that is always on.
    let is_logged = right == Right::Admin || (right.changes() && tracing::enabled!(Level::DEBUG));
    let change = is_logged.then(|| call.summary());

    let reply = if call.running_job()?.is_some() {
        timeout(TIMEOUT, on_behalf_of_job(handler(call))).await
    } else {
        timeout(TIMEOUT, handler(call)).await
    };
    let reply = reply.unwrap_or_else(|_| {
        let detail = format!("no answer from the backend within {TIMEOUT:?}");
        Err(Problem::new(StatusCode::SERVICE_UNAVAILABLE, detail))
    });

    if let Some((request, token)) = change {
        let status = reply
            .as_ref()
            .map_or_else(Problem::status, Response::status)
            .as_u16();
        match right {
            Right::Admin => tracing::info!(request, token, status, "change through the API"),
            _ => tracing::debug!(request, token, status, "change through the API"),
        }
    }

    reply
}

async fn wrong_method(method: Method) -> Problem {
    let detail = format!("expected a method from the header `Allow`, got {method}");
    Problem::new(StatusCode::METHOD_NOT_ALLOWED, detail)
}

async fn unknown_path(uri: Uri) -> Problem {
    let path = uri.path();
    Problem::not_found(format!(
        "expected a path from /v1/openapi.json, got `{path}`"
    ))
}
