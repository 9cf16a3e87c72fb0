//! A call in a transaction waits or fails only because of another transaction with its key, and an
//! open transaction holds up only the jobs with its keys. Each test runs at every isolation level,
//! and each transaction reads before it enqueues.

use std::{panic::AssertUnwindSafe, time::Duration};

use futures_util::{FutureExt, future::join_all};
use goqueue_core::{
    Enqueued, Job, JobContext, JobId, JobOptions, JobResult, JobStatus, Priority, Queue, Worker,
    driver::{QueueShare, ReserveRequest, Verdict},
    queue::Enqueue,
};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};

use super::{
    Database,
    pins::{LEVELS, Refresh, Runs, keyed, queue_in},
    shorthands::{self, HANG, LEASE, settle, take, until},
};
use crate::server::Proxy;

/// A database with a table of the application, and one way to begin transactions.
#[derive(Debug)]
pub struct Application<D> {
    pub database: D,
    pub queue: Queue,
    /// Begins a transaction, and takes its snapshot.
    pub begin: &'static str,
}

impl<D: Database> Application<D> {
    pub(super) async fn at_read_committed() -> Self {
        let database = D::create().await;
        Self {
            queue: queue_in(&database).await,
            database,
            begin: D::begin_at(LEVELS[0]).leak(),
        }
    }

    pub(super) async fn begin(&self) -> Open<D> {
        let mut connection = self.database.connection().await;
        D::execute(&mut connection, self.begin).await;
        Open(connection)
    }

    /// Checks that the worker runs and acknowledges jobs without a key.
    async fn others_end(&self, runs: &mut Runs) {
        for _ in 0..3 {
            let other = self.queue.enqueue(Refresh).await.unwrap().id();
            assert_eq!(runs.next().await.0, other);
            until("another job ends", async || self.is_gone(other).await).await;
        }
    }

    async fn is_gone(&self, id: JobId) -> bool {
        self.queue.job("default", id).status().await.unwrap() == JobStatus::Gone
    }
}

pub(super) struct Open<D: Database>(D::Connection);

impl<D: Database> Open<D> {
    pub(super) async fn store(&mut self, job: Enqueue) -> Enqueued {
        job.store_in(&mut D::client(&mut self.0)).await.unwrap()
    }

    pub(super) async fn commit(mut self) {
        D::execute(&mut self.0, "COMMIT").await;
    }

    pub(super) async fn roll_back(mut self) {
        D::execute(&mut self.0, "ROLLBACK").await;
    }
}

/// Runs a test at each isolation level with each of [`Database::session_settings`], and lists all
/// that fail.
pub async fn at_each_level<D: Database>(test: impl AsyncFn(&Application<D>)) {
    let mut failures = Vec::new();
    for setting in D::session_settings() {
        for level in LEVELS {
            let database = D::create().await;
            let table = "CREATE TABLE orders (id INT PRIMARY KEY)";
            D::execute(&mut database.connection().await, table).await;
            let app = Application {
                queue: queue_in(&database).await,
                database,
                begin: format!(
                    "{setting}{}; SELECT count(*) FROM orders",
                    D::begin_at(level)
                )
                .leak(),
            };

            match timeout(HANG, AssertUnwindSafe(test(&app)).catch_unwind()).await {
                Ok(Ok(())) => app.database.remove().await,
                Ok(Err(_)) => failures.push(format!("fails: {setting}{level}")),
                Err(_) => failures.push(format!("hangs: {setting}{level}")),
            }
        }
    }

    assert!(failures.is_empty(), "{failures:#?}");
}

#[derive(Serialize, Deserialize)]
struct Row(u32);

impl Job for Row {
    const NAME: &'static str = "row";
    const QUEUE: &'static str = "q";

    fn options(&self) -> JobOptions {
        let mut options = JobOptions::default();
        options.unique_key = Some(format!("{:03}", self.0));
        options
    }
}

/// Returns a job with each option, for the queue `q`. All keys end with `owner`, so those of two
/// owners are neighbours in an index.
fn each_option(queue: &Queue, owner: &str) -> Vec<Enqueue> {
    let job = || queue.enqueue(Refresh);
    let unique = |name: &str| job().unique_key(format!("{name} {owner}"));
    let jobs = [
        job(),
        job().delay(LEASE),
        job().priority(Priority::High),
        job().ordering_key(owner),
        job().group(owner),
        job().tag(owner).tracked(LEASE),
        unique("plain"),
        unique("held").unique_for(LEASE),
        unique("sync").unique_until_started(),
        queue.enqueue(queue.batch(owner).into_job([Refresh]).unwrap()),
    ];
    jobs.map(|job| job.queue("q")).into()
}

