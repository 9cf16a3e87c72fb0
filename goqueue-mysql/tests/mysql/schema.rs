//! Connecting: the tables, the server's settings, and possible errors.

use crate::support::*;
use goqueue_core::{
    Error,
    driver::{Capabilities, Driver, PushOutcome},
};
use goqueue_mysql::{MysqlDriver, migrate, sqlx::mysql::MySqlPoolOptions};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::time::Instant;

#[tokio::test(flavor = "multi_thread")]
async fn tables_that_are_missing_are_named_when_they_may_not_be_made() {
    let database = Database::new().await;
    let config = database.config_with("[mysql]\nauto_migrate = false\nprefix = \"shop\"");
    let error = MysqlDriver::connect(&config).await.unwrap_err();
    assert!(matches!(error, Error::Config(_)), "{error:?}");
    let text = error.to_string();
    for part in [
        "`shop_*`",
        "version 0",
        "needs 12",
        "goqueue migrate",
        "auto_migrate",
    ] {
        assert!(text.contains(part), "{text}");
    }
    migrate(&config).await.unwrap();
    push(
        &MysqlDriver::connect(&config).await.unwrap(),
        vec![job("q", "x")],
    )
    .await;
    assert_eq!(database.number("SELECT COUNT(*) FROM shop_jobs").await, 1);
    database.drop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_who_may_not_create_tables_is_told_so() {
    let database = Database::new().await;
    let user = format!("u{}", &database.name[8..28]);
    // An anonymous user of `localhost` would take precedence over a named user of any host.
    for host in ["localhost", "%"] {
        let rights = "SELECT, INSERT, UPDATE, DELETE";
        database
            .run(&format!(
                "CREATE USER {user}@'{host}' IDENTIFIED BY 'hunter2'"
            ))
            .await;
        let grant = format!("GRANT {rights} ON {}.* TO {user}@'{host}'", database.name);
        database.run(&grant).await;
    }
    let url = database.url().replace("root@", &format!("{user}:hunter2@"));
    let config = config_of(&url, "");
    let error = MysqlDriver::connect(&config).await.unwrap_err();
    assert!(
        !error.is_transient() && error.to_string().contains("denied"),
        "{error}"
    );
    assert!(!format!("{error:?} {error}").contains("hunter2"));

    // Two more suffice for migrations, and nothing else needs them.
    let users = format!("{user}@localhost, {user}@'%'");
    let more = format!("CREATE, ALTER ON {}.*", database.name);
    database.run(&format!("GRANT {more} TO {users}")).await;
    migrate(&config).await.unwrap();
    database.run(&format!("REVOKE {more} FROM {users}")).await;
    let driver = MysqlDriver::connect(&config).await.unwrap();
    push(
        &driver,
        vec![ordered("o", "1"), unique("u", Duration::ZERO)],
    )
    .await;
    let jobs = take(&driver, 9).await;
    end(&driver, &jobs[0], dead()).await;
    ack(&driver, &jobs[1]).await;
    driver.maintain(&[queue("q")]).await.unwrap();
    assert_eq!(
        driver.inspect().unwrap().purge(&queue("q")).await.unwrap(),
        0
    );
    assert!(!format!("{driver:?}").contains("hunter2"));
    database.run(&format!("DROP USER {users}")).await;
    database.drop().await;
}

#[tokio::test]
async fn what_cannot_be_connected_to_is_a_clear_error() {
    let database = Database::new().await;
    let wrong = |url: String| async move {
        let error = MysqlDriver::connect(&config_of(&url, ""))
            .await
            .unwrap_err();
        assert!(
            !format!("{error:?} {error}").contains("hunter2"),
            "{error:?}"
        );
        error
    };
    // Bound, so that no other test gets the port, but not listening.
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let port = closed.local_addr().unwrap().port();
    let error = wrong(format!("mysql://root:hunter2@127.0.0.1:{port}/shop")).await;
    assert!(
        error.is_transient() && error.to_string().contains("refused"),
        "{error}"
    );

    let error = wrong("mysql://root:hunter2@no-such-host.invalid/shop".into()).await;
    assert!(error.to_string().contains("failed to connect"), "{error}");

    // A listener that never responds.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = silent.local_addr().unwrap().port();
    tokio::time::pause();
    let error = wrong(format!("mysql://root:hunter2@127.0.0.1:{port}/shop")).await;
    tokio::time::resume();
    assert!(
        error.is_transient() && error.to_string().contains("after 180s"),
        "{error}"
    );

    let user = database.url().replace("root@", "unknown:hunter2@");
    let error = wrong(user).await;
    assert!(
        !error.is_transient() && error.to_string().contains("Access denied"),
        "{error}"
    );

    let error = wrong(database.url().replace(&database.name, "no_such_database")).await;
    assert!(
        !error.is_transient() && error.to_string().contains("Unknown database"),
        "{error}"
    );

    let error = wrong(format!("{}?ssl=true", database.url())).await;
    assert!(matches!(error, Error::Config(_)), "{error:?}");

    let error = wrong(format!("{}?ssl-mode=verify_ca", database.url())).await;
    let text = error.to_string();
    assert!(
        text.contains("TLS") || text.contains("certificate"),
        "{text}"
    );
    assert!(!error.is_transient(), "{text}");
    database.drop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_time_zone_changes_anything() {
    let server = Server::with(&["--default-time-zone=+05:30"]).await;
    let database = Database::on(&server.url()).await;
    let pool = |zone: &str| {
        let options = database.options().timezone(Some(zone.to_owned()));
        MySqlPoolOptions::new()
            .max_connections(2)
            .connect_with(options)
    };
    let (west, east) = (pool("-11:00").await.unwrap(), pool("+13:00").await.unwrap());
    let own = database.driver().await;
    let west = MysqlDriver::with_pool(west, &database.config())
        .await
        .unwrap();
    let east = MysqlDriver::with_pool(east, &database.config())
        .await
        .unwrap();

    let mut later = job("q", "later");
    later.delay = Duration::from_secs(600);
    let now = || {
        SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap()
            .as_millis() as i64
    };
    let began = now();
    push(&west, vec![later, job("q", "now")]).await;
    let stored = database
        .number("SELECT MIN(visible_after) FROM goqueue_jobs")
        .await;
    assert!((began..=now()).contains(&stored), "{stored} is not UTC");
    assert_eq!(bodies(&own, 9).await, ["now"]);
    assert_eq!(bodies(&east, 9).await, [""; 0]);
    database
        .run("UPDATE goqueue_jobs SET visible_after = visible_after - 600001 WHERE leased = 0")
        .await;
    let jobs = take(&east, 1).await;
    assert_eq!(bodies_of(&jobs), ["later"]);

    // Leases do not depend on the time zone either.
    let lease = jobs[0].lease.clone();
    let since = Instant::now();
    west.extend(vec![lease], Duration::from_millis(500))
        .await
        .unwrap();
    let jobs = reserve(&own, waiting("q", 1, HANG)).await.unwrap();
    assert_eq!((jobs.len(), jobs[0].attempt), (1, 2));
    assert!(since.elapsed() >= Duration::from_millis(499));
    end(&west, &jobs[0], dead()).await;
    let letters = east.inspect().unwrap();
    let page = goqueue_core::driver::PageRequest::first(5);
    let died_at = letters.dead_letters(&queue("q"), page).await.unwrap().items[0].died_at as i64;
    assert!((began..=now()).contains(&died_at), "{died_at} is not UTC");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_default_of_the_server_changes_a_job() {
    let server = Server::with(&[
        // A session that never commits would silently lose jobs.
        "--autocommit=0",
        "--transaction-isolation=SERIALIZABLE",
        "--character-set-server=latin1",
        "--sql-mode=ANSI_QUOTES,NO_BACKSLASH_ESCAPES,STRICT_ALL_TABLES,ONLY_FULL_GROUP_BY",
    ])
    .await;
    let database = Database::on(&server.url()).await;
    let pool = MySqlPoolOptions::new().connect_with(database.options().charset("latin1"));
    let driver = MysqlDriver::with_pool(pool.await.unwrap(), &database.config())
        .await
        .unwrap();
    let mut strange = ordered("ключ \\ ' \" `", "körper \\ ' \" \0 \u{1F600}");
    strange.unique = unique("ключ", Duration::ZERO).unique;
    push(&driver, vec![strange]).await;
    let jobs = take(&driver, 1).await;
    assert_eq!(bodies_of(&jobs), ["körper \\ ' \" \0 \u{1F600}"]);
    let error = "слово \\ ' \" \u{1F600}".to_owned();
    let verdict = goqueue_core::driver::Verdict::Dead {
        reason: goqueue_core::dead_letter::DeadReason::Permanent,
        error: error.clone(),
    };
    end(&driver, &jobs[0], verdict).await;
    let page = goqueue_core::driver::PageRequest::first(5);
    let letters = driver
        .inspect()
        .unwrap()
        .dead_letters(&queue("q"), page)
        .await
        .unwrap();
    let utf8 = database.driver().await;
    let page = goqueue_core::driver::PageRequest::first(5);
    let same = utf8
        .inspect()
        .unwrap()
        .dead_letters(&queue("q"), page)
        .await
        .unwrap();
    assert_eq!(same.items[0].error, error);
    assert_eq!(letters.items[0].id, same.items[0].id);
    database.drop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_small_packet_size_is_a_limit_that_is_known() {
    let server = Server::with(&["--max-allowed-packet=1M"]).await;
    let database = Database::on(&server.url()).await;
    let driver = database.driver().await;
    let Capabilities { max_payload, .. } = *driver.capabilities();
    assert!((900_000..1_048_576).contains(&max_payload), "{max_payload}");
    push(&driver, vec![job("q", vec![b'x'; max_payload])]).await;
    assert_eq!(take(&driver, 1).await[0].body.len(), max_payload);
    let outcomes = driver
        .push(vec![
            job("q", vec![b'x'; max_payload + 1]),
            job("q", "small"),
        ])
        .await;
    let outcomes = outcomes.unwrap();
    let limit = format!("{max_payload}");
    assert!(
        matches!(&outcomes[0], PushOutcome::Refused(error) if error.to_string().contains(&limit)),
        "{outcomes:?}"
    );
    assert_eq!(bodies(&driver, 9).await, ["small"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_socket_will_do_instead_of_a_port() {
    let server = Server::start().await;
    let database = Database::on(&server.url()).await;
    // The port is closed, so the connection must use the socket.
    let free = std::net::TcpListener::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap()
        .port();
    let url = format!(
        "{}&socket={}",
        database.url_through(free),
        server.socket().display()
    );
    let driver = MysqlDriver::connect(&config_of(&url, "")).await.unwrap();
    push(&driver, vec![job("q", "x")]).await;
    assert_eq!(bodies(&driver, 1).await, ["x"]);
}
