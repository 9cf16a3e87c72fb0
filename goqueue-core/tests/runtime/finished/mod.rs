//! Finished jobs: their costs, a store that is away, their retention, and tags.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod late;
#[cfg(feature = "job-logs")]
mod logs;
mod story;
mod tags;

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use goqueue_core::{
    Config, Error, Handler, Job, JobContext, JobId, JobResult, Priority, Queue, QueueName, Result,
    Worker, WorkerBuilder, async_trait,
    driver::{Driver, FinishedStore, NewJob, RunField, RunHead, RunPosition, StoredRun},
    finished::{FinishedJob, FinishedOutcome, MAX_ATTEMPTS},
};
use goqueue_memory::MemoryDriver;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::{
    rig::pass,
    wrap::{Around, Wrapped},
};

const HOUR: Duration = Duration::from_secs(3600);

#[derive(Serialize, Deserialize)]
enum Work {
    Text(String),
    Output(usize),
    Fail,
    Add,
    /// Logs this many lines of this length, which begin with the job's id.
    Log(usize, usize),
}

impl Job for Work {
    const NAME: &'static str = "work";
}

impl Handler for Work {
    async fn handle(self, cx: JobContext) -> JobResult {
        match self {
            Self::Text(_) => {}
            Self::Output(bytes) => cx.output(&"x".repeat(bytes))?,
            Self::Fail => return Err("failed".into()),
            Self::Add => drop(cx.batch()?.enqueue(nothing()).await?),
            Self::Log(lines, length) => {
                for line in 0..lines {
                    tracing::info!(line, "{}{}", cx.id(), "é".repeat(length / 2));
                    tracing::debug!("too fine");
                    tokio::task::yield_now().await;
                }
            }
        }
        Ok(())
    }
}

