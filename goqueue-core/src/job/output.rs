//! Job types whose handlers return a value.

use serde::{Serialize, de::DeserializeOwned};

use super::{Job, JobError};
use crate::context::JobContext;

/// A job type that declares the type of its output, usually with `#[job(output = TYPE)]`.
///
/// It needs no handler, so a crate that only has job types can declare it.
#[diagnostic::on_unimplemented(
    message = "`{Self}` declares no output",
    note = "add `#[job(output = TYPE)]` to the job type",
    note = "to call a child without an output, or with options, use `cx.call`"
)]
pub trait HasOutput: Job {
    /// What the handler returns. It is stored as JSON.
    type Output: Serialize + DeserializeOwned + Send + 'static;
}

/// The output of a job type, for [`result`](crate::JobRef::result), [`call`](JobContext::call),
/// [`output_of`](JobContext::output_of) and [`outputs_of`](JobContext::outputs_of).
///
/// The compiler does not check that the id or the name in such a call belongs to this type.
pub type OutputOf<J> = <J as HasOutput>::Output;

/// The handler of a job type with an output. Implement it in place of [`Handler`](super::Handler),
/// which the derive macro then generates.
///
/// ```
/// # use goqueue_core::{HasOutput, Job, JobContext, JobError, OutputHandler};
/// # #[derive(serde::Serialize, serde::Deserialize)]
/// # struct CountWords { text: String }
/// # impl Job for CountWords { const NAME: &'static str = "count"; }
/// # impl HasOutput for CountWords { type Output = usize; }
/// // `CountWords` is derived with `#[job(output = usize)]`.
/// impl OutputHandler for CountWords {
///     async fn run(self, _cx: JobContext) -> Result<usize, JobError> {
///         Ok(self.text.split_whitespace().count())
///     }
/// }
/// ```
///
/// Guide: `docs/src/results.md`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has an output, but no `OutputHandler`",
    note = "write `impl OutputHandler for {Self}` in place of `impl Handler`, or \
            `#[job(register = false)]` in a program that only enqueues it"
)]
pub trait OutputHandler: HasOutput {
    /// Runs the job. Its value may have up to [`MAX_OUTPUT`](crate::state::MAX_OUTPUT) bytes as
    /// JSON, and a larger one fails the job for good.
    fn run(self, cx: JobContext) -> impl Future<Output = Result<Self::Output, JobError>> + Send;
}
