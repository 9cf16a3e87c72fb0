//! A service that counts the words of documents, waits for an approval, and summarizes and archives
//! them.

mod archive;
mod jobs;
mod model;

use std::{env, fs, io};

use axum::{
    Router,
    extract::{Path, State},
    http::StatusCode,
    routing::put,
};
use goqueue::{
    BoxError,
    middleware::default_stack,
    prelude::*,
    serve::{Api, Probes, serve},
    web::{Access, Dashboard},
};
use tokio::net::TcpListener;

use crate::{archive::Archive, model::Model};

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    tracing_subscriber::fmt().with_writer(io::stderr).init();
    let setting = |name, default: &str| env::var(name).unwrap_or(default.into());
    let listener = TcpListener::bind(setting("LISTEN", "127.0.0.1:3000")).await?;

    // `goqueue.toml` turns on the encryption, keeps finished jobs, and has the quota of the model.
    let queue = Queue::connect(&Config::load()?).await?;
    let python = Endpoint::new(setting("COUNTER_URL", "http://127.0.0.1:9000"))
        .secret(fs::read_to_string("signing.key")?.trim());
    let worker = default_stack(Worker::builder(&queue))
        .queue("documents", 1)
        .queue("model", 1)
        .queue("pages", 1)
        .forward("page.count", python)
        .state(Archive::open("documents.db")?)
        .state(Model::default())
        .build()?;

    // Both have the same secret: `GOQUEUE_WEB_PASSWORD`, or else a token that they print.
    let api = Api::local(&queue);
    let access = Access::local_at(format!("http://{}/jobs", listener.local_addr()?));
    let routes = Router::new()
        .route("/tenants/{tenant}/documents/{document}", put(submit))
        .route_service("/v1/{*path}", api.clone())
        .nest_service("/jobs", Dashboard::new(&queue, access))
        .with_state(queue.clone())
        .merge(Probes::new(&queue).worker(worker.handle()));

    let worker = worker.run_until(shutdown_signal());
    println!("listening on http://{}", listener.local_addr()?);

    // The probes answer until the worker has ended.
    let mut result = Ok(());
    let stop = async {
        result = worker.await.map(drop);
        api.close_streams();
    };
    serve(listener, routes, stop).await;
    Ok(result?)
}

/// Takes a text whose pages are separated by form feeds, and returns the path of its progress.
async fn submit(
    State(queue): State<Queue>,
    Path((tenant, document)): Path<(String, u32)>,
    text: String,
) -> Result<String, (StatusCode, String)> {
    match jobs::start(&queue, &tenant, document, &text).await {
        Ok(id) => Ok(format!("/v1/workflows/{id}/events")),
        Err(error) if error.is_transient() => {
            Err((StatusCode::SERVICE_UNAVAILABLE, error.to_string()))
        }
        Err(error) => Err((StatusCode::BAD_REQUEST, error.to_string())),
    }
}
