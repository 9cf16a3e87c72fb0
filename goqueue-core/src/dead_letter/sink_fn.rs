//! Turns an async function into a sink for dead letters.

use std::{fmt, future::Future};

use async_trait::async_trait;

use super::{DeadLetter, DeadLetters};
use crate::error::BoxError;

/// Creates a sink from an async function, for example one that opens a ticket or calls another
/// service.
///
/// As with any [`DeadLetters`], the function is called again after an error or a panic, and may
/// receive the same letter twice.
///
/// ```
/// use goqueue_core::{DeadLetter, Worker, dead_letter::sink_fn};
///
/// # fn example(queue: &goqueue_core::Queue) {
/// let builder = Worker::builder(queue).dead_letters(sink_fn(|letter: DeadLetter| async move {
///     println!("ticket {}: {}", letter.id, letter.error);
///     Ok(())
/// }));
/// # drop(builder);
/// # }
/// ```
pub fn sink_fn<F, Fut>(function: F) -> SinkFn<F>
where
    F: Fn(DeadLetter) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<(), BoxError>> + Send,
{
    SinkFn(function)
}

/// The sink returned by [`sink_fn`].
#[derive(Clone)]
pub struct SinkFn<F>(F);

#[async_trait]
impl<F, Fut> DeadLetters for SinkFn<F>
where
    F: Fn(DeadLetter) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<(), BoxError>> + Send,
{
    async fn store(&self, letter: DeadLetter) -> Result<(), BoxError> {
        (self.0)(letter).await
    }
}

impl<F> fmt::Debug for SinkFn<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SinkFn")
            .field(&std::any::type_name::<F>())
            .finish()
    }
}
