//! The tower middleware stack for jobs.
//!
//! A middleware is a [`tower::Layer`] whose service takes a [`JobRequest`] and returns `()` or an
//! error that converts into a [`JobError`](crate::JobError). The layer added first is the
//! outermost. Layers of the `tower` crate work unchanged, even if their services are not `Clone`:
//! the worker shares one service per layer, so a rate limit applies to all jobs of the worker. For
//! simple cases, use [`from_fn`].
//!
//! ```
//! # use goqueue_core::{JobResult, Queue, Worker, middleware::{JobRequest, Next, from_fn}};
//! async fn announce(request: JobRequest, next: Next) -> JobResult {
//!     println!("starting {}", request.name());
//!     next.run(request).await
//! }
//!
//! # fn example(queue: &Queue) {
//! let builder = Worker::builder(queue).layer(from_fn(announce));
//! # }
//! ```
//!
//! Guide: `docs/src/middleware.md`.
//!
//! A job that waits in one of tower's layers occupies a slot, and the wait counts towards its
//! timeout. A job that such a layer rejects spends an attempt. Layers that call a service several
//! times do not work, since a [`JobRequest`] cannot be cloned.
//!
//! In your own service, do not block in `call`. To pass the results of handlers through unchanged,
//! use `BoxError` as its error, and convert with `error.into().into_boxed()`.

mod from_fn;
mod layered;
mod request;
mod service;

pub use from_fn::{FromFn, FromFnLayer, Next, from_fn};
#[doc(hidden)]
pub use layered::Layered;
pub use request::JobRequest;
pub use service::JobService;
