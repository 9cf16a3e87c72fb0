//! Jobs that are enqueued by name get the options of the call, else of their type, else of the
//! worker.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::time::Duration;

use goqueue_core::{Handler, Job, JobContext, JobOptions, JobResult, QueueName, RetryPolicy};
use serde::{Deserialize, Serialize};

use crate::rig::{Rig, pass};

#[derive(Serialize, Deserialize)]
struct Endless(Option<u32>);

impl Job for Endless {
    const NAME: &'static str = "endless";
    const ALIASES: &'static [&'static str] = &["former"];

    fn options(&self) -> JobOptions {
        let mut options = JobOptions::default();
        options.max_attempts = self.0;
        options.timeout = Some(Duration::from_millis(100));
        options.retry = Some(RetryPolicy::constant(Duration::from_secs(1)));
        options
    }
}

impl Handler for Endless {
    async fn handle(self, _: JobContext) -> JobResult {
        std::future::pending().await
    }
}

#[tokio::test(start_paused = true)]
async fn the_call_comes_before_the_type_and_the_type_before_the_worker() {
    let rig = Rig::new();
    let hourly = RetryPolicy::constant(Duration::from_secs(3600));
    rig.start(|w| w.register::<Endless>().retry(hourly.max_attempts(4)));
    let raw = |name, json: &str| rig.queue.enqueue_raw(name, json);
    let own = raw("endless", "1")
        .max_attempts(3)
        .timeout(Duration::from_secs(1));
    for (job, attempts, timeout) in [
        (raw("endless", "1"), 1, "100ms"),
        (raw("former", "2"), 2, "100ms"),
        (own, 3, "1s"),
        (raw("endless", "null"), 4, "100ms"),
    ] {
        let (id, name) = (job.await.unwrap().id(), QueueName::new("default").unwrap());
        pass(10).await;
        let dead = rig.queue.inspect().unwrap().dead_letter(&name, id).await;
        let dead = dead.unwrap().unwrap();
        assert_eq!(dead.attempts, attempts);
        assert_eq!(dead.error, format!("timed out after {timeout}"));
    }
}
