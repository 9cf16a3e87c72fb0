//! Forwarding jobs as they arrive.

use std::{collections::HashSet, time::Duration};

use futures_util::{TryStreamExt, stream};
use tokio::time::Instant;

use super::{Mode, Mover, Reasons};
use crate::{error::Result, job::QueueName, retry::TransientBackoff};

/// How often the source is asked for new queues.
const LIST_INTERVAL: Duration = Duration::from_secs(1);
/// How often jobs that stay are logged.
const WARN_INTERVAL: Duration = Duration::from_secs(60);
/// The longest pause after a pass that found only jobs that stay.
const MAX_PAUSE: Duration = Duration::from_secs(10);

impl Mover {
    pub(super) async fn forward_all(&self) -> Result<()> {
        self.retried(|| self.compare_backends()).await?;

        let new_queues = stream::try_unfold(HashSet::new(), |known| self.next_queue(known));
        let forward = |queue: QueueName| async move {
            self.retried(|| self.locked(queue.as_str(), || Box::pin(self.forward(&queue))))
                .await
        };
        tokio::select! {
            biased;
            never = self.target.pass_mark_to(&self.source) => match never {},
            done = new_queues.try_for_each_concurrent(None, forward) => done,
        }
    }

    /// Waits for a queue that is not known yet. Returns `None` when the mover is stopped.
    async fn next_queue(
        &self,
        mut known: HashSet<QueueName>,
    ) -> Result<Option<(QueueName, HashSet<QueueName>)>> {
        while !self.stop.is_cancelled() {
            for queue in self.retried(|| self.selected()).await? {
                if known.insert(queue.clone()) {
                    return Ok(Some((queue, known)));
                }
            }
            self.sleep(LIST_INTERVAL).await;
        }
        Ok(None)
    }

    async fn forward(&self, queue: &QueueName) -> Result<()> {
        let mut next_warning = Instant::now();
        loop {
            let began = Instant::now();
            let pass = self.pass(queue, Mode::Outbox).await?;
            if self.stop.is_cancelled() {
                return Ok(());
            }

            let mut pause = self.poll_interval;
            if !pass.left.is_empty() {
                // Each pass reads these jobs again, which must not keep the source busy.
                pause = pause.max((began.elapsed() * 10).min(MAX_PAUSE));
                if began >= next_warning {
                    pass.left.warn(queue);
                    next_warning = began + WARN_INTERVAL;
                }
            }

            self.set_left(queue, pass.left, Reasons::default());
            if pass.removed == 0 {
                self.sleep(pause).await;
            }
        }
    }

    /// Repeats a call until it succeeds or the mover is stopped.
    async fn retried<T: Default, F: Future<Output = Result<T>>>(
        &self,
        call: impl Fn() -> F,
    ) -> Result<T> {
        let mut backoff = TransientBackoff::new();
        while !self.stop.is_cancelled() {
            let began = Instant::now();
            match call().await {
                Err(error) if !error.is_fatal() => {
                    tracing::warn!(%error, "failed to forward jobs; retrying");
                }
                done => return done,
            }

            if began.elapsed() > MAX_PAUSE {
                backoff.reset();
            }
            self.sleep(backoff.next_pause()).await;
        }

        Ok(T::default())
    }
}
