//! Limits in units: `spend`, and its correction.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{sync::Arc, time::Duration};

use goqueue_core::{
    Job, JobContext, JobError, JobResult, Queue, Worker, WorkerBuilder, WorkerHandle, limit::Limit,
};
use goqueue_memory::{MemoryDriver, testing::TestQueue};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::{
    meddling::{edit, records},
    meter::Meter,
    rig::{Rig, pass},
    wrap::Op,
};

/// An estimate, and the real cost.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Prompt(u64, u64);

impl Job for Prompt {
    const NAME: &'static str = "prompt";
}

/// The estimate of each call that got its units, and the second in which it did.
type Grants = Arc<Mutex<Vec<(u64, u64)>>>;

fn limit(units: &str) -> Limit {
    let limit = Limit::new(["default"]).concurrency(10);
    limit.units(units.parse().unwrap())
}

fn start(worker: WorkerBuilder) -> WorkerHandle {
    let worker = worker.build().unwrap();
    let handle = worker.handle();
    tokio::spawn(worker.run());
    handle
}

struct Api {
    rig: Rig,
    grants: Grants,
    began: Instant,
}

impl Api {
    async fn new() -> Self {
        let rig = Rig::new();
        rig.queue.set_limit("llm", limit("100/1m")).await.unwrap();
        Self {
            rig,
            grants: Grants::default(),
            began: Instant::now(),
        }
    }

    fn worker(&self) -> WorkerBuilder {
        let (grants, began) = (Arc::clone(&self.grants), self.began);
        let handle = async move |Prompt(estimate, real), cx: JobContext| -> JobResult {
            let step = cx.step_with("call").timeout(Duration::from_secs(5));
            let call = || async {
                let spent = cx.spend("llm", estimate).await?;
                grants.lock().push((estimate, began.elapsed().as_secs()));
                pass(3).await;
                spent.correct(real).await;
                Ok::<_, JobError>(())
            };
            step.run(call).await
        };
        let worker = Worker::builder(&self.rig.process().queue).only_registered();
        worker.handle(handle)
    }

    /// Enqueues a job with one attempt and a short timeout, and gives it a second to ask.
    async fn ask(&self, estimate: u64, real: u64) -> goqueue_core::JobId {
        let job = self.rig.queue.enqueue(Prompt(estimate, real));
        let job = job.max_attempts(1).timeout(Duration::from_secs(5));
        let id = job.await.unwrap().id();
        pass(1).await;
        id
    }

    fn estimates(&self) -> Vec<u64> {
        self.grants.lock().iter().map(|grant| grant.0).collect()
    }

    fn granted_at(&self, estimate: u64) -> u64 {
        let grants = self.grants.lock();
        grants.iter().find(|grant| grant.0 == estimate).unwrap().1
    }

    async fn counts(&self) -> (u64, u32) {
        let info = self.rig.queue.limits().await.unwrap().remove(0);
        (info.units_used, info.units_waiters)
    }
}

#[tokio::test(start_paused = true)]
async fn callers_are_served_in_order_and_their_wait_is_no_part_of_a_timeout() {
    let api = Api::new().await;
    let worker = start(api.worker());
    for units in [50, 90, 20, 250, 1] {
        api.ask(units, units).await;
    }
    assert_eq!(api.counts().await, (50, 4));

    pass(300).await;
    assert_eq!(api.estimates(), [50, 90, 20, 250, 1]);
    let minutes = [90, 20, 250, 1].map(|units| api.granted_at(units) / 60);
    assert_eq!(minutes, [1, 2, 3, 4]);
    assert_eq!(worker.stats().succeeded, 5);
}

#[tokio::test(start_paused = true)]
async fn the_backlog_behind_waiters_names_the_units() {
    let api = Api::new().await;
    start(api.worker());
    for _ in 0..11 {
        api.ask(100, 100).await;
    }

    let last = api.ask(100, 100).await;
    let reasons = api.rig.queue.why_waiting("default", last).await;
    let reason = reasons.unwrap().unwrap()[0].to_string();
    assert!(reason.contains("`llm` is out of units"), "{reason}");
}

#[tokio::test(start_paused = true)]
async fn a_handler_that_hangs_after_its_wait_still_times_out() {
    let api = Api::new().await;
    let hang = async |Prompt(units, _), cx: JobContext| -> JobResult {
        cx.spend("llm", units).await?;
        std::future::pending().await
    };
    start(
        Worker::builder(&api.rig.queue)
            .only_registered()
            .handle(hang),
    );
    api.ask(100, 100).await;
    api.ask(100, 100).await;

    let dead = async || {
        let name = goqueue_core::QueueName::new("default").unwrap();
        let inspect = api.rig.queue.inspect().unwrap();
        inspect.stats(&name).await.unwrap().dead
    };
    pass(60).await;
    assert_eq!(dead().await, 1);
    pass(8).await;
    assert_eq!(dead().await, 2);
}

