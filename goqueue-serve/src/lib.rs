//! goqueue over HTTP: handlers in any language, an API, probes and metrics.
//!
//! `goqueue serve` runs all of it from `goqueue.toml`, and so does a [`Server`]. Each part is also
//! a [`tower::Service`] for your own router. With axum:
//!
//! ```
//! # use axum::Router;
//! # use goqueue_core::Queue;
//! # use goqueue_serve::{Api, Tokens};
//! # fn routes(queue: &Queue, token: String) -> Router {
//! let api = Api::new(queue, Tokens::new().enqueue(token));
//! Router::new().route_service("/v1/{*path}", api)
//! # }
//! ```
//!
//! Guides: `docs/src/http-api.md`, `docs/src/other-languages.md`, and `docs/src/containers.md` for
//! the probes.

mod api;
mod body;
mod fields;
mod files;
pub mod forward;
mod listen;
mod probes;
mod problem;
mod server;
mod settings;
mod tokens;

pub use api::Api;
pub use forward::{Callbacks, Endpoint, Forward};
pub use listen::serve;
pub use probes::Probes;
pub use server::Server;
pub use tokens::Tokens;
