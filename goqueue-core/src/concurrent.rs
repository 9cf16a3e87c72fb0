//! Awaits many futures at once, with little machine code.
//!
//! The combinators of `futures_util` compile a whole task queue again for each type of future. The
//! functions here box the futures and keep their results outside, so that all callers share one
//! queue and this crate compiles faster. Each returns the results in the order of the futures.

use futures_util::{
    StreamExt, TryStreamExt,
    future::{self, BoxFuture},
    stream,
};

use crate::error::Result;

/// A future that stores its result by itself.
type Erased<'a> = BoxFuture<'a, Result<()>>;

/// Like [`future::join_all`].
pub(crate) async fn join_all<T: Send>(futures: Vec<impl Future<Output = T> + Send>) -> Vec<T> {
    let mut results = Vec::new();
    // None of them fails.
    let _ = future::try_join_all(erase(futures, &mut results, Ok)).await;
    filled(results)
}

/// Like [`future::try_join_all`].
pub(crate) async fn try_join_all<T: Send>(
    futures: Vec<impl Future<Output = Result<T>> + Send>,
) -> Result<Vec<T>> {
    let mut results = Vec::new();
    future::try_join_all(erase(futures, &mut results, |result| result)).await?;
    Ok(filled(results))
}

/// Runs up to `limit` futures at a time. The first error in their order ends the call, so all
/// earlier futures have then ended.
pub(crate) async fn try_buffered<T: Send>(
    limit: usize,
    futures: Vec<impl Future<Output = Result<T>> + Send>,
) -> Result<Vec<T>> {
    let mut results = Vec::new();
    let all = stream::iter(erase(futures, &mut results, |result| result));
    all.buffered(limit).try_collect::<()>().await?;
    Ok(filled(results))
}

/// Runs up to `limit` futures at a time, so that a slow one holds back no other. The first error in
/// time ends the call.
pub(crate) async fn try_unordered<T: Send>(
    limit: usize,
    futures: Vec<impl Future<Output = Result<T>> + Send>,
) -> Result<Vec<T>> {
    let mut results = Vec::new();
    let all = stream::iter(erase(futures, &mut results, |result| result));
    all.buffer_unordered(limit).try_collect::<()>().await?;
    Ok(filled(results))
}

/// Like [`try_unordered`], but awaits all futures whatever they return.
pub(crate) async fn unordered<T: Send>(
    limit: usize,
    futures: Vec<impl Future<Output = T> + Send>,
) -> Vec<T> {
    let mut results = Vec::new();
    let all = stream::iter(erase(futures, &mut results, Ok));
    // None of them fails.
    let _ = all.buffer_unordered(limit).try_collect::<()>().await;
    filled(results)
}

fn erase<'a, F: Future + Send + 'a, T: Send>(
    futures: Vec<F>,
    results: &'a mut Vec<Option<T>>,
    check: fn(F::Output) -> Result<T>,
) -> Vec<Erased<'a>> {
    results.resize_with(futures.len(), || None);
    let mut erased = Vec::<Erased<'a>>::with_capacity(futures.len());
    let mut slots = results.iter_mut();

    for future in futures {
        let Some(slot) = slots.next() else { break };
        erased.push(Box::pin(async move {
            *slot = Some(check(future.await)?);
            Ok(())
        }));
    }

    erased
}

fn filled<T>(results: Vec<Option<T>>) -> Vec<T> {
    let mut values = Vec::with_capacity(results.len());
    for result in results {
        values.extend(result);
    }
    values
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::{Instant, sleep};

    use super::*;
    use crate::error::Error;

    /// Returns futures that take these numbers of seconds, and fail if that is 2.
    fn taking(seconds: &[u64]) -> Vec<impl Future<Output = Result<u64>> + Send + use<>> {
        let take = |seconds: u64| async move {
            sleep(Duration::from_secs(seconds)).await;
            if seconds == 2 {
                Err(Error::NoRuntime)
            } else {
                Ok(seconds)
            }
        };
        Vec::from_iter(seconds.iter().copied().map(take))
    }

    async fn timed<T>(work: impl Future<Output = Result<T>>) -> (Option<T>, u64) {
        let began = Instant::now();
        (work.await.ok(), began.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn results_keep_their_order_and_limits_apply() {
        let seconds = [5, 1, 3];
        let results = Some(vec![5, 1, 3]);

        assert_eq!(
            timed(try_join_all(taking(&seconds))).await,
            (results.clone(), 5)
        );
        assert_eq!(
            timed(try_buffered(2, taking(&seconds))).await,
            (results.clone(), 8)
        );
        assert_eq!(
            timed(try_unordered(2, taking(&seconds))).await,
            (results, 5)
        );
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_fallible_functions_end_at_an_error() {
        assert_eq!(timed(try_buffered(2, taking(&[5, 2]))).await, (None, 5));
        assert_eq!(timed(try_unordered(2, taking(&[5, 2]))).await, (None, 2));

        for results in [
            join_all(taking(&[5, 2])).await,
            unordered(1, taking(&[5, 2])).await,
        ] {
            assert!(matches!(results[..], [Ok(5), Err(_)]));
        }
    }
}
