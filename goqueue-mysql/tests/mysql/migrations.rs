//! Migrates tables while other programs use them.

use crate::support::*;
use goqueue_core::{
    Error,
    driver::{Inspect, diagnose},
};
use goqueue_mysql::{
    MysqlDriver, migrate,
    sqlx::{self, mysql::MySqlPoolOptions},
};
use tokio::{
    io::{self, AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    task::JoinSet,
};

#[tokio::test(flavor = "multi_thread")]
async fn any_number_of_programs_may_migrate_at_once() {
    let database = Database::new().await;
    let mut tasks = JoinSet::new();
    for n in 0..6 {
        let config = database.config();
        tasks.spawn(async move {
            if n % 2 == 0 {
                migrate(&config).await.map(|migrated| migrated.to)
            } else {
                MysqlDriver::connect(&config).await.map(|_| 12)
            }
        });
    }
    while let Some(done) = tasks.join_next().await {
        assert_eq!(done.unwrap().unwrap(), 12);
    }
    assert_eq!(
        database
            .number("SELECT COUNT(*) FROM goqueue_migrations")
            .await,
        11
    );
    let again = migrate(&database.config()).await.unwrap();
    assert_eq!((again.from, again.to), (12, 12));
    push(&database.driver().await, vec![job("q", "x")]).await;
    database.drop().await;
}

/// Adds a column while old programs are running, one of them in a long transaction.
#[tokio::test(flavor = "multi_thread")]
async fn a_migration_does_not_hold_up_those_who_work() {
    let database = Database::new().await;
    let driver = database.driver().await;
    push(&driver, vec![job("q", "old")]).await;
    database
        .run("ALTER TABLE goqueue_jobs DROP COLUMN lost")
        .await;
    database
        .run("DELETE FROM goqueue_migrations WHERE version >= 7")
        .await;

    let pool = MySqlPoolOptions::new().connect(&database.url()).await;
    let mut transaction = pool.as_ref().unwrap().begin().await.unwrap();
    sqlx::query("SELECT COUNT(*) FROM goqueue_jobs")
        .execute(&mut *transaction)
        .await
        .unwrap();
    let config = database.config();
    let migration = tokio::spawn(async move { migrate(&config).await });
    database.until_running("ALTER TABLE").await;
    push(&driver, vec![job("other", "meanwhile")]).await;
    assert!(
        !migration.is_finished(),
        "the migration waits for the transaction"
    );
    transaction.rollback().await.unwrap();
    assert_eq!(migration.await.unwrap().unwrap().from, 6);

    let taken = take(&driver, 5).await;
    assert_eq!((bodies_of(&taken), taken[0].lost), (vec!["old".into()], 0));
    // As after restoring a dump without data.
    database.run("DELETE FROM goqueue_migrations").await;
    assert_eq!(migrate(&database.config()).await.unwrap().to, 12);
    database.drop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_newer_program_may_share_its_tables_until_it_says_otherwise() {
    let database = Database::new().await;
    let driver = database.driver().await;
    database
        .run("INSERT INTO goqueue_migrations (version, understood_from) VALUES (13, 1)")
        .await;
    database
        .run("ALTER TABLE goqueue_jobs ADD COLUMN added INT NOT NULL DEFAULT 7")
        .await;
    let newer = database.driver().await;
    push(&newer, vec![job("q", "x")]).await;
    ack(&driver, &take(&driver, 1).await[0]).await;
    database
        .run("INSERT INTO goqueue_migrations (version, understood_from) VALUES (14, 14)")
        .await;
    let error = MysqlDriver::connect(&database.config()).await.unwrap_err();
    assert_eq!(
        migrate(&database.config()).await.unwrap_err().to_string(),
        error.to_string()
    );
    assert!(matches!(error, Error::Config(_)), "{error:?}");
    assert!(error.to_string().contains("version 14"), "{error}");
    assert!(
        error.to_string().contains("supports up to 12: upgrade it"),
        "{error}"
    );
    database.drop().await;
}

#[tokio::test]
async fn no_program_waits_for_the_index_of_ids() {
    let database = Database::new().await;
    database.driver().await;
    let drop_index = "ALTER TABLE goqueue_jobs DROP INDEX by_id";
    database.run(drop_index).await;
    let is_missing = async || {
        let findings = diagnose(&database.config()).await.unwrap();
        findings.iter().any(|finding| finding.check == "index")
    };
    assert!(is_missing().await);
    migrate(&database.config()).await.unwrap();
    assert!(!is_missing().await);

    // An open transaction makes the first build fail, and delays the next one.
    database.run(drop_index).await;
    let mut open = database.connect().await;
    let read = sqlx::raw_sql("BEGIN; SELECT COUNT(*) FROM goqueue_jobs");
    read.execute(&mut open).await.unwrap();
    let (driver, job) = (database.driver().await, job("q", "meanwhile"));
    push(&driver, vec![job.clone()]).await;
    assert!(driver.job(&job.queue, job.id).await.unwrap().is_some());
    drop(open);
    until("the index is built", async || !is_missing().await).await;
    database.drop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_are_migrated_without_the_tables_of_the_log() {
    let database = Database::new().await;
    migrate(&database.config()).await.unwrap();
    database
        .run("DROP TABLE goqueue_queue_offsets, goqueue_queue_delivery_state")
        .await;
    database
        .run("DELETE FROM goqueue_migrations WHERE version >= 12")
        .await;
    assert_eq!(migrate(&database.config()).await.unwrap().from, 11);
    database.drop().await;
}

/// Relays a connection, and lets each statement with a named lock fail as on Percona XtraDB
/// Cluster.
async fn refuse_named_locks(mut client: TcpStream, server: String) -> io::Result<()> {
    const REFUSAL: &[u8] = b"\x03SIGNAL SQLSTATE 'HY000' SET MYSQL_ERRNO = 1105, \
        MESSAGE_TEXT = 'Percona-XtraDB-Cluster prohibits use of GET_LOCK'";
    let (mut replies, mut to_server) = TcpStream::connect(server).await?.into_split();
    let (mut requests, mut to_client) = client.split();
    let forward = async {
        // A packet begins with three bytes for its length, and one for its number.
        while let Ok(mut header) = requests.read_u32_le().await {
            let mut packet = vec![0; header as usize & 0xff_ffff];
            requests.read_exact(&mut packet).await?;
            if packet.windows(6).any(|part| part == b"_LOCK(") {
                packet = REFUSAL.into();
                header = packet.len() as u32;
            }
            to_server
                .write_all(&[&header.to_le_bytes()[..], &packet].concat())
                .await?;
        }
        to_server.shutdown().await
    };
    tokio::try_join!(forward, io::copy(&mut replies, &mut to_client)).map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn programs_create_the_tables_on_a_server_without_named_locks() {
    let database = Database::new().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let config = config_of(
        &database.url_through(listener.local_addr().unwrap().port()),
        "",
    );
    let server = database.address().to_owned();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(refuse_named_locks(client, server.clone()));
        }
    });
    let (driver, _) = tokio::try_join!(MysqlDriver::connect(&config), migrate(&config)).unwrap();
    let findings = diagnose(&config).await.unwrap();
    assert!(findings.iter().all(|finding| finding.check != "index"));
    push(&driver, vec![job("q", "x")]).await;
    assert_eq!(bodies(&driver, 9).await, ["x"]);
    database.drop().await;
}
