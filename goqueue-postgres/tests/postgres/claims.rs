//! Claims under conditions in which other queues on PostgreSQL have become slow or wrong.

use std::time::Duration;

use crate::support::*;
use goqueue_core::{
    QueueName,
    driver::{ClaimRequest, Driver, QueueShare, Verdict},
};
use goqueue_postgres::sqlx::{self, Connection, Executor, Row};

/// Stores jobs as a caller's transaction does, which leaves it to a claim to block the second one.
const NOT_BLOCKED_YET: &str = "INSERT INTO goqueue_jobs (queue, ordering_key, body, visible_after)
    VALUES ('q', 'k', 'first', '2020-01-01'), ('q', 'k', 'second', '2020-01-02'), ('q', NULL, 'plain', '2020-01-03')";

/// The server cannot remove the rows of finished jobs that an old transaction might still read.
#[tokio::test]
async fn a_scan_start_skips_the_entries_that_an_old_snapshot_keeps() {
    let database = Database::new().await;
    let driver = database.driver().await;
    let mut connection = database.connection().await;
    let mut old = connection
        .begin_with("BEGIN ISOLATION LEVEL REPEATABLE READ")
        .await
        .unwrap();
    sqlx::query("SELECT count(*) FROM goqueue_jobs")
        .fetch_one(&mut *old)
        .await
        .unwrap();
    push(&driver, (0..500).map(|_| job("done")).collect()).await;
    settle(&driver, &take(&driver, 500).await, Verdict::Ack).await;
    let mut other = database.connection().await;
    let now = sqlx::query_scalar("SELECT extract(epoch FROM now())::float8");
    let now: f64 = now.fetch_one(&mut other).await.unwrap();
    push(&driver, vec![job("ready"), job("ready")]).await;
    let mut tx = other.begin().await.unwrap();
    tx.execute("SET LOCAL enable_seqscan = off").await.unwrap();
    let mut entries_read = async |start: f64| {
        let claim = sqlx::query(crate::sql::CLAIM);
        let claim = claim
            .bind("q")
            .bind(start)
            .bind(1)
            .bind(600.0)
            .bind(1_i64)
            .bind(0.5);
        assert_eq!(claim.fetch_all(&mut *tx).await.unwrap().len(), 1);
        let read = "SELECT pg_stat_get_xact_tuples_returned('goqueue_jobs_ready'::regclass)";
        sqlx::query_scalar::<_, i64>(read)
            .fetch_one(&mut *tx)
            .await
            .unwrap()
    };
    let read = (
        entries_read(now).await,
        entries_read(f64::NEG_INFINITY).await,
    );
    assert!(read.0 < 10 && read.1 > 500, "{read:?}");
    tx.rollback().await.unwrap();
    old.commit().await.unwrap();
    database.drop().await;
}

#[tokio::test]
async fn a_claim_takes_no_more_than_its_limit_with_wrong_statistics() {
    let database = Database::new().await;
    let driver = database.driver().await;
    database
        .run("ALTER TABLE goqueue_jobs SET (autovacuum_enabled = off)")
        .await;
    database.run("ANALYZE goqueue_jobs").await;
    for _ in 0..2 {
        push(&driver, (0..1_000).map(|n| job(n.to_string())).collect()).await;
    }
    for _ in 0..20 {
        assert_eq!(claim(&driver, 1).await.len(), 1);
    }
    let leased = "SELECT count(*) FROM goqueue_jobs WHERE token IS NOT NULL";
    assert_eq!(database.number(leased).await, 20);
    database.drop().await;
}

#[tokio::test]
async fn a_job_that_is_claimed_with_the_first_of_its_key_keeps_its_place() {
    let database = Database::new().await;
    let driver = database.driver().await;
    database.run(NOT_BLOCKED_YET).await;
    let first = claim(&driver, 2).await;
    assert_eq!(bodies_of(&first), ["first"]);
    settle(&driver, &first, Verdict::Ack).await;
    assert_eq!(bodies_of(&take(&driver, 9).await), ["second", "plain"]);
    database.drop().await;
}

#[tokio::test]
async fn a_job_stays_ready_and_hides_no_other_while_the_first_of_its_key_is_being_deleted() {
    let database = Database::new().await;
    let driver = database.driver().await;
    database.run(NOT_BLOCKED_YET).await;
    assert_eq!(bodies_of(&take(&driver, 1).await), ["first"]);
    let mut other = database.connection().await;
    other
        .execute("BEGIN; DELETE FROM goqueue_jobs WHERE body = 'first'")
        .await
        .unwrap();
    assert_eq!(bodies_of(&take(&driver, 1).await), ["plain"]);
    assert!(claim(&driver, 1).await.is_empty());
    assert!(driver.has_skipped_jobs(&[queue("q")]).await.unwrap());
    other.execute("COMMIT").await.unwrap();
    let second = take(&driver, 1).await;
    assert_eq!((bodies_of(&second), second[0].attempt), (vec!["second"], 1));
    database.drop().await;
}

