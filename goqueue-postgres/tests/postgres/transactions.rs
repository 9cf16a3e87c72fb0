//! Jobs that are enqueued in the caller's transaction.

use crate::support;
use std::{
    collections::HashSet,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use crate::support::*;
use futures_util::future::join_all;
use goqueue_core::{
    Enqueued, Envelope, Job, Queue,
    driver::{Driver, NewJob, QueueShare, ReserveRequest, Verdict},
};
use goqueue_postgres::sqlx::{self, Connection};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

#[derive(Serialize, Deserialize)]
pub(crate) struct Note(pub(crate) String);

impl Job for Note {
    const NAME: &'static str = "note";
}

/// The job is older than anything that the waiting worker has searched for in the meantime.
#[tokio::test]
async fn an_idle_worker_finds_a_job_that_is_committed_late() {
    let database = Database::new().await;
    let driver: Arc<dyn Driver> = Arc::new(database.driver().await);
    let queue = Queue::from_shared(Arc::clone(&driver));
    let mut connection = database.connection().await;
    // Enough jobs for a scan start.
    push(&*driver, (0..1_000).map(|_| job("x")).collect()).await;
    claim(&*driver, 1_000).await;
    let mut request = ReserveRequest::new(vec![QueueShare::new(support::queue("q"), 1)], 1, LEASE);
    request.wait = HANG;
    let waiting = tokio::spawn(async move { driver.reserve(request).await });
    sleep(Duration::from_millis(500)).await;
    let mut tx = connection.begin().await.unwrap();
    let note = queue.enqueue_in(&mut tx, Note("late".into()));
    note.queue("q").await.unwrap();
    sleep(Duration::from_millis(900)).await;
    tx.commit().await.unwrap();
    let found = timeout(HANG, waiting).await;
    assert_eq!(found.unwrap().unwrap().unwrap().len(), 1);
    database.drop().await;
}

#[tokio::test]
async fn a_job_is_stored_if_and_only_if_the_transaction_commits() {
    let database = Database::new().await;
    let driver = database.driver().await;
    let queue = Queue::new(driver.clone());
    let mut connection = database.connection().await;
    let enqueue = |text: &str| Note(text.into());
    // The isolation level does not matter.
    for begin in ["BEGIN", "BEGIN ISOLATION LEVEL SERIALIZABLE"] {
        let mut tx = connection.begin_with(begin).await.unwrap();
        queue
            .enqueue_in(&mut tx, enqueue("rolled back"))
            .queue("q")
            .unique_key("k")
            .await
            .unwrap();
        tx.rollback().await.unwrap();

        let mut tx = connection.begin_with(begin).await.unwrap();
        let first = queue
            .enqueue_in(&mut tx, enqueue("kept"))
            .queue("q")
            .unique_key("k")
            .await
            .unwrap();
        let again = queue
            .enqueue_in(&mut tx, enqueue("again"))
            .queue("q")
            .unique_key("k")
            .await
            .unwrap();
        assert_eq!(again, Enqueued::Duplicate(first.id()));
        assert!(claim(&driver, 9).await.is_empty(), "nothing is committed");
        tx.commit().await.unwrap();

        let jobs = claim(&driver, 9).await;
        assert_eq!(jobs.len(), 1);
        assert!(
            Envelope::decode(&jobs[0].body)
                .unwrap()
                .payload
                .get()
                .contains("kept")
        );
        settle(&driver, &jobs, Verdict::Ack).await;
    }
    database.drop().await;
}

#[tokio::test]
async fn any_program_can_enqueue_with_an_insert() {
    let database = Database::new().await;
    let driver = database.driver().await;
    let insert = "INSERT INTO goqueue_jobs (queue, id, body)
        SELECT 'q', id, convert_to(json_build_object(
            'v', 1, 'id', id, 'name', 'note', 'queue', 'q', 'payload', 'hello',
            'enqueued_at', floor(extract(epoch FROM now()) * 1000)
        )::text, 'UTF8')
        FROM gen_random_uuid() AS id";
    database.run(insert).await;
    let job = claim(&driver, 9).await.remove(0);
    let envelope = Envelope::decode(&job.body).unwrap();
    assert_eq!((envelope.id, &*envelope.name), (job.lease.id, "note"));
    assert_eq!(envelope.payload.get(), "\"hello\"");
    database.drop().await;
}

/// Transactions commit in another order than they enqueued, and some roll back. Workers retry,
/// release and acknowledge at the same time.
#[tokio::test(flavor = "multi_thread")]
async fn jobs_of_one_key_never_overlap_and_never_stay_behind() {
    const KEYS: usize = 3;
    const PRODUCERS: usize = 6;
    const JOBS: usize = 10;
    fastrand::seed(1);
    let database = Database::new().await;
    let (driver, other) = (database.driver().await, database.driver().await);
    let queue = Queue::new(driver.clone());
    let (stored, done) = (AtomicUsize::new(0), AtomicUsize::new(0));
    let producers = join_all((0..PRODUCERS).map(async |producer| {
        let mut connection = database.connection().await;
        for n in 0..JOBS {
            let mut tx = connection.begin().await.unwrap();
            let key = format!("{}", fastrand::usize(..KEYS));
            let note = Note(key.clone());
            queue
                .enqueue_in(&mut tx, note)
                .queue("q")
                .ordering_key(key)
                .await
                .unwrap();
            sleep(Duration::from_millis(fastrand::u64(..10))).await;
            if (producer + n) % 10 == 0 {
                tx.rollback().await.unwrap();
            } else {
                tx.commit().await.unwrap();
                stored.fetch_add(1, Ordering::SeqCst);
            }
        }
    }));
    let running = Mutex::new(HashSet::new());
    let consume = async |driver: &dyn Driver| {
        loop {
            let jobs = claim(driver, 3).await;
            let key = |body: &[u8]| Envelope::decode(body).unwrap().ordering_key.unwrap();
            for job in &jobs {
                assert!(
                    running.lock().unwrap().insert(key(&job.body)),
                    "two jobs of a key run"
                );
            }
            sleep(Duration::from_millis(fastrand::u64(..20))).await;
            for job in jobs {
                running.lock().unwrap().remove(&key(&job.body));
                let verdict = match fastrand::u8(..4) {
                    0 => Verdict::Retry {
                        delay: Duration::from_millis(5),
                        error: "once".into(),
                    },
                    1 => Verdict::Release {
                        delay: Duration::ZERO,
                    },
                    _ => Verdict::Ack,
                };
                done.fetch_add(usize::from(verdict == Verdict::Ack), Ordering::SeqCst);
                settle(driver, &[job], verdict).await;
            }
        }
    };
    let finished = async {
        producers.await;
        while done.load(Ordering::SeqCst) < stored.load(Ordering::SeqCst) {
            sleep(Duration::from_millis(10)).await;
        }
    };
    let consumers = join_all([
        consume(&driver),
        consume(&other),
        consume(&driver),
        consume(&other),
    ]);
    let finished = timeout(HANG, async {
        tokio::select! {
            () = finished => {}
            _ = consumers => {}
        }
    });
    let is_finished = finished.await.is_ok();
    let left = database.run("SELECT * FROM goqueue_jobs").await.len();
    assert!(
        is_finished,
        "{done:?} of {stored:?} jobs are done, {left} are left"
    );
    database.drop().await;
}

/// A transaction deletes the second job of a key while the first one is acknowledged. Neither sees
/// what the other does.
#[tokio::test]
async fn a_job_does_not_stay_behind_one_that_is_deleted() {
    let database = Database::new().await;
    let driver: Arc<dyn Driver> = Arc::new(database.driver().await);
    for (key, delay) in [("at once", 0), ("delayed", 3_600)] {
        let ordered = |(body, delay)| NewJob {
            ordering_key: Some(key.into()),
            delay: Duration::from_secs(delay),
            ..job(body)
        };
        let jobs = [("first", 0), ("second", delay), ("third", 0)].map(ordered);
        push(&*driver, jobs.into()).await;
        let first = claim(&*driver, 3).await;
        assert_eq!(first.len(), 1);
        assert!(claim(&*driver, 3).await.is_empty());

        let mut connection = database.connection().await;
        let mut tx = connection.begin().await.unwrap();
        // Without the trigger, whose locks would make this transaction the first one.
        sqlx::raw_sql("SET LOCAL session_replication_role = replica; DELETE FROM goqueue_jobs WHERE body = 'second'")
            .execute(&mut *tx)
            .await
            .unwrap();
        let same = Arc::clone(&driver);
        let settled = tokio::spawn(async move { settle(&*same, &first, Verdict::Ack).await });
        database.until_blocked_by(&mut tx).await;
        tx.commit().await.unwrap();
        settled.await.unwrap();
        let next = claim(&*driver, 3).await;
        assert_eq!(next.len(), 1, "{key}");
        assert_eq!(&next[0].body[..], b"third");
        settle(&*driver, &next, Verdict::Ack).await;
    }
    database.drop().await;
}
