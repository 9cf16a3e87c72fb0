//! Workers with `worker.idle_poll` make almost no calls, and keep their promises. On a paused
//! clock.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use goqueue_core::{
    BatchState, Config, JobError, JobResult, JobStatus, Queue, Result, async_trait,
    driver::{Driver, LeaseOutcome, Settlement},
    limit::Limit,
    middleware::{JobRequest, Next, from_fn},
};
use tokio::time::sleep;

use crate::{
    rig::{Rig, Task, every, pass},
    wrap::{Around, Op, Wrapped},
};

const MOMENT: Duration = Duration::from_millis(100);

fn rig(more: &str) -> Rig {
    let mut rig = Rig::new();
    let config = Config::from_toml(&format!("worker.idle_poll = '1m'\n{more}"));
    rig.queue = rig.queue.with_config(config.unwrap());
    rig
}

async fn dormant() -> Rig {
    let rig = rig("");
    rig.start(|w| w);
    pass(70).await;
    rig
}

async fn add(rig: &Rig, tag: &str, jobs: usize, seconds: u64) {
    let jobs = (0..jobs).map(|_| Task(tag.into(), seconds));
    rig.queue.enqueue_all(jobs).await.unwrap();
    sleep(MOMENT).await;
}

#[tokio::test(start_paused = true)]
async fn a_dormant_worker_makes_few_calls_and_stays_listed() {
    let rig = rig("limits.api = { queues = 'default', concurrency = 2 }");
    let rig = rig.at_full_hour().await;
    rig.start(|w| every(1_000_000_000, "rare", w));
    add(&rig, "job", 1, 0).await;
    pass(60).await;
    let ops = [Op::State, Op::StateWrite, Op::Maintain];
    let calls = || ops.map(|op| rig.faults.calls(op)).iter().sum::<usize>();
    let before = calls();
    pass(3_600).await;
    // Claims and the driver's pings take one a minute each.
    assert!(calls() - before <= 2 * 60, "{}", calls() - before);
    pass(1_000).await;
    assert_eq!(rig.queue.fleet().await.unwrap().workers.len(), 1);
    let other = rig.queue.with_config(Config::default());
    assert_eq!(other.limits().await.unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_pause_and_a_resume_apply() {
    let rig = dormant().await;
    rig.queue.pause("default").await.unwrap();
    pass(2).await;
    add(&rig, "job", 3, 0).await;
    pass(200).await;
    assert_eq!(rig.runs("job"), 0);
    rig.queue.resume("default").await.unwrap();
    pass(2).await;
    assert_eq!(rig.runs("job"), 3);
}

#[tokio::test(start_paused = true)]
async fn a_new_limit_applies_to_the_first_jobs() {
    let rig = dormant().await;
    let limit = Limit::new(["default"]).concurrency(2);
    rig.queue.set_limit("api", limit).await.unwrap();
    pass(2).await;
    add(&rig, "job", 9, 999).await;
    assert_eq!(rig.runs("job"), 2);
}

#[tokio::test(start_paused = true)]
async fn a_job_starts_at_once_and_can_be_cancelled() {
    let rig = dormant().await;
    let job = rig.queue.enqueue(Task("job".into(), 999));
    let id = job.tracked(Duration::from_secs(999)).await.unwrap().id();
    sleep(MOMENT).await;
    assert_eq!(rig.runs("job"), 1);
    pass(100).await;
    let job = rig.queue.job("default", id);
    job.cancel().await.unwrap();
    pass(2).await;
    assert_eq!(job.status().await.unwrap(), JobStatus::Cancelled);
}

#[tokio::test(start_paused = true)]
async fn due_times_are_kept() {
    let rig = rig("").at_full_hour().await;
    rig.start(|w| every(600, "regular", w));
    let delayed = rig.queue.enqueue(Task("delayed".into(), 0));
    delayed.delay(Duration::from_secs(100)).await.unwrap();
    pass(101).await;
    assert_eq!(rig.runs("delayed"), 1);
    pass(499).await;
    assert_eq!(rig.runs("regular"), 1);

    pass(75).await;
    rig.queue.run_schedule("regular").await.unwrap();
    pass(6).await;
    assert_eq!(rig.runs("regular"), 2);

    pass(75).await;
    let unserved = rig.queue.enqueue(Task("member".into(), 0)).queue("other");
    let batch = rig.queue.batch("b").deadline(Duration::from_secs(3));
    let batch = batch.enqueue_all([unserved]).await.unwrap();
    pass(9).await;
    assert_eq!(batch.status().await.unwrap().state, BatchState::Expired);
}

#[test]
fn an_interval_out_of_range_is_refused() {
    for time in ["0s", "2h"] {
        let error = Config::from_toml(&format!("worker.idle_poll = '{time}'")).unwrap_err();
        let error = error.to_string();
        assert!(
            error.contains("`worker.idle_poll`: expected 1s to 1h"),
            "{error}"
        );
    }
}

/// A backend on which another process cancels the second job just before it goes back.
#[derive(Debug)]
struct CancelsSecond(Queue, AtomicUsize);

#[async_trait]
impl Around for CancelsSecond {
    fn inner(&self) -> &Arc<dyn Driver> {
        self.0.driver()
    }

    async fn settle(&self, settlements: Vec<Settlement>) -> Result<Vec<LeaseOutcome>> {
        for Settlement { lease, .. } in &settlements {
            if self.1.fetch_add(1, Relaxed) == 1 {
                self.0.job("default", lease.id).cancel().await?;
            }
        }
        self.inner().settle(settlements).await
    }
}

/// A slow read outlasts the time for which a worker stays awake. So the worker may be dormant when
/// it comes to check the second job.
#[tokio::test(start_paused = true)]
async fn a_worker_wakes_up_to_check_a_job_that_it_has_put_back() {
    for gap in 1..=8 {
        let other = rig("").queue;
        let backend = CancelsSecond(other.clone(), AtomicUsize::new(0));
        let mut rig = Rig::on(Arc::new(Wrapped(backend)));
        let config = Config::from_toml("worker.idle_poll = '1h'").unwrap();
        rig.queue = rig.queue.with_config(config);
        rig.faults.slow(Op::State, Duration::from_secs(4));
        rig.faults.slow(Op::Settle, MOMENT);

        let snooze = from_fn(|request: JobRequest, next: Next| async move {
            next.run(request).await?;
            JobResult::Err(JobError::snooze(Duration::from_secs(9_999)))
        });
        let jobs = [20, 20 + gap].map(|seconds| Task("job".into(), seconds));
        rig.queue.enqueue_all(jobs).await.unwrap();
        rig.start(|w| w.layer(snooze));

        // A minute from now, tidying the list of cancellations may have removed the job too.
        pass(52).await;
        assert_eq!(other.jobs().count().await.unwrap(), 1, "{gap}");
    }
}
