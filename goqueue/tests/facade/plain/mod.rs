//! What the users of plain jobs rely on.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod clock;
mod options;
mod pairs;
mod precedence;
mod stopping;

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use goqueue::{WorkerBuilder, WorkerHandle, prelude::*};
use serde::{Deserialize, Serialize};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);

#[derive(Serialize, Deserialize, Job)]
#[job(name = "plain", register = false)]
struct Plain;

/// What the handlers of a test have noted.
#[derive(Clone)]
struct Notes<T>(Arc<Mutex<Vec<T>>>);

impl<T: Clone> Notes<T> {
    fn new() -> Self {
        Self(Arc::default())
    }

    /// Returns how many notes there are now.
    fn add(&self, note: T) -> usize {
        let mut all = self.0.lock().unwrap();
        all.push(note);
        all.len()
    }

    fn all(&self) -> Vec<T> {
        self.0.lock().unwrap().clone()
    }
}

/// Returns a worker that runs `Plain` with a function.
fn worker<T: Clone + Send + 'static, F: Future<Output = JobResult> + Send>(
    queue: &Queue,
    notes: &Notes<T>,
    run: impl FnOnce(JobContext, Notes<T>) -> F + Clone + Send + Sync + 'static,
) -> WorkerBuilder {
    let notes = notes.clone();
    Worker::builder(queue)
        .only_registered()
        .handle(move |_: Plain, cx| run(cx, notes))
}

async fn note_time(cx: JobContext, runs: Notes<std::time::SystemTime>) -> JobResult {
    runs.add(cx.now());
    Ok(())
}

fn start(worker: WorkerBuilder) -> WorkerHandle {
    let worker = worker.build().unwrap();
    let handle = worker.handle();
    tokio::spawn(worker.run());
    handle
}
