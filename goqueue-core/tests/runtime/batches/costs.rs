//! What batches, workflows and results cost on a backend that is 10 ms away: calls, round trips in
//! series, failed writes, bytes.

use std::sync::atomic::Ordering::Relaxed;

use futures_util::future::join_all;
use goqueue_core::{JobStatus, WorkerHandle};
use tokio::time::{Instant, sleep, sleep_until};

use super::*;
use crate::meter::{Meter, ROUND_TRIP};

type Times = Arc<Mutex<Vec<Instant>>>;

/// A job that works for some milliseconds, and notes when it starts and ends.
#[derive(Serialize, Deserialize)]
struct Work(u64);

impl Job for Work {
    const NAME: &'static str = "work";
}

impl Handler for Work {
    async fn handle(self, cx: JobContext) -> JobResult {
        cx.state::<Times>()?.lock().push(Instant::now());
        if self.0 > 0 {
            sleep(Duration::from_millis(self.0)).await;
        }
        cx.state::<Times>()?.lock().push(Instant::now());
        cx.output(&self.0)
    }
}

/// A job that adds this many members.
#[derive(Serialize, Deserialize)]
struct Add(u64);

impl Job for Add {
    const NAME: &'static str = "add";
}

impl Handler for Add {
    async fn handle(self, cx: JobContext) -> JobResult {
        cx.batch()?
            .enqueue_all((0..self.0).map(|_| Work(0)))
            .await?;
        Ok(())
    }
}

/// Returns the nth of jobs that take 50 to 150 ms.
fn uneven(n: u64) -> Work {
    Work(50 + n * 37 % 101)
}

struct Fleet {
    /// Is next to the backend, and not counted.
    near: Queue,
    meter: Arc<Meter>,
    times: Times,
}

impl Fleet {
    fn new() -> Self {
        Self {
            near: Queue::new(goqueue_memory::MemoryDriver::new()),
            meter: Arc::default(),
            times: Times::default(),
        }
    }

    fn far(&self) -> Queue {
        self.meter.connect(&self.near)
    }

    fn start(&self, queue: &str, slots: usize) -> WorkerHandle {
        let worker = Worker::builder(&self.far()).only_registered();
        let worker = worker.register::<Work>().register::<Add>();
        let worker = worker.state(Arc::clone(&self.times)).queue(queue, 1);
        let worker = worker.concurrency(slots).build().unwrap();
        let handle = worker.handle();
        tokio::spawn(worker.run());
        handle
    }

    async fn start_all(&self, workers: usize, slots: usize) {
        for _ in 0..workers {
            self.start("default", slots);
            sleep(Duration::from_millis(7)).await;
        }
        sleep(SECOND).await;
    }

    /// Returns the most round trips between the end of one job and the start of the next.
    fn longest_gap(&self, jobs: usize) -> u128 {
        let times = self.times.lock();
        assert_eq!(times.len(), 2 * jobs);
        let (pairs, _) = times[1..].as_chunks();
        let gaps = pairs.iter().map(|[end, start]| *start - *end);
        round_trips(gaps.max().unwrap())
    }
}

fn round_trips(time: Duration) -> u128 {
    time.as_millis().div_ceil(ROUND_TRIP.as_millis())
}

#[track_caller]
fn at_most<T: Copy + PartialOrd + std::fmt::Debug>(what: &str, measured: T, most: T) {
    println!("{what}: {measured:?}");
    assert!(measured <= most, "{what}: {measured:?}, not {most:?}");
}