#[tokio::test(start_paused = true)]
async fn a_correction_frees_units_once_or_delays_later_callers() {
    let api = Api::new().await;
    start(api.worker());
    api.ask(40, 40).await;
    api.ask(60, 30).await;
    api.ask(30, 45).await;

    // The reply to the refund is lost, so it is sent again.
    sleep(Duration::from_millis(900)).await;
    api.rig.faults.lose(Op::StateWrite, 1);
    pass(10).await;
    assert!(api.granted_at(30) < 8);
    assert_eq!(api.counts().await, (115, 0));

    api.ask(1, 1).await;
    pass(70).await;
    assert!(api.granted_at(1) >= 60);
}

#[tokio::test(start_paused = true)]
async fn a_cancellation_and_a_shutdown_end_the_wait_and_give_up_the_place() {
    let api = Api::new().await;
    let worker = start(api.worker());
    api.ask(60, 60).await;
    let cancelled = api.ask(99, 99).await;
    api.ask(40, 40).await;
    api.ask(70, 70).await;

    let job = api.rig.queue.job("default", cancelled);
    job.cancel().await.unwrap();
    pass(10).await;
    assert_eq!(api.estimates(), [60, 40]);

    let began = Instant::now();
    worker.shutdown();
    worker.ended().await;
    assert!(began.elapsed() < Duration::from_secs(1));
    assert_eq!(api.counts().await, (100, 0));

    // Its only attempt is left.
    start(api.worker());
    pass(70).await;
    assert_eq!(api.estimates(), [60, 40, 70]);
}

#[tokio::test(start_paused = true)]
async fn waiters_outlast_an_outage_of_the_store_and_obey_a_hold() {
    let api = Api::new().await;
    start(api.worker());
    api.ask(100, 100).await;
    api.ask(10, 10).await;

    let hold = Duration::from_secs(120);
    api.rig.queue.hold_limit("llm", hold).await.unwrap();
    pass(5).await;
    api.rig.faults.fail(Op::State, 8);
    pass(130).await;
    assert!(api.granted_at(10) >= 122);

    // A long hold frees the slot.
    api.ask(95, 95).await;
    api.rig.queue.hold_limit("llm", hold * 30).await.unwrap();
    pass(5).await;
    assert_eq!(api.counts().await.1, 0);
    api.rig.queue.resume_limit("llm").await.unwrap();
    pass(70).await;
    assert_eq!(api.estimates(), [100, 10, 95]);
}

#[tokio::test(start_paused = true)]
async fn the_waiter_of_a_killed_worker_is_forgotten_soon_after_its_turn() {
    let api = Api::new().await;
    start(api.worker());
    api.ask(100, 100).await;
    api.ask(99, 99).await;

    // The waiter gets a twin that no worker has.
    let record = records(&api.rig.queue, "units").await.remove(0).record;
    let record: Value = serde_json::from_slice(&record.unwrap().value).unwrap();
    let own = &record["waiting"][0];
    let waiting = json!([[0, 100, own[2]], own]);
    edit(&api.rig.queue, "units", "llm".into(), "waiting", waiting).await;

    pass(80).await;
    assert!((65..=67).contains(&api.granted_at(99)), "{:?}", api.grants);
}