async fn each_call<D: Database>(queue: &Queue, tx: &mut Open<D>, owner: &str) {
    for job in each_option(queue, owner) {
        assert!(!tx.store(job).await.is_duplicate());
    }

    let mut client = D::client(&mut tx.0);
    queue.signal(owner, 1).store_in(&mut client).await.unwrap();
    assert!(queue.send(owner, 1).store_in(&mut client).await.unwrap());
}

pub async fn transactions_with_other_keys_do_not_meet<D: Database>() {
    at_each_level::<D>(async |app| {
        let queue = &app.queue;
        let name = shorthands::queue("q");

        let (started, mut contexts) = mpsc::unbounded_channel();
        let run = move |_: Refresh, cx: JobContext| async move {
            started.send(cx).unwrap();
            std::future::pending::<JobResult>().await
        };
        let worker = Worker::builder(queue).only_registered().handle(run);
        let worker = tokio::spawn(worker.lease(LEASE).build().unwrap().run());
        queue.enqueue(Refresh).await.unwrap();
        let cx = contexts.recv().await.unwrap();

        // Leaves an expired key for maintenance, which the first transaction takes again.
        let expired = keyed(queue, "plain a", false).queue("q").await.unwrap();
        let routing = queue.driver().routing().unwrap();
        routing
            .free_key(&name, "plain a", expired.id())
            .await
            .unwrap();

        let mut open = [app.begin().await, app.begin().await, app.begin().await];
        for (tx, owner) in open.iter_mut().zip(["a", "c", "e"]) {
            each_call(queue, tx, owner).await;
            assert!(cx.once_in(&mut D::client(&mut tx.0), owner).await.unwrap());
        }

        // At SERIALIZABLE, reads of a shared index would now conflict in both directions.
        each_call(queue, &mut open[0], "d").await;

        for job in each_option(queue, "b") {
            job.await.unwrap();
        }
        queue.signal("b", 1).await.unwrap();
        queue.send("b", 1).await.unwrap();

        let driver = &**queue.driver();
        let delay = Duration::ZERO;
        for verdict in [Verdict::Release { delay }, Verdict::Ack] {
            settle(driver, &take(driver, 99).await, verdict).await;
        }
        driver.maintain(std::slice::from_ref(&name)).await.unwrap();
        queue.inspect().unwrap().purge(&name).await.unwrap();

        let [first, second, third] = open;
        first.commit().await;
        second.roll_back().await;
        third.commit().await;

        let stats = queue.inspect().unwrap().stats(&name).await.unwrap();
        // The owners `a`, `d` and `e` have each committed nine ready jobs and one delayed job.
        assert_eq!((stats.ready, stats.scheduled), (27, 3));
        worker.abort();
    })
    .await;
}

pub async fn a_transaction_needs_no_connection_of_the_driver<D: Database>() {
    at_each_level::<D>(async |app| {
        let proxy = Proxy::to(app.database.address(), b"COMMIT").await;
        let url = app.database.url_through(proxy.port());
        let queue = Queue::new(D::driver(&app.database.config().with_driver(&*url)).await);
        let holder = app.queue.enqueue(Row(1)).await.unwrap().id();
        proxy.cut();

        let mut tx = app.begin().await;
        each_call(&queue, &mut tx, "a").await;
        let again = queue.enqueue(Row(1)).priority(Priority::High);
        assert_eq!(tx.store(again).await, Enqueued::Duplicate(holder));
        tx.commit().await;
    })
    .await;
}

pub async fn a_worker_does_not_fail_a_transaction_that_has_read<D: Database>() {
    at_each_level::<D>(async |app| {
        let queue = &app.queue;
        for until_started in [false, true] {
            let job = |key| keyed(queue, key, until_started);
            let cancelled = job("cancelled").await.unwrap().id();
            let ended = job("ended").await.unwrap().id();
            let running = job("running").await.unwrap().id();

            let mut tx = app.begin().await;
            queue.job("default", cancelled).cancel().await.unwrap();
            let mut runs = Runs::start(queue);
            let mut started = vec![runs.next().await, runs.next().await];
            started.retain(|(id, _)| *id == running);
            until("a job ends", async || app.is_gone(ended).await).await;

            assert!(!tx.store(job("cancelled")).await.is_duplicate());
            assert!(!tx.store(job("ended")).await.is_duplicate());
            assert_eq!(
                tx.store(job("running")).await.is_duplicate(),
                !until_started
            );

            drop(started);
            app.others_end(&mut runs).await;
            tx.roll_back().await;
            runs.stop(queue).await;
        }
    })
    .await;
}

