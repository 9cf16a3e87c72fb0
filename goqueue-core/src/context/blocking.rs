//! Work on other threads, which no timeout can stop.

use std::{panic::resume_unwind, sync::OnceLock, time::Duration};

use futures_util::future::{BoxFuture, FutureExt};
use tokio::time::Instant;
use tokio_util::task::TaskTracker;

use super::{Attachment, JobContext, RunningJob};
use crate::queue::JobScope;

/// The threads of one run.
#[derive(Debug, Default)]
struct Threads {
    tracker: TaskTracker,
    /// When the handler ended without their results, and for how long they may still run.
    abandoned: OnceLock<(Instant, Duration)>,
}

impl Attachment for Threads {}

impl JobContext {
    /// Runs blocking code on a thread of Tokio's pool, and returns its result.
    ///
    /// A timeout or a cancellation cannot stop a thread. So unlike with `spawn_blocking`, the job
    /// keeps its slot, its lease, its keys and its place in limits until the thread ends. Long work
    /// should check [`is_cancelled`](Self::is_cancelled) on a clone of the context, which is also
    /// true after a timeout. If a thread outlasts the timeout by a lease and ten seconds, the
    /// worker is no longer [live](crate::WorkerHandle::is_live), since only a restart can free the
    /// job.
    ///
    /// ```
    /// # use goqueue_core::{JobContext, JobResult};
    /// # async fn example(cx: JobContext) -> JobResult {
    /// let image = cx.blocking(|| std::fs::read("photo.png")).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Panics
    /// If `work` panics, which fails the job like any panic of its handler.
    pub async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let threads = self.running().attachments.get_or_default::<Threads>();
        let span = tracing::Span::current();
        let mut scope = JobScope::of(&self.running().lease().queue, self.envelope());

        let context = self.clone();
        let work = move || {
            let result = span.in_scope(|| scope.enter(work));
            context.running().note_sign_of_life();
            result
        };

        match threads.tracker.spawn_blocking(work).await {
            Ok(result) => result,
            Err(error) => match error.try_into_panic() {
                Ok(panic) => resume_unwind(panic),
                // The runtime is shutting down, and drops this future.
                Err(_) => std::future::pending().await,
            },
        }
    }
}

impl RunningJob {
    /// Returns a future that waits for the threads that a handler has left behind, if there are
    /// any. They count as hanging after `left`.
    pub(crate) fn abandon_threads(&self, left: Duration) -> Option<BoxFuture<'_, ()>> {
        let threads = self.attachments.get::<Threads>()?;
        threads.tracker.close();
        if threads.tracker.is_empty() {
            return None;
        }

        threads.abandoned.get_or_init(|| (Instant::now(), left));
        Some(threads.tracker.wait().boxed())
    }

    pub(super) fn has_threads(&self) -> bool {
        let threads = self.attachments.get::<Threads>();
        threads.is_some_and(|threads| !threads.tracker.is_empty())
    }

    pub(crate) fn has_abandoned_threads(&self) -> bool {
        let threads = self.attachments.get::<Threads>();
        threads.is_some_and(|threads| threads.abandoned.get().is_some())
    }

    /// Returns for how long a thread of this run has been going on beyond the timeout.
    pub(crate) fn thread_overrun(&self) -> Option<Duration> {
        let threads = self
            .attachments
            .get::<Threads>()
            .filter(|threads| !threads.tracker.is_empty())?;
        let (since, left) = threads.abandoned.get()?;
        since.elapsed().checked_sub(*left)
    }
}
