//! A job type that notes its runs, for tests that need a worker.

use std::sync::{Arc, Mutex};

use goqueue::{
    Handler, Job, JobContext, JobError, JobResult, Worker, queue::Enqueue, worker::WorkerBuilder,
};
use serde::{Deserialize, Serialize};

use super::{End, HOUR, guarded};

#[derive(Serialize, Deserialize)]
pub(super) struct Label(pub(super) String);

impl Job for Label {
    const NAME: &'static str = "moved";
}

impl Handler for Label {
    async fn handle(self, cx: JobContext) -> JobResult {
        let runs = cx.state::<Runs>()?.clone();
        if self.0 == "steps" {
            let charge = || async { Ok::<_, JobError>(runs.note("charge")) };
            let receipt = cx.step("charge", charge).await?;
            if cx.attempt() == 1 {
                return Err(JobError::retry_in(HOUR, "later"));
            }
            runs.note(&format!("receipt {receipt} in attempt {}", cx.attempt()));
        } else {
            runs.note(&self.0);
            cx.output(&self.0).ok();
        }
        Ok(())
    }
}

#[derive(Clone, Default)]
pub(super) struct Runs(Arc<Mutex<Vec<String>>>);

impl Runs {
    /// Returns the number of notes.
    fn note(&self, text: &str) -> usize {
        let mut notes = self.0.lock().unwrap();
        notes.push(text.into());
        notes.len()
    }

    pub(super) fn sorted(&self) -> Vec<String> {
        let mut notes = self.0.lock().unwrap().clone();
        notes.sort();
        notes
    }
}

impl End {
    pub(super) fn worker(&self, runs: &Runs) -> WorkerBuilder {
        Worker::builder(&self.queue)
            .queue(self.name.as_str(), 1)
            .only_registered()
            .register::<Label>()
            .state(runs.clone())
    }

    pub(super) async fn drain(&self, runs: &Runs) {
        guarded(self.worker(runs).build().unwrap().drain())
            .await
            .unwrap();
    }

    pub(super) fn jobs<const N: usize>(&self, labels: [&str; N]) -> [Enqueue; N] {
        labels.map(|label| self.job(label))
    }
}
