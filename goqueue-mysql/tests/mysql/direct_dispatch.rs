//! Direct dispatch: a job is pushed while a reservation of the same driver waits for it.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{sync::Arc, time::Duration};

use crate::support::*;
use goqueue_conformance::wrap::{Around, Wrapped};
use goqueue_core::{
    Job, Queue, Result,
    driver::{Claim, ClaimRequest, Driver, LeaseOutcome, NewJob, PushOutcome, Reserved, Verdict},
};
use goqueue_mysql::{MysqlDriver, sqlx::Executor};
use serde::{Deserialize, Serialize};
use tokio::{sync::Notify, task::JoinHandle};
use tokio_util::sync::CancellationToken;

#[derive(Serialize, Deserialize)]
struct First;

impl Job for First {
    const NAME: &'static str = "first";
    const QUEUE: &'static str = "q";
}

/// Creates a driver whose waiting reservations rarely poll.
async fn patient(url: &str) -> MysqlDriver {
    let config = config_of(url, "[mysql]\npoll_interval = '1h'");
    let driver = MysqlDriver::connect(&config).await.unwrap();
    // Adds the queue to the table of queues.
    push(&driver, vec![job("q", "before")]).await;
    let before = take(&driver, 1).await.remove(0);
    ack(&driver, &before).await;
    driver
}

/// Enqueues a job as a queue does.
async fn push_one(driver: &MysqlDriver, job: NewJob) {
    let driver: Arc<dyn Driver> = Arc::new(driver.clone());
    let outcome = driver.push_one(job).await.unwrap();
    assert!(matches!(outcome, PushOutcome::Stored), "{outcome:?}");
}

/// Reports the end of each claim.
#[derive(Debug)]
struct Watched(Arc<dyn Driver>, Arc<Notify>);

#[async_trait::async_trait]
impl Around for Watched {
    fn inner(&self) -> &Arc<dyn Driver> {
        &self.0
    }

    async fn claim(&self, request: ClaimRequest) -> Result<Vec<Claim>> {
        let claims = self.0.claim(request).await;
        self.1.notify_one();
        claims
    }
}

/// Starts a reservation that has already polled without finding a job. With a single thread, it
/// waits by the time that the caller continues.
async fn waits(
    driver: &MysqlDriver,
    max: usize,
) -> (JoinHandle<Result<Vec<Reserved>>>, CancellationToken) {
    let claimed = Arc::new(Notify::new());
    let driver = Wrapped(Watched(Arc::new(driver.clone()), Arc::clone(&claimed)));
    let mut request = waiting("q", max, HANG);
    request.idle = Duration::from_secs(3_600);
    let cancel = request.cancel.clone();
    let waits = tokio::spawn(async move { <dyn Driver>::reserve(&driver, request).await });
    claimed.notified().await;
    (waits, cancel)
}

#[tokio::test]
async fn it_is_stored_and_handed_over_by_one_statement() {
    let database = Database::new().await;
    let driver = patient(&database.url()).await;
    let (waits, _) = waits(&driver, 10).await;
    let no_updates = "CREATE TRIGGER no_updates BEFORE UPDATE ON goqueue_jobs FOR EACH ROW SIGNAL SQLSTATE '45000'";
    database.run(no_updates).await;
    push_one(&driver, job("q", "job")).await;
    let jobs = waits.await.unwrap().unwrap();
    assert_eq!(bodies_of(&jobs), ["job"]);
    assert_eq!(jobs[0].attempt, 1);
    assert_eq!(counts(&driver).await, (0, 0, 1, 0));
    assert_eq!(
        end(&driver, &jobs[0], Verdict::Ack).await,
        LeaseOutcome::Done
    );
    assert_eq!(counts(&driver).await, (0, 0, 0, 0));
    database.drop().await;
}

#[tokio::test]
async fn it_does_not_overtake_what_a_transaction_has_stored() {
    let database = Database::new().await;
    let driver = patient(&database.url()).await;
    let queue = Queue::new(driver.clone());
    let pool = database.pool().await;
    let (waits, _) = waits(&driver, 1).await;
    let mut tx = pool.begin().await.unwrap();
    let first = queue.enqueue_in(&mut tx, First).await.unwrap().id();
    tx.commit().await.unwrap();
    push_one(&driver, job("q", "second")).await;
    let jobs = waits.await.unwrap().unwrap();
    assert_eq!(jobs[0].lease.id, first);
    assert_eq!(bodies(&driver, 10).await, ["second"]);
    database.drop().await;
}

#[tokio::test]
async fn it_is_free_at_once_when_the_reservation_has_ended_meanwhile() {
    let database = Database::new().await;
    let driver = patient(&database.url()).await;
    let (waits, cancel) = waits(&driver, 1).await;
    // The reply to the push is late: the reservation has ended by then.
    let mut other = database.connect().await;
    other
        .execute("LOCK TABLES goqueue_jobs WRITE")
        .await
        .unwrap();
    let pushes = tokio::spawn({
        let driver = driver.clone();
        async move { push_one(&driver, job("q", "job")).await }
    });
    database.until_running("metadata lock").await;
    cancel.cancel();
    assert!(waits.await.unwrap().unwrap().is_empty());
    other.execute("UNLOCK TABLES").await.unwrap();
    pushes.await.unwrap();
    let job = take(&driver, 1).await.remove(0);
    assert_eq!(
        (
            bodies_of(std::slice::from_ref(&job))[0].as_str(),
            job.attempt
        ),
        ("job", 1)
    );
    database.drop().await;
}
