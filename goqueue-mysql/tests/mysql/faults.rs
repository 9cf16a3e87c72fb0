//! Tests failing servers and connections, and exhausted pools.

use std::time::Duration;

use crate::support::*;
use futures_util::FutureExt;
use goqueue_core::{
    Error,
    driver::{Driver, JobState, LeaseOutcome, PageRequest, Settlement, Verdict},
};
use goqueue_mysql::{
    MysqlDriver,
    sqlx::{ConnectOptions, mysql::MySqlPoolOptions},
};
use tokio::time::{Instant, sleep};

#[tokio::test(flavor = "multi_thread")]
async fn connections_that_died_while_idle_are_replaced_unseen() {
    let database = Database::new().await;
    let driver = database.driver().await;
    push(&driver, vec![job("q", "1")]).await;
    sleep(Duration::from_millis(1_100)).await;
    let killed = database
        .rows(&format!(
            "SELECT id FROM information_schema.processlist WHERE db = '{}' AND command = 'Sleep'",
            database.name
        ))
        .await;
    assert!(!killed.is_empty());
    for row in &killed {
        use goqueue_mysql::sqlx::Row;
        let id: i64 = row.try_get_unchecked(0).unwrap();
        // The connection may have ended by itself.
        let kill = sqlx::raw_sql(sqlx::AssertSqlSafe(format!("KILL {id}")));
        let _ = kill.execute(&mut database.connect().await).await;
        let alive = format!("SELECT COUNT(*) FROM information_schema.processlist WHERE id = {id}");
        until("the connection ends", async || {
            database.number(&alive).await == 0
        })
        .await;
    }
    push(&driver, vec![job("q", "2")]).await;
    assert_eq!(bodies(&driver, 9).await, ["1", "2"]);
    database.drop().await;
}

