//! Limits and rates of groups with many workers, 10 ms from their backend. On a paused clock.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use async_trait::async_trait;
use goqueue_core::{
    Handler, Job, JobContext, JobResult, Result, WorkerBuilder,
    driver::{Capabilities, Claim, ClaimRequest, Driver, LongPoll, ReserveRequest, Reserved},
    limit::Limit,
};
use goqueue_memory::MemoryDriver;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::{
    meter::Meter,
    rig::{Rig, Task, pass},
    wrap::{Around, Op, Wrapped},
};

const ROUND_TRIP: Duration = Duration::from_millis(10);
const SECOND: Duration = Duration::from_secs(1);

type Starts = Arc<Mutex<Vec<Instant>>>;

/// A job that takes this many milliseconds.
#[derive(Clone, Serialize, Deserialize)]
struct Call(u64);

impl Job for Call {
    const NAME: &'static str = "call";
}

impl Handler for Call {
    async fn handle(self, cx: JobContext) -> JobResult {
        cx.state::<Starts>()?.lock().push(Instant::now());
        sleep(Duration::from_millis(self.0)).await;
        Ok(())
    }
}

/// Fixes the random values and the wall clock, with which the rate of a fleet varies from run to run.
fn seed() {
    goqueue_core::system::simulate(1, UNIX_EPOCH + Duration::from_secs(1_893_456_000));
}

/// Starts workers at the same instant, each as a process of its own.
fn start(rig: &Rig, workers: usize) -> Starts {
    start_with(rig, workers, |worker| worker)
}

fn start_with(rig: &Rig, workers: usize, set: fn(WorkerBuilder) -> WorkerBuilder) -> Starts {
    for op in [Op::Push, Op::Claim, Op::Settle, Op::State, Op::StateWrite] {
        rig.faults.slow(op, ROUND_TRIP);
    }
    let starts = Starts::default();
    for _ in 0..workers {
        rig.process().start(|w| {
            set(w)
                .register::<Call>()
                .state(Arc::clone(&starts))
                .history(false)
        });
    }
    starts
}

async fn limited(limit: impl FnOnce(Limit) -> Limit) -> (Rig, Arc<Meter>) {
    seed();
    let (rig, meter) = Meter::rig();
    let limit = limit(Limit::new(["default"]));
    rig.queue.set_limit("api", limit).await.unwrap();
    (rig, meter)
}

/// Returns the starts per second over ten seconds, and checks that no second has more than `most`.
async fn rate_of(starts: &Starts, most: usize) -> usize {
    pass(2).await;
    let before = starts.lock().len();
    pass(10).await;
    let starts = starts.lock();
    let mut windows = starts.windows(most + 1);
    assert!(windows.all(|all| all[most] - all[0] >= SECOND));
    (starts.len() - before) / 10
}

#[tokio::test(start_paused = true)]
async fn the_rate_of_a_group_is_reached() {
    seed();
    let mut rates = Vec::new();
    for (workers, millis) in [(1, 0), (3, 50), (30, 0), (30, 300), (100, 0)] {
        let rig = Rig::new();
        // The durations differ, so that jobs do not end together.
        let jobs = (0..1_400).map(|n| Call(n * 37 % (millis + 1)));
        let jobs = rig.queue.enqueue_all(jobs).group("tenant");
        jobs.group_rate("100/s").await.unwrap();
        rates.push(rate_of(&start(&rig, workers), 100).await);
    }
    assert!(rates.iter().all(|rate| *rate >= 90), "{rates:?}");
}

#[tokio::test(start_paused = true)]
async fn a_hundred_workers_reach_a_rate() {
    let (rig, meter) = limited(|limit| limit.rate("150/s".parse().unwrap())).await;
    let jobs = rig.queue.enqueue_all(vec![Call(2_000); 2_000]);
    jobs.await.unwrap();
    let rate = rate_of(&start(&rig, 100), 150).await;
    let counts = meter.take();
    assert!(rate >= 135, "{rate} {counts:?}");
}

