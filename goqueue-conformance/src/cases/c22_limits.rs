//! Over all workers, no more jobs run or start than a limit says, and nothing leaks when a worker
//! dies.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use goqueue_core::{
    Error, Queue, RetryPolicy, Worker,
    driver::Driver,
    limit::{Limit, Rate},
};
use goqueue_memory::MemoryDriver;
use tokio::time::timeout;

use crate::{
    check::promise,
    harness::Harness,
    tools::{Act, Bench, FAR, Probe, QUEUE, Run, TestWorker},
    wrap::{Faults, FaultyDriver, Op},
};

const SECOND: Duration = Duration::from_secs(1);

/// A bench with a limit, and a state store: the backend's own store, or a separate store as with
/// `state.url`.
struct Limited<'h> {
    b: Bench<'h>,
    store: Arc<dyn Driver>,
    queue: Queue,
}

impl<'h> Limited<'h> {
    async fn new(b: Bench<'h>, limit: Limit, jobs: Vec<Probe>) -> Self {
        let mut config = b.queue().config().clone();
        config.limits.insert("api".into(), limit);
        let queue = b.queue().with_config(config);

        let mut store = Arc::clone(&b.driver);
        if store.state().is_none() {
            let refused = Worker::builder(&queue)
                .only_registered()
                .register::<Probe>()
                .build();
            promise!(
                matches!(refused, Err(Error::Unsupported { capability: "limits", .. })),
                "a limit is refused without a state store"; "{refused:?}"
            );
            store = Arc::new(MemoryDriver::new());
        }

        queue.enqueue_all(jobs).await.expect("the jobs are stored");
        let queue = queue.with_state(Arc::clone(&store));
        Self { b, store, queue }
    }

    /// Returns a connection to the store on which the reads and writes of workers interleave.
    fn line(&self) -> FaultyDriver {
        let line = FaultyDriver::new(Arc::clone(&self.store));
        line.faults().slow(Op::StateWrite, SECOND / 1_000);
        line
    }

    fn worker(&self, driver: Arc<dyn Driver>, line: FaultyDriver, lease: Duration) -> TestWorker {
        let queue = Queue::from_shared(driver).with_config(self.queue.config().clone());
        TestWorker::start(
            &queue.with_state(Arc::new(line)),
            &self.b.records,
            self.b.timing,
            |w| {
                w.queue(QUEUE, 1)
                    .lease(lease)
                    .max_lost_workers(100)
                    .retry(RetryPolicy::constant(Duration::ZERO))
            },
        )
    }

    /// Returns the number of jobs with a run that has returned.
    fn done(&self) -> usize {
        let runs = self.b.records.runs().into_iter();
        let ended = runs.filter(|run| run.end.is_some_and(|end| !end.is_dropped));
        BTreeSet::from_iter(ended.map(|run| run.tag)).len()
    }
}

fn most_at_once(runs: &[Run]) -> i32 {
    let ends = runs.iter().filter_map(|run| Some((run.end?.at, -1)));
    let mut changes = Vec::from_iter(runs.iter().map(|run| (run.started, 1)).chain(ends));
    changes.sort_unstable();

    let step = |(now, most): (i32, i32), (_, change)| (now + change, most.max(now + change));
    changes.into_iter().fold((0, 0), step).1
}