fn nothing() -> Work {
    Work::Text(String::new())
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum Health {
    #[default]
    Good,
    Failing,
    Hanging,
}

/// A store for finished jobs that counts its calls, and can be away.
#[derive(Clone, Debug)]
struct Keeper {
    inner: Arc<dyn Driver>,
    health: Arc<Mutex<Health>>,
    calls: Arc<AtomicUsize>,
}

impl Keeper {
    async fn call(&self) -> Result<&dyn FinishedStore> {
        self.calls.fetch_add(1, Relaxed);
        let health = *self.health.lock();
        match health {
            Health::Good => Ok(self.inner.finished().unwrap()),
            Health::Hanging => std::future::pending().await,
            Health::Failing => Err(Error::Backend {
                driver: "keeper",
                operation: "connect",
                transient: true,
                source: "refused".into(),
            }),
        }
    }
}

impl Around for Keeper {
    fn inner(&self) -> &Arc<dyn Driver> {
        &self.inner
    }

    fn finished(&self) -> Option<&dyn FinishedStore> {
        Some(self)
    }
}

#[async_trait]
impl FinishedStore for Keeper {
    async fn add_runs(&self, runs: &[StoredRun]) -> Result<()> {
        self.call().await?.add_runs(runs).await
    }

    async fn list_runs(
        &self,
        with: Option<(RunField, &str)>,
        before: RunPosition,
        limit: usize,
    ) -> Result<Vec<RunHead>> {
        self.call().await?.list_runs(with, before, limit).await
    }

    async fn read_runs(&self, jobs: &[JobId], most: usize) -> Result<Vec<StoredRun>> {
        self.call().await?.read_runs(jobs, most).await
    }

    async fn old_runs(
        &self,
        ended_before: u64,
        keep: u64,
        limit: usize,
    ) -> Result<Vec<RunPosition>> {
        self.call().await?.old_runs(ended_before, keep, limit).await
    }

    async fn delete_runs(&self, runs: &[RunPosition]) -> Result<u64> {
        assert!(runs.len() <= 1_000);
        self.call().await?.delete_runs(runs).await
    }
}

fn with(settings: &str) -> (Queue, Keeper) {
    let keeper = Keeper {
        inner: Arc::new(MemoryDriver::new()),
        health: Arc::default(),
        calls: Arc::default(),
    };
    let queue = Queue::new(MemoryDriver::new()).with_config(Config::from_toml(settings).unwrap());
    (
        queue.with_finished(Arc::new(Wrapped(keeper.clone()))),
        keeper,
    )
}

fn kept() -> (Queue, Keeper) {
    with("finished.keep = '7d'")
}

fn worker(queue: &Queue) -> WorkerBuilder {
    Worker::builder(queue)
        .only_registered()
        .register::<Work>()
        .concurrency(100)
}

async fn drain(queue: &Queue) {
    worker(queue).build().unwrap().drain().await.unwrap();
}

async fn all(queue: &Queue) -> Vec<FinishedJob> {
    queue.finished().limit(1_000).await.unwrap().items
}

async fn live(queue: &Queue) -> u64 {
    let name = QueueName::new("default").unwrap();
    let stats = queue.inspect().unwrap().stats(&name).await.unwrap();
    stats.ready + stats.running
}

#[tokio::test(start_paused = true)]
async fn nothing_is_kept_or_called_until_it_is_configured() {
    let (queue, keeper) = with("");
    let id = queue.enqueue(nothing()).await.unwrap().id();
    queue.job("default", id).cancel().await.unwrap();
    queue
        .enqueue_all([nothing(), Work::Fail])
        .tag("t")
        .await
        .unwrap();
    tokio::spawn(worker(&queue).build().unwrap().run());
    pass(200).await;
    assert_eq!(keeper.calls.load(Relaxed), 0);
}

#[tokio::test(start_paused = true)]
async fn jobs_share_their_calls_and_an_idle_worker_makes_one_a_minute() {
    let (queue, keeper) = kept();
    queue
        .enqueue_all((0..1_000).map(|_| nothing()))
        .await
        .unwrap();
    tokio::spawn(worker(&queue).build().unwrap().run());
    pass(1).await;
    let calls = keeper.calls.swap(0, Relaxed);
    assert!(calls <= 30, "{calls}");
    pass(600).await;
    assert_eq!(keeper.calls.load(Relaxed), 10);
    assert_eq!(all(&queue).await.len(), 1_000);
}

#[tokio::test(start_paused = true)]
async fn a_job_stays_in_its_queue_for_its_entry_but_not_for_a_store_that_is_away() {
    for (health, at_first) in [(Health::Hanging, 10), (Health::Failing, 0)] {
        let (queue, keeper) = kept();
        *keeper.health.lock() = health;
        queue.enqueue_all((0..10).map(|_| nothing())).await.unwrap();
        tokio::spawn(worker(&queue).build().unwrap().run());
        pass(1).await;
        assert_eq!(live(&queue).await, at_first);
        pass(2).await;
        for _ in 0..30 {
            queue.enqueue(nothing()).await.unwrap();
            pass(1).await;
            assert_eq!(live(&queue).await, 0, "{health:?}");
        }
        *keeper.health.lock() = Health::Good;
        pass(20).await;
        assert_eq!((all(&queue).await.len(), queue.missed_finished()), (40, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn what_does_not_fit_into_memory_or_is_left_at_the_end_is_counted() {
    let (queue, keeper) = kept();
    *keeper.health.lock() = Health::Failing;
    queue
        .enqueue_all((0..500).map(|_| Work::Output(40_000)))
        .await
        .unwrap();
    let running = worker(&queue).build().unwrap();
    let handle = running.handle();
    let running = tokio::spawn(running.run());
    pass(5).await;
    let missed = queue.missed_finished();
    assert!(
        live(&queue).await == 0 && (1..100).contains(&missed),
        "{missed}"
    );
    handle.shutdown();
    running.await.unwrap().unwrap();
    assert_eq!(queue.missed_finished(), 500);

    keeper.calls.store(0, Relaxed);
    for _ in 0..3 {
        let id = queue.enqueue(nothing()).await.unwrap().id();
        queue.job("default", id).cancel().await.unwrap();
    }
    assert_eq!(
        (queue.missed_finished(), keeper.calls.load(Relaxed)),
        (503, 1)
    );
}

#[tokio::test(start_paused = true)]
async fn old_runs_are_deleted_in_steps_also_by_a_program_that_only_drains() {
    let (queue, keeper) = kept();
    let old = |n| {
        let head = RunHead::new(
            RunPosition::new(n, 0),
            JobId::new(),
            "old".into(),
            "q".into(),
            "dead".into(),
        );
        StoredRun::new(head, Vec::new(), "{}".into())
    };
    keeper
        .add_runs(&Vec::from_iter((0..2_500).map(old)))
        .await
        .unwrap();
    let id = queue.enqueue(nothing()).await.unwrap().id();
    drain(&queue).await;
    assert_eq!(
        Vec::from_iter(all(&queue).await.iter().map(|job| job.id)),
        [id]
    );
}

#[tokio::test(start_paused = true)]
async fn payloads_outputs_and_attempts_are_bounded_and_fail_no_job() {
    let (queue, _) = kept();
    let long = queue
        .enqueue(Work::Text("é".repeat(140_000)))
        .await
        .unwrap()
        .id();
    let large = queue.enqueue(Work::Output(100_000)).await.unwrap().id();
    let retry = goqueue_core::RetryPolicy::constant(Duration::ZERO);
    let often = queue
        .enqueue(Work::Fail)
        .retry(retry)
        .max_attempts(40)
        .await
        .unwrap()
        .id();
    let broken = NewJob {
        body: "broken".into(),
        ..queue.enqueue(nothing()).into_new_job().unwrap()
    };
    let ids = [long, large, often, broken.id];
    queue.driver().push(vec![broken]).await.unwrap();
    drain(&queue).await;
    let [long, large, often, broken] = &queue.finished_jobs(&ids).await.unwrap()[..] else {
        panic!("expected four finished jobs");
    };
    assert_eq!(
        (long.payload.as_ref().unwrap().len(), long.payload_size),
        (4_095, 280_011)
    );
    assert!(long.is_payload_cut() && queue.enqueue_again(long).is_none());
    assert!(large.outcome == FinishedOutcome::Succeeded && large.output.is_none());
    assert_eq!(
        (
            often.attempts.len(),
            often.attempts[MAX_ATTEMPTS - 1].attempt
        ),
        (MAX_ATTEMPTS, 40)
    );
    assert!(
        broken.outcome == FinishedOutcome::Dead
            && broken.name.is_empty()
            && !broken.can_run_again()
    );
}

#[tokio::test(start_paused = true)]
async fn a_payload_up_to_the_bound_runs_again_whole() {
    for (setting, bound) in [("", 262_144), ("max_payload = 9000", 9_000)] {
        let (queue, _) = with(&format!("[finished]\nkeep = '1h'\n{setting}"));
        let of_size = |bytes: usize| Work::Text("x".repeat(bytes - r#"{"Text":""}"#.len()));
        let fits = queue.enqueue(of_size(bound)).await.unwrap().id();
        let too_large = queue.enqueue(of_size(bound + 1)).await.unwrap().id();
        drain(&queue).await;

        let jobs = queue.finished_jobs(&[fits, too_large]).await.unwrap();
        let again = queue.enqueue_again(&jobs[0]).unwrap().await.unwrap().id();
        assert!(jobs[1].is_payload_cut() && queue.enqueue_again(&jobs[1]).is_none());
        drain(&queue).await;

        let again = &queue.finished_jobs(&[again]).await.unwrap()[0];
        assert_eq!(again.outcome, FinishedOutcome::Succeeded);
        assert_eq!(again.payload.as_ref().unwrap().len(), bound);
    }

    let refused = Config::from_toml("[finished]\nkeep = \"1h\"\nmax_payload = 1048577");
    let error = refused.unwrap_err().to_string();
    assert!(error.contains("finished.max_payload"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_job_runs_again_with_its_options_but_not_its_delay_or_expiry() {
    let (queue, _) = kept();
    let job = queue
        .enqueue(Work::Output(1))
        .delay(HOUR)
        .priority(Priority::High)
        .tracked(HOUR)
        .tag("t");
    let job = job
        .header("tenant", "acme")
        .header("goqueue-expires-at", "9007199254740991")
        .unique_key("u");
    let id = job.await.unwrap().id();
    queue.job("default", id).cancel().await.unwrap();
    let finished = queue.finished_job(id).await.unwrap().unwrap();
    let again = queue
        .enqueue_again(&finished)
        .unwrap()
        .into_new_job()
        .unwrap();
    let envelope = goqueue_core::Envelope::decode(&again.body).unwrap();
    assert!(again.id != id && again.delay.is_zero() && again.unique.unwrap().key == "u");
    assert_eq!(
        (envelope.priority, envelope.tracked_for),
        (Priority::High, Some(HOUR))
    );
    assert_eq!(Vec::from_iter(envelope.headers.keys()), ["tenant"]);
    assert_eq!(
        (envelope.payload.get(), &envelope.tags[..]),
        (r#"{"Output":1}"#, &["t".to_owned()][..])
    );
}

#[tokio::test(start_paused = true)]
async fn a_page_ends_after_many_runs_that_do_not_match() {
    let (queue, keeper) = kept();
    let run = |n| {
        let name = if n == 0 { "rare" } else { "common" };
        let head = RunHead::new(
            RunPosition::new(n, 0),
            JobId::new(),
            name.into(),
            "q".into(),
            "dead".into(),
        );
        StoredRun::new(head, Vec::new(), "{}".into())
    };
    keeper
        .add_runs(&Vec::from_iter((0..22_000).map(run)))
        .await
        .unwrap();
    let query = queue.finished().outcome(FinishedOutcome::Dead).name("rare");
    let first = query.clone().await.unwrap();
    assert!(first.items.is_empty() && keeper.calls.load(Relaxed) < 30);
    let second = query.after(first.next.unwrap()).await.unwrap();
    assert_eq!((second.items.len(), second.next), (1, None));
}

#[tokio::test]
async fn invalid_settings_and_queries_are_named() {
    for (settings, expected) in [
        (
            "finished.keep = '0s'",
            "`finished.keep`: expected at least 1s",
        ),
        (
            "finished.max_jobs = 5",
            "expected `finished.keep` beside it",
        ),
        (
            "finished = { keep = '1d', max_jobs = 0 }",
            "expected at least 1, got 0",
        ),
        (
            "finished.password_file = 'x'",
            "expected `finished.url` beside it",
        ),
    ] {
        let error = Config::from_toml(settings).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    let config = Config::from_toml("driver = 'memory://'\nfinished.url = 'nothing://'").unwrap();
    assert!(matches!(
        Queue::connect(&config).await,
        Err(Error::UnknownDriver { .. })
    ));
    let (queue, _) = kept();
    for (query, expected) in [
        (queue.finished().limit(0), "1 to 1000"),
        (queue.finished().after("1-x"), "invalid cursor"),
        (
            queue.finished().after(format!("{}-1", u64::MAX)),
            "invalid cursor",
        ),
        (queue.finished().tag("a\0"), "invalid tag"),
        (queue.finished().queue("a b"), "invalid queue name"),
    ] {
        let error = query.await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[cfg(feature = "encryption")]
#[tokio::test(start_paused = true)]
async fn payloads_and_outputs_are_stored_encrypted_and_read_only_with_the_key() {
    let (plain, keeper) = kept();
    let queue = plain.with_codec(goqueue_core::codec::Keys::new("key", [7; 32]));
    let mut ids = Vec::new();
    for job in [
        Work::Output(20),
        Work::Text("x".repeat(300_000)),
        Work::Text("x".repeat(20)),
    ] {
        ids.push(queue.enqueue(job).max_attempts(2).await.unwrap().id());
    }
    queue.job("default", ids[2]).cancel().await.unwrap();
    drain(&queue).await;
    let stored = format!("{:?}", keeper.read_runs(&ids, 9).await.unwrap());
    assert!(
        !["xxxxxxxx", "Output\\", "Text\\"]
            .iter()
            .any(|text| stored.contains(text)),
        "{stored}"
    );

    let jobs = queue.finished_jobs(&ids).await.unwrap();
    assert_eq!(jobs[0].output.as_ref().unwrap().get().len(), 22);
    assert!(jobs[1].is_payload_cut() && jobs[2].can_run_again());
    let again = queue
        .enqueue_again(&jobs[0])
        .unwrap()
        .into_new_job()
        .unwrap();
    let again = goqueue_core::Envelope::decode(&again.body).unwrap();
    assert!(again.is_encoded() && queue.payload_of(&again).unwrap().get() == r#"{"Output":20}"#);

    // Three payloads, an output and an error.
    assert_eq!(jobs.iter().filter(|job| job.error.is_some()).count(), 1);
    let usage = plain.key_usage(HOUR).await.unwrap();
    assert_eq!(
        Vec::from_iter(usage.labels.values().map(|uses| uses.values)),
        [5]
    );
    for job in plain.finished_jobs(&ids).await.unwrap() {
        assert!(job.payload.is_none() && job.output.is_none() && !job.can_run_again());
        assert!(job.unreadable.unwrap().missing().is_some());
    }
}