pub async fn unique_until_started_waits_for_no_transaction<D: Database>() {
    at_each_level::<D>(async |app| {
        let queue = &app.queue;
        let job = || keyed(queue, "global", true);
        let mut long = app.begin().await;
        long.store(job()).await;

        let mut ids = Vec::new();
        for _ in 0..3 {
            let mut pair = [app.begin().await, app.begin().await];
            for tx in &mut pair {
                ids.push(tx.store(job()).await.id());
            }
            join_all(pair.map(Open::commit)).await;
        }

        let mut tx = app.begin().await;
        let tracked = tx.store(job().tracked(LEASE)).await.id();
        let newest = tx.store(job()).await.id();
        tx.commit().await;

        // This reservation marks the later jobs as blocked now. Otherwise a claim might have them
        // locked during the merge, which would leave them for the next start.
        let driver = &**queue.driver();
        let share = QueueShare::new(shorthands::queue("default"), 99);
        let first = driver
            .reserve(ReserveRequest::new(vec![share], 99, LEASE))
            .await
            .unwrap();
        let delay = Duration::ZERO;
        settle(driver, &first, Verdict::Release { delay }).await;

        // The start of the first job removes the extra jobs that the newest job makes redundant.
        let mut runs = Runs::start(queue);
        assert_eq!(runs.next().await.0, ids[0]);
        assert_eq!(runs.next().await.0, tracked);
        assert_eq!(runs.next().await.0, newest);
        runs.pass_by(queue).await;

        long.commit().await;
        runs.next().await;
        runs.stop(queue).await;
    })
    .await;
}

pub async fn the_work_of_an_extra_job_precedes_later_jobs_of_its_ordering_key<D: Database>() {
    at_each_level::<D>(async |app| {
        let queue = &app.queue;
        let job = |key| keyed(queue, key, true).ordering_key("o");
        let mut long = app.begin().await;
        long.store(job("a")).await;
        long.store(job("b")).await;

        let mut tx = app.begin().await;
        let needs_b = queue.enqueue(Refresh).ordering_key("o");
        let mut ids = Vec::new();
        for job in [job("a"), job("b"), needs_b, job("b")] {
            ids.push(tx.store(job).await.id());
        }
        tx.commit().await;
        long.roll_back().await;

        let mut runs = Runs::start(queue);
        for id in ids {
            assert_eq!(runs.next().await.0, id);
        }
        runs.stop(queue).await;
    })
    .await;
}

pub async fn a_job_starts_although_transactions_with_its_key_keep_overlapping<D: Database>() {
    at_each_level::<D>(async |app| {
        let queue = &app.queue;
        let job = |until_started: bool| keyed(queue, &until_started.to_string(), until_started);
        let mut waiting = vec![
            job(false).await.unwrap().id(),
            job(true).await.unwrap().id(),
        ];

        let pin = async || {
            let mut tx = app.begin().await;
            tx.store(job(false)).await;
            tx.store(job(true)).await;
            tx
        };

        let first = pin().await;
        let mut runs = Runs::start(queue);
        runs.pass_by(queue).await;

        // A second transaction comes while the worker has postponed the first job, and stays open.
        let name = shorthands::queue("default");
        let stats = async || queue.inspect().unwrap().stats(&name).await.unwrap();
        until("the jobs are postponed", async || {
            stats().await.scheduled == 2
        })
        .await;
        let second = pin().await;

        first.commit().await;
        while !waiting.is_empty() {
            let (started, _) = runs.next().await;
            waiting.retain(|id| *id != started);
        }

        second.roll_back().await;
        runs.stop(queue).await;
    })
    .await;
}

pub async fn a_cancelled_job_that_is_pinned_holds_up_no_other<D: Database>() {
    at_each_level::<D>(async |app| {
        let queue = &app.queue;
        let jobs = || {
            let row = |number| queue.enqueue(Row(number)).queue("default");
            [row(1), row(2).unique_until_started()]
        };
        for job in jobs() {
            job.await.unwrap();
        }

        let mut tx = app.begin().await;
        for job in jobs() {
            assert!(tx.store(job).await.is_duplicate());
        }

        queue.cancel_named("default", Row::NAME).await.unwrap();
        let mut runs = Runs::start(queue);
        app.others_end(&mut runs).await;
        tx.commit().await;
        runs.stop(queue).await;
    })
    .await;
}

