//! The versions of a job type, and the builds of a service that have one of them.

use std::sync::{Arc, Mutex};

use goqueue::{WorkerBuilder, prelude::*, queue::Enqueue};
use serde::{Deserialize, Serialize};

use super::HOUR;

/// Declares job types whose `Default` is the job that their build enqueues.
macro_rules! versions {
    ($($version:item)*) => {
        $(#[derive(Default, Serialize, Deserialize, Job)] $version)*
    };
}

/// A value that only a payload can have, since its field has no default for serde.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Seven(u32);

impl Default for Seven {
    fn default() -> Self {
        Self(7)
    }
}

versions! {
    #[job(name = "receipt", queue = "mail", register = false)]
    pub(super) struct Plain { order: Seven }

    #[job(name = "receipt", queue = "mail", register = false)]
    pub(super) struct NoFields;

    #[job(name = "receipt", queue = "mail", register = false)]
    pub(super) struct FirstField { #[serde(default)] copies: u32 }

    #[job(name = "receipt", queue = "mail", register = false)]
    pub(super) struct AddedField { order: Seven, #[serde(default)] copies: u32 }

    #[job(name = "receipt", queue = "mail", register = false)]
    pub(super) struct TwoFields { order: Seven, shop: Seven }

    #[job(name = "receipt", queue = "mail", register = false)]
    pub(super) struct RenamedField { #[serde(alias = "order")] purchase: Seven }

    #[job(name = "receipt", queue = "mail", register = false)]
    pub(super) enum OneVariant { #[default] Mail }

    #[job(name = "receipt", queue = "mail", register = false)]
    pub(super) enum TwoVariants { Mail, #[default] Letter }

    #[job(name = "receipt.send", aliases = ["receipt"], queue = "mail", register = false)]
    pub(super) struct Renamed { order: Seven }

    #[job(name = "receipt", queue = "post", register = false)]
    pub(super) struct OtherQueue { order: Seven }

    #[job(name = "receipt", queue = "mail", timeout = "10m", register = false)]
    pub(super) struct ShortTimeout { order: Seven }

    #[job(name = "receipt", queue = "mail", timeout = "20m", register = false)]
    pub(super) struct LongTimeout { order: Seven }

    #[job(name = "receipt", queue = "mail", max_attempts = 9, register = false)]
    pub(super) struct ManyAttempts { order: Seven }

    #[job(name = "receipt", queue = "mail", max_attempts = 5, register = false)]
    pub(super) struct FewAttempts { order: Seven }

    #[job(name = "receipt", queue = "mail", ordering_key = "1", register = false)]
    pub(super) struct OneKey { order: Seven }

    #[job(name = "receipt", queue = "mail", ordering_key = "2", register = false)]
    pub(super) struct OtherKey { order: Seven }

    #[job(name = "receipt", queue = "mail", group = "1", group_concurrency = 4, register = false)]
    pub(super) struct WideLimit { order: Seven }

    #[job(name = "receipt", queue = "mail", group = "1", group_concurrency = 1, register = false)]
    pub(super) struct NarrowLimit { order: Seven }

    #[job(name = "receipt", queue = "mail", cron = "0 3 1 1 *", register = false)]
    pub(super) struct EarlySchedule { order: Seven }

    #[job(name = "receipt", queue = "mail", cron = "0 4 1 1 *", register = false)]
    pub(super) struct LateSchedule { order: Seven }

    #[job(name = "invoice", queue = "mail", register = false)]
    pub(super) struct OtherType { order: Seven }

    #[job(name = "gate", queue = "gate", register = false)]
    pub(super) struct Gate;
}

/// What a handler does with a job before it counts as run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Act {
    Succeed,
    Fail,
    Die,
    /// Waits for the signal `go`.
    Wait,
}

/// The header `label` of each job that has succeeded, and what its handler saw.
pub(super) type Runs = Arc<Mutex<Vec<(String, String)>>>;

#[derive(Clone, Copy)]
pub(super) struct Build {
    pub(super) queue: &'static str,
    pub(super) job: fn(&Queue) -> Enqueue,
    register: fn(WorkerBuilder) -> WorkerBuilder,
}

impl Build {
    pub(super) fn of<J: Job + Default>() -> Self {
        let register = |worker: WorkerBuilder| {
            worker.handle(|job: J, cx| run(serde_json::to_string(&job).unwrap(), cx))
        };
        Self {
            queue: J::QUEUE,
            job: |queue| queue.enqueue(J::default()),
            register,
        }
    }

    pub(super) fn worker(self, queue: &Queue, runs: &Runs, act: Act) -> WorkerBuilder {
        let worker = Worker::builder(queue).only_registered();
        (self.register)(worker.state(Arc::clone(runs)).state(act))
    }
}

async fn run(mut seen: String, cx: JobContext) -> JobResult {
    match cx.state::<Act>()? {
        Act::Succeed => {}
        Act::Fail => return Err(JobError::retry_in(HOUR, "not now")),
        Act::Die => return Err(JobError::permanent("never")),
        Act::Wait => assert_eq!(cx.wait_for("go", HOUR).await?, Some(true)),
    }

    if let Some(timeout) = cx.timeout() {
        seen += &format!(" within {}m", timeout.as_secs() / 60);
    }
    if cx.max_attempts() != 25 {
        seen += &format!(" in {} attempts", cx.max_attempts());
    }

    // The jobs of `cron` have none.
    if let Some(label) = cx.headers().get("label") {
        let mut runs = cx.state::<Runs>()?.lock().unwrap();
        runs.push((label.clone(), seen));
    }
    Ok(())
}
