//! The HTTP API. `routes.rs` lists its handlers, which all take a [`Call`].

mod batches;
mod call;
mod dead;
mod description;
mod events;
mod finished;
mod hooks;
mod jobs;
mod new_job;
mod pages;
mod query;
mod queues;
mod repair;
mod replies;
mod routes;
mod schedules;
mod select;
mod signals;

use std::{
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
};

use axum::{response::Response, routing::future::RouteFuture};
use bytes::Bytes;
use goqueue_core::{BoxError, Queue};
use goqueue_web::local::SECRET;
use http::Request;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tower::Service;

use crate::{
    files,
    tokens::{Guard, Tokens},
};
use call::{Call, Reply};

pub(crate) const DEFAULT_MAX_BODY: usize = 4 << 20;
pub(crate) const DEFAULT_MAX_STREAMS: u32 = 2_000;

/// The HTTP API of a queue's backend, as a [`tower::Service`]. Cheap to clone.
///
/// Its paths begin with `/v1/`, and `/v1/openapi.json` describes them. Each error is a reply with
/// RFC 9457 problem details.
///
/// Its jobs pass the hooks of the `Queue`. Run it with [`serve`](fn@crate::serve), which closes the
/// connections of clients that stall.
#[derive(Clone, Debug)]
pub struct Api(Arc<Shared>);

#[derive(Clone, Debug)]
struct Shared {
    queue: Queue,
    guard: Guard,
    max_body: usize,
    /// A permit for each stream that may still be opened.
    streams: Arc<Semaphore>,
    closed: CancellationToken,
}

impl Api {
    /// Creates an API for callers that have one of these tokens. Use HTTPS outside of a private
    /// network.
    #[must_use]
    pub fn new(queue: &Queue, tokens: Tokens) -> Self {
        Self::guarded(queue, tokens.into())
    }

    /// Creates an API for callers that can read what the process prints. They may do everything.
    ///
    /// This makes a random token, and prints it to standard error. If `GOQUEUE_WEB_PASSWORD` is set,
    /// that is the token, and nothing is printed. [`Access::local`](goqueue_web::Access::local) has
    /// the same secret.
    #[must_use]
    pub fn local(queue: &Queue) -> Self {
        SECRET.announce(|token| {
            format!("to call the API, send the header `Authorization: Bearer {token}`")
        });
        Self::guarded(queue, Guard::Local(Arc::default()))
    }

    /// Creates an API that lets every caller do everything. Only for an API behind an authentication
    /// of your own. It still refuses changes that a page of another site asks for.
    #[must_use]
    pub fn unguarded(queue: &Queue) -> Self {
        Self::guarded(queue, Guard::Open)
    }

    pub(crate) fn guarded(queue: &Queue, guard: Guard) -> Self {
        let streams = DEFAULT_MAX_STREAMS.min(files::streams(files::connections(0)));
        Self(Arc::new(Shared {
            queue: queue.clone(),
            guard,
            max_body: DEFAULT_MAX_BODY,
            streams: Arc::new(Semaphore::new(streams as usize)),
            closed: CancellationToken::new(),
        }))
    }

    /// Sets the largest body of a request, in bytes. The default is 4 MiB.
    #[must_use]
    pub fn max_body(mut self, bytes: usize) -> Self {
        Arc::make_mut(&mut self.0).max_body = bytes;
        self
    }

    /// Sets how many streams of events may be open at once. The default is 2,000, or what the limit
    /// of open files allows.
    #[must_use]
    pub fn max_streams(mut self, streams: u32) -> Self {
        let streams = Semaphore::MAX_PERMITS.min(streams as usize);
        Arc::make_mut(&mut self.0).streams = Arc::new(Semaphore::new(streams));
        self
    }

    /// Ends the event streams of all clones. Streams that are opened later end after their first
    /// event. Call this when the server begins to shut down; otherwise the server waits for the
    /// streams.
    pub fn close_streams(&self) {
        self.0.closed.cancel();
    }
}

impl<B> Service<Request<B>> for Api
where
    B: http_body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    type Response = Response;
    type Error = Infallible;
    type Future = RouteFuture<Infallible>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request<B>) -> Self::Future {
        request.extensions_mut().insert(Arc::clone(&self.0));
        if let Some(uri) = query::with_escaped_key(request.uri()) {
            *request.uri_mut() = uri;
        }
        routes::ROUTER.clone().call(request)
    }
}