#[tokio::test]
async fn one_statement_claims_a_job_and_takes_its_key_if_that_is_free() {
    let database = Database::new().await;
    database.driver().await;
    database.run(NOT_BLOCKED_YET).await;
    let mut connection = database.connection().await;
    let mut has_key = async || {
        let claim = sqlx::query(crate::sql::CLAIM);
        let claim = claim.bind("q").bind(0.0).bind(9_i64).bind(600.0);
        let rows = claim
            .bind(7_i64)
            .bind(0.5)
            .fetch_all(&mut connection)
            .await
            .unwrap();
        Vec::from_iter(rows.iter().map(|row| row.get::<bool, _>("has_key")))
    };
    assert_eq!(has_key().await, [true, false, false]);

    // An earlier job of the key, whose transaction was committed late.
    let late = "INSERT INTO goqueue_jobs (seq, queue, ordering_key, body, visible_after)
        OVERRIDING SYSTEM VALUE VALUES (0, 'q', 'k', 'late', '2020-01-01')";
    database.run(late).await;
    assert_eq!(has_key().await, [false]);
    database.drop().await;
}

#[tokio::test]
async fn extreme_rows_stop_nothing() {
    let database = Database::new().await;
    let driver = database.driver().await;
    let insert = "INSERT INTO goqueue_queues VALUES ('no queue!');
        INSERT INTO goqueue_jobs (queue, body, visible_after, token, attempt, lost)
        VALUES ('q', 'odd', '-infinity', 1, 2147483647, 2147483647)";
    database.run(insert).await;
    push(&driver, vec![job("good")]).await;
    let inspect = driver.inspect().unwrap();
    assert_eq!(inspect.queues().await.unwrap(), [queue("q")]);
    assert_eq!(inspect.stats(&queue("q")).await.unwrap().ready, 2);
    assert!(driver.has_skipped_jobs(&[queue("q")]).await.unwrap());
    assert_eq!(bodies_of(&take(&driver, 9).await), ["odd", "good"]);
    database.drop().await;
}

#[tokio::test]
async fn large_claims_from_a_backlog_keep_their_limit_and_the_order() {
    let database = Database::new().await;
    let driver = database.driver().await;
    let bodies: Vec<_> = (0..900).map(|n| n.to_string()).collect();
    push(&driver, bodies.iter().map(job).collect()).await;
    until("all jobs are due", async || {
        database
            .number("SELECT count(*) FROM goqueue_jobs WHERE visible_after > now()")
            .await
            == 0
    })
    .await;
    for expected in bodies.chunks(401) {
        assert_eq!(bodies_of(&claim(&driver, 401).await), expected);
    }
    database.drop().await;
}

#[tokio::test]
async fn a_claim_that_takes_the_last_ready_jobs_says_when_to_ask_again() {
    const MINUTE: Duration = Duration::from_secs(60);
    let database = Database::new().await;
    let config = database.config_with("poll_interval = '1m'");
    let driver = goqueue_postgres::PostgresDriver::connect(&config)
        .await
        .unwrap();
    let next_after_one_job = async |lease| {
        push(&driver, vec![job("ready")]).await;
        let share = QueueShare::new(QueueName::new("q").unwrap(), 9);
        let mut request = ClaimRequest::new(vec![share], lease);
        request.wait = MINUTE;
        let claim = driver.claim(request).await.unwrap().remove(0);
        assert!(claim.jobs.len() == 1 && !claim.has_more, "{claim:?}");
        claim.next.unwrap()
    };
    assert_eq!(next_after_one_job(MINUTE * 60).await, MINUTE);

    let later = "INSERT INTO goqueue_jobs (queue, body, visible_after) VALUES ('q', 'later', now() + interval '45 s')";
    database.run(later).await;
    let next = next_after_one_job(MINUTE * 60).await;
    assert!(Duration::ZERO < next && next <= MINUTE * 3 / 4, "{next:?}");

    // A job that is ready but locked has to be asked for again at once.
    database
        .run("UPDATE goqueue_jobs SET visible_after = now() WHERE body = 'later'")
        .await;
    let mut other = database.connection().await;
    let lock = "BEGIN; SELECT FROM goqueue_jobs WHERE body = 'later' FOR UPDATE";
    other.execute(lock).await.unwrap();
    assert_eq!(next_after_one_job(MINUTE * 60).await, Duration::ZERO);
    other.execute("ROLLBACK").await.unwrap();

    // If its worker is killed, the claimed job is the next one.
    database.run("DELETE FROM goqueue_jobs").await;
    assert_eq!(next_after_one_job(MINUTE / 2).await, MINUTE / 2);
    database.drop().await;
}
