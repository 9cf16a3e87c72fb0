//! Direct dispatch: a job is pushed while a reservation of the same driver waits for it.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{sync::Arc, time::Duration};

use crate::support::*;
use goqueue_core::{
    Config, Job, Queue, Result,
    driver::{Driver, LeaseOutcome, NewJob, PushOutcome, Reserved, Verdict},
};
use goqueue_mysql::{EnqueueIn, MysqlDriver};
use serde::{Deserialize, Serialize};
use sqlx::Row;
use tokio::{task::JoinHandle, time::sleep};
use tokio_util::sync::CancellationToken;

#[derive(Serialize, Deserialize)]
struct First;

impl Job for First {
    const NAME: &'static str = "first";
    const QUEUE: &'static str = "q";
}

/// Creates a driver whose waiting reservations rarely poll.
async fn patient(url: &str) -> MysqlDriver {
    let config = format!("driver = \"{url}\"\n[mysql]\npoll_interval = \"10s\"");
    let config = Config::from_toml(&config).unwrap();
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

/// Starts a reservation that has already polled without finding a job.
async fn waits(
    driver: &MysqlDriver,
    max: usize,
) -> (JoinHandle<Result<Vec<Reserved>>>, CancellationToken) {
    let (driver, mut request) = (driver.clone(), waiting("q", max, Duration::from_secs(20)));
    // Like a worker that has been idle for long, it polls every ten seconds.
    request.idle = Duration::from_secs(60);
    let cancel = request.cancel.clone();
    let waits = tokio::spawn(async move { reserve(&driver, request).await });
    sleep(Duration::from_secs(2)).await;
    (waits, cancel)
}

/// Returns how often the server has run these kinds of statements.
async fn statements(database: &Database) -> Vec<(String, i64)> {
    let rows = database
        .rows(
            "SHOW GLOBAL STATUS WHERE Variable_name IN \
             ('Com_insert', 'Com_update', 'Com_delete', 'Com_commit')",
        )
        .await;
    let number = |row: &sqlx::mysql::MySqlRow, at| row.try_get_unchecked::<String, _>(at).unwrap();
    rows.iter()
        .map(|row| (number(row, 0), number(row, 1).parse().unwrap()))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn it_is_stored_and_handed_over_by_one_statement() {
    // A private server, since the counters are global.
    let server = Server::start().await;
    let database = Database::on(&server.url()).await;
    let driver = patient(&database.url()).await;
    let (waits, _) = waits(&driver, 10).await;
    let before = statements(&database).await;
    push_one(&driver, job("q", "job")).await;
    let jobs = waits.await.unwrap().unwrap();
    let after = statements(&database).await;
    assert_eq!(bodies_of(&jobs), ["job"]);
    assert_eq!(jobs[0].attempt, 1);
    let grown: Vec<_> = before
        .iter()
        .zip(&after)
        .map(|((name, before), (_, after))| (name.as_str(), after - before))
        .filter(|(_, grown)| *grown > 0)
        .collect();
    assert_eq!(grown, [("Com_insert", 1)]);
    assert_eq!(counts(&driver).await, (0, 0, 1, 0));
    assert_eq!(
        end(&driver, &jobs[0], Verdict::Ack).await,
        LeaseOutcome::Done
    );
    assert_eq!(counts(&driver).await, (0, 0, 0, 0));
    database.drop().await;
}

#[tokio::test(flavor = "multi_thread")]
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

#[tokio::test(flavor = "multi_thread")]
async fn it_is_free_at_once_when_the_reservation_has_ended_meanwhile() {
    let database = Database::new().await;
    let proxied = line_to(database.address()).await;
    let driver = patient(&database.url_through(proxied.port())).await;
    let (waits, cancel) = waits(&driver, 1).await;
    // The reply to the push is late: the reservation has ended by then.
    let late = Duration::from_secs(1);
    proxied.slow_down(late);
    let pushes = tokio::spawn({
        let driver = driver.clone();
        async move { push_one(&driver, job("q", "job")).await }
    });
    sleep(late / 3).await;
    cancel.cancel();
    assert!(waits.await.unwrap().unwrap().is_empty());
    pushes.await.unwrap();
    proxied.slow_down(Duration::ZERO);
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