#[tokio::test(start_paused = true)]
async fn many_workers_with_long_jobs_reach_a_rate_with_few_writes() {
    for (count, workers) in [(20, 12), (100, 60)] {
        let (rig, meter) = limited(|limit| limit.rate(format!("{count}/s").parse().unwrap())).await;
        let jobs = rig.queue.enqueue_all(vec![Call(2_000); 20 * count]);
        jobs.await.unwrap();
        let starts = start_with(&rig, workers, |worker| worker.concurrency(4));
        // Until then, the workers divide the rate among them.
        pass(6).await;
        meter.take();
        let (rate, counts) = (rate_of(&starts, count).await, meter.take());
        assert!(
            rate * 10 >= count * 9
                && counts.conflicts * 5 <= counts.writes
                && counts.writes < 2 * count,
            "{workers}: {rate} {counts:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn workers_that_reuse_their_starts_follow_a_lower_rate_and_leave_nothing_behind() {
    let limit = |rate: &str| Limit::new(["default"]).rate(rate.parse().unwrap());
    let (rig, _) = limited(|_| limit("20/s")).await;
    let jobs = (0..400).map(|n| Call(1_000 + n * 397 % 2_000));
    rig.queue.enqueue_all(jobs).await.unwrap();
    let starts = start_with(&rig, 12, |worker| worker.concurrency(4));
    assert!(rate_of(&starts, 20).await >= 16);
    rig.queue.set_limit("api", limit("10/s")).await.unwrap();
    pass(2).await;
    let before = std::mem::take(&mut *starts.lock()).len();
    assert!(rate_of(&starts, 10).await >= 8);
    pass(20).await;
    assert_eq!(before + starts.lock().len(), 400);
    let info = rig.queue.limits().await.unwrap().remove(0);
    assert_eq!((info.permits, info.starts), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn idle_workers_do_not_compete_for_the_permit_of_a_job() {
    for (workers, millis) in [(30, 1_000), (100, 50), (100, 1_000)] {
        let (rig, meter) = limited(|limit| limit.concurrency(10)).await;
        let starts = start(&rig, workers);
        pass(15).await;
        meter.take();
        for _ in 0..50 {
            rig.queue.enqueue(Call(millis)).await.unwrap();
            sleep(Duration::from_millis(200) - ROUND_TRIP).await;
        }
        pass(2).await;
        let (counts, starts) = (meter.take(), starts.lock().len());
        assert!(
            starts == 50 && counts.conflicts <= 50,
            "{workers}: {starts} {counts:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_limited_queue_costs_no_write() {
    let (rig, meter) = limited(|limit| limit.concurrency(1).rate("9/s".parse().unwrap())).await;
    let starts = start(&rig, 3);
    rig.queue.enqueue(Call(10)).await.unwrap();
    pass(10).await;
    meter.take();
    pass(60).await;
    let counts = meter.take();
    assert!(counts.writes == 0 && counts.reads <= 3 * 61, "{counts:?}");
    assert_eq!(starts.lock().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_job_that_finds_the_limit_full_keeps_its_place_and_its_attempts() {
    let (rig, _) = limited(|limit| limit.concurrency(1)).await;
    start(&rig, 3);
    pass(5).await;
    for tag in ["first", "second", "third"] {
        let job = rig.queue.enqueue(Task(tag.into(), 20));
        job.max_attempts(1).await.unwrap();
        pass(2).await;
    }
    let name = goqueue_core::QueueName::new("default").unwrap();
    let ready = goqueue_core::driver::JobState::Ready;
    let page = goqueue_core::driver::PageRequest::first(9);
    let waiting = rig.queue.inspect().unwrap().peek(&name, ready, page);
    let waiting = waiting.await.unwrap().items;
    assert_eq!(
        Vec::from_iter(waiting.iter().map(|job| job.attempts)),
        [0, 0]
    );
    pass(20).await;
    assert_eq!(
        ["first", "second", "third"].map(|tag| rig.runs(tag)),
        [1, 1, 0]
    );
}

/// A backend that bills each request, and does not say when to ask again.
#[derive(Debug)]
struct Billed(Arc<dyn Driver>, Capabilities);

#[async_trait]
impl Around for Billed {
    fn inner(&self) -> &Arc<dyn Driver> {
        &self.0
    }

    fn capabilities(&self) -> &Capabilities {
        &self.1
    }

    async fn claim(&self, request: ClaimRequest) -> Result<Vec<Claim>> {
        let mut claims = self.0.claim(request).await?;
        claims.iter_mut().for_each(|claim| claim.next = None);
        Ok(claims)
    }

    fn long_poll(&self) -> Option<&dyn LongPoll> {
        Some(self)
    }
}

#[async_trait]
impl LongPoll for Billed {
    async fn wait_for_jobs(&self, request: ReserveRequest) -> Result<Vec<Reserved>> {
        self.0.reserve(request).await
    }

    fn room(&self, request: &ReserveRequest) -> usize {
        request.max
    }

    async fn end(&self) {}
}

fn billed(driver: Arc<dyn Driver>, release_without_attempt: bool) -> Rig {
    let can = Capabilities {
        release_without_attempt,
        ..*driver.capabilities()
    };
    Rig::on(Arc::new(Wrapped(Billed(driver, can))))
}

#[tokio::test(start_paused = true)]
async fn idle_workers_that_need_a_permit_for_each_poll_make_room_for_each_other() {
    let (metered, meter) = limited(|limit| limit.concurrency(100)).await;
    let rig = billed(Arc::clone(metered.queue.driver()), false);
    start(&rig, 100);
    pass(30).await;
    let counts = meter.take();
    assert!(counts.conflicts <= 4_500, "{counts:?}");
    assert!(rig.faults.calls(Op::Claim) > 0, "no worker has polled");
}

#[tokio::test(start_paused = true)]
async fn an_idle_limited_queue_costs_few_billed_requests() {
    let rig = billed(Arc::new(MemoryDriver::new()), true);
    let limit = Limit::new(["default"]).concurrency(1);
    rig.queue.set_limit("api", limit).await.unwrap();
    start(&rig, 1);
    pass(10).await;
    let before = rig.faults.calls(Op::Claim);
    pass(300).await;
    let claims = rig.faults.calls(Op::Claim) - before;
    assert!((1..=5 * 12).contains(&claims), "{claims}");
}

#[tokio::test(start_paused = true)]
async fn a_job_that_is_reserved_and_cannot_start_does_not_make_its_worker_spin() {
    let (rig, meter) = limited(|limit| limit.rate("12/h".parse().unwrap())).await;
    let jobs = rig.queue.enqueue_all(vec![Call(0); 10]).group("tenant");
    jobs.group_rate("100/s").await.unwrap();
    meter.take();
    let starts = start(&rig, 1);
    // The rate of the group takes a write before a job starts.
    rig.faults.slow(Op::StateWrite, SECOND / 4);
    pass(20).await;
    let counts = meter.take();
    assert!(counts.reads <= 120, "{counts:?}");
    assert_eq!(starts.lock().len(), 10);
}