#[tokio::test(start_paused = true)]
async fn many_workers_of_one_batch_rarely_meet() {
    for workers in [30, 100] {
        let fleet = Fleet::new();
        fleet.start_all(workers, 3).await;
        let batch = fleet.far().batch("b").enqueue_all((0..1_100).map(uneven));
        let status = batch.await.unwrap().wait(DAY).await;
        assert_eq!(counts(status), (BatchState::Succeeded, [1_100, 0, 0, 0]));
        let failed = fleet.meter.take().conflicts as f64 / 1_100.0;
        at_most("failed writes per member", failed, 0.1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_wide_workflow_moves_few_bytes() {
    let fleet = Fleet::new();
    fleet.start_all(30, 10).await;
    let mut flow = fleet.far().workflow("w");
    (0..10_000).for_each(|n| _ = flow.add(n.to_string(), uneven(n)));
    let id = flow.enqueue().await.unwrap().id();
    let status = fleet.near.workflow_by_id(id).wait(DAY).await;
    assert_eq!(counts(status), (BatchState::Succeeded, [10_000, 0, 0, 0]));
    at_most("bytes per job", fleet.meter.take().bytes / 10_000, 5_000);
}

#[tokio::test(start_paused = true)]
async fn members_that_may_have_copies_share_their_calls() {
    for is_added in [true, false] {
        let fleet = Fleet::new();
        fleet.start_all(1, 32).await;
        fleet.meter.take();
        let batch = fleet.near.batch("b");
        let id = if is_added {
            batch.enqueue_all([Add(1_000)]).await.unwrap().id()
        } else {
            let start = batch.into_job((0..1_000).map(|_| Work(0))).unwrap();
            let id = start.id();
            fleet.near.enqueue(start).await.unwrap();
            id
        };
        let status = fleet.near.batch_by_id(id).wait(DAY).await.unwrap();
        assert_eq!(status.succeeded, 1_000 + u64::from(is_added));
        at_most("calls", fleet.meter.take().calls, 250);
    }
}

#[tokio::test(start_paused = true)]
async fn creating_takes_four_round_trips() {
    let (fleet, began) = (Fleet::new(), Instant::now());
    let batch = fleet.far().batch("b").on_end(Work(0));
    batch.enqueue_all([Work(0), Work(0)]).await.unwrap();
    at_most("a batch", round_trips(began.elapsed()), 4);

    let (mut flow, began) = (fleet.far().workflow("w").on_end(Work(0)), Instant::now());
    let first = flow.add("a", Work(0)).id();
    flow.add("b", Work(0)).after(first);
    flow.enqueue().await.unwrap();
    at_most("a workflow", round_trips(began.elapsed()), 4);
}

#[tokio::test(start_paused = true)]
async fn workflows_in_a_backlog_share_their_calls() {
    for workflows in [100, 1_000] {
        let (fleet, mut flows) = (Fleet::new(), Vec::new());
        let queue = fleet.far();
        for _ in 0..workflows {
            let mut flow = queue.workflow("w");
            let first = flow.add("a", Work(0)).id();
            let second = flow.add("b", Work(0)).after(first).id();
            flow.add("c", Work(0)).after(second);
            flows.push(
                fleet
                    .near
                    .workflow_by_id(flow.enqueue().await.unwrap().id()),
            );
        }
        let worker = fleet.start("default", 100);
        moment(async || worker.stats().succeeded == 3 * workflows).await;
        at_most(
            "calls",
            fleet.meter.take().calls as f64 / workflows as f64,
            6.0,
        );
        for flow in flows {
            assert_eq!(
                counts(flow.status().await),
                (BatchState::Succeeded, [3, 0, 0, 0])
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_link_takes_five_round_trips() {
    for (millis, queues) in [(0, ["a", "a"]), (2_000, ["a", "a"]), (2_000, ["a", "b"])] {
        let fleet = Fleet::new();
        let _workers = ["a", "b"].map(|queue| fleet.start(queue, 4));
        sleep(SECOND).await;
        let (mut flow, mut last) = (fleet.near.workflow("w"), None);
        for n in 0..6 {
            let job = flow.add(n.to_string(), Work(millis)).queue(queues[n % 2]);
            last = Some(last.into_iter().fold(job, |job, last| job.after(last)).id());
        }
        flow.enqueue().await.unwrap().wait(DAY).await.unwrap();
        at_most("a link", fleet.longest_gap(6), 5);
    }
}

#[tokio::test(start_paused = true)]
async fn a_callback_takes_six_round_trips() {
    for (millis, queue) in [(0, "default"), (2_000, "default"), (2_000, "other")] {
        let fleet = Fleet::new();
        let _workers = ["default", "other"].map(|queue| fleet.start(queue, 4));
        sleep(SECOND).await;
        let callback = fleet.near.enqueue(Work(0)).queue(queue);
        let batch = fleet.near.batch("b").on_success(callback);
        batch.enqueue_all([Work(millis)]).await.unwrap();
        sleep(5 * SECOND).await;
        at_most("a callback", fleet.longest_gap(2), 6);
    }
}

#[tokio::test(start_paused = true)]
async fn one_read_a_second_follows_all_workflows_of_a_worker() {
    let fleet = Fleet::new();
    fleet.start_all(1, 32).await;
    for _ in 0..32 {
        let mut flow = fleet.near.workflow("w");
        flow.add("long", Work(600_000));
        flow.enqueue().await.unwrap();
    }
    sleep(5 * SECOND).await;
    assert_eq!(fleet.times.lock().len(), 32);
    fleet.meter.take();
    sleep(MINUTE).await;
    at_most("reads a minute", fleet.meter.take().reads, 60);
}

#[tokio::test(start_paused = true)]
async fn concurrent_replacements_take_a_few_calls_each() {
    // Calls count as concurrent by the wall clock, so that has to be paused too.
    #[cfg(feature = "simulation")]
    goqueue_core::system::simulate(1, std::time::SystemTime::now());
    let fleet = Fleet::new();
    let replace = async |n| {
        let job = fleet.far().enqueue(Work(n)).unique_key("k").replace();
        job.delay(MINUTE).tracked(DAY).await.unwrap().id()
    };
    let mut waiting = 0;
    let ids = join_all((0..200).map(replace)).await;
    // Two pushes, the intention and its deletion, the read, the write and the announcement of the
    // outcome, and the read of the steps.
    at_most("calls", fleet.meter.take().calls, 8 * 200 + 1);
    for id in ids {
        match fleet.near.job("default", id).status().await.unwrap() {
            JobStatus::Waiting => waiting += 1,
            status => assert_eq!(status, JobStatus::Cancelled),
        }
    }
    assert_eq!(waiting, 1);
}

/// Returns when `has_ended` is true for the first time.
async fn moment(has_ended: impl AsyncFn() -> bool) -> Instant {
    while !has_ended().await {
        sleep_until(Instant::now() + Duration::from_millis(1)).await;
    }
    Instant::now()
}

#[tokio::test(start_paused = true)]
async fn a_caller_learns_of_an_end_at_once() {
    let (fleet, caller) = (Fleet::new(), Arc::<Meter>::default());
    fleet.start_all(1, 4).await;
    let queue = caller.connect(&fleet.near);

    // The reads are those of a caller that only polls.
    for (millis, reads) in [(300, 5), (400, 6)] {
        let job = fleet.near.enqueue(Work(millis)).tracked(DAY).await;
        let job = queue.job("default", job.unwrap().id());
        assert_eq!(job.result::<u64>(DAY).await.unwrap(), millis);
        let late = fleet.times.lock().last().unwrap().elapsed();
        at_most("result", late, 3 * ROUND_TRIP);
        at_most("reads", caller.take().reads, reads);
    }

    let batch = fleet
        .near
        .batch("b")
        .enqueue_all([Work(300)])
        .await
        .unwrap();
    let wait = async {
        queue.batch_by_id(batch.id()).wait(DAY).await.unwrap();
        Instant::now()
    };
    let ended = moment(async || batch.status().await.unwrap().has_ended());
    let (returned, ended) = tokio::join!(wait, ended);
    at_most("wait", returned - ended, 3 * ROUND_TRIP);
    at_most("reads", caller.take().reads, 7);
}

#[tokio::test(start_paused = true)]
async fn a_lost_announcement_costs_one_poll() {
    let fleet = Fleet::new();
    fleet.start_all(1, 4).await;
    fleet.meter.is_silent.store(true, Relaxed);
    let job = fleet.near.enqueue(Work(5_000)).tracked(DAY).await;
    let job = fleet.far().job("default", job.unwrap().id());
    job.result::<u64>(DAY).await.unwrap();
    let late = fleet.times.lock()[1].elapsed();
    assert!(late > 3 * ROUND_TRIP, "{late:?}");
    at_most("result", late, SECOND / 2 + 3 * ROUND_TRIP);
}

#[tokio::test(start_paused = true)]
async fn jobs_with_keys_do_not_wait_for_others_to_share_a_write() {
    let fleet = Fleet::new();
    fleet.start_all(1, 4).await;
    let mut flow = fleet.near.workflow("w");
    for n in 0..300 {
        let job = flow.add(n.to_string(), Work(0));
        _ = if n < 5 {
            job.ordering_key("k")
        } else {
            job.queue("other")
        };
    }
    flow.enqueue().await.unwrap();
    sleep(SECOND).await;
    // Read and write the head, delete the payload, settle, claim, and choose the copy.
    at_most("a turn", fleet.longest_gap(5), 6);
}
