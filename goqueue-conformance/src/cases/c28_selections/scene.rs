//! The surroundings of the cases: a busy worker, parents and children, and jobs that nearly match.

use std::time::Duration;

use goqueue_core::{
    Error, Job, JobContext, JobId, JobResult, Queue, WorkerBuilder,
    driver::InspectCapability,
    select::{Change, Changed, JobSelection, State},
};
use serde::{Deserialize, Serialize};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    check::promise,
    harness::Harness,
    tools::{Act, Bench, FAR, Probe, QUEUE, Records, TestWorker},
};

/// The tag of the selected jobs.
pub(super) const OWN: &str = "order:7";
/// The tag of the jobs that nearly match.
pub(super) const NEAR: &str = "order:71";
/// A queue that no worker serves at first, and that is listed before the others.
pub(super) const IDLE: &str = "aside";
/// A lease so long that it is never extended during a case.
const LEASE: Duration = Duration::from_secs(30 * 60);

/// A job that waits.
#[derive(Serialize, Deserialize)]
pub(super) enum Waits {
    /// For a child in this queue, which has this ordering key.
    ForChild(Probe, String, Option<String>),
    /// For a child with an ordering key, which has this child in the queue without a worker.
    ForGrandchild(Probe),
    /// For the signal with this key.
    ForSignal(String),
    /// Likewise, after a first run that fails.
    AfterFailure(String),
}

impl Job for Waits {
    const NAME: &'static str = "conformance.waits";
    const QUEUE: &'static str = QUEUE;
}

async fn wait(job: Waits, cx: JobContext) -> JobResult {
    let key = match job {
        Waits::ForChild(probe, queue, key) => {
            let child = cx.queue_handle().enqueue(probe).queue(queue);
            cx.call::<()>(
                "child",
                key.into_iter()
                    .fold(child, |child, key| child.ordering_key(key)),
            )
            .await?;
            "parent".into()
        }
        Waits::ForGrandchild(probe) => {
            let child = Waits::ForChild(probe, IDLE.into(), None);
            let child = cx.queue_handle().enqueue(child).ordering_key("nested");
            cx.call::<()>("child", child).await?;
            "parent".into()
        }
        Waits::AfterFailure(_) if cx.attempt() == 1 => {
            return Err(goqueue_core::JobError::retry_in(Duration::ZERO, "once"));
        }
        Waits::ForSignal(key) | Waits::AfterFailure(key) => {
            cx.wait_for::<()>(key.as_str(), FAR).await?;
            key
        }
    };

    cx.state::<Records>()?.note(&key, &cx);
    Ok(())
}

pub(super) fn snoozing(tag: &str) -> Probe {
    Probe::new(tag, [Act::snooze(FAR), Act::Succeed])
}

pub(super) fn retrying(tag: &str) -> Probe {
    let millis = u64::try_from(FAR.as_millis()).expect("short");
    let error = "the bank is closed".into();
    Probe::new(tag, [Act::FailFor { millis, error }, Act::Succeed])
}

pub(super) fn dying(tag: &str) -> Probe {
    Probe::new(tag, [Act::Permanent("no such card".into()), Act::Succeed])
}

#[track_caller]
pub(super) fn ok<T>(result: goqueue_core::Result<T>) -> T {
    result.unwrap_or_else(|error| panic!("a call failed: {error}"))
}

pub(super) struct Scene<'h> {
    pub(super) b: Bench<'h>,
    pub(super) queue: Queue,
    worker: TestWorker,
    _traffic: AbortOnDropHandle<()>,
}