pub async fn a_purge_waits_only_with_the_job_that_is_pinned<D: Database>() {
    at_each_level::<D>(async |app| {
        let queue = &app.queue;
        let name = shorthands::queue("q");
        // A queue purges with `Export::remove`, and a driver with its own statement.
        for inspect in [queue.inspect().unwrap(), queue.driver().inspect().unwrap()] {
            queue.enqueue_all([1, 2, 3].map(Row)).await.unwrap();
            let mut tx = app.begin().await;
            assert!(tx.store(queue.enqueue(Row(2))).await.is_duplicate());

            let others_go = async {
                until("one job is left", async || {
                    inspect.stats(&name).await.unwrap().ready == 1
                })
                .await;
                assert!(!tx.store(queue.enqueue(Row(1))).await.is_duplicate());
                tx.roll_back().await;
            };

            let purge = async { inspect.purge(&name).await.unwrap() };
            assert_eq!(tokio::join!(purge, others_go).0, 3);
        }
    })
    .await;
}

pub async fn a_move_leaves_the_job_whose_key_a_transaction_has_taken<D: Database>() {
    let app = Application::<D>::at_read_committed().await;
    let queue = &app.queue;
    queue.enqueue_all([1, 2].map(Row)).await.unwrap();
    let mut tx = app.begin().await;
    tx.store(queue.enqueue(Row(2)).queue("target")).await;

    let changed = queue.jobs().move_to_queue("target").await.unwrap();
    assert_eq!((changed.done, changed.unchanged), (1, 1));

    tx.roll_back().await;
    app.database.remove().await;
}

pub async fn callers_that_wait_for_keys_leave_connections_to_others<D: Database>() {
    let app = Application::<D>::at_read_committed().await;
    let queue = &app.queue;
    let rows = || (1..=40).map(Row);
    let mut tx = app.begin().await;
    for row in rows() {
        tx.store(queue.enqueue(row)).await;
    }

    let call = async |Row(number)| loop {
        match queue.enqueue(Row(number)).await {
            Ok(outcome) => break assert!(outcome.is_duplicate()),
            Err(error) => assert!(error.is_transient(), "{error}"),
        }
    };

    let others = async {
        let mut runs = Runs::start(queue);
        app.others_end(&mut runs).await;
        assert!(!queue.enqueue(Row(0)).await.unwrap().is_duplicate());
        tx.commit().await;
        runs.stop(queue).await;
    };

    tokio::join!(join_all(rows().map(call)), others);
    app.database.remove().await;
}

pub async fn calls_with_the_same_keys_in_opposite_order_do_not_deadlock<D: Database>() {
    let app = Application::<D>::at_read_committed().await;
    let queue = &app.queue;
    let mut middle = app.begin().await;
    middle.store(queue.enqueue(Row(2)).delay(LEASE)).await;

    let call = async |rows: [u32; 5]| {
        let mut tx = app.begin().await;
        let jobs = queue.enqueue_all(rows.map(Row)).ordering_key("o");
        let results = jobs.store_in(&mut D::client(&mut tx.0)).await.unwrap();
        tx.commit().await;
        results
    };

    let release = async {
        // Lets both calls reach the key in the middle. The test also passes if they do not.
        sleep(Duration::from_millis(500)).await;
        middle.commit().await;
    };
    let (up, down, ()) = tokio::join!(call([1, 0, 2, 3, 4]), call([4, 3, 2, 0, 1]), release);

    let stored = Vec::from_iter(up.iter().chain(&down).filter(|job| !job.is_duplicate()));
    assert_eq!(stored.len(), 4);
    for job in stored {
        let next = take(&**queue.driver(), 9).await;
        assert_eq!(next[0].lease.id, job.id(), "the order of the call");
        settle(&**queue.driver(), &next, Verdict::Ack).await;
    }

    app.database.remove().await;
}

pub async fn an_urgent_duplicate_in_a_transaction_raises_the_priority<D: Database>() {
    at_each_level::<D>(async |app| {
        let queue = &app.queue;
        let row = |number, priority| queue.enqueue(Row(number)).priority(priority);
        let synced = |number, priority| row(number, priority).unique_until_started();

        queue
            .enqueue_all((0..9).map(Row))
            .priority(Priority::Low)
            .await
            .unwrap();
        synced(9, Priority::Normal).await.unwrap();

        let mut tx = app.begin().await;
        tx.store(row(10, Priority::Low)).await;
        let mut urgent = Vec::new();
        for job in [
            row(8, Priority::High),
            synced(9, Priority::High),
            row(10, Priority::High),
        ] {
            urgent.push(tx.store(job).await.id());
        }
        tx.commit().await;

        let first = shorthands::claim(&**queue.driver(), 3).await;
        assert_eq!(Vec::from_iter(first.iter().map(|job| job.lease.id)), urgent);
    })
    .await;
}
