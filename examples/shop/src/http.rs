//! The routes. They only enqueue and read status, so they answer at once.

use axum::{
    Router,
    extract::{Path, State},
    http::StatusCode,
    response::{IntoResponse, Redirect, Response},
    routing::{get, post},
};
use goqueue::{
    BatchId, BatchStatus, Error, JobId, Queue,
    web::{Access, Dashboard},
};

use crate::jobs::{import, order, refund};

/// The shops that use this back office.
pub const TENANTS: [&str; 3] = ["acme", "globex", "initech"];

/// Returns the API, with the dashboard at `/jobs`.
pub fn routes(queue: &Queue, access: Access) -> Router {
    Router::new()
        .route("/", get(Redirect::temporary("/jobs")))
        .route("/tenants/{tenant}/imports", post(start_import))
        .route("/tenants/{tenant}/orders/{number}", post(place_order))
        .route("/tenants/{tenant}/refunds/{order}", post(request_refund))
        .route("/refunds/{id}/approved/{answer}", post(answer_refund))
        .route("/imports/{id}", get(import_status))
        .route("/orders/{id}", get(order_status))
        // Only the dashboard is guarded. Beyond this machine, put your login before the routes above.
        .nest_service("/jobs", Dashboard::new(queue, access))
        .with_state(queue.clone())
}

async fn start_import(
    State(queue): State<Queue>,
    Path(tenant): Path<String>,
    prices: String,
) -> Result<(StatusCode, String), Failure> {
    let id = import::start(&queue, known(&tenant)?, &prices).await?;
    Ok((StatusCode::ACCEPTED, format!("/imports/{id}\n")))
}

async fn place_order(
    State(queue): State<Queue>,
    Path((tenant, number)): Path<(String, u64)>,
) -> Result<(StatusCode, String), Failure> {
    let id = order::place(&queue, known(&tenant)?, number).await?;
    Ok((StatusCode::ACCEPTED, format!("/orders/{id}\n")))
}

async fn request_refund(
    State(queue): State<Queue>,
    Path((tenant, order)): Path<(String, u64)>,
) -> Result<(StatusCode, String), Failure> {
    let id = refund::request(&queue, known(&tenant)?, order).await?;
    Ok((
        StatusCode::ACCEPTED,
        format!("/jobs?queue=orders&job={id}\n"),
    ))
}

async fn answer_refund(
    State(queue): State<Queue>,
    Path((id, is_approved)): Path<(JobId, bool)>,
) -> Result<StatusCode, Failure> {
    if refund::answer(&queue, id, is_approved).await? {
        return Ok(StatusCode::ACCEPTED);
    }
    Err(Failure(
        StatusCode::CONFLICT,
        format!("refund {id} has an answer already"),
    ))
}

async fn import_status(
    State(queue): State<Queue>,
    Path(id): Path<BatchId>,
) -> Result<String, Failure> {
    Ok(describe(&queue.batch_by_id(id).status().await?))
}

async fn order_status(
    State(queue): State<Queue>,
    Path(id): Path<BatchId>,
) -> Result<String, Failure> {
    Ok(describe(&queue.workflow_by_id(id).status().await?))
}

fn describe(status: &BatchStatus) -> String {
    format!(
        "{}: {} of {} jobs succeeded\n",
        status.state, status.succeeded, status.total
    )
}

fn known(tenant: &str) -> Result<&str, Failure> {
    if TENANTS.contains(&tenant) {
        return Ok(tenant);
    }
    Err(Failure(
        StatusCode::NOT_FOUND,
        format!("expected one of the tenants {TENANTS:?}, got {tenant:?}"),
    ))
}

struct Failure(StatusCode, String);

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let code = match error {
            Error::UnknownBatch { .. } => StatusCode::NOT_FOUND,
            _ if error.is_transient() => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self(code, error.to_string())
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        (self.0, self.1 + "\n").into_response()
    }
}
