//! Workers are woken by other processes, also after their connection was cut.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{sync::Arc, time::Duration};

use crate::{
    commits::committing,
    set_ups::{own_database, pgbouncer},
    support::*,
};
use async_trait::async_trait;
use goqueue_conformance::wrap::{Around, Wrapped};
use goqueue_core::{
    Result,
    driver::{Claim, ClaimRequest, Driver, Polling, QueueShare, ReserveRequest},
};
use goqueue_postgres::{PostgresDriver, sqlx::Executor};
use tokio::{
    runtime::Runtime,
    sync::Notify,
    task::spawn_blocking,
    time::{sleep, timeout},
};

/// A driver that is only asked again when it is woken.
#[derive(Debug)]
struct NeverPolled {
    inner: Arc<dyn Driver>,
    claimed: Notify,
}

#[async_trait]
impl Around for NeverPolled {
    fn inner(&self) -> &Arc<dyn Driver> {
        &self.inner
    }

    async fn claim(&self, request: ClaimRequest) -> Result<Vec<Claim>> {
        let mut claims = self.inner.claim(request).await?;
        claims[0].next = None;
        self.claimed.notify_waiters();
        Ok(claims)
    }
}

#[tokio::test]
async fn a_cut_listener_recovers() {
    let database = Database::new().await;
    let producer = database.driver().await;
    let name = database.schema.as_ref().unwrap();
    let config = database.config_with(&format!(
        "listen_url = '{}?application_name={name}'",
        database.url()
    ));
    let consumer = Wrapped(NeverPolled {
        inner: Arc::new(PostgresDriver::connect(&config).await.unwrap()),
        claimed: Notify::new(),
    });
    let cut = format!(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = '{name}'"
    );
    for n in 1..=9 {
        let mut request = ReserveRequest::new(vec![QueueShare::new(queue("q"), 1)], 1, LEASE);
        request.wait = Duration::from_secs(3_600);
        let claimed = consumer.0.claimed.notified();
        let (jobs, ()) = tokio::join!(
            timeout(HANG, <dyn Driver>::reserve(&consumer, request)),
            async {
                claimed.await;
                push(&producer, vec![job("work")]).await;
            }
        );
        assert_eq!(jobs.unwrap().unwrap().len(), 1);
        // Reconnecting wakes once, so the two jobs after that need notifications.
        if n % 3 == 0 {
            until("the listener is cut", async || {
                !database.run(&cut).await.is_empty()
            })
            .await;
        }
    }
    database.drop().await;
}

#[tokio::test]
async fn the_commit_of_any_client_wakes_a_worker() {
    let database = Database::new().await;
    let consumer = Wrapped(NeverPolled {
        inner: Arc::new(database.driver().await),
        claimed: Notify::new(),
    });
    // Starting to listen wakes once. The last commit happens beside another one.
    for is_alone in [true, true, false] {
        let _other = if is_alone {
            None
        } else {
            Some(committing(&database, "other").await)
        };
        let mut tx = database.connection().await;
        let insert = "BEGIN; INSERT INTO goqueue_jobs (queue, body) VALUES ('q', 'x')";
        tx.execute(insert).await.unwrap();
        let mut request = ReserveRequest::new(vec![QueueShare::new(queue("q"), 1)], 1, LEASE);
        request.wait = Duration::from_secs(3_600);
        let claimed = consumer.0.claimed.notified();
        let reserve = timeout(HANG, <dyn Driver>::reserve(&consumer, request));
        let (jobs, ()) = tokio::join!(reserve, async {
            claimed.await;
            tx.execute("COMMIT").await.unwrap();
        });
        assert_eq!(jobs.unwrap().unwrap().len(), 1);
    }
    database.drop().await;
}

const HOUR: Duration = Duration::from_secs(3_600);

async fn rarely_polling(url: &str, table: &str) -> PostgresDriver {
    let config = config_of(
        url,
        &format!("worker.idle_poll = '1h'\n[postgres]\n{table}"),
    );
    PostgresDriver::connect(&config).await.unwrap()
}

/// Checks that a worker with a long `idle_poll` gets the job of another client by the usual polls.
async fn keeps_polling(database: &Database, url: &str, table: &str) {
    let driver = rarely_polling(url, table).await;
    let mut request = ReserveRequest::new(vec![QueueShare::new(queue("q"), 1)], 1, LEASE);
    (request.wait, request.idle) = (HOUR, HOUR);
    let reserve = timeout(HANG, <dyn Driver>::reserve(&driver, request));
    let (jobs, _) = tokio::join!(reserve, async {
        // Starting to listen would wake it.
        sleep(Duration::from_secs(2)).await;
        database
            .run("INSERT INTO goqueue_jobs (queue, body) VALUES ('q', 'x')")
            .await
    });
    assert_eq!(jobs.unwrap().unwrap().len(), 1);
    assert_eq!(driver.poll_interval(), Duration::from_millis(500));
}

