//! The crypto provider.

/// Installs a process-wide crypto provider, unless there is one. The Redis client uses no other, and would panic in a
/// program that contains both ring and aws-lc.
pub(crate) fn ensure_provider() {
    #[cfg(not(goqueue_ring))]
    use rustls::crypto::aws_lc_rs::default_provider;
    #[cfg(goqueue_ring)]
    use rustls::crypto::ring::default_provider;

    // Fails if the program has chosen one.
    let _ = default_provider().install_default();
}
