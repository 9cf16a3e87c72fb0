//! The HTTP client. It keeps connections open, follows no redirect and uses no proxy.
//!
//! It has a pool of its own, since the caller has to know whether a request was sent, and on which
//! kind of connection.

use std::{pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::FutureExt;
use goqueue_core::JobError;
use http::{Request, Response, Uri};
use http_body_util::Full;
use hyper::{
    body::Incoming,
    client::conn::http1::{self, SendRequest},
};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::connect::HttpConnector;
use parking_lot::Mutex;
use rustls::{
    ClientConfig, RootCertStore,
    crypto::CryptoProvider,
    pki_types::{CertificateDer, pem::PemObject},
};
use tokio::{
    task::unconstrained,
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

use super::endpoint::Invalid;

/// Servers close an idle connection after as little as two seconds.
pub(super) const IDLE: Duration = Duration::from_secs(1);
/// The greatest age at which a connection gets a request. New ones also reach the servers that a
/// balancer has added since.
const OLDEST: Duration = Duration::from_secs(20);
/// Ends a request to a machine that is gone, also if the job has no timeout.
const KEEPALIVE: Duration = Duration::from_secs(15);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long an idle connection may take to become ready for the next request.
const READY_TIMEOUT: Duration = Duration::from_millis(100);

pub(super) struct Client {
    uri: Uri,
    connector: HttpsConnector<HttpConnector>,
    /// The idle connections, each with the time at which it became idle. The most recent is last.
    idle: Mutex<Vec<(Instant, Connection)>>,
}

pub(super) struct Connection {
    sender: SendRequest<Full<Bytes>>,
    /// Cancelled when the task that reads and writes has ended.
    closed: CancellationToken,
    opened_at: Instant,
    pub(super) has_replied: bool,
}

impl Client {
    pub(super) fn new(uri: Uri, ca: Option<&[u8]>) -> Result<Self, Invalid> {
        let roots = match (uri.scheme_str() == Some("https"), ca) {
            (true, Some(pem)) => own_roots(pem)?,
            (true, None) => system_roots()?,
            (false, None) => RootCertStore::empty(),
            (false, Some(_)) => {
                let allowed = "`https`, since a certificate authority is set";
                return Err(Invalid::new("url", allowed, "`http`"));
            }
        };
        let tls = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(|error| Invalid::new("url", "a usable crypto provider", error))?
            .with_root_certificates(roots)
            .with_no_client_auth();

        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        tcp.set_keepalive(Some(KEEPALIVE));
        tcp.set_keepalive_interval(Some(KEEPALIVE));

        Ok(Self {
            uri,
            connector: HttpsConnector::from((tcp, tls)),
            idle: Mutex::default(),
        })
    }

    /// Returns an idle connection, or else a new one.
    pub(super) async fn connection(&self) -> Result<Connection, String> {
        loop {
            let Some((since, mut idle)) = self.idle.lock().pop() else {
                // Boxed, so that it does not enlarge the future of every job.
                return Box::pin(self.connect()).await;
            };
            if since.elapsed() < IDLE && idle.is_young() && idle.is_ready().await {
                return Ok(idle);
            }
        }
    }

    async fn connect(&self) -> Result<Connection, String> {
        let closed = CancellationToken::new();
        let connect = async {
            let stream = self.connector.clone().oneshot(self.uri.clone()).await?;
            let (mut sender, task) = http1::handshake(stream).await?;

            let guard = closed.clone().drop_guard();
            tokio::spawn(async move {
                let _ends_last = guard;
                task.await
            });

            sender.ready().await?;
            Ok::<_, JobError>(sender)
        };

        match timeout(CONNECT_TIMEOUT, connect).await {
            Ok(Ok(sender)) => Ok(Connection {
                sender,
                closed,
                opened_at: Instant::now(),
                has_replied: false,
            }),
            Ok(Err(error)) => Err(error.message().into()),
            Err(_) => Err(format!("no connection within {CONNECT_TIMEOUT:?}")),
        }
    }

    /// Takes back a connection whose last reply was read to its end.
    pub(super) fn put(&self, connection: Connection) {
        self.idle.lock().push((Instant::now(), connection));
    }

    pub(super) fn close_idle(&self) {
        self.idle.lock().retain(|(since, _)| since.elapsed() < IDLE);
    }
}

/// Why a request has no reply.
pub(super) enum Failure {
    /// The connection was closed before the request was written.
    Unsent,
    Sent(hyper::Error),
}

impl Connection {
    pub(super) async fn send(
        &mut self,
        request: Request<Full<Bytes>>,
    ) -> Result<Response<Incoming>, Failure> {
        let mut reply = pin!(self.sender.try_send_request(request));
        // If the connection's task ends just as it is handed a request, the request stays in the
        // channel and would never get an answer.
        let reply = match self.closed.run_until_cancelled(&mut reply).await {
            Some(reply) => reply,
            None => unconstrained(reply).now_or_never().ok_or(Failure::Unsent)?,
        };

        reply.map_err(|mut error| match error.take_message() {
            Some(_) => Failure::Unsent,
            None => Failure::Sent(error.into_error()),
        })
    }

    /// An endpoint may reply before it has read the request. The connection then keeps writing that
    /// request, perhaps for ever.
    async fn is_ready(&mut self) -> bool {
        matches!(
            timeout(READY_TIMEOUT, self.sender.ready()).await,
            Ok(Ok(()))
        )
    }

    fn is_young(&self) -> bool {
        self.opened_at.elapsed() < OLDEST
    }
}

/// Returns the crypto provider that the program has installed, or else that of the drivers.
pub(super) fn provider() -> Arc<CryptoProvider> {
    #[cfg(not(goqueue_ring))]
    use rustls::crypto::aws_lc_rs::default_provider;
    #[cfg(goqueue_ring)]
    use rustls::crypto::ring::default_provider;

    let installed = CryptoProvider::get_default().cloned();
    installed.unwrap_or_else(|| Arc::new(default_provider()))
}

fn own_roots(pem: &[u8]) -> Result<RootCertStore, Invalid> {
    let invalid = |given: &dyn std::fmt::Display| Invalid::new("ca", "certificates as PEM", given);
    let mut roots = RootCertStore::empty();
    for root in CertificateDer::pem_slice_iter(pem) {
        let root = root.map_err(|_| invalid(&"invalid PEM"))?;
        roots.add(root).map_err(|error| invalid(&error))?;
    }

    if roots.is_empty() {
        Err(invalid(&"none"))
    } else {
        Ok(roots)
    }
}

fn system_roots() -> Result<RootCertStore, Invalid> {
    let found = rustls_native_certs::load_native_certs();
    let mut roots = RootCertStore::empty();
    for error in found.errors {
        tracing::warn!(%error, "failed to read root certificates");
    }
    roots.add_parsable_certificates(found.certs);

    if roots.is_empty() {
        Err(Invalid::new(
            "ca",
            "certificates, since the system has no roots",
            "none",
        ))
    } else {
        Ok(roots)
    }
}