pub(crate) async fn no_more_jobs_run_than_the_limit_while_workers_die(harness: &dyn Harness) {
    let b = Bench::new(harness).await;
    let is_full_size = b.timing.is_virtual && b.driver.downcast_ref::<MemoryDriver>().is_some();
    let (jobs, others, kills) = if is_full_size {
        (2_000, 7, 16)
    } else {
        (18, 2, 1)
    };

    let gated = Vec::from_iter(["a", "b", "c"].map(Probe::gated));
    let l = Limited::new(b, Limit::new([QUEUE]).concurrency(3), gated).await;
    let b = &l.b;

    // On the real clock, a worker that stalls beyond its lease may overlap with another worker. So
    // only the first worker has a short lease, and the others start after it is killed.
    let short = b.timing.renewable();
    let is_virtual = b.timing.is_virtual;
    let lease = if is_virtual { short } else { FAR };

    let start = |lease| {
        let line = l.line();
        (
            line.faults(),
            b.killable(|driver| l.worker(driver, line, lease)),
        )
    };

    // The first worker that is killed has all permits.
    let mut workers = VecDeque::from([start(short)]);
    b.records
        .until("three jobs run", b.patience(), |runs| runs.len() >= 3)
        .await;

    let job =
        |n: usize| Probe::working(n.to_string(), Duration::from_millis(5 + n as u64 * 17 % 46));
    l.queue
        .enqueue_all((3..jobs).map(job))
        .await
        .expect("the jobs are stored");
    if is_virtual {
        workers.extend((0..others).map(|_| start(lease)));
    }

    for _ in 0..kills {
        b.elapse(SECOND).await;
        let (line, worker) = workers.pop_front().expect("there are workers");
        line.cut().await;
        worker.kill().await;
        b.records.open_gate();
        workers.resize_with(others + 1, || start(lease));
    }

    b.records
        .until("all jobs start", b.patience().max(SECOND * 60), |runs| {
            runs.len() >= jobs
        })
        .await;
    b.until("all jobs end", async || l.done() == jobs).await;

    let most = most_at_once(&b.records.runs());
    promise!(most == 3, "three jobs run at once, and never more"; "{most} did");

    b.until(
        "all permits are free",
        async || matches!(l.queue.limits().await.as_deref(), Ok([limit]) if limit.permits == 0),
    )
    .await;
}

pub(crate) async fn no_window_has_more_starts_than_the_rate(harness: &dyn Harness) {
    let b = Bench::new(harness).await;
    // The workers run in two phases of `phase` starts each. After a phase, no worker runs for
    // `off`.
    let (count, window, phase, off) = if b.timing.is_virtual {
        (20, SECOND * 2, 100, SECOND * 10)
    } else {
        (4, SECOND, 8, Duration::ZERO)
    };
    let rate = Rate::new(count as u32, window).expect("the rate is valid");

    // Each job starts twice.
    let job = |n: usize| Probe::new(n.to_string(), [Act::Fail("busy".into()), Act::Succeed]);
    let l = Limited::new(
        b,
        Limit::new([QUEUE]).rate(rate),
        (0..phase).map(job).collect(),
    )
    .await;
    let b = &l.b;

    // A worker that stops while the server stalls leaves its jobs until their leases expire.
    let lease = if b.timing.is_virtual {
        FAR
    } else {
        b.timing.renewable()
    };

    for starts in [phase, phase * 2] {
        let workers = [(); 3].map(|()| l.worker(Arc::clone(&b.driver), l.line(), lease));
        b.records.ended(starts, b.patience()).await;

        workers.iter().for_each(TestWorker::signal);
        for worker in workers {
            worker.stop(b.patience()).await;
        }
        b.elapse(off).await;
    }

    let starts = Vec::from_iter(b.records.runs().iter().map(|run| run.started));
    for row in starts.windows(count + 1) {
        let took = row[count] - row[0];
        promise!(took >= window, "at most {rate} jobs start"; "{} started within {took:?}", count + 1);
    }

    for part in starts.chunks(phase).filter(|_| b.timing.is_virtual) {
        let took = part[phase - 1] - part[0];
        let least = window * (phase / count - 1) as u32;
        promise!(took * 9 <= least * 10, "90 % of the rate is used"; "{phase} starts took {took:?}");
    }
}

pub(crate) async fn a_drain_waits_for_a_limit_only_while_there_are_jobs(harness: &dyn Harness) {
    let b = Bench::new(harness).await;
    // A stalled worker loses the starts that it has reserved, so the rate can only be exact on a
    // paused clock. If the backend cannot count jobs, a drain needs one more start to see that the
    // queue is empty.
    let exact = 4 + u32::from(b.driver.inspect().is_none());
    let rate =
        Rate::new(if b.timing.is_virtual { exact } else { 1_000 }, FAR).expect("the rate is valid");

    let jobs = Vec::from(["a", "b", "c", "d"].map(Probe::succeeding));
    let limit = Limit::new([QUEUE]).concurrency(1).rate(rate);
    let l = Limited::new(b, limit, jobs).await;
    l.queue
        .hold_limit("api", SECOND / 2)
        .await
        .expect("the limit exists");

    let worker = Worker::builder(&l.queue)
        .only_registered()
        .register::<Probe>();
    let worker = worker
        .state(l.b.records.clone())
        .build()
        .expect("the settings are valid");

    let report = timeout(l.b.patience(), worker.drain()).await;
    promise!(matches!(&report, Ok(Ok(report)) if report.finished == 4), "the drain runs four jobs and ends"; "{report:?}");
}