#[tokio::test(start_paused = true)]
async fn bad_input_is_named_and_stores_nothing() {
    let test = TestQueue::new();
    let queue = test.queue();
    let without_concurrency = Limit::new(["default"]).units("5/s".parse().unwrap());
    for (limit, text) in [
        (without_concurrency, "`concurrency`"),
        (limit("5/32d"), "31 days"),
    ] {
        let error = queue.set_limit("llm", limit).await.unwrap_err();
        assert!(error.to_string().contains(text), "{error}");
    }
    assert_eq!(queue.limits().await.unwrap(), []);

    let plain = Limit::new(["other"]).concurrency(1);
    queue.set_limit("plain", plain).await.unwrap();
    for (name, text) in [("lm", "configured or set"), ("plain", "with `units`")] {
        let spend = async move |_: Prompt, cx: JobContext| cx.spend(name, 1).await.map(drop);
        queue.enqueue(Prompt(1, 1)).max_attempts(1).await.unwrap();
        let worker = test.worker().only_registered().handle(spend);
        test.drain_with(worker).await.unwrap();

        let error = test.dead_letters().pop().unwrap().error;
        assert!(error.contains(name) && error.contains(text), "{error}");
    }
    assert!(records(queue, "units").await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_limit_keeps_its_units_when_a_program_without_units_rewrites_it() {
    let api = Api::new().await;
    let units = async |queue: &Queue| queue.limits().await.unwrap()[0].limit.units;
    let expected = limit("100/1m").units;

    let set = json!({ "llm": { "queues": ["default"], "concurrency": 3 } });
    edit(&api.rig.queue, "limits", "all".into(), "set", set).await;
    assert_eq!(units(&api.rig.queue).await, expected);
    let fewer = Limit::new(["default"]).concurrency(2);
    api.rig.queue.set_limit("llm", fewer.clone()).await.unwrap();
    assert_eq!(units(&api.rig.queue).await, expected);

    let queue = Rig::new().queue;
    let mut config = queue.config().clone();
    config.limits.insert("llm".into(), limit("100/1m"));
    let queue = queue.with_config(config);
    queue.set_limit("llm", fewer).await.unwrap();
    assert_eq!(units(&queue).await, expected);
}

/// Runs on real time, which it must not wait for.
#[tokio::test]
async fn a_test_queue_moves_its_clock_to_the_turn_of_a_job() {
    let test = TestQueue::new();
    let queue = test.queue();
    queue.set_limit("llm", limit("100/5m")).await.unwrap();
    queue.enqueue_all([Prompt(60, 50); 6]).await.unwrap();

    let done = Arc::new(Mutex::new(0));
    let worker = || {
        let done = Arc::clone(&done);
        let handle = async move |Prompt(estimate, real), cx: JobContext| -> JobResult {
            for step in ["first", "second"] {
                let call = async || {
                    cx.spend("llm", estimate / 2).await?.correct(real / 2).await;
                    Ok::<_, JobError>(())
                };
                cx.step(step, call).await?;
            }
            *done.lock() += 1;
            Ok(())
        };
        let worker = test.worker().only_registered();
        worker.concurrency(1).handle(handle)
    };

    test.drain_with(worker()).await.unwrap();
    assert!(*done.lock() <= 1);
    let hour = Duration::from_secs(3600);
    test.run_for_with(hour, worker()).await.unwrap();
    assert_eq!(*done.lock(), 6);
}

const QUOTA: u64 = 60_000;

/// A provider that allows [`QUOTA`] tokens a minute.
struct Provider {
    is_bucket: bool,
    /// The tokens in the bucket, and when it had them.
    bucket: (f64, Instant),
    accepted: Vec<(Instant, u64)>,
    refusals: u32,
}

impl Provider {
    fn accepts(&mut self, tokens: u64) -> bool {
        let (left, at) = self.bucket;
        let left = (left + at.elapsed().as_secs_f64() * 1_000.0).min(QUOTA as f64);
        let recent = self.accepted.iter();
        let recent = recent.filter(|(at, _)| at.elapsed() < Duration::from_secs(60));

        let fits = if self.is_bucket {
            tokens as f64 <= left
        } else {
            recent.map(|(_, tokens)| tokens).sum::<u64>() + tokens <= QUOTA
        };
        if fits {
            self.bucket = (left - tokens as f64, Instant::now());
            self.accepted.push((Instant::now(), tokens));
        } else {
            self.refusals += 1;
        }
        fits
    }
}

#[tokio::test(start_paused = true)]
async fn three_workers_use_most_of_a_quota_and_are_hardly_refused() {
    for (seed, is_bucket) in [(1, false), (2, false), (3, true)] {
        let mut rng = fastrand::Rng::with_seed(seed);
        let backend = Queue::new(MemoryDriver::new());
        backend.set_limit("llm", limit("60000/1m")).await.unwrap();

        // The estimate allows for a longest reply of 1,000 tokens.
        let jobs = Vec::from_iter((0..600).map(|_| {
            let real = rng.u64(100..=8_000);
            Prompt(real + rng.u64(..=1_000), real)
        }));
        backend.enqueue_all(jobs.clone()).await.unwrap();

        let provider = Arc::new(Mutex::new(Provider {
            is_bucket,
            bucket: (QUOTA as f64, Instant::now()),
            accepted: Vec::new(),
            refusals: 0,
        }));
        let workers = [(); 3].map(|()| {
            let provider = Arc::clone(&provider);
            let handle = async move |Prompt(estimate, real), cx: JobContext| -> JobResult {
                let spent = cx.spend("llm", estimate).await?;
                sleep(Duration::from_millis(real % 200)).await;
                if !provider.lock().accepts(real) {
                    return Err("too many requests".into());
                }
                sleep(Duration::from_millis(500 + real)).await;
                spent.correct(real).await;
                Ok(())
            };
            let queue = Arc::<Meter>::default().connect(&backend);
            start(Worker::builder(&queue).only_registered().handle(handle))
        });
        pass(20 * 60).await;
        workers.iter().for_each(WorkerHandle::abort);

        let provider = provider.lock();
        let costs = Vec::from_iter(provider.accepted.iter().map(|(_, tokens)| *tokens));
        let percent = costs.iter().sum::<u64>() * 100 / (20 * QUOTA);
        println!(
            "seed {seed}: {percent} % used, {} refusals",
            provider.refusals
        );
        assert!(percent >= 85 && provider.refusals <= 2);

        // Only the jobs that had a slot at the end may have been overtaken.
        let due = &jobs[..costs.len() - 10];
        assert!(due.iter().all(|Prompt(_, real)| costs.contains(real)));
    }
}
