//! The two sides of HTTP that the benchmark plays: a caller, and the endpoint of forwarded jobs.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use axum::{Router, body::Bytes, http::StatusCode};
use http_body_util::BodyExt;
use hyper::{
    Request,
    client::conn::http1::{self, SendRequest},
    http::request::Builder,
};
use hyper_util::rt::TokioIo;
use tokio::{
    net::{TcpListener, TcpStream},
    task::JoinHandle,
    time::sleep,
};

use crate::sample::Failure;

pub(super) const PASSWORD: &str = "only-for-the-benchmark";
/// The password as the API takes it, and as the dashboard does.
const BEARER: &str = "Bearer only-for-the-benchmark";
const BASIC: &str = "Basic Om9ubHktZm9yLXRoZS1iZW5jaG1hcms=";

/// One connection to `goqueue serve`.
pub(super) struct Client(SendRequest<String>);

impl Client {
    pub(super) async fn open(address: SocketAddr) -> Result<Self, Failure> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;

        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        Ok(Self(sender))
    }

    pub(super) async fn get(&mut self, page: &str) -> Result<(), Failure> {
        let request = Request::get(page).header("authorization", BASIC);
        self.send(request, String::new()).await
    }

    pub(super) async fn post(&mut self, path: &str, body: String) -> Result<(), Failure> {
        let request = Request::post(path).header("authorization", BEARER);
        self.send(request, body).await
    }

    async fn send(&mut self, request: Builder, body: String) -> Result<(), Failure> {
        let request = request.header("host", "localhost").body(body)?;
        self.0.ready().await?;

        let (reply, body) = self.0.send_request(request).await?.into_parts();
        body.collect().await?;
        if reply.status.is_success() {
            Ok(())
        } else {
            Err(format!("expected a success, got {}", reply.status).into())
        }
    }
}

/// Counts the jobs that are forwarded to it, until it is dropped.
pub(super) struct Endpoint {
    pub(super) address: SocketAddr,
    requests: Arc<AtomicUsize>,
    server: JoinHandle<std::io::Result<()>>,
}

impl Endpoint {
    /// Starts an endpoint that takes this long for each job.
    pub(super) async fn start(time: Duration) -> Result<Self, Failure> {
        let requests = Arc::<AtomicUsize>::default();
        let count = Arc::clone(&requests);
        let answer = move |_: Bytes| async move {
            if !time.is_zero() {
                sleep(time).await;
            }
            count.fetch_add(1, Relaxed);
            StatusCode::NO_CONTENT
        };

        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        let server = axum::serve(listener, Router::new().fallback(answer));
        Ok(Self {
            address,
            requests,
            server: tokio::spawn(server.into_future()),
        })
    }

    pub(super) fn requests(&self) -> usize {
        self.requests.load(Relaxed)
    }
}

impl Drop for Endpoint {
    fn drop(&mut self) {
        self.server.abort();
    }
}
