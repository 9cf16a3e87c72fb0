//! A renamed job type keeps its schedule, its unique keys, its limits and its cancellations.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use goqueue::{Schedule, WorkerBuilder, driver::PageRequest, prelude::*};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{Backend, HOUR, Running, SECOND, stats};
use crate::support::{patient, sqlite, unique, url};

const MINUTE: Duration = Duration::from_secs(60);

#[derive(Default, Serialize, Deserialize, Job)]
#[job(name = "digest", cron = "* * * * *", register = false)]
struct Digest;

#[derive(Default, Serialize, Deserialize, Job)]
#[job(name = "summary", aliases = ["digest"], cron = "* * * * *", register = false)]
struct Summary;

/// A later deploy has removed the alias.
#[derive(Default, Serialize, Deserialize, Job)]
#[job(name = "summary", cron = "* * * * *", register = false)]
struct SummaryAlone;

/// The minute of each run's scheduled time, and its job name.
type Times = Arc<Mutex<Vec<(u128, String)>>>;

fn scheduler<J: Job>(queue: &Queue, times: &Times) -> Running {
    let times = Arc::clone(times);
    let worker = Worker::builder(queue).only_registered();
    Running::start(worker.handle(async move |_: J, cx: JobContext| {
        // The id of a scheduled job begins with its time.
        let minute = (cx.id().as_uuid().as_u128() >> 80) / 60_000;
        times.lock().unwrap().push((minute, cx.name().into()));
        JobResult::Ok(())
    }))
}

async fn schedule_names(queue: &Queue) -> Vec<String> {
    let schedules = queue.schedules().await.unwrap().into_iter();
    schedules.map(|one| one.name).collect()
}

