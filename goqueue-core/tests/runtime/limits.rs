//! Limits over all workers, on a paused clock.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{sync::Arc, time::Duration};

use goqueue_core::{
    Config, Handler, Job, JobContext, JobError, JobResult, Queue, Worker, WorkerBuilder,
    WorkerHandle, limit::Limit,
};
use goqueue_memory::MemoryDriver;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::{
    rig::pass,
    wrap::{FaultControl, Faults, FaultyDriver, Op},
};

const HOUR: u64 = 3_600_000;

#[derive(Clone, Serialize, Deserialize)]
enum Call {
    Takes(u64),
    IsThrottled,
}

/// Each start with its queue, and the number of handlers that then ran.
#[derive(Clone, Default)]
struct Log {
    starts: Arc<Mutex<Vec<(String, Instant, usize)>>>,
    running: Arc<Mutex<Arc<()>>>,
}

impl Job for Call {
    const NAME: &'static str = "call";
}

impl Handler for Call {
    async fn handle(self, cx: JobContext) -> JobResult {
        let log = cx.state::<Log>()?;
        let running = Arc::clone(&log.running.lock());
        log.starts.lock().push((
            cx.queue().into(),
            Instant::now(),
            Arc::strong_count(&running) - 1,
        ));
        let Self::Takes(millis) = self else {
            cx.hold_limit("api", Duration::from_secs(30)).await?;
            return Err(JobError::discard("429"));
        };
        sleep(Duration::from_millis(millis)).await;
        Ok(())
    }
}

struct Fleet {
    queue: Queue,
    log: Log,
}

impl Fleet {
    fn new(limits: &str) -> Self {
        let config = Config::from_toml(&format!("[limits]\n{limits}")).unwrap();
        Self {
            queue: Queue::new(MemoryDriver::new()).with_config(config),
            log: Log::default(),
        }
    }

    async fn add(&self, queue: &str, jobs: usize, millis: u64) {
        let all = self.queue.enqueue_all(vec![Call::Takes(millis); jobs]);
        all.queue(queue).await.unwrap();
    }

    /// Starts a worker for the queues with these letters. Returns it with its connection to the
    /// store.
    fn start(&self, queues: &str) -> (WorkerHandle, FaultControl) {
        self.start_with(|w| queues.chars().fold(w, |w, name| w.queue(name, 1)))
    }

    fn start_with(
        &self,
        set: impl FnOnce(WorkerBuilder) -> WorkerBuilder,
    ) -> (WorkerHandle, FaultControl) {
        let line = FaultyDriver::new(Arc::clone(self.queue.driver()));
        let faults = line.faults();
        let worker = Worker::builder(&self.queue.with_state(Arc::new(line)));
        let worker = worker
            .only_registered()
            .register::<Call>()
            .state(self.log.clone());
        let worker = set(worker).build().unwrap();
        let handle = worker.handle();
        tokio::spawn(worker.run());
        (handle, faults)
    }

    fn starts(&self, queue: &str) -> usize {
        self.log
            .starts
            .lock()
            .iter()
            .filter(|start| start.0 == queue)
            .count()
    }

    /// Returns the most handlers at once, and clears the log.
    fn take_peak(&self) -> usize {
        self.log
            .starts
            .lock()
            .drain(..)
            .map(|start| start.2)
            .max()
            .unwrap_or(0)
    }

    async fn permits(&self) -> Vec<u32> {
        let limits = self.queue.limits().await.unwrap();
        limits.iter().map(|limit| limit.permits).collect()
    }
}

fn calls(line: &FaultControl) -> usize {
    line.calls(Op::State) + line.calls(Op::StateWrite)
}

