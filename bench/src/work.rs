//! The jobs of the benchmarks.

use std::{
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use goqueue::prelude::*;
use serde::{Deserialize, Serialize};
use tokio::{sync::mpsc, time::Instant};

/// The size of the JSON around the text: `{"text":""}`.
const AROUND: usize = 11;
/// How often the number of runs is checked.
const LOOK: Duration = Duration::from_micros(500);

/// The number of jobs that have run in this process.
static RAN: AtomicUsize = AtomicUsize::new(0);

/// A job that does nothing.
#[derive(Debug, Serialize, Deserialize, Job)]
#[job(name = "bench.noop")]
pub(crate) struct Noop {
    text: String,
}

impl Noop {
    /// Creates a job with a payload of this many bytes of JSON.
    pub(crate) fn of(bytes: usize) -> Self {
        Self {
            text: "x".repeat(bytes.saturating_sub(AROUND)),
        }
    }
}

impl Handler for Noop {
    async fn handle(self, _cx: JobContext) -> JobResult {
        RAN.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }
}

/// Returns the number of no-op jobs that have run in this process.
pub(crate) fn ran() -> usize {
    RAN.load(Ordering::Relaxed)
}

/// Waits until `jobs` more than `before` have run.
pub(crate) async fn have_run(before: usize, jobs: usize) {
    while ran() - before < jobs {
        tokio::time::sleep(LOOK).await;
    }
}

/// The channel for the times of [`Timed`] runs.
pub(crate) type Told = mpsc::UnboundedSender<Instant>;

/// A job that reports when it runs.
#[derive(Debug, Serialize, Deserialize, Job)]
#[job(name = "bench.timed")]
pub(crate) struct Timed {
    text: String,
}

impl Timed {
    pub(crate) fn of(bytes: usize) -> Self {
        let Noop { text } = Noop::of(bytes);
        Self { text }
    }
}

impl Handler for Timed {
    async fn handle(self, cx: JobContext) -> JobResult {
        let now = Instant::now();
        // The receiver may be closed when the last jobs run.
        let _ = cx.state::<Told>()?.send(now);
        Ok(())
    }
}