#[tokio::test]
async fn idle_poll_applies_only_while_notifications_arrive() {
    let database = own_database().await;
    let (url, server) = (database.url(), server_url("GOQUEUE_TEST_POSTGRES_URL"));
    let driver = rarely_polling(&url, "").await;
    driver.poll(&[queue("q")], HOUR).await.unwrap();
    until("it polls rarely", async || driver.poll_interval() == HOUR).await;
    for other in ["postgres", "missing"] {
        keeps_polling(&database, &url, &format!("listen_url = '{server}/{other}'")).await;
    }
    database
        .run("ALTER TABLE goqueue_jobs DISABLE TRIGGER goqueue_notify")
        .await;
    keeps_polling(&database, &url, "").await;
    database.drop().await;
    until("it polls as usual", async || driver.poll_interval() < HOUR).await;
}

#[tokio::test]
async fn idle_poll_ends_with_the_runtime_that_listens() {
    let database = own_database().await;
    let driver = Arc::new(rarely_polling(&database.url(), "").await);
    let shared = Arc::clone(&driver);
    let elsewhere = move || {
        Runtime::new().unwrap().block_on(async {
            shared.poll(&[queue("q")], HOUR).await.unwrap();
            until("it polls rarely", async || shared.poll_interval() == HOUR).await;
        });
    };
    spawn_blocking(elsewhere).await.unwrap();
    assert!(driver.poll_interval() < HOUR);
    database.drop().await;
}

#[tokio::test]
async fn idle_poll_does_not_delay_jobs_behind_pgbouncer() {
    let database = own_database().await;
    let (_pooler, url) = pgbouncer(&database, "pool_mode = transaction").await;
    keeps_polling(&database, &url, "").await;
    keeps_polling(
        &database,
        &url,
        &format!("pooler = true\nlisten_url = '{url}'"),
    )
    .await;
    database.drop().await;
}

#[tokio::test]
async fn a_producer_that_exits_at_once_wakes_a_worker_that_rarely_polls() {
    let database = Database::new().await;
    let mut config = database.config();
    config.worker.idle_poll = Some(Duration::from_secs(3_600));
    let consumer = PostgresDriver::connect(&config).await.unwrap();
    let reserve = async || {
        let mut request = ReserveRequest::new(vec![QueueShare::new(queue("q"), 1)], 1, LEASE);
        request.wait = Duration::from_secs(3_600);
        let jobs = timeout(HANG, <dyn Driver>::reserve(&consumer, request));
        jobs.await.expect("the worker is woken").unwrap().len()
    };
    let listen = until("the worker listens", async || {
        consumer.poll(&[queue("q")], Duration::ZERO).await.unwrap();
        consumer.is_notified(&queue("q"))
    });
    listen.await;
    // The first calls notify by themselves, and cover those after them.
    for calls in [1, 2, 5] {
        let config = database.config();
        let produce = async move {
            let producer = PostgresDriver::connect(&config).await.unwrap();
            for _ in 0..calls {
                push(&producer, vec![job("work")]).await;
            }
        };
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let producer = tokio::task::spawn_blocking(move || {
            runtime.enable_all().build().unwrap().block_on(produce);
        });
        for _ in 0..calls {
            assert_eq!(reserve().await, 1);
        }
        producer.await.unwrap();
    }
    database.drop().await;
}

#[tokio::test]
async fn a_driver_has_the_server_of_a_pool_and_listens_there() {
    let database = Database::new().await;
    let pool = goqueue_postgres::sqlx::PgPool::connect(&database.url())
        .await
        .unwrap();
    let config = database.config().with_driver("memory://");
    let driver = PostgresDriver::with_pool(pool, &config).await.unwrap();
    push(&driver, vec![job("work")]).await;
    assert_eq!(
        database.number("SELECT count(*) FROM goqueue_jobs").await,
        1
    );
    let listen = until("the driver listens", async || {
        driver.poll(&[queue("q")], Duration::ZERO).await.unwrap();
        driver.is_notified(&queue("q"))
    });
    listen.await;
    database.drop().await;
}

#[tokio::test]
async fn a_driver_has_the_schema_that_a_pool_sets_after_connecting() {
    use goqueue_postgres::sqlx::postgres::PgPoolOptions;
    let database = own_database().await;
    let options = PgPoolOptions::new().after_connect(|connection, _| {
        let set = "CREATE SCHEMA IF NOT EXISTS app; SET search_path = app";
        Box::pin(async move { connection.execute(set).await.map(drop) })
    });
    let pool = options.connect(&database.url()).await.unwrap();
    let config = database.config();
    let driver = PostgresDriver::with_pool(pool, &config).await.unwrap();
    push(&driver, vec![job("work")]).await;
    let stored = database.number("SELECT count(*) FROM app.goqueue_jobs");
    assert_eq!(stored.await, 1);
    database.drop().await;
}
