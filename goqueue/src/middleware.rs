//! Layers around every job: the included ones, and the types to write your own.
//!
//! The included layers need the Cargo feature `middleware`, which is on by default. Those for
//! metrics need the feature `metrics`. `default_stack` adds the layers that need no settings. The
//! first layer that you add is the outermost.
//!
//! ```
//! # use goqueue::prelude::*;
//! use goqueue::middleware::{JobRequest, Next, from_fn};
//!
//! async fn require_tenant(request: JobRequest, next: Next) -> JobResult {
//!     if !request.headers().contains_key("tenant") {
//!         return Err(JobError::permanent("no tenant"));
//!     }
//!     next.run(request).await
//! }
//!
//! # fn example(queue: &Queue) {
//! let builder = Worker::builder(queue).layer(from_fn(require_tenant));
//! # drop(builder);
//! # }
//! ```
//!
//! Guide: `docs/src/middleware.md`.

#[doc(inline)]
pub use goqueue_core::middleware::*;
#[cfg(feature = "middleware")]
#[doc(inline)]
pub use goqueue_middleware::*;
