//! A worker with several queues, in some of which all runs hang, after all other jobs have ended.
//!
//! | rule | demands |
//! | --- | --- |
//! | queue starves | A job of any other queue is done within five seconds. |
//! | too many runs | The worker never runs more jobs than its concurrency. |
//! | silent run | After 30 minutes, the silent runs were stopped, and not before. |
//! | healthy run stopped | No run is stopped that reports progress, or whose type has no limit. |
//! | jobs stay | All jobs succeed once the cause is gone. |

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use fastrand::Rng;
use goqueue::{Job, JobContext, JobResult, Queue, Result, Worker, WorkerBuilder};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::World;

/// The start of the names of its queues.
pub(crate) const QUEUES: &str = "hangs";
const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_mins(1);

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
enum Call {
    Quick,
    Silent,
    Reporting,
    /// Silent, with `timeout` set to no limit.
    Unlimited,
}

impl Job for Call {
    const NAME: &'static str = "sim.call";
}

#[derive(Debug, Default)]
struct Books {
    is_fixed: bool,
    running: usize,
    most_running: usize,
    /// The queue of each job that has succeeded.
    done: Vec<String>,
    /// The runs that were dropped, and after how long.
    stopped: Vec<(Call, Duration)>,
}

/// Counts a run until it is dropped.
struct Run<'a> {
    books: &'a Mutex<Books>,
    /// `None` once it has succeeded.
    call: Option<Call>,
    began: Instant,
}

impl Drop for Run<'_> {
    fn drop(&mut self) {
        let mut books = self.books.lock();
        books.running -= 1;
        books
            .stopped
            .extend(self.call.map(|call| (call, self.began.elapsed())));
    }
}

async fn handle(call: Call, cx: JobContext) -> JobResult {
    let books = cx.state::<Arc<Mutex<Books>>>()?;
    {
        let mut books = books.lock();
        books.running += 1;
        books.most_running = books.most_running.max(books.running);
    }
    let mut run = Run {
        books,
        call: Some(call),
        began: Instant::now(),
    };

    sleep(Duration::from_millis(5)).await;
    while call != Call::Quick && !books.lock().is_fixed {
        if call == Call::Reporting {
            cx.progress(0, 1, "");
        }
        sleep(MINUTE).await;
    }

    run.call = None;
    books.lock().done.push(cx.queue().into());
    Ok(())
}

#[derive(Debug)]
struct Plan {
    slots: usize,
    /// The weight of each queue.
    weights: Vec<u32>,
    is_strict: bool,
    /// What the jobs of the first queues do.
    hangs: Vec<Call>,
    /// How many quick jobs come before the first that hangs, so that the worker reserves ahead.
    quick: usize,
    /// Whether the cause lasts until silent runs are stopped.
    is_long: bool,
}

fn name(queue: usize) -> String {
    format!("{QUEUES}{queue}")
}

impl Plan {
    fn draw(random: &mut Rng) -> Self {
        let slots = [8, 15, 16, 32, 40][random.usize(..5)];
        let queues = random.usize(2..8);
        // Each queue that hangs may take one of the slots that are kept.
        let hanging = random.usize(1..=(slots / 8).min(queues - 1));
        let calls = [Call::Silent, Call::Silent, Call::Reporting, Call::Unlimited];

        Self {
            slots,
            weights: Vec::from_iter((0..queues).map(|_| [1, 1, 5, 100][random.usize(..4)])),
            is_strict: random.u8(..4) == 0,
            hangs: Vec::from_iter((0..hanging).map(|_| calls[random.usize(..4)])),
            quick: [0, 300][random.usize(..2)],
            is_long: random.u8(..4) == 0,
        }
    }

    fn worker(&self, queue: &Queue) -> WorkerBuilder {
        let mut worker = Worker::builder(queue).only_registered().handle(handle);
        for (at, weight) in self.weights.iter().enumerate() {
            worker = worker.queue(name(at), *weight);
        }
        if self.is_strict {
            worker = worker.strict();
        }
        worker.concurrency(self.slots)
    }
}

impl World {
    /// Needs the fleet to be stopped.
    pub(super) async fn check_hanging_runs(self: &Arc<Self>) {
        self.network.is_instant.store(true, Relaxed);
        self.observer().expect(Box::pin(self.run_calls()).await);
        self.network.is_instant.store(false, Relaxed);
    }

    async fn run_calls(self: &Arc<Self>) -> Result<()> {
        let queue = &self.observer().queue();
        let plan = Plan::draw(&mut Rng::with_seed(self.program.seed));
        let books = Arc::new(Mutex::new(Books::default()));

        let worker = plan.worker(queue).state(Arc::clone(&books)).build()?;
        let handle = worker.handle();
        let steps = async {
            let done = self.let_calls_hang(queue, &plan, &books).await;
            handle.shutdown();
            done
        };

        let (report, done) = tokio::join!(Box::pin(worker.run()), steps);
        report.and(done)
    }

    async fn let_calls_hang(
        self: &Arc<Self>,
        queue: &Queue,
        plan: &Plan,
        books: &Mutex<Books>,
    ) -> Result<()> {
        let demand = |holds: bool, rule, found: String| {
            if !holds {
                self.observer()
                    .report(rule, format!("{found}, with {plan:?}"));
            }
        };

        let quick = queue.enqueue_all(vec![Call::Quick; plan.quick]);
        let mut jobs = quick.queue(name(0)).await?.len();
        for (at, call) in plan.hangs.iter().enumerate() {
            let mut calls = queue
                .enqueue_all(vec![*call; plan.slots + 3])
                .queue(name(at));
            if *call == Call::Unlimited {
                calls = calls.timeout(Duration::MAX);
            }
            jobs += calls.await?.len();
            sleep(SECOND).await;
        }

        for other in (plan.hangs.len()..plan.weights.len()).map(name) {
            jobs += queue
                .enqueue_all([Call::Quick; 3])
                .queue(&other)
                .await?
                .len();
            sleep(5 * SECOND).await;
            let done = books.lock().done.iter().filter(|of| **of == other).count();
            demand(
                done == 3,
                "queue starves",
                format!("{done} of 3 jobs of `{other}` are done"),
            );
        }

        if plan.is_long {
            sleep(30 * MINUTE).await;
            let stopped = books.lock().stopped.len();
            let is_expected = plan.hangs.contains(&Call::Silent);
            demand(
                stopped > 0 || !is_expected,
                "silent run",
                "none was stopped".into(),
            );
        }

        // Each run that hangs notices the fix within a minute.
        books.lock().is_fixed = true;
        sleep(MINUTE + 10 * SECOND).await;

        let books = books.lock();
        for (call, after) in &books.stopped {
            let found = format!("a run of {call:?} was stopped after {after:?}");
            demand(*call == Call::Silent, "healthy run stopped", found.clone());
            demand(
                (30 * MINUTE..30 * MINUTE + SECOND).contains(after),
                "silent run",
                found,
            );
        }
        demand(
            books.most_running <= plan.slots,
            "too many runs",
            format!("{} ran at once", books.most_running),
        );
        demand(
            books.done.len() == jobs,
            "jobs stay",
            format!("{} of {jobs} jobs are done", books.done.len()),
        );
        Ok(())
    }
}
