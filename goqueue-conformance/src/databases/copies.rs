//! Writers change rows and enqueue a job with `unique_until_started` for each change, while workers
//! copy the rows and are killed.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::future::join_all;
use goqueue_core::{
    BoxError, Enqueued, Job, JobContext, JobId, JobResult, Queue, Worker, queue::Enqueue,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::{
    runtime::{Builder, Runtime},
    sync::{self, Notify},
    time::{sleep, timeout},
};

use super::shorthands::{HANG, until};

const WRITERS: usize = 16;
const ROWS: u32 = 100;
const KILLS: usize = 5;

/// A connection of the application.
pub trait Session: Send + 'static {
    /// Returns the first column of each row.
    fn run(&mut self, sql: String) -> impl Future<Output = Result<Vec<i64>, BoxError>> + Send;
    fn enqueue(&mut self, job: Enqueue) -> impl Future<Output = goqueue_core::Result<Enqueued>>;
}

#[derive(Serialize, Deserialize)]
struct CopyRow(u32);

impl Job for CopyRow {
    const NAME: &'static str = "copy";
}

fn request(queue: &Queue, row: u32) -> Enqueue {
    queue
        .enqueue(CopyRow(row))
        .unique_by(row)
        .unique_until_started()
}

#[derive(Default)]
struct Seen {
    running: BTreeSet<u32>,
    overlaps: Vec<u32>,
    copies: BTreeMap<u32, i64>,
    /// The oldest version that a run of each job has read.
    reads: BTreeMap<JobId, i64>,
}

struct Running(Arc<Mutex<Seen>>, u32);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.lock().running.remove(&self.1);
    }
}

/// Starts a worker on its own runtime. Dropping that runtime is like killing a process.
fn start<S: Session>(
    queue: &Queue,
    seen: &Arc<Mutex<Seen>>,
    reader: S,
    stall: Option<Arc<Notify>>,
) -> Runtime {
    let seen = Arc::clone(seen);
    let reader = Arc::new(sync::Mutex::new(reader));
    let slots = if stall.is_some() { 1 } else { 4 };

    let copy = move |CopyRow(row), cx: JobContext| async move {
        if !seen.lock().running.insert(row) {
            seen.lock().overlaps.push(row);
        }
        let _running = Running(Arc::clone(&seen), row);

        let read = format!("SELECT version FROM items WHERE id = {row}");
        let version = reader.lock().await.run(read).await?[0];
        seen.lock().reads.entry(cx.id()).or_insert(version);

        match stall.filter(|_| seen.lock().reads.len() == 1) {
            Some(end) => end.notified().await,
            None => sleep(Duration::from_millis(2)).await,
        }
        seen.lock().copies.insert(row, version);
        JobResult::Ok(())
    };

    let worker = Worker::builder(queue)
        .only_registered()
        .handle(copy)
        .concurrency(slots);
    let worker = worker.lease(Duration::from_secs(10)).max_lost_workers(100);

    let runtime = Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .unwrap();
    runtime.spawn(worker.build().unwrap().run());
    runtime
}

async fn kill(worker: Runtime) {
    tokio::task::spawn_blocking(move || drop(worker))
        .await
        .unwrap();
}

/// Returns the new version and the job that has to see it, unless the transaction is rolled back.
async fn change(
    session: &mut impl Session,
    begin: &str,
    job: Enqueue,
    row: u32,
    commits: bool,
) -> Result<Option<(i64, JobId)>, BoxError> {
    session.run(begin.into()).await?;
    session
        .run(format!(
            "UPDATE items SET version = version + 1 WHERE id = {row}"
        ))
        .await?;
    let id = session.enqueue(job).await?.id();
    let version = session
        .run(format!("SELECT version FROM items WHERE id = {row}"))
        .await?[0];

    session
        .run(if commits { "COMMIT" } else { "ROLLBACK" }.into())
        .await?;
    Ok(commits.then_some((version, id)))
}

/// `begin` starts a transaction. Writers enqueue to `source`, and each worker connects with
/// `target`.
///
/// `GOQUEUE_TEST_CHANGES` sets the number of changes.
pub async fn check<S: Session>(
    source: &Queue,
    target: impl AsyncFn() -> Queue,
    connect: impl AsyncFn() -> S,
    begin: &str,
) {
    let changes =
        std::env::var("GOQUEUE_TEST_CHANGES").map_or(400, |number| number.parse().unwrap());

    let mut admin = connect().await;
    let rows = Vec::from_iter((0..ROWS).map(|row| format!("({row}, 0)"))).join(", ");
    admin
        .run("CREATE TABLE items (id INT PRIMARY KEY, version BIGINT NOT NULL)".into())
        .await
        .unwrap();
    admin
        .run(format!("INSERT INTO items VALUES {rows}"))
        .await
        .unwrap();

    // The first run of row 0 lasts until all writers are done. So none of them can have waited for
    // it.
    let seen = Arc::<Mutex<Seen>>::default();
    let stall = Arc::new(Notify::new());
    request(source, 0).await.unwrap();
    let stalled = start(
        &target().await,
        &seen,
        connect().await,
        Some(Arc::clone(&stall)),
    );
    until("the first run starts", async || {
        !seen.lock().reads.is_empty()
    })
    .await;

    let done = AtomicUsize::new(0);
    let write = async |seed| {
        let mut session = connect().await;
        let mut rng = fastrand::Rng::with_seed(seed as u64);
        let mut commits = Vec::new();

        for _ in (seed..changes).step_by(WRITERS) {
            let row = rng.u32(..ROWS);
            let is_kept = rng.u8(..10) > 0;
            let attempts = async {
                loop {
                    match change(&mut session, begin, request(source, row), row, is_kept).await {
                        Ok(commit) => return commit,
                        // As an application would after a deadlock or a serialization failure.
                        Err(_) => drop(session.run("ROLLBACK".into()).await),
                    }
                    sleep(Duration::from_millis(rng.u64(..5))).await;
                }
            };

            commits.extend(
                timeout(HANG, attempts)
                    .await
                    .expect("no writer waits for a handler")
                    .map(|commit| (row, commit)),
            );
            done.fetch_add(1, Relaxed);
        }
        commits
    };

    let steady = start(&target().await, &seen, connect().await, None);
    let kills = async {
        for kill_after in (1..=KILLS).map(|number| changes * number / KILLS) {
            let worker = start(&target().await, &seen, connect().await, None);
            while done.load(Relaxed) < kill_after {
                sleep(Duration::from_millis(5)).await;
            }
            kill(worker).await;
        }
    };

    let (commits, ()) = tokio::join!(join_all((0..WRITERS).map(write)), kills);
    stall.notify_one();

    let commits = commits.concat();
    let mut current = BTreeMap::from([(0, 0)]);
    for (row, (version, _)) in &commits {
        let latest = current.entry(*row).or_default();
        *latest = (*version).max(*latest);
    }

    until("each copy is current", async || {
        seen.lock().copies == current
    })
    .await;
    kill(stalled).await;
    kill(steady).await;

    let seen = seen.lock();
    assert_eq!(seen.overlaps, [0; 0], "rows with two runs at once");
    for (row, (version, job)) in &commits {
        let read = seen.reads.get(job);
        assert!(
            read.is_none_or(|read| read >= version),
            "job {job} has read version {read:?} of row {row}, not {version}"
        );
    }

    println!("{} commits, {} jobs", commits.len(), seen.reads.len());
}