#[tokio::test(start_paused = true)]
async fn each_time_runs_once_through_a_deploy_a_rollback_and_the_end_of_the_alias() {
    let queue = Backend::Memory.connect().await;
    let times = Times::default();
    let builds = [
        (
            scheduler::<Summary> as fn(&Queue, &Times) -> Running,
            "summary",
        ),
        (scheduler::<Digest>, "digest"),
        (scheduler::<Summary>, "summary"),
        (scheduler::<SummaryAlone>, "summary"),
    ];

    let mut last = scheduler::<Digest>(&queue, &times);
    sleep(MINUTE * 3).await;
    for (start, name) in builds {
        let next = start(&queue, &times);
        sleep(MINUTE * 3).await;
        std::mem::replace(&mut last, next).stop().await;
        sleep(MINUTE * 3).await;

        assert_eq!(schedule_names(&queue).await, [name]);
        assert_eq!(times.lock().unwrap().last().unwrap().1, name);
    }
    last.stop().await;

    let times = times.lock().unwrap();
    assert!(times.len() >= 26, "{times:?}");
    assert!(
        times.windows(2).all(|pair| pair[1].0 == pair[0].0 + 1),
        "{times:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_time_between_the_two_workers_runs() {
    let queue = Backend::Memory.connect().await;
    let times = Times::default();
    let old = scheduler::<Digest>(&queue, &times);
    sleep(MINUTE * 2).await;
    old.stop().await;

    let before = times.lock().unwrap().len();
    sleep(MINUTE).await;
    let new = scheduler::<Summary>(&queue, &times);
    sleep(SECOND / 100).await;
    new.stop().await;
    assert!(times.lock().unwrap().len() > before);
}

#[derive(Default, Serialize, Deserialize, Job)]
#[job(name = "digest", cron = "* * * * *", register = false)]
struct DigestWithField {
    days: u32,
}

#[tokio::test(start_paused = true)]
async fn after_a_rollback_a_schedule_does_not_wait_for_a_job_of_the_new_build() {
    async fn fail<J>(_: J, _: JobContext) -> JobResult {
        Err(JobError::retry_in(MINUTE * 2, "a bug"))
    }

    // The old build lacks the name of the one, and a field in the payload of the other.
    for is_renamed in [true, false] {
        let queue = Backend::Memory.connect().await;
        let worker = Worker::builder(&queue).only_registered();
        let new = Running::start(if is_renamed {
            worker.handle(fail::<Summary>)
        } else {
            worker.handle(fail::<Digest>)
        });
        sleep(MINUTE).await;
        new.stop().await;

        let times = Times::default();
        let old = scheduler::<DigestWithField>(&queue, &times);
        sleep(MINUTE * 5).await;
        old.stop().await;
        assert_eq!(times.lock().unwrap().len(), 5, "{is_renamed}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_paused_schedule_stays_paused_and_is_resumed_by_its_new_name() {
    let queue = Backend::Memory.connect().await;
    let times = Times::default();
    let old = scheduler::<Digest>(&queue, &times);
    sleep(SECOND).await;
    queue.pause_schedule("digest").await.unwrap();
    sleep(SECOND).await;
    old.stop().await;
    times.lock().unwrap().clear();

    let new = scheduler::<Summary>(&queue, &times);
    sleep(MINUTE * 3).await;
    assert_eq!(*times.lock().unwrap(), []);
    assert!(queue.schedule("summary").await.unwrap().unwrap().is_paused);

    for (prefix, found) in [("sum", 1), ("dig", 0)] {
        let page = queue.schedules_page(prefix, PageRequest::first(9)).await;
        assert_eq!(page.unwrap().items.len(), found, "{prefix}");
    }

    queue.resume_schedule("summary").await.unwrap();
    sleep(MINUTE * 2).await;
    assert_ne!(*times.lock().unwrap(), []);

    new.stop().await;
    queue.delete_schedule("summary").await.unwrap();
    assert_eq!(schedule_names(&queue).await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn another_schedule_keeps_the_name_of_an_alias() {
    let queue = Backend::Memory.connect().await;
    let worker = Worker::builder(&queue).only_registered();
    let worker = worker.handle(async |_: Summary, _| JobResult::Ok(()));
    let worker = worker.schedule("digest", Schedule::every(HOUR), |_| Summary);
    worker.build().unwrap().drain().await.unwrap();

    assert_eq!(schedule_names(&queue).await, ["digest", "summary"]);
}

#[tokio::test(start_paused = true)]
async fn a_run_time_schedule_keeps_the_name_of_an_alias() {
    let queue = Backend::Memory.connect().await;
    let job = queue.enqueue(Remind(1)).queue("other");
    let set = queue.set_schedule("digest", Schedule::every(MINUTE), job);
    set.await.unwrap();

    let new = scheduler::<Summary>(&queue, &Times::default());
    sleep(MINUTE * 3).await;
    new.stop().await;
    assert_eq!(schedule_names(&queue).await, ["digest", "summary"]);
}

#[derive(Clone, Serialize, Deserialize, Job)]
#[job(name = "remind", unique_by = "self.0", register = false)]
struct Remind(u32);

#[derive(Clone, Serialize, Deserialize, Job)]
#[job(name = "reminder.send", aliases = ["nudge", "remind"], unique_by = "self.0", register = false)]
struct SendReminder(u32);

#[tokio::test]
async fn a_unique_key_under_a_former_name_applies_on_every_path() {
    for backend in [Backend::Sqlite, Backend::Memory] {
        let queue = backend.connect().await;
        let first = queue.enqueue(Remind(1)).await.unwrap().id();
        let duplicate = Enqueued::Duplicate(first);

        assert_eq!(queue.enqueue(SendReminder(1)).await.unwrap(), duplicate);
        let by_call = queue.enqueue(SendReminder(9)).unique_by(1);
        assert_eq!(
            queue.enqueue_each(vec![by_call]).await.unwrap(),
            [duplicate]
        );
        let many = queue.enqueue_all([1, 2].map(SendReminder)).await.unwrap();
        assert!(many[0] == duplicate && !many[1].is_duplicate(), "{many:?}");

        let second = queue.enqueue(SendReminder(1)).replace().await.unwrap();
        assert_eq!(stats(&queue, "default").await.ready, 2);
        let again = queue.enqueue(SendReminder(1)).await.unwrap();
        assert_eq!(again, Enqueued::Duplicate(second.id()));

        // Keys that no former name has are stored as before.
        let by_name = queue
            .enqueue_raw("other", "2")
            .unique_key("reminder.send#2");
        assert_eq!(by_name.await.unwrap(), Enqueued::Duplicate(many[1].id()));
    }
}

#[tokio::test]
async fn a_selection_by_the_current_key_finds_a_job_under_a_former_name() {
    for backend in [Backend::Sqlite, Backend::Memory] {
        let queue = backend.connect().await;
        queue.enqueue_all([1, 2].map(Remind)).await.unwrap();

        let replacement = queue.enqueue(SendReminder(1));
        let selected = queue.jobs().unique_keys(["reminder.send#1"]);
        selected.queue("default").cancel().await.unwrap();

        assert_eq!(stats(&queue, "default").await.ready, 1);
        assert!(!replacement.await.unwrap().is_duplicate());
    }
}

#[tokio::test]
async fn a_former_key_applies_in_a_transaction_that_has_written_to_sqlite() {
    let url = sqlite(&unique());
    let queue = Queue::connect(&patient(&url, "")).await.unwrap();
    let first = queue.enqueue(Remind(1)).await.unwrap().id();

    let path = url.strip_prefix("sqlite://").unwrap();
    let mut file = goqueue_sqlite::rusqlite::Connection::open(path).unwrap();
    file.busy_timeout(HOUR).unwrap();
    let tx = file.transaction().unwrap();
    tx.execute("CREATE TABLE orders (id INTEGER)", []).unwrap();

    let stored = goqueue_sqlite::store_in(&tx, queue.enqueue(SendReminder(1)));
    assert_eq!(stored.unwrap(), Enqueued::Duplicate(first));
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn a_former_key_applies_in_a_transaction_on_postgres() {
    use goqueue_postgres::sqlx::{Connection, PgConnection};

    let url = url("GOQUEUE_TEST_POSTGRES_URL");
    let queue = Queue::connect(&patient(&url, "")).await.unwrap();
    let name = unique();
    let first = queue.enqueue(Remind(1)).queue(&name).await.unwrap().id();

    let mut connection = PgConnection::connect(&url).await.unwrap();
    let mut tx = connection.begin().await.unwrap();
    let stored = queue
        .enqueue(SendReminder(1))
        .queue(&name)
        .store_in(&mut tx);
    assert_eq!(stored.await.unwrap(), Enqueued::Duplicate(first));
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn a_former_key_applies_although_the_snapshot_on_postgres_lacks_it() {
    use goqueue_postgres::sqlx::{Connection, PgConnection, raw_sql};

    let url = url("GOQUEUE_TEST_POSTGRES_URL");
    let queue = Queue::connect(&patient(&url, "")).await.unwrap();
    let name = unique();

    let mut connection = PgConnection::connect(&url).await.unwrap();
    let mut tx = connection.begin().await.unwrap();
    let snapshot = raw_sql("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT 1");
    snapshot.execute(&mut *tx).await.unwrap();
    let first = queue.enqueue(Remind(1)).queue(&name).await.unwrap().id();

    let job = queue.enqueue(SendReminder(1)).queue(&name);
    match job.store_in(&mut tx).await {
        Ok(stored) => assert_eq!(stored, Enqueued::Duplicate(first)),
        Err(error) => assert!(error.is_transient(), "{error}"),
    }
}

fn reminders(queue: &Queue) -> WorkerBuilder {
    let worker = Worker::builder(queue).only_registered();
    worker.handle(async |_: SendReminder, _| {
        sleep(SECOND * 10).await;
        JobResult::Ok(())
    })
}

#[tokio::test(start_paused = true)]
async fn a_cancellation_by_name_covers_all_names() {
    // The first is stored before this process knows the aliases, as the command stores it.
    for name in ["reminder.send", "remind", "nudge"] {
        let queue = Backend::Memory.connect().await;
        queue.enqueue_raw("remind", "1").await.unwrap();
        queue.enqueue_raw("reminder.send", "2").await.unwrap();
        queue.cancel_named("default", name).await.unwrap();
        queue.enqueue_raw("remind", "3").await.unwrap();

        let running = Running::start(reminders(&queue));
        sleep(MINUTE).await;
        assert_eq!(running.handle.stats().succeeded, 1, "{name}");
        running.stop().await;
    }
}

#[cfg(feature = "middleware")]
#[tokio::test(start_paused = true)]
async fn the_limits_of_layers_cover_all_names() {
    use goqueue::middleware::{ConcurrencyLimitLayer, TimeoutLayer};

    let queue = Backend::Memory.connect().await;
    queue.enqueue(Remind(1)).await.unwrap();
    queue.enqueue(SendReminder(2)).await.unwrap();

    let timeouts = TimeoutLayer::new(SECOND).for_job("reminder.send", HOUR);
    let worker = reminders(&queue).layer(ConcurrencyLimitLayer::new(1));
    let running = Running::start(worker.layer(timeouts));
    sleep(SECOND * 15).await;
    assert_eq!(running.handle.stats().succeeded, 1);

    sleep(MINUTE).await;
    let stats = running.handle.stats();
    assert_eq!((stats.succeeded, stats.failed()), (2, 0));
    running.stop().await;
}