#[tokio::test(start_paused = true)]
async fn a_limit_changes_at_run_time() {
    let fleet = Fleet::new("");
    let workers = [fleet.start("a").0, fleet.start("a").0];
    pass(1).await;
    for most in [2, 5, 1] {
        fleet
            .queue
            .set_limit("api", Limit::new(["a"]).concurrency(most))
            .await
            .unwrap();
        pass(2).await;
        fleet.take_peak();
        fleet.add("a", 50, 400).await;
        pass(2).await;
        assert_eq!(fleet.take_peak(), most as usize);
    }
    assert!(fleet.queue.reset_limit("api").await.unwrap());
    pass(2).await;
    assert!(fleet.take_peak() > 32);
    assert_eq!(workers.map(|worker| worker.stats().released), [0, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_configured_limit_binds_other_workers_until_no_worker_has_it() {
    let mut fleet = Fleet::new("api = { queues = 'a', concurrency = 2 }");
    let (configured, _) = fleet.start("z");
    pass(150).await;
    fleet.queue = fleet.queue.with_config(Config::default());
    fleet.start("a");
    fleet.add("a", 9, HOUR).await;
    fleet
        .queue
        .set_limit("api", Limit::new(["a"]).concurrency(1))
        .await
        .unwrap();
    pass(2).await;
    assert_eq!(fleet.starts("a"), 1);
    fleet.queue.reset_limit("api").await.unwrap();
    configured.shutdown();
    pass(30).await;
    assert_eq!(fleet.starts("a"), 2);
    pass(125).await;
    assert_eq!((fleet.starts("a"), fleet.permits().await), (9, vec![]));
}

#[tokio::test(start_paused = true)]
async fn a_hold_stops_its_worker_at_once_and_ends_by_itself() {
    let fleet = Fleet::new("api = { queues = 'a', concurrency = 1 }");
    fleet
        .queue
        .enqueue(Call::IsThrottled)
        .queue("a")
        .await
        .unwrap();
    fleet.add("a", 5, 10).await;
    fleet.start("a");
    fleet.start("a");
    pass(1).await;
    fleet.queue.hold_limit("api", Duration::ZERO).await.unwrap();
    pass(29).await;
    assert_eq!(fleet.starts("a"), 1);
    pass(1).await;
    assert_eq!(fleet.starts("a"), 6);

    fleet.add("a", 100, 100).await;
    pass(1).await;
    fleet.queue.hold_limit("api", Duration::MAX).await.unwrap();
    pass(2).await;
    fleet.take_peak();
    pass(9).await;
    assert_eq!(fleet.take_peak(), 0);
    fleet.queue.resume_limit("api").await.unwrap();
    pass(1).await;
    assert_eq!(fleet.take_peak(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_idle_worker_holds_nothing_and_is_woken() {
    let fleet = Fleet::new("api = { queues = 'a', concurrency = 5, rate = '5/h' }");
    let (worker, _) = fleet.start("az");
    for jobs in 1..=5 {
        sleep(Duration::from_millis(5_300)).await;
        assert_eq!(fleet.permits().await, [0]);
        fleet
            .queue
            .enqueue(Call::Takes(50))
            .queue("a")
            .await
            .unwrap();
        sleep(Duration::from_millis(5)).await;
        assert_eq!(fleet.starts("a"), jobs);
    }
    worker.shutdown();
    worker.ended().await;
    let limit = fleet.queue.limits().await.unwrap().remove(0);
    assert_eq!((limit.permits, limit.starts), (0, 5));
}

#[tokio::test(start_paused = true)]
async fn a_full_limit_costs_few_calls() {
    for numbers in [
        "concurrency = 2",
        "rate = '2/h'",
        "concurrency = 2, rate = '9/s'",
    ] {
        let fleet = Fleet::new(&format!("api = {{ queues = 'a,b', {numbers} }}"));
        fleet.add("a", 9, HOUR).await;
        let lines = ["z", "a", "b"].map(|queue| fleet.start(queue).1);
        pass(20).await;
        let [plain, limited @ ..] = lines.each_ref().map(calls);
        assert!(
            limited.iter().all(|calls| *calls <= plain + 4 * 20),
            "{numbers}: {plain} {limited:?}"
        );
        assert_eq!(fleet.starts("a"), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn a_distant_limit_costs_few_calls_and_little_time() {
    let fleet = Fleet::new("api = { queues = 'a', concurrency = 1000, rate = '100000/s' }");
    fleet.add("a", 1_600, 100).await;
    let (_, line) = fleet.start("a");
    line.slow(Op::StateWrite, Duration::from_millis(20));
    pass(5).await;
    let (starts, writes) = (fleet.starts("a"), line.calls(Op::StateWrite));
    assert!(starts >= 1_500 && writes <= 15, "{starts} {writes}");
}

#[tokio::test(start_paused = true)]
async fn most_of_a_rate_is_used() {
    for (rate, per_second, millis) in [("1/s", 1, 0), ("1/100ms", 10, 5), ("30/s", 30, 170)] {
        let fleet = Fleet::new(&format!(
            "api = {{ queues = 'a', concurrency = 8, rate = '{rate}' }}"
        ));
        fleet.add("a", per_second * 11, millis).await;
        fleet.start("a");
        fleet.start("a");
        pass(10).await;
        let starts = fleet.starts("a");
        assert!(
            (per_second * 9..=per_second * 10).contains(&starts),
            "{rate}: {starts}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn no_queue_of_a_limit_starves() {
    for numbers in ["concurrency = 1", "concurrency = 4", "rate = '4/s'"] {
        for workers in [&["ab"][..], &["a", "b"]] {
            let fleet = Fleet::new(&format!("api = {{ queues = 'a,b', {numbers} }}"));
            fleet.add("a", 100, 500).await;
            workers.iter().for_each(|queues| drop(fleet.start(queues)));
            pass(1).await;
            let alone = fleet.starts("a");
            fleet.add("b", 100, 500).await;
            pass(12).await;
            let (a, b) = (fleet.starts("a") - alone, fleet.starts("b"));
            // A worker that loses every race for a rate gets half of it in one second of three.
            assert!(
                a.min(b) * 6 >= a + b && alone + a + b >= 18,
                "{numbers}, {workers:?}: {a} {b}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn weights_and_strict_order_apply_beside_other_queues() {
    let fleet = Fleet::new("api = { queues = 'a', concurrency = 1 }");
    fleet.add("a", 50, 500).await;
    fleet.add("z", 50, 500).await;
    let (worker, _) = fleet.start_with(|w| w.concurrency(1).queue("z", 3).queue("a", 1));
    sleep(Duration::from_millis(9_900)).await;
    assert_eq!((fleet.starts("z"), fleet.starts("a")), (15, 5));
    worker.shutdown();
    fleet.start_with(|w| w.concurrency(1).queue("z", 3).queue("a", 1).strict());
    pass(5).await;
    assert_eq!((fleet.starts("a"), fleet.permits().await), (5, vec![0]));
    pass(15).await;
    assert!(fleet.starts("a") > 5);
}

#[tokio::test(start_paused = true)]
async fn a_queue_holds_no_limit_while_it_waits_for_another() {
    let fleet = Fleet::new(
        "all = { queues = 'a,b', concurrency = 2 }\nsome = { queues = 'a', rate = '1/h' }",
    );
    fleet.add("a", 5, 10).await;
    fleet.start("a");
    pass(1).await;
    assert_eq!(fleet.permits().await, [0, 0]);
    fleet.add("b", 20, 1_010).await;
    fleet.start("b");
    pass(10).await;
    assert_eq!(
        (fleet.starts("a"), fleet.starts("b"), fleet.take_peak()),
        (1, 20, 2)
    );
}

#[tokio::test(start_paused = true)]
async fn only_limited_queues_wait_for_a_store_that_fails_or_hangs() {
    for hangs in [false, true] {
        let fleet = Fleet::new("api = { queues = 'a', concurrency = 2 }");
        fleet.add("a", 200, 300).await;
        let (_, line) = fleet.start("az");
        pass(1).await;
        match hangs {
            true => line.slow(Op::State, Duration::from_millis(HOUR)),
            false => line.fail(Op::State, usize::MAX),
        }
        pass(3).await;
        fleet.take_peak();
        fleet.add("z", 100, 10).await;
        pass(1).await;
        assert_eq!(fleet.starts("z"), 100);
        pass(20).await;
        assert_eq!(fleet.starts("a"), 0);
        line.slow(Op::State, Duration::ZERO);
        line.fail(Op::State, 0);
        pass(15).await;
        assert!(fleet.starts("a") > 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_job_keeps_its_permit_or_is_stopped() {
    let fleet = Fleet::new("api = { queues = 'a', concurrency = 1 }");
    fleet.add("a", 2, HOUR).await;
    let (first, line) = fleet.start_with(|w| w.queue("a", 1).lease(Duration::from_secs(5)));
    pass(1).await;
    fleet.start("a");
    pass(20).await;
    assert_eq!(fleet.starts("a"), 1);
    line.cut().await;
    pass(7).await;
    assert_eq!(
        (first.stats().released, fleet.starts("a"), fleet.take_peak()),
        (1, 2, 1)
    );
}

#[tokio::test(start_paused = true)]
async fn limits_hold_with_slow_calls_and_lost_replies() {
    for millis in [20, 1_100] {
        let fleet = Fleet::new("api = { queues = 'a', concurrency = 3, rate = '5/2s' }");
        fleet.add("a", 15, 700).await;
        let lines = [(); 3].map(|()| fleet.start("a").1);
        for line in &lines {
            line.slow(Op::State, Duration::from_millis(millis));
            line.slow(Op::StateWrite, Duration::from_millis(millis));
        }
        for second in 0.. {
            if fleet.starts("a") == 15 {
                break;
            }
            assert!(second < 300, "{millis} ms: {}", fleet.starts("a"));
            lines[second % 3].lose(Op::StateWrite, usize::from(second < 9));
            pass(1).await;
        }
        let starts = fleet.log.starts.lock().clone();
        assert!(
            starts
                .windows(6)
                .all(|six| six[5].1 - six[0].1 >= Duration::from_secs(2))
        );
        assert!(fleet.take_peak() <= 3);
    }
}

#[tokio::test(start_paused = true)]
async fn a_worker_of_limited_queues_stops_when_its_backend_is_closed() {
    let fleet = Fleet::new("api = { queues = 'a', concurrency = 1 }");
    let (worker, _) = fleet.start("a");
    pass(1).await;
    fleet.queue.close().await.unwrap();
    tokio::time::timeout(Duration::from_secs(60), worker.ended())
        .await
        .unwrap();
}
