//! The crypto provider.

/// Installs a process-wide crypto provider, unless there is one. The Redis client only uses this
/// default provider. Without it, the client would panic in a program that contains both ring and
/// aws-lc.
pub(crate) fn ensure_provider() {
    #[cfg(not(goqueue_ring))]
    use rustls::crypto::aws_lc_rs::default_provider;
    #[cfg(goqueue_ring)]
    use rustls::crypto::ring::default_provider;

    // Fails if the program has already installed a provider, which then stays.
    let _ = default_provider().install_default();
}