impl<'h> Scene<'h> {
    /// Starts a worker with free slots, and a producer that keeps it claiming. Checks the refusals
    /// if the backend cannot list jobs.
    pub(super) async fn new(h: &'h dyn Harness) -> Option<Self> {
        let b = Bench::new(h).await;
        let queue = b.queue();

        if b.can().inspect != InspectCapability::Full {
            let jobs = queue.jobs().queue(QUEUE).tag(OWN);
            let mut results = vec![jobs.count().await.map(drop)];
            for change in [
                jobs.cancel(),
                jobs.run_now(),
                jobs.move_to_queue(IDLE),
                jobs.move_to_priority(goqueue_core::Priority::High),
            ] {
                results.push(change.await.map(drop));
            }

            let is_refusal = |result: &_| matches!(result, Err(Error::Unsupported { driver, .. }) if *driver == b.can().driver);
            promise!(results.iter().all(is_refusal), "a selection of live jobs returns `Unsupported`"; "{results:?}");
            return None;
        }

        // Running jobs are listed by the end of their lease, so an extension would move a job to a
        // later page.
        let worker = b.worker(|w| with_waits(w).queue(QUEUE, 1).concurrency(8).lease(LEASE));
        let producer = queue.clone();
        let traffic = tokio::spawn(async move {
            loop {
                ok(producer.enqueue(Probe::succeeding("traffic")).await);
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        });

        Some(Self {
            b,
            queue,
            worker,
            _traffic: AbortOnDropHandle::new(traffic),
        })
    }

    pub(super) fn own(&self) -> JobSelection {
        self.queue.jobs().tag(OWN)
    }

    /// Enqueues a job with a tag, and waits until it has this state.
    pub(super) async fn job_in(
        &self,
        state: State,
        job: goqueue_core::queue::Enqueue,
        tag: &str,
    ) -> JobId {
        let id = ok(job.tag(tag).await).id();
        self.until_in(state, id).await;
        id
    }

    pub(super) async fn until_in(&self, state: State, id: JobId) {
        let what = format!("job {id} is {state}");
        self.b
            .until(&what, async || self.state_of(id).await == Some(state))
            .await;
    }

    pub(super) async fn state_of(&self, id: JobId) -> Option<State> {
        let job = self.queue.jobs().ids([id]).list().next().await;
        job.map(|job| ok(job).state())
    }

    /// Adds a job that nearly matches in each state.
    pub(super) async fn add_near_matches(&self) -> Vec<(JobId, State)> {
        let enqueue = |probe| self.queue.enqueue(probe);
        let mut all = Vec::new();
        for (state, job) in [
            (State::Ready, enqueue(Probe::succeeding("near")).queue(IDLE)),
            (State::Scheduled, enqueue(snoozing("near-snoozed"))),
            (State::Retrying, enqueue(retrying("near-retrying"))),
            (State::Running, enqueue(Probe::gated("near-running"))),
            (State::Dead, enqueue(dying("near-dead"))),
        ] {
            all.push((self.job_in(state, job, NEAR).await, state));
        }

        all
    }

    pub(super) async fn are_unchanged(&self, jobs: &[(JobId, State)]) {
        for (id, state) in jobs {
            let now = self.state_of(*id).await;
            promise!(now == Some(*state), "a job that nearly matches is still {state}"; "it is {now:?}");
        }
    }

    /// Checks that no job with this tag has run, although the worker has run a job that was
    /// enqueued afterwards.
    pub(super) async fn has_not_run(&self, tag: &str) {
        let last = format!("after {tag} {}", JobId::new());
        self.b.enqueue(Probe::succeeding(&*last)).await;
        self.b.records.started(&last, 1, self.b.patience()).await;

        let runs = self.b.records.of(tag).len();
        promise!(runs == 0, "no job `{tag}` runs because of the change"; "{runs} have run");
    }

    /// Starts a worker for the queue that had none.
    pub(super) fn serve_idle(&self) -> TestWorker {
        self.b
            .worker(|w| with_waits(w).queue(IDLE, 1).concurrency(8))
    }

    pub(super) async fn end(self) {
        self.b.records.open_gate();
        self.worker.stop(self.b.patience()).await;
    }
}

fn with_waits(worker: WorkerBuilder) -> WorkerBuilder {
    worker.handle(wait)
}

/// Applies a change in parts, as a series of requests would. A part changes its jobs once it has
/// chosen `most` of them, and the next part continues from its position.
pub(super) async fn in_parts(change: impl Fn() -> Change, most: usize) -> Changed {
    let mut all = Changed::default();
    let mut position = change().position();
    while let Some(at) = position {
        let mut part = ok(change().after(&at));
        part.details.most = most;
        while ok(part.step().await) && part.is_choosing() {}

        all.done += part.changed().done;
        all.stopping += part.changed().stopping;
        position = part.position();
    }

    all
}