#[tokio::test]
async fn an_exhausted_pool_is_named_as_such() {
    let database = Database::new().await;
    let settings = "[mysql]\nmax_connections = 1\nanswer_timeout = '1h'";
    let driver = MysqlDriver::connect(&database.config_with(settings))
        .await
        .unwrap();
    // A call that is not polled keeps the driver's only connection. On a busy machine, the server may
    // answer within the first poll.
    let mut first = driver.ping();
    while (&mut first).now_or_never().is_some() {
        first = driver.ping();
    }
    // Skips the wait for the timeout.
    tokio::time::pause();
    let error = driver.push(vec![job("q", "x")]).await.unwrap_err();
    tokio::time::resume();
    assert!(error.is_transient(), "{error}");
    for part in [
        "connection pool exhausted",
        "all 1 connections",
        "mysql.max_connections",
    ] {
        assert!(error.to_string().contains(part), "{error}");
    }
    drop(first);
    push(&driver, vec![job("q", "x")]).await;
    database.drop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreachable_server_is_not_called_an_exhausted_pool() {
    let mut server = Server::start().await;
    let database = Database::on(&server.url()).await;
    let driver = database.driver().await;
    let pool = MySqlPoolOptions::new()
        .connect_with(database.options())
        .await
        .unwrap();
    let given = MysqlDriver::with_pool(pool, &database.config())
        .await
        .unwrap();
    server.kill();
    for driver in [&driver, &given] {
        let error = driver.ping().await.unwrap_err();
        assert!(error.is_transient(), "{error}");
        let error = driver.ping().await.unwrap_err();
        assert!(
            error.is_transient() && error.to_string().contains("refused"),
            "{error}"
        );
        assert!(!error.to_string().contains("exhausted"), "{error}");
    }
    server.resume().await;
    push(&driver, vec![job("q", "x")]).await;
    assert_eq!(bodies(&given, 1).await, ["x"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_without_a_connection_to_spare_is_waited_for() {
    let database = Database::new().await;
    let user = format!("u{}", &database.name[18..]);
    // An anonymous user of `localhost` would take precedence over a named user of any host.
    let users = format!("{user}@localhost, {user}@'%'");
    database
        .run(&format!(
            "CREATE USER {users}; GRANT ALL ON {}.* TO {users}",
            database.name
        ))
        .await;
    let url = database.url().replace("root@", &format!("{user}@"));
    // Otherwise the pool would keep the connection that reads whether the backend is encrypted.
    let config = config_of(&url, "encryption.write = 'none'");
    let driver = MysqlDriver::connect(&config).await.unwrap();
    database
        .run(&format!("ALTER USER {users} WITH MAX_USER_CONNECTIONS 1"))
        .await;
    let mut held = None;
    until("the only connection is taken", async || {
        held = database.options().username(&user).connect().await.ok();
        held.is_some()
    })
    .await;
    let error = driver.ping().await.unwrap_err();
    assert!(
        error.is_transient() && error.to_string().contains("max_user_connections"),
        "{error}"
    );
    drop(held);
    let patience = Instant::now() + HANG;
    while let Err(error) = driver.push(vec![job("q", "x")]).await {
        assert!(error.is_transient() && Instant::now() < patience, "{error}");
        sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(bodies(&driver, 9).await, ["x"]);
    database.run(&format!("DROP USER {users}")).await;
    database.drop().await;
}

#[tokio::test]
async fn a_frozen_server_is_given_up_and_found_again() {
    let server = Server::start().await;
    let database = Database::on(&server.url()).await;
    let (patient, driver) = (database.driver().await, database.driver().await);
    push(&patient, vec![job("q", "1"), job("q", "2")]).await;
    let jobs = take(&patient, 1).await;
    server.freeze();
    // Skips the waits for timeouts.
    tokio::time::pause();
    let settlement = Settlement {
        lease: jobs[0].lease.clone(),
        verdict: Verdict::Ack,
    };
    let error = driver.settle(vec![settlement.clone()]).await.unwrap_err();
    assert!(error.is_transient(), "{error}");
    let request = waiting("q", 1, HANG);
    let cancel = request.cancel.clone();
    let waiter = driver.clone();
    let waits = tokio::spawn(async move { reserve(&waiter, request).await });
    sleep(Duration::from_millis(100)).await;
    cancel.cancel();
    let stopped = waits.await.unwrap();
    assert!(stopped.is_err() || stopped.unwrap().is_empty());
    tokio::time::resume();
    server.thaw();
    // The first attempt may have succeeded; another does no harm.
    let patience = Instant::now() + HANG;
    while let Err(error) = driver.settle(vec![settlement.clone()]).await {
        assert!(error.is_transient() && Instant::now() < patience, "{error}");
        sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(
        patient.settle(vec![settlement]).await.unwrap(),
        [LeaseOutcome::Lost]
    );
    let (ready, _, running, _) = counts(&patient).await;
    assert_eq!(ready + running, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_takes_no_writes_is_waited_for() {
    let server = Server::start().await;
    let database = Database::on(&server.url()).await;
    let driver = database.driver().await;
    database.run("CREATE USER app").await;
    database
        .run(&format!("GRANT ALL ON {}.* TO app", database.name))
        .await;
    let url = database.url().replace("root@", "app@");
    let config = database.config().with_driver(&*url);
    let app = MysqlDriver::connect(&config).await.unwrap();
    // Several connections, of which one gets the error.
    let (one, other) = tokio::join!(stats(&app), stats(&app));
    assert_eq!((one.ready, other.ready), (0, 0));
    let newest = "SELECT MAX(id) FROM information_schema.processlist WHERE user = 'app'";
    let newest = database.number(newest).await;
    database.run("SET GLOBAL read_only = 1").await;
    let error = app.push(vec![job("q", "x")]).await.unwrap_err();
    assert!(
        error.is_transient() && error.to_string().contains("read-only"),
        "{error}"
    );
    database.run("SET GLOBAL read_only = 0").await;
    push(&app, vec![job("q", "x")]).await;
    assert_eq!(bodies(&driver, 1).await, ["x"]);
    // After a switchover, the old connections still lead to the old primary.
    let old = format!(
        "SELECT COUNT(*) FROM information_schema.processlist WHERE user = 'app' AND id <= {newest}"
    );
    until("the old connections end", async || {
        database.number(&old).await == 0
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lease_from_before_a_restored_backup_matches_no_other_job() {
    let database = Database::new().await;
    let driver = database.driver().await;
    push(&driver, vec![job("q", "1"), job("q", "2")]).await;
    let jobs = take(&driver, 2).await;
    // The server has assigned the first job's row number again.
    let replaced = "UPDATE goqueue_jobs SET id = REVERSE(id) WHERE body = '1'";
    assert_eq!(database.run(replaced).await, 1);
    for verdict in [Verdict::Ack, retry(Duration::ZERO), release(), dead()] {
        let outcome = end(&driver, &jobs[0], verdict.clone()).await;
        assert_eq!(outcome, LeaseOutcome::Lost, "{verdict:?}");
    }
    let leases: Vec<_> = jobs.iter().map(|job| job.lease.clone()).collect();
    let outcomes = driver.extend(leases.clone(), LEASE).await.unwrap();
    assert_eq!(outcomes, [LeaseOutcome::Lost, LeaseOutcome::Done]);
    let acks = leases.into_iter().map(|lease| Settlement {
        lease,
        verdict: Verdict::Ack,
    });
    let outcomes = driver.settle(acks.collect()).await.unwrap();
    assert_eq!(outcomes, [LeaseOutcome::Lost, LeaseOutcome::Done]);
    assert_eq!(counts(&driver).await, (0, 0, 1, 0));
    database.drop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reply_that_is_lost_is_never_a_success() {
    let database = Database::new().await;
    let direct = database.driver().await;
    let proxy = line_to(database.address()).await;
    let config = database
        .config()
        .with_driver(&*database.url_through(proxy.port()));
    let driver = MysqlDriver::connect(&config).await.unwrap();
    // Settling a job with a key also takes a transaction.
    push(&driver, vec![unique("first", Duration::ZERO)]).await;
    let jobs = take(&driver, 1).await;

    // A unique key makes the push a transaction, whose commit reply is lost.
    proxy.lose_replies(1);
    let lost = driver.push(vec![unique("k", Duration::ZERO)]).await;
    let error = lost.unwrap_err();
    assert!(error.is_transient(), "{error}");
    until("the job is stored, once", async || {
        counts(&direct).await == (1, 0, 1, 0)
    })
    .await;

    proxy.lose_replies(1);
    let error = reserve(&driver, request("q", 1)).await.unwrap_err();
    assert!(error.is_transient(), "{error}");
    until("it is leased", async || {
        counts(&direct).await == (0, 0, 2, 0)
    })
    .await;
    assert_eq!(take(&direct, 1).await.len(), 0, "its lease is valid");
    database
        .run("UPDATE goqueue_jobs SET visible_after = 1 WHERE unique_key = 'k'")
        .await;
    let again = reserve(&direct, request("q", 1)).await.unwrap();
    assert_eq!(
        (bodies_of(&again), again[0].attempt),
        (vec!["unique".into()], 2)
    );

    // Repeating an ack that took effect returns lost, and changes nothing.
    proxy.lose_replies(1);
    let settlement = Settlement {
        lease: jobs[0].lease.clone(),
        verdict: Verdict::Ack,
    };
    let error = driver.settle(vec![settlement.clone()]).await.unwrap_err();
    assert!(error.is_transient(), "{error}");
    until("it is deleted", async || {
        counts(&direct).await == (0, 0, 1, 0)
    })
    .await;
    assert_eq!(
        driver.settle(vec![settlement]).await.unwrap(),
        [LeaseOutcome::Lost]
    );

    // A call that does not reach the server changes nothing.
    proxy.fail_next(1);
    let failed = driver.push(vec![unique("other", Duration::ZERO)]).await;
    let error = failed.unwrap_err();
    assert!(error.is_transient(), "{error}");
    assert_eq!(counts(&direct).await, (0, 0, 1, 0));

    proxy.cut();
    assert!(driver.ping().await.unwrap_err().is_transient());
    proxy.restore();
    driver.ping().await.unwrap();
    database.drop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_closed_driver_ends_its_waits_and_takes_no_calls() {
    let database = Database::new().await;
    let driver = database.driver().await;
    let waiter = driver.clone();
    let waits = tokio::spawn(async move { reserve(&waiter, waiting("q", 1, HANG)).await });
    sleep(Duration::from_millis(200)).await;
    driver.close().await.unwrap();
    let error = waits.await.unwrap().unwrap_err();
    assert!(matches!(error, Error::Closed { .. }), "{error:?}");
    let error = driver.push(vec![job("q", "x")]).await.unwrap_err();
    assert!(
        matches!(error, Error::Closed { driver: "mysql" }),
        "{error:?}"
    );
    let inspect = driver.inspect().unwrap();
    let error = inspect
        .peek(&queue("q"), JobState::Ready, PageRequest::first(1))
        .await
        .unwrap_err();
    assert!(matches!(error, Error::Closed { .. }), "{error:?}");
    database.drop().await;
}

#[test]
fn a_driver_outlives_its_runtime() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (database, driver) = runtime.block_on(async {
        let database = Database::new().await;
        let driver = database.driver().await;
        push(&driver, vec![job("q", "x")]).await;
        (database, driver)
    });
    runtime.block_on(database.drop());
    drop(runtime);
    drop(driver);
}
