//! The HTTP server.

use std::net::SocketAddr;

use clap::Args;

/// Serve the HTTP API, health checks and dashboard, and forward jobs to HTTP endpoints
///
/// Its settings are under `[serve]` and `[forward.NAME]` in the configuration. Without
/// `serve.tokens`, it prints a random token that may do everything, or takes GOQUEUE_WEB_PASSWORD
/// as that token.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  goqueue serve
  goqueue serve --driver sqlite://jobs.db --listen 127.0.0.1:9000
  GOQUEUE_SERVE__TOKENS__ADMIN=/run/secrets/admin goqueue serve --listen 0.0.0.0:8080")]
pub(crate) struct Serve {
    /// Address and port, instead of `serve.listen` or 127.0.0.1:8080; port 0 chooses a free one
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) listen: Option<SocketAddr>,
}
