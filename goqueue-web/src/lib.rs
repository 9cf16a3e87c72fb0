//! A dashboard for goqueue: what failed and why, and a button to run it again.
//!
//! `goqueue web` serves it. [`Dashboard`] puts it into your own program, as a [`tower::Service`]
//! for any server that uses the types of the `http` crate, such as axum, hyper or tonic. With axum:
//!
//! ```
//! # use axum::Router;
//! # use goqueue_core::Queue;
//! # use goqueue_web::{Access, Dashboard};
//! # fn routes(queue: &Queue, password: String) -> Router {
//! let dashboard = Dashboard::new(queue, Access::password(password));
//! Router::new().nest_service("/jobs", dashboard)
//! # }
//! ```
//!
//! It works under any path and behind any proxy without a setting, as long as the proxy passes the
//! query.
//!
//! Guide: `docs/src/dashboard.md`.

mod access;
mod change;
#[doc(hidden)]
pub mod credential;
mod dashboard;
mod filter;
mod link;
#[doc(hidden)]
pub mod local;
mod pages;
mod sampler;
mod scan;
mod secrets;
mod selection;
mod sent;
mod service;

use goqueue_report::{self as report, causes, select};

#[doc(hidden)]
pub use access::is_own_form;
pub use access::{Access, Right, has_known_host, has_password};
pub use service::Dashboard;
