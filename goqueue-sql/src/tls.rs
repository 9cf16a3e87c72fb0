//! The crypto provider and the trusted roots.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use base64::{Engine, prelude::BASE64_STANDARD};
use goqueue_core::{
    driver::Finding,
    system::{INSTALL_ROOTS, NO_ROOTS},
};
use rustls::RootCertStore;

/// Whether the system had no roots when a connection last needed them.
static HAS_NO_ROOTS: AtomicBool = AtomicBool::new(false);

/// What the TLS mode of a connection leaves open.
#[derive(Clone, Copy, Debug)]
pub enum Gap {
    /// The connection may be in plain text.
    Encryption,
    /// Any certificate is accepted.
    Certificate,
    /// The certificate is verified, but not its name. sqlx trusts the public authorities in addition
    /// to the one in the CA file.
    Name,
}

impl Gap {
    /// Returns the warning of `goqueue doctor`. `option` closes all gaps. A server on this machine
    /// needs no TLS, but a URL that asks for verification should get it.
    #[must_use]
    pub fn warning(self, is_remote: bool, option: &str) -> Option<Finding> {
        let found = match self {
            Self::Name => {
                "the server's name is not verified, so any certificate of a public authority is accepted"
            }
            _ if !is_remote => return None,
            Self::Certificate => {
                "the server is on another machine, and any certificate is accepted"
            }
            Self::Encryption => {
                "the server is on another machine, and the connection may be in plain text"
            }
        };
        Some(Finding::warning(
            "TLS",
            found,
            format!("set `{option}` in the URL"),
        ))
    }
}

/// Installs a process-wide crypto provider, unless there is one.
///
/// sqlx needs it only to verify a certificate without its name. It would panic in a program that
/// contains both ring and aws-lc.
pub fn ensure_provider() {
    #[cfg(not(goqueue_ring))]
    use rustls::crypto::aws_lc_rs::default_provider;
    #[cfg(goqueue_ring)]
    use rustls::crypto::ring::default_provider;

    // Fails if the program has already installed a provider, which then stays.
    let _ = default_provider().install_default();
}

/// Returns the system's root certificates as PEM, or those in `SSL_CERT_FILE` and `SSL_CERT_DIR`.
/// sqlx itself knows only its bundled ones.
#[must_use]
pub fn system_roots() -> Vec<u8> {
    let found = rustls_native_certs::load_native_certs();
    for error in found.errors {
        tracing::warn!(%error, "failed to read root certificates");
    }

    let mut pem = String::new();
    for root in found.certs {
        // sqlx would refuse all roots because of one that it cannot parse.
        if RootCertStore::empty().add(root.clone()).is_ok() {
            pem.push_str("-----BEGIN CERTIFICATE-----\n");
            BASE64_STANDARD.encode_string(root, &mut pem);
            pem.push_str("\n-----END CERTIFICATE-----\n");
        }
    }

    HAS_NO_ROOTS.store(pem.is_empty(), Relaxed);
    pem.into_bytes()
}

/// Returns the cause and the fix, with a leading "; ", if a server's certificate was refused and the
/// system has no roots.
#[must_use]
pub fn missing_roots(error: &dyn std::error::Error) -> Option<String> {
    (HAS_NO_ROOTS.load(Relaxed) && error.to_string().contains("UnknownIssuer"))
        .then(|| format!("; {NO_ROOTS}: {INSTALL_ROOTS}"))
}

#[cfg(test)]
mod tests {
    use super::Gap;

    #[test]
    fn each_gap_is_named_for_a_remote_server_and_only_a_failed_wish_for_a_local_one() {
        let gaps = [Gap::Encryption, Gap::Certificate, Gap::Name];
        let warns = |is_remote| gaps.map(|gap| gap.warning(is_remote, "option").is_some());
        assert_eq!(warns(true), [true; 3]);
        assert_eq!(warns(false), [false, false, true]);
    }
}
