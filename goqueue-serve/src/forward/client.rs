//! The HTTP client. It keeps connections open, follows no redirect and uses no proxy.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper_rustls::HttpsConnector;
use hyper_util::{
    client::legacy::{self, connect::HttpConnector},
    rt::{TokioExecutor, TokioTimer},
};
use rustls::{
    ClientConfig, RootCertStore,
    crypto::CryptoProvider,
    pki_types::{CertificateDer, pem::PemObject},
};

use super::endpoint::Invalid;

/// Servers close an idle connection after as little as two seconds. A request that is sent just then fails its attempt.
const IDLE: Duration = Duration::from_secs(1);
/// Ends a request to a machine that is gone, also if the job has no timeout.
const KEEPALIVE: Duration = Duration::from_secs(15);

pub(super) struct Client(legacy::Client<HttpsConnector<HttpConnector>, Full<Bytes>>);

impl Client {
    pub(super) fn new(is_https: bool, ca: Option<&[u8]>) -> Result<Self, Invalid> {
        let roots = match (is_https, ca) {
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
        tcp.set_keepalive(Some(KEEPALIVE));
        tcp.set_keepalive_interval(Some(KEEPALIVE));
        let client = legacy::Client::builder(TokioExecutor::new())
            .pool_idle_timeout(IDLE)
            .pool_timer(TokioTimer::new())
            .build(HttpsConnector::from((tcp, tls)));
        Ok(Self(client))
    }

    pub(super) async fn send(
        &self,
        request: Request<Full<Bytes>>,
    ) -> Result<Response<Incoming>, legacy::Error> {
        self.0.request(request).await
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
    match roots.is_empty() {
        true => Err(invalid(&"none")),
        false => Ok(roots),
    }
}

fn system_roots() -> Result<RootCertStore, Invalid> {
    let (found, mut roots) = (
        rustls_native_certs::load_native_certs(),
        RootCertStore::empty(),
    );
    for error in found.errors {
        tracing::warn!(%error, "failed to read root certificates");
    }
    roots.add_parsable_certificates(found.certs);
    match roots.is_empty() {
        true => Err(Invalid::new(
            "ca",
            "certificates, since the system has no roots",
            "none",
        )),
        false => Ok(roots),
    }
}
