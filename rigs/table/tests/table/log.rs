//! What the handlers of one cell have seen and done.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use goqueue::{BatchId, Envelope, JobContext, JobId, JobMetrics, JobOutcome, job::Headers};
use tokio::{sync::watch, time::Instant};

use super::jobs::Stage;

/// One call of a handler.
#[derive(Clone, Debug)]
pub(super) struct Run {
    pub(super) work: String,
    pub(super) stage: Stage,
    pub(super) id: JobId,
    pub(super) queue: String,
    pub(super) headers: Headers,
    pub(super) tags: Vec<String>,
    pub(super) timeout: Option<Duration>,
    pub(super) max_attempts: u32,
    /// The id of `cx.batch()`.
    pub(super) batch: Option<BatchId>,
    /// The stored job, after [`Log::look_up_jobs`].
    pub(super) stored: Option<Envelope>,
    pub(super) started_at: Instant,
    /// The positions of its start and its end among those of the cell. A paused clock gives them
    /// equal times.
    pub(super) start: u64,
    pub(super) end: u64,
    pub(super) has_succeeded: bool,
}

#[derive(Clone, Default)]
pub(super) struct Log(Arc<Shared>);

#[derive(Default)]
struct Shared {
    runs: Mutex<Vec<Run>>,
    metrics: Mutex<Vec<JobMetrics>>,
    position: AtomicU64,
    looks_up: AtomicBool,
    is_released: watch::Sender<bool>,
}

impl Log {
    /// Makes each handler read its own job, for the options that its context does not have.
    pub(super) fn look_up_jobs(&self) {
        self.0.looks_up.store(true, Relaxed);
    }

    pub(super) async fn start(&self, work: &str, stage: Stage, cx: &JobContext) -> Running {
        let mut stored = None;
        if self.0.looks_up.load(Relaxed) {
            let info = cx.queue_handle().job(cx.queue(), cx.id()).info().await;
            let info = info.ok().flatten();
            stored = info.and_then(|info| Envelope::decode(&info.body).ok());
        }

        let mut runs = self.0.runs.lock().unwrap();
        runs.push(Run {
            work: work.into(),
            stage,
            id: cx.id(),
            queue: cx.queue().into(),
            headers: cx.headers().clone(),
            tags: cx.tags().to_vec(),
            timeout: cx.timeout(),
            max_attempts: cx.max_attempts(),
            batch: cx.batch().ok().map(|batch| batch.id()),
            stored,
            started_at: Instant::now(),
            start: self.position(),
            end: u64::MAX,
            has_succeeded: false,
        });

        Running {
            log: self.clone(),
            index: runs.len() - 1,
        }
    }

    /// Returns a number that is greater than those of all earlier starts and ends.
    pub(super) fn position(&self) -> u64 {
        self.0.position.fetch_add(1, Relaxed)
    }

    pub(super) fn all_runs(&self) -> Vec<Run> {
        self.0.runs.lock().unwrap().clone()
    }

    /// Returns the runs of these jobs of a piece of work, in the order of their starts.
    pub(super) fn runs(&self, work: &str, stages: &[Stage]) -> Vec<Run> {
        let runs = self.0.runs.lock().unwrap();
        let is_meant = |run: &&Run| run.work == work && stages.contains(&run.stage);
        runs.iter().filter(is_meant).cloned().collect()
    }

    pub(super) fn successes(&self, work: &str, stage: Stage) -> usize {
        let runs = self.runs(work, &[stage]);
        runs.iter().filter(|run| run.has_succeeded).count()
    }

    pub(super) fn add_metrics(&self, metrics: &JobMetrics) {
        self.0.metrics.lock().unwrap().push(metrics.clone());
    }

    /// Returns what `on_job_complete` has reported.
    pub(super) fn metrics(&self) -> Vec<JobMetrics> {
        self.0.metrics.lock().unwrap().clone()
    }

    pub(super) fn outcomes(&self, id: JobId) -> Vec<JobOutcome> {
        let of_job = self.metrics().into_iter().filter(|run| run.id == id);
        of_job.map(|run| run.outcome).collect()
    }

    /// Lets the handlers go on that wait in [`released`](Self::released).
    pub(super) fn release(&self) {
        self.0.is_released.send_replace(true);
    }

    pub(super) async fn released(&self) {
        let mut is_released = self.0.is_released.subscribe();
        is_released.wait_for(|is_so| *is_so).await.unwrap();
    }
}

/// Notes the end of a run, also if its handler is dropped.
pub(super) struct Running {
    log: Log,
    index: usize,
}

impl Running {
    pub(super) fn succeed(self) {
        self.log.0.runs.lock().unwrap()[self.index].has_succeeded = true;
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.log.0.runs.lock().unwrap()[self.index].end = self.log.position();
    }
}
