//! Other defaults of the server, Galera, and servers that are not MySQL.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use futures_util::StreamExt;
use goqueue_conformance::{
    server::free_port,
    transactions::{check, enqueue},
};
use goqueue_core::{
    Config, Queue,
    driver::{Finding, FindingStatus},
};
use goqueue_log::{Log, NewMessage, SubscriptionConfig};
use goqueue_mysql::{
    MysqlDriver,
    log::{MysqlLog, PublishIn},
    sqlx::{Connection, Executor},
};

use crate::{clients::Client, support::*};

/// With `sql_mode = ORACLE`, `BEGIN` starts a block.
const BEGIN: &str = "START TRANSACTION";

async fn finding(config: &Config, check: &str) -> Option<Finding> {
    let findings = goqueue_mysql::diagnose(config.clone()).await;
    findings.into_iter().find(|one| one.check == check)
}

/// Checks that connecting fails, and that the diagnosis has the same problem.
async fn is_refused(config: &Config, cause: &str) {
    let error = MysqlDriver::connect(config).await.unwrap_err();
    assert!(
        !error.is_transient() && error.to_string().contains(cause),
        "{error}"
    );
    let findings = goqueue_mysql::diagnose(config.clone()).await;
    let names = |one: &Finding| one.status == FindingStatus::Problem && one.found.contains(cause);
    assert!(findings.iter().any(names), "{findings:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_defaults_of_the_server_do_not_matter() {
    let server = Server::start().await;
    let mut admin = Database::on(&server.url()).await.connect().await;
    let mut databases = Vec::new();
    for charset in ["latin1", "utf16"] {
        let database = Database::on(&server.url()).await;
        database
            .run(&format!(
                "ALTER DATABASE {} CHARACTER SET {charset}",
                database.name
            ))
            .await;
        databases.push(database);
    }
    let defaults = "SET GLOBAL sql_mode = 'ANSI,TRADITIONAL,NO_BACKSLASH_ESCAPES,PAD_CHAR_TO_FULL_LENGTH', \
        GLOBAL autocommit = 0, GLOBAL completion_type = 'CHAIN', GLOBAL sql_safe_updates = 1, \
        GLOBAL sql_select_limit = 1, GLOBAL max_join_size = 1000, GLOBAL sql_auto_is_null = 1, \
        GLOBAL unique_checks = 0, GLOBAL foreign_key_checks = 0, GLOBAL time_zone = '+13:00', \
        GLOBAL auto_increment_increment = 7, GLOBAL default_storage_engine = 'MyISAM'; \
        SET GLOBAL TRANSACTION ISOLATION LEVEL SERIALIZABLE";
    admin.execute(defaults).await.unwrap();
    if Kind::of_this_binary() == Kind::MariaDb {
        let oracle = "SET GLOBAL sql_mode = 'ORACLE,EMPTY_STRING_IS_NULL,TRADITIONAL'";
        admin.execute(oracle).await.unwrap();
    }

    for (database, is_native) in databases.iter().zip([true, false]) {
        let driver = database.driver().await;
        let queue = Queue::new(driver.clone()).with_config(database.config());
        // The program's own session keeps the defaults.
        let mut connection = database.connect().await;
        check(&queue, async |commit| {
            let mut tx = connection.begin_with(BEGIN).await?;
            match is_native {
                true => enqueue(&queue, &mut tx).await?,
                false => enqueue(&queue, &mut Client(&mut tx)).await?,
            }
            match commit {
                true => Ok(tx.commit().await?),
                false => Ok(tx.rollback().await?),
            }
        })
        .await
        .unwrap();

        push(
            &driver,
            (0..20).map(|n| ordered("k", n.to_string())).collect(),
        )
        .await;
        for n in 0..20 {
            let jobs = take(&driver, 9).await;
            assert_eq!(bodies_of(&jobs), [n.to_string()]);
            ack(&driver, &jobs[0]).await;
        }

        // The log stores empty strings, so there the program's session must allow them.
        connection
            .execute("DO 0; /*M! SET sql_mode = 'ORACLE' */ /*!80000 DO 0 */")
            .await
            .unwrap();
        let log = Log::new(MysqlLog::beside(&driver));
        let messages = || ["a", "b", "c"].map(|id| NewMessage::new(id, "é🚀", id));
        let mut tx = connection.begin_with(BEGIN).await.unwrap();
        log.publish_in(&mut tx, "t", messages()).await.unwrap();
        tx.commit().await.unwrap();
        log.publish("t", messages()).await.unwrap();
        assert_eq!(
            database
                .number("SELECT COUNT(*) FROM goqueue_queue_messages")
                .await,
            3
        );
    }

    // A trigger reports the time limit of the driver's session.
    let database = &databases[0];
    let limit = match Kind::of_this_binary() {
        Kind::MariaDb => "max_statement_time",
        Kind::Mysql => "max_execution_time",
    };
    let spy = format!(
        "SET GLOBAL {limit} = 77777; CREATE TRIGGER spy BEFORE INSERT ON goqueue_jobs FOR EACH ROW \
         SET NEW.attempt = @@session.{limit}"
    );
    database.run(&format!("SET sql_mode = ''; {spy}")).await;
    push(&database.driver().await, vec![job("limit", "x")]).await;
    let stored = "SELECT CAST(attempt AS SIGNED) FROM goqueue_jobs WHERE queue = 'limit'";
    assert_eq!(database.number(stored).await, 0);

    let read_only = "SET GLOBAL TRANSACTION READ ONLY; SET GLOBAL max_prepared_stmt_count = 0";
    admin.execute(read_only).await.unwrap();
    for (check, status) in [
        ("role", FindingStatus::Problem),
        ("prepared statements", FindingStatus::Warning),
    ] {
        assert_eq!(
            finding(&database.config(), check).await.unwrap().status,
            status
        );
    }
}

#[tokio::test]
async fn a_table_without_transactions_is_refused() {
    let database = Database::new().await;
    database.driver().await;
    database
        .run("ALTER TABLE goqueue_jobs ENGINE = MyISAM")
        .await;
    is_refused(&database.config(), "`goqueue_jobs` uses the engine MyISAM").await;
    database.drop().await;
}

#[tokio::test]
async fn other_clients_prepare_few_statements_whatever_the_jobs() {
    let database = Database::new().await;
    let queue = Queue::new(database.driver().await).with_config(database.config());
    let mut connection = database.connect().await;
    let mut tx = connection.begin().await.unwrap();
    for n in 1..=90 {
        let payloads = (0..n).map(|_| "1");
        let mut jobs = queue
            .enqueue_all_raw("note", payloads)
            .queue(format!("q{n}"));
        if n % 2 == 0 {
            jobs = jobs.ordering_key(n.to_string());
        }
        let delay = Duration::from_secs(n);
        jobs.delay(delay)
            .store_in(&mut Client(&mut tx))
            .await
            .unwrap();
        let job = queue
            .enqueue_raw("note", "1")
            .queue(format!("q{n}"))
            .unique_by(n);
        job.unique_for(delay)
            .store_in(&mut Client(&mut tx))
            .await
            .unwrap();
    }
    tx.commit().await.unwrap();
    // Three each for jobs and ordering keys, and three for a unique key.
    assert_eq!(connection.cached_statements_size(), 9);
    assert_eq!(
        database.number("SELECT COUNT(*) FROM goqueue_jobs").await,
        90 * 91 / 2 + 90
    );
    database.drop().await;
}

#[tokio::test]
async fn tidb_is_refused_by_name() {
    // Only MariaDB can report another version.
    if Kind::of_this_binary() == Kind::MariaDb {
        let server = Server::with(&["--version=8.0.11-TiDB-v8.5.1"]).await;
        let database = Database::on(&server.url()).await;
        is_refused(&database.config(), "TiDB is not supported").await;
        let error = goqueue_mysql::migrate(&database.config())
            .await
            .unwrap_err();
        assert!(error.to_string().contains("SKIP LOCKED"), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_galera_cluster_builds_a_large_index_only_when_asked() {
    // Galera comes with MariaDB.
    if Kind::of_this_binary() == Kind::Mysql {
        return;
    }
    let listen = format!(
        "--wsrep-provider-options=gcache.size=4M;gmcast.listen_addr=tcp://127.0.0.1:{}",
        free_port()
    );
    let server = Server::with(&[
        "--wsrep-on",
        "--wsrep-provider=/usr/lib/galera/libgalera_smm.so",
        "--wsrep-cluster-address=gcomm://",
        "--wsrep-node-address=127.0.0.1",
        "--binlog-format=ROW",
        "--innodb-autoinc-lock-mode=2",
        &listen,
    ])
    .await;
    let database = Database::on(&server.url()).await;
    let (config, driver) = (database.config(), database.driver().await);
    assert_eq!(
        finding(&config, "index").await,
        None,
        "a small one is built"
    );
    assert!(
        finding(&config, "cluster")
            .await
            .unwrap()
            .found
            .contains("Galera")
    );
    push(&driver, vec![job("q", "first")]).await;
    database
        .run("ALTER TABLE goqueue_jobs DROP INDEX by_id, AUTO_INCREMENT = 1000000")
        .await;
    push(&driver, vec![job("q", "last")]).await;

    let driver = database.driver().await;
    // A build in the background would hold this lock until it has ended.
    let is_free =
        "SELECT IS_FREE_LOCK(SHA2(CONCAT('goqueue-index/', DATABASE(), '/goqueue'), 256))";
    assert_eq!(database.number(is_free).await, 1);
    assert!(finding(&config, "index").await.is_some());
    assert_eq!(bodies(&driver, 9).await, ["first", "last"]);
    goqueue_mysql::migrate(&config).await.unwrap();
    assert_eq!(finding(&config, "index").await, None);

    let many_keys_at_schema_11 = "ALTER TABLE goqueue_queue_offsets DROP KEY pending;
        ALTER TABLE goqueue_queue_offsets DROP has_key, DROP pending;
        DELETE FROM goqueue_migrations WHERE version >= 12;
        INSERT INTO goqueue_queue_offsets (topic, consumer_group, partition_key, last_offset, done_offset)
        SELECT 't', '', seq, 1, 1 FROM seq_1_to_10001";
    database.run(many_keys_at_schema_11).await;
    let log = Log::new(MysqlLog::beside(&database.driver().await));
    let missing = finding(&config, "index").await.unwrap();
    assert!(missing.found.contains("of the log"), "{missing:?}");
    log.publish("t", [NewMessage::new("m", "", "7")])
        .await
        .unwrap();
    let mut deliveries = log
        .subscribe("t", SubscriptionConfig::new("s", "g"))
        .await
        .unwrap();
    let delivery = tokio::time::timeout(HANG, deliveries.next()).await.unwrap();
    delivery.unwrap().ack().await.unwrap();
    deliveries.close().await;
    goqueue_mysql::migrate(&config).await.unwrap();
    assert_eq!(finding(&config, "index").await, None);
}

#[tokio::test]
async fn the_counter_cannot_fall_behind_the_jobs() {
    let database = Database::new().await;
    let driver = database.driver().await;
    for (next, body) in [(500, "a"), (1, "b")] {
        database
            .run(&format!("ALTER TABLE goqueue_jobs AUTO_INCREMENT = {next}"))
            .await;
        push(&driver, vec![ordered("k", body)]).await;
    }
    assert_eq!(
        database
            .number("SELECT COUNT(*) FROM goqueue_jobs WHERE seq >= 500")
            .await,
        2
    );
    database.drop().await;
}

#[tokio::test]
async fn an_untested_server_is_a_warning() {
    if Kind::of_this_binary() == Kind::Mysql {
        return println!("\nnot applicable: only MariaDB can report another version");
    }
    for version in ["8.0.40-Vitess", "5.7.25-OceanBase_CE-v4.3.5.0"] {
        let server = Server::with(&[&format!("--version={version}")]).await;
        let database = Database::on(&server.url()).await;
        let driver = database.driver().await;
        push(&driver, vec![job("q", "x")]).await;
        assert_eq!(bodies(&driver, 9).await, ["x"]);
        let found = finding(&database.config(), "version").await.unwrap();
        assert!(
            found.status == FindingStatus::Warning && found.found.contains("is untested"),
            "{found:?}"
        );
    }
}
