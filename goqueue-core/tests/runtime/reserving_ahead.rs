//! A worker with the default settings, on a backend whose calls take time.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{sync::Arc, time::Duration};

use goqueue_core::{
    Job, JobContext, JobResult, Priority, Worker, WorkerBuilder, WorkerHandle, limit::Limit,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::{
    rig::{Rig, pass},
    wrap::Op,
};

const CALL: Duration = Duration::from_millis(2);
const URGENT: usize = usize::MAX;

/// Has a number, takes some milliseconds, and may have a text to make it large.
#[derive(Serialize, Deserialize)]
struct Timed(usize, u64, String);

impl Job for Timed {
    const NAME: &'static str = "timed";
}

struct Scene {
    rig: Rig,
    /// The number of each job that has started, and when.
    starts: Arc<Mutex<Vec<(usize, Instant)>>>,
}

impl Scene {
    async fn with(millis: impl IntoIterator<Item = u64>) -> Self {
        let rig = Rig::new();
        let jobs = millis.into_iter().enumerate();
        let jobs = jobs.map(|(n, millis)| Timed(n, millis, String::new()));
        rig.queue.enqueue_all(jobs).max_attempts(1).await.unwrap();
        let starts = Arc::default();
        Self { rig, starts }.with_calls_of(CALL)
    }

    fn with_calls_of(self, time: Duration) -> Self {
        for op in [Op::Claim, Op::Settle] {
            self.rig.faults.slow(op, time);
        }
        self
    }

    fn start(&self, set: impl FnOnce(WorkerBuilder) -> WorkerBuilder) -> WorkerHandle {
        self.start_on(&self.rig, set)
    }

    fn start_on(
        &self,
        rig: &Rig,
        set: impl FnOnce(WorkerBuilder) -> WorkerBuilder,
    ) -> WorkerHandle {
        let starts = Arc::clone(&self.starts);
        let handler = move |job: Timed, _: JobContext| {
            starts.lock().push((job.0, Instant::now()));
            async move {
                if job.1 > 0 {
                    sleep(Duration::from_millis(job.1)).await;
                }
                JobResult::Ok(())
            }
        };
        rig.start(|worker| set(worker.handle(handler)))
    }

    fn started(&self) -> Vec<usize> {
        Vec::from_iter(self.starts.lock().iter().map(|(number, _)| *number))
    }

    /// Returns for how many percent of the next second the slots are busy, if a job takes `millis`
    /// on average.
    async fn busy_percent(&self, slots: usize, millis: u64) -> usize {
        let before = self.started().len();
        pass(1).await;
        (self.started().len() - before) * millis as usize / slots / 10
    }

    /// Returns how many of 21 runs had the numbers 0, 1 and 2.
    fn shares_of_21(&self) -> [f64; 3] {
        let started = self.started();
        let runs = |of| started.iter().filter(|n| **n == of).count() as f64;
        [0, 1, 2].map(|of| (runs(of) * 21.0 / started.len() as f64).round())
    }

    /// Returns the most jobs that a worker has reserved and not started, within some milliseconds.
    async fn most_ahead(&self, worker: &WorkerHandle, millis: usize) -> u64 {
        let mut most = 0;
        for _ in 0..millis {
            sleep(Duration::from_millis(1)).await;
            let stats = worker.stats();
            let reserved = stats.in_flight + stats.succeeded + stats.released;
            most = most.max(reserved - self.starts.lock().len() as u64);
        }
        most
    }
}

#[tokio::test(start_paused = true)]
async fn slots_stay_busy_unless_that_is_turned_off() {
    for (slots, millis) in [(100, 10), (20, 50), (2, 4)] {
        let mut shares = Vec::new();
        for is_on in [true, false] {
            let scene = Scene::with(vec![millis; slots * 3_100 / millis as usize]).await;
            let worker = scene.start(|worker| worker.concurrency(slots).reserve_ahead(is_on));
            pass(2).await;
            shares.push(scene.busy_percent(slots, millis).await);
            assert_eq!(worker.stats().released, 0);
            worker.shutdown();
        }
        assert!(shares[0] >= 99 && shares[1] < 99, "{slots}: {shares:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn slots_stay_busy_when_a_call_takes_longer_than_a_job() {
    for (slots, millis, call) in [(100, 10, 30), (32, 10, 25), (10, 2, 20), (4, 20, 60)] {
        let scene = Scene::with(vec![millis; slots * 4_000 / millis as usize]).await;
        let scene = scene.with_calls_of(Duration::from_millis(call));
        let worker = scene.start(|worker| worker.concurrency(slots));
        pass(2).await;
        let share = scene.busy_percent(slots, millis).await;
        assert!(share >= 99, "{slots} slots: {share} % busy");
        assert_eq!(worker.stats().released, 0);
        worker.shutdown();
    }
}

#[tokio::test(start_paused = true)]
async fn slots_stay_busy_when_ordering_keys_keep_a_claim_from_being_full() {
    let scene = Scene::with([]).await;
    let scene = scene.with_calls_of(Duration::from_millis(30));
    for n in 0..5_000 {
        let job = Timed(n, 10 + n as u64 % 21, String::new());
        let job = scene.rig.queue.enqueue(job);
        job.ordering_key((n % 200).to_string()).await.unwrap();
    }
    scene.start(|worker| worker.concurrency(32));
    pass(1).await;
    let share = scene.busy_percent(32, 20).await;
    assert!(share >= 99, "{share} % busy");
}

#[tokio::test(start_paused = true)]
async fn jobs_of_a_second_are_never_reserved_ahead() {
    let scene = Scene::with(vec![1_000; 12_000]).await;
    let worker = scene.start(|worker| worker.concurrency(1_000));
    assert_eq!(scene.most_ahead(&worker, 10_000).await, 0);
}

#[tokio::test(start_paused = true)]
async fn nothing_is_reserved_ahead_under_a_limit_with_few_lost_workers_or_for_one_slot() {
    for (has_limit, most_lost, slots) in [(true, 3, 10), (false, 2, 10), (false, 3, 1)] {
        let scene = Scene::with(vec![5; 2_000]).await;
        if has_limit {
            let limit = Limit::new(["default"]).concurrency(50);
            scene.rig.queue.set_limit("limit", limit).await.unwrap();
        }
        let worker = scene.start(|worker| worker.concurrency(slots).max_lost_workers(most_lost));
        assert_eq!(scene.most_ahead(&worker, 500).await, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn large_jobs_are_reserved_ahead_up_to_two_megabytes() {
    let scene = Scene::with([]).await;
    let jobs = (0..400).map(|n| Timed(n, 5, "x".repeat(200_000)));
    scene.rig.queue.enqueue_all(jobs).await.unwrap();
    let worker = scene.start(|worker| worker.concurrency(20));
    let most = scene.most_ahead(&worker, 200).await;
    assert!((1..=10).contains(&most), "{most}");
}

#[tokio::test(start_paused = true)]
async fn large_jobs_behind_small_ones_get_all_slots() {
    let scene = Scene::with(vec![0; 1_000]).await;
    let scene = scene.with_calls_of(Duration::from_millis(5));
    for n in 0..64 {
        let job = Timed(n, 20, "x".repeat(900_000));
        scene.rig.queue.enqueue(job).await.unwrap();
    }
    scene.start(|worker| worker.concurrency(32));
    pass(1).await;
    let starts = scene.starts.lock();
    // Two rounds of the slots need less than the time of three jobs. One claim for each job would
    // take 315 ms.
    let took = starts[1_063].1 - starts[1_000].1;
    assert!(took < Duration::from_millis(60), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn after_a_backlog_a_busy_worker_leaves_new_jobs_to_the_others() {
    const CALL: Duration = Duration::from_millis(10);
    let scene = Scene::with(vec![5; 400]).await.with_calls_of(CALL);
    let processes = [(); 4].map(|()| scene.rig.process());
    for process in &processes {
        scene.start_on(process, |worker| worker.concurrency(4));
    }
    let mut enqueued = vec![Instant::now(); 400];
    for n in 400..2_000 {
        let millis = if n % 300 < 6 { 300 } else { 5 };
        let job = Timed(n, millis, String::new());
        scene.rig.queue.enqueue(job).await.unwrap();
        enqueued.push(Instant::now());
        sleep(Duration::from_millis(2)).await;
    }
    pass(1).await;
    let starts = scene.starts.lock();
    let late = starts.iter().filter(|(n, _)| *n >= 1_000);
    let waits = Vec::from_iter(late.map(|(n, start)| *start - enqueued[*n]));
    assert_eq!(waits.len(), 1_000);
    let longest = waits.iter().max().unwrap();
    assert!(*longest <= CALL * 2, "{longest:?}");
}

#[tokio::test(start_paused = true)]
async fn an_urgent_job_waits_for_a_few_calls() {
    for millis in [0, 10, 50] {
        let scene = Scene::with(vec![millis; if millis == 0 { 60_000 } else { 6_000 }]).await;
        let worker = scene.start(|worker| worker.concurrency(20));
        sleep(Duration::from_millis(50 + millis * 40)).await;
        let job = scene.rig.queue.enqueue(Timed(URGENT, 0, String::new()));
        job.priority(Priority::High).await.unwrap();
        let enqueued = Instant::now();
        sleep(Duration::from_millis(60)).await;
        worker.shutdown();
        let starts = scene.starts.lock();
        let (_, at) = starts.iter().find(|(n, _)| *n == URGENT).unwrap();
        assert!(*at - enqueued <= CALL * 6, "{millis}: {:?}", *at - enqueued);
    }
}

#[tokio::test(start_paused = true)]
async fn jobs_behind_long_ones_go_to_another_worker_at_once() {
    let scene = Scene::with((0..200).map(|n| if n / 2 == 50 { 60_000 } else { 0 })).await;
    let first = scene.start(|worker| worker.concurrency(2));
    sleep(Duration::from_millis(100)).await;
    assert!(first.stats().released > 0 && first.stats().in_flight == 2);
    scene.start(|worker| worker.concurrency(1));
    pass(1).await;
    assert_eq!(scene.started(), Vec::from_iter(0..200));
}

#[tokio::test(start_paused = true)]
async fn a_drain_with_jobs_ahead_returns_the_error_of_its_backend() {
    let scene = Scene::with(vec![20; 3_000]).await;
    let handler = async |job: Timed, _: JobContext| {
        sleep(Duration::from_millis(job.1)).await;
        JobResult::Ok(())
    };
    let worker = Worker::builder(&scene.rig.queue).only_registered();
    let worker = worker.handle(handler).concurrency(50).build().unwrap();
    let drain = tokio::spawn(worker.drain());
    sleep(Duration::from_millis(500)).await;
    for op in [Op::Claim, Op::Settle] {
        scene.rig.faults.fail(op, usize::MAX);
    }
    pass(300).await;
    assert!(drain.is_finished() && drain.await.unwrap().is_err());
}

#[tokio::test(start_paused = true)]
async fn no_priority_starves_beside_a_worker_that_reserves_nothing_ahead() {
    let scene = Scene::with([]).await;
    for (n, priority) in Priority::ALL.iter().enumerate() {
        let jobs = (0..4_000).map(|_| Timed(n, 10, String::new()));
        let jobs = scene.rig.queue.enqueue_all(jobs);
        jobs.priority(*priority).await.unwrap();
    }
    scene.start(|worker| worker.concurrency(20));
    scene.start(|worker| worker.concurrency(1));
    pass(2).await;
    assert_eq!(scene.shares_of_21(), [16.0, 4.0, 1.0]);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_gives_the_jobs_back() {
    let scene = Scene::with(vec![5; 2_000]).await;
    let first = scene.start(|worker| worker.concurrency(20));
    assert!(scene.most_ahead(&first, 100).await > 0);
    first.shutdown();
    scene.start(|worker| worker.concurrency(20));
    pass(2).await;
    assert_eq!(scene.started().len(), 2_000);
}

#[tokio::test(start_paused = true)]
async fn a_job_with_one_attempt_runs_after_any_number_of_crashes_before_its_start() {
    let scene = Scene::with(vec![5; 3_000]).await;
    for _ in 0..5 {
        let process = Rig::on(Arc::clone(scene.rig.queue.driver()));
        let worker = scene.start_on(&process, |worker| worker.concurrency(20));
        sleep(Duration::from_millis(100)).await;
        assert!(worker.stats().in_flight > 20);
        process.faults.cut_after(0);
        worker.shutdown();
        pass(60).await;
    }
    scene.start(|worker| worker.concurrency(20));
    pass(60).await;
    let mut started = scene.started();
    started.sort_unstable();
    started.dedup();
    assert_eq!(started.len(), 3_000);
    assert_eq!(scene.rig.queue.jobs().count().await.unwrap(), 0);
}

#[tokio::test(start_paused = true)]
async fn rapid_claims_take_one_priority_each_and_keep_the_weights() {
    let mut claims = Vec::new();
    for priorities in [&[Priority::Normal], Priority::ALL] {
        let scene = Scene::with([]).await;
        for (n, priority) in priorities.iter().enumerate() {
            let jobs = (0..12_000).map(|_| Timed(n, 10, String::new()));
            let jobs = scene.rig.queue.enqueue_all(jobs);
            jobs.priority(*priority).await.unwrap();
        }
        let worker = scene.start(|worker| worker.concurrency(100));
        pass(1).await;
        worker.shutdown();
        claims.push(scene.rig.faults.calls(Op::Claim));
        if priorities.len() == 3 {
            assert_eq!(scene.shares_of_21(), [16.0, 4.0, 1.0]);
        }
    }
    assert!(claims[1] * 10 <= claims[0] * 11, "{claims:?}");
}

#[tokio::test(start_paused = true)]
async fn the_jobs_of_a_large_claim_start_in_the_ratio_of_the_weights() {
    let scene = Scene::with([]).await;
    for (n, queue) in ["heavy", "light"].into_iter().enumerate() {
        let jobs = (0..6_000).map(|_| Timed(n, 0, String::new()));
        scene
            .rig
            .queue
            .enqueue_all(jobs)
            .queue(queue)
            .await
            .unwrap();
    }
    scene.start(|worker| worker.queue("heavy", 3).queue("light", 1).concurrency(2));
    pass(1).await;
    for part in scene.started()[..6_000].chunks(100) {
        let light: usize = part.iter().sum();
        assert!(light.abs_diff(25) <= 2, "{light}");
    }
}
