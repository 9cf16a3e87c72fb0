//! A worker that runs in a background task during a case.

use std::{sync::Arc, time::Duration};

use goqueue_core::{JobMetrics, Queue, Report, Result, Worker, WorkerBuilder, WorkerHandle};
use parking_lot::Mutex;
use tokio::{
    task::JoinHandle,
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{Probe, Records};
use crate::{check::promise, harness::Timing};

/// The lease on the real clock. A stopping worker waits a quarter of it for a long poll.
const LEASE: Duration = Duration::from_secs(20);

/// A running worker. Dropping it drops the future of the worker.
#[derive(Debug)]
pub(crate) struct TestWorker {
    pub(crate) handle: WorkerHandle,
    signal: CancellationToken,
    task: JoinHandle<Result<Report>>,
    metrics: Arc<Mutex<Vec<JobMetrics>>>,
}

impl TestWorker {
    /// Starts a worker for [`Probe`]s that records its runs in `records`.
    pub(crate) fn start(
        queue: &Queue,
        records: &Records,
        timing: Timing,
        set: impl FnOnce(WorkerBuilder) -> WorkerBuilder,
    ) -> Self {
        let metrics = Arc::new(Mutex::new(Vec::new()));
        let seen = Arc::clone(&metrics);
        let builder = Worker::builder(queue)
            .only_registered()
            .register::<Probe>()
            .state(records.clone())
            .concurrency(4)
            .lease(if timing.is_virtual {
                timing.lease
            } else {
                LEASE
            })
            .shutdown_grace(timing.lease)
            .on_job_complete(move |metrics| {
                seen.lock().push(metrics.clone());
            });
        let worker = set(builder)
            .build()
            .expect("the settings of a case are valid");

        let handle = worker.handle();
        let signal = CancellationToken::new();
        let task = tokio::spawn(worker.run_until(signal.clone().cancelled_owned()));
        Self {
            handle,
            signal,
            task,
            metrics,
        }
    }

    /// Returns the metrics that the worker has reported so far.
    pub(crate) fn metrics(&self) -> Vec<JobMetrics> {
        self.metrics.lock().clone()
    }

    /// Waits until the worker has reported this many runs.
    pub(crate) async fn reported(&self, count: usize, within: Duration) -> Vec<JobMetrics> {
        let start = Instant::now();
        loop {
            let metrics = self.metrics();
            if metrics.len() >= count {
                return metrics;
            }

            promise!(
                start.elapsed() <= within,
                "the worker reports {count} runs within {within:?}";
                "it reported {metrics:?}"
            );
            tokio::time::sleep(Duration::from_millis(25)).await;
        }
    }

    pub(crate) fn is_running(&self) -> bool {
        !self.task.is_finished()
    }

    /// Sends the shutdown signal without waiting.
    pub(crate) fn signal(&self) {
        self.signal.cancel();
    }

    /// Sends the shutdown signal and waits until the worker has stopped.
    pub(crate) async fn stop(mut self, within: Duration) -> Report {
        self.signal();
        self.end(within).await
    }

    /// Waits until the worker has stopped.
    pub(crate) async fn end(&mut self, within: Duration) -> Report {
        match timeout(within, &mut self.task).await {
            Ok(Ok(Ok(report))) => report,
            Ok(Ok(Err(error))) => {
                panic!("expected: the worker stops and returns its report\nhappened: {error}")
            }
            Ok(Err(error)) => {
                panic!("expected: the task of the worker does not panic\nhappened: {error}")
            }
            Err(_) => panic!(
                "expected: the worker stops within {within:?}\nhappened: it is still running: {:?}",
                self.handle.stats()
            ),
        }
    }

    /// Waits until the worker has stopped, and returns its result.
    pub(crate) async fn outcome(mut self, within: Duration) -> Option<Result<Report>> {
        timeout(within, &mut self.task).await.ok()?.ok()
    }

    /// Drops the future of the worker.
    pub(crate) async fn drop_future(mut self) {
        self.task.abort();
        let _ = (&mut self.task).await;
    }
}

impl Drop for TestWorker {
    fn drop(&mut self) {
        self.task.abort();
    }
}
