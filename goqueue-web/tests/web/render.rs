//! A job that fails, reports its progress and has an output. The tests in `rigs/http` use it too.
#![expect(clippy::unwrap_used, reason = "helpers of tests are tests too")]

use std::{sync::Arc, time::Duration};

use goqueue_core::{Handler, Job, JobContext, JobError, JobId, JobResult, Queue, Worker};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::Notify;

const HOUR: Duration = Duration::from_secs(3600);
const HOSTILE: &str =
    "<script>alert(1)</script>\" onmouseover=\"x </title>\u{202e} password=hunter2";

/// Fails some times, and then takes two steps. Its text is in each error, in its progress and in
/// its output.
#[derive(Serialize, Deserialize)]
struct Render(u32, String);

impl Job for Render {
    const NAME: &'static str = "render";
}

impl Handler for Render {
    async fn handle(self, cx: JobContext) -> JobResult {
        if cx.attempt() <= self.0 {
            return Err(JobError::retry_in(
                HOUR,
                format!("failure {} {}", cx.attempt(), self.1),
            ));
        }
        for step in [1, 2] {
            cx.progress(step, 2, &self.1);
            cx.state::<Arc<Notify>>()?.notified().await;
        }
        cx.output(&json!({ "text": self.1, "token": "hunter2", "n": 12345678901234567890_u64 }))
    }
}

/// Starts a job and its worker. Returns the id, and what ends a step.
pub(crate) async fn start(queue: &Queue, failures: u32) -> (JobId, Arc<Notify>) {
    let job = queue
        .enqueue(Render(failures, HOSTILE.into()))
        .max_attempts(3)
        .tracked(HOUR);
    let step = Arc::new(Notify::new());
    let worker = Worker::builder(queue)
        .only_registered()
        .register::<Render>()
        .lease(HOUR);
    tokio::spawn(worker.state(Arc::clone(&step)).build().unwrap().run());
    (job.await.unwrap().id(), step)
}
