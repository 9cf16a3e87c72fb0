//! The rows that a statement reads do not grow with the backlog.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use goqueue_core::{
    JobId,
    driver::{Driver, FilteredPage, Inspect, JobState, NewJob, PageRequest, Verdict},
};
use goqueue_postgres::{
    PostgresDriver,
    sqlx::{self, Executor, PgConnection, Postgres, postgres::PgArguments, query::Query},
};

use crate::support::*;

macro_rules! query {
    ($name:literal $(, $value:expr)*) => {
        sqlx::query(sql!($name))$(.bind($value))*
    };
    ($name:ident $(, $value:expr)*) => {
        sqlx::query(crate::sql::$name)$(.bind($value))*
    };
}

const NO_AUTOVACUUM: &str = "ALTER TABLE goqueue_jobs SET (autovacuum_enabled = off)";
pub(crate) const BEGIN: &str =
    "BEGIN; SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = off; SET LOCAL jit = off";

/// Returns how many rows a statement returns, and how many rows and index entries of jobs and
/// records it reads.
pub(crate) async fn reading(
    tx: &mut PgConnection,
    query: Query<'_, Postgres, PgArguments>,
) -> (usize, i64) {
    let so_far = || {
        sqlx::query_scalar::<_, i64>(
            "SELECT sum(pg_stat_get_xact_tuples_returned(relation))::bigint
            FROM (SELECT DISTINCT unnest(ARRAY[indexrelid, indrelid]) AS relation FROM pg_index
                WHERE indrelid IN ('goqueue_jobs'::regclass, 'goqueue_records'::regclass)) AS relations",
        )
    };
    let before = so_far().fetch_one(&mut *tx).await.unwrap();
    let rows = query.fetch_all(&mut *tx).await.unwrap();
    (rows.len(), so_far().fetch_one(tx).await.unwrap() - before)
}

#[tokio::test]
async fn ordered_jobs_and_lookups_read_few_rows_with_any_statistics() {
    let database = Database::new().await;
    let driver = database.driver().await;
    database.run(NO_AUTOVACUUM).await;
    let jobs: Vec<_> = (0..1_500)
        .map(|n| ordered(["a", "b", "c"][n / 500], "x"))
        .collect();
    let id = jobs[700].id.to_string();
    for jobs in jobs.chunks(300) {
        push(&driver, jobs.to_vec()).await;
    }
    for setup in [
        "SET plan_cache_mode = force_generic_plan",
        "SET plan_cache_mode = force_custom_plan",
        "ANALYZE goqueue_jobs",
        "SET plan_cache_mode = force_generic_plan",
    ] {
        let mut tx = database.connection().await;
        tx.execute(setup).await.unwrap();
        tx.execute(BEGIN).await.unwrap();
        let (firsts, token, new) = ([1_i64, 501, 1_001], 7_i64, JobId::new().to_string());
        let steps = [
            (3, query!(CLAIM, "q", 0.0, 100, 600.0, token, 0.5)),
            (3, query!(TAKE_KEYS, firsts, token, false)),
            (3, query!(ACK, firsts, [token; 3])),
            (3, query!(CLAIM, "q", 0.0, 100, 600.0, token, 0.5)),
            (
                3,
                query!(ACK_ORDERED, firsts.map(|seq| seq + 1), [token; 3]),
            ),
            (3, query!(CLAIM, "q", 0.0, 100, 600.0, token, 0.5)),
            (
                0,
                query!(
                    "push_ordered",
                    ["q"],
                    [new],
                    [0.0],
                    ["a"],
                    [&b"x"[..]],
                    [false]
                ),
            ),
            (1, query!("job", "q", &id)),
            (0, query!("run_now", "q", [id.as_str()])),
            (1, query!(REMOVE_JOB, "q", &id)),
            (0, query!("job", "q", &id)),
            (0, query!(REMOVE_JOB, "q", &id)),
        ];
        for (step, (expected, query)) in steps.into_iter().enumerate() {
            let (rows, read) = reading(&mut tx, query).await;
            assert!(
                rows == expected && read < 200,
                "{setup}, step {step}: {rows} rows, {read} read"
            );
        }
        tx.execute("ROLLBACK").await.unwrap();
    }
    database.drop().await;
}

#[tokio::test]
async fn a_claim_reads_few_rows_of_a_backlog_that_the_statistics_lack() {
    for settings in ["", "pooler = true"] {
        let database = Database::new().await;
        let config = database.config_with(settings);
        let driver = PostgresDriver::connect(&config).await.unwrap();
        database.run(NO_AUTOVACUUM).await;
        let fill = "SET goqueue.notify = off;
            INSERT INTO goqueue_jobs (queue, body) SELECT 'q', repeat('x', 250)::bytea FROM generate_series(1, 90000)";
        database.run(fill).await;
        assert_eq!(take(&driver, 50).await.len(), 50);
        // A connection reports its counts when it ends.
        driver.close().await.unwrap();
        let read = "SELECT pg_stat_get_tuples_returned('goqueue_jobs_ready'::regclass)";
        until("its reads are counted", async || {
            database.number(read).await >= 50
        })
        .await;
        let read = database.number(read).await;
        assert!(read < 200, "{settings}: {read}");
        database.drop().await;
    }
}

#[tokio::test]
async fn groups_and_priorities_read_few_rows_with_any_statistics() {
    let database = Database::new().await;
    let driver = database.driver().await;
    database.run(NO_AUTOVACUUM).await;
    let body = |group: usize| format!(r#"{{"route":"hc0001{group:032}"}}"#);
    let grouped = (0..600).map(|n| NewJob {
        body: body(n / 300).into(),
        ..job("")
    });
    push(
        &driver,
        grouped.chain((0..300).map(|_| job("plain"))).collect(),
    )
    .await;
    // Without the entries that the push has left behind, whatever other transactions are open.
    database
        .run(
            "CREATE TABLE copy AS TABLE goqueue_jobs; TRUNCATE goqueue_jobs;
        INSERT INTO goqueue_jobs OVERRIDING SYSTEM VALUE TABLE copy",
        )
        .await;
    for setup in [
        "SET plan_cache_mode = force_generic_plan",
        "ANALYZE goqueue_jobs",
        "SET plan_cache_mode = force_generic_plan",
    ] {
        let mut tx = database.connection().await;
        tx.execute(setup).await.unwrap();
        tx.execute(BEGIN).await.unwrap();
        let (groups, token, none) = (
            [0, 1].map(|n| format!("q {n:032}")),
            7_i64,
            [None::<&str>; 2],
        );
        let claim = || {
            query!(
                CLAIM_PRIORITY,
                "q",
                f64::NEG_INFINITY,
                100,
                600.0,
                token,
                2e9,
                i64::MAX
            )
        };
        let steps = [
            (1, query!(SORT, "q", 1_000_i64)),
            (2, claim()),
            (
                2,
                query!(
                    SETTLE_GROUPS,
                    [1_i64, 301],
                    [token; 2],
                    [None::<f64>; 2],
                    none,
                    none,
                    groups
                ),
            ),
            (2, claim()),
        ];
        for (step, (expected, query)) in steps.into_iter().enumerate() {
            let (rows, read) = reading(&mut tx, query).await;
            assert!(
                rows == expected && read < 100,
                "{setup}, step {step}: {rows} rows, {read} read"
            );
        }
        tx.execute("ROLLBACK").await.unwrap();
    }
    database.drop().await;
}

#[tokio::test]
async fn a_job_is_not_stored_as_blocked_behind_one_that_is_being_deleted() {
    let database = Database::new().await;
    let driver = database.driver().await;
    push(&driver, vec![ordered("k", "first")]).await;
    let mut other = database.connection().await;
    other
        .execute("BEGIN; DELETE FROM goqueue_jobs")
        .await
        .unwrap();
    push(&driver, vec![ordered("k", "second")]).await;
    other.execute("COMMIT").await.unwrap();
    let second = take(&driver, 9).await;
    assert_eq!(bodies_of(&second), ["second"]);

    // In the other order, the deletion waits for the push.
    other.execute("BEGIN").await.unwrap();
    let id = JobId::new().to_string();
    let third = query!(
        "push_ordered",
        ["q"],
        [id],
        [0.0],
        ["k"],
        [&b"third"[..]],
        [false]
    );
    third.execute(&mut other).await.unwrap();
    tokio::join!(settle(&driver, &second, Verdict::Ack), async {
        database.until_blocked_by(&mut other).await;
        other.execute("COMMIT").await.unwrap();
    });
    assert_eq!(bodies_of(&take(&driver, 9).await), ["third"]);
    database.drop().await;
}

#[tokio::test]
async fn a_later_page_of_blocked_jobs_reads_few_of_them() {
    let database = Database::new().await;
    let _driver = database.driver().await;
    database.run(NO_AUTOVACUUM).await;
    // The last 30 blocked jobs are far apart.
    let fill = "SET goqueue.notify = off;
        INSERT INTO goqueue_jobs (queue, body, visible_after)
        SELECT CASE WHEN n <= 5000 OR n % 100 = 0 THEN 'q' ELSE 'other' END, 'x', 'infinity' FROM generate_series(1, 8000) n";
    database.run(fill).await;
    for setup in ["SELECT", "ANALYZE goqueue_jobs"] {
        let mut tx = database.connection().await;
        tx.execute(setup).await.unwrap();
        tx.execute("BEGIN").await.unwrap();
        let page = |after: i64| query!(PEEK, "q", "ready", "infinity", after, 20_i64, "infinity");
        let (rows, read) = reading(&mut tx, page(100)).await;
        assert!(
            rows == 20 && read < 100,
            "{setup}: {rows} rows, {read} read"
        );
        for (after, expected) in [(4_995, 20), (5_000, 20), (7_000, 10)] {
            assert_eq!(reading(&mut tx, page(after)).await.0, expected, "{after}");
        }
    }
    database.drop().await;
}

#[tokio::test]
async fn a_listing_reads_few_rows_with_any_statistics() {
    let database = Database::new().await;
    let driver = database.driver().await;
    database.run(NO_AUTOVACUUM).await;
    // Ready jobs, scheduled ones, and behind them one that is running.
    let fill = "SET goqueue.notify = off;
        INSERT INTO goqueue_jobs (queue, body, visible_after, token)
        SELECT 'q', 'x', now() + n * interval '1 hour', nullif(n / 10100, 0) FROM generate_series(-1000, 10100) n";
    database.run(fill).await;
    for setup in ["SELECT", "ANALYZE goqueue_jobs"] {
        let mut tx = database.connection().await;
        tx.execute(setup).await.unwrap();
        tx.execute("BEGIN").await.unwrap();
        let steps = [
            (
                20,
                query!(PEEK, "q", "ready", "-infinity", 0_i64, 20_i64, "infinity"),
            ),
            (
                20,
                query!(
                    PEEK,
                    "q",
                    "scheduled",
                    "-infinity",
                    0_i64,
                    20_i64,
                    "infinity"
                ),
            ),
            (
                0,
                query!(PEEK, "q", "running", "-infinity", 0_i64, 20_i64, "tomorrow"),
            ),
            (1, query!("peek_window", "q", "-infinity", 20_i64)),
        ];
        for (step, (expected, query)) in steps.into_iter().enumerate() {
            let (rows, read) = reading(&mut tx, query).await;
            assert!(
                rows == expected && read < 200,
                "{setup}, step {step}: {rows} rows, {read} read"
            );
        }
    }
    let mut request = PageRequest::first(5);
    for expected in [(0, true), (1, false)] {
        let page = driver
            .peek_containing(&queue("q"), JobState::Running, "", request.clone())
            .await
            .unwrap()
            .page;
        assert_eq!((page.items.len(), page.next.is_some()), expected);
        request.after = page.next;
    }
    database.drop().await;
}

#[tokio::test]
async fn a_search_returns_the_matches_of_one_window_per_call() {
    let database = Database::new().await;
    let driver = database.driver().await;
    // 15,000 free jobs, and then blocked ones. Every 4,000th has the text.
    let fill = "SET goqueue.notify = off;
        INSERT INTO goqueue_jobs (queue, body, visible_after)
        SELECT 'q', CASE WHEN n % 4000 = 0 THEN 'wanted' ELSE 'x' END::bytea,
            CASE WHEN n <= 15000 THEN to_timestamp(n / 7) ELSE 'infinity' END
        FROM generate_series(1, 30500) n";
    database.run(fill).await;

    let mut request = PageRequest::first(1_000);
    // The last job of a window is returned too, unless it has the text anyway.
    for expected in [
        (3, 9_997, true),
        (3, 9_997, true),
        (3, 9_997, true),
        (1, 499, false),
    ] {
        let FilteredPage { page, skipped, .. } = driver
            .peek_containing(&queue("q"), JobState::Ready, "wanted", request.clone())
            .await
            .unwrap();
        assert_eq!((page.items.len(), skipped, page.next.is_some()), expected);
        request.after = page.next;
    }

    // A window without a match ends with the last job of its time, which is number 10,002.
    let mut request = PageRequest::first(1_000);
    for expected in [(0, 10_002), (1, 9_999), (1, 9_999), (1, 497)] {
        let FilteredPage { page, skipped, .. } = driver
            .peek_containing(&queue("q"), JobState::Ready, "other", request.clone())
            .await
            .unwrap();
        assert_eq!((page.items.len(), skipped), expected);
        request.after = page.next;
    }
    assert_eq!(request.after, None);
    database.drop().await;
}

#[tokio::test]
async fn one_call_removes_the_jobs_of_an_ordering_key() {
    let database = Database::new().await;
    let driver = database.driver().await;

    let ordered = |_| NewJob {
        ordering_key: Some("key".into()),
        ..job("")
    };
    let jobs = Vec::from_iter((0..300).map(ordered));
    let ids = Vec::from_iter(jobs.iter().map(|job| job.id));
    push(&driver, jobs).await;

    let removed = driver.remove_many(&queue("q"), &ids[1..]).await.unwrap();
    assert_eq!(removed.len(), 299);
    assert_eq!(
        database.number("SELECT count(*) FROM goqueue_jobs").await,
        1
    );
    database.drop().await;
}

#[tokio::test]
async fn a_large_backlog_is_estimated_from_a_bounded_number_of_rows() {
    let database = Database::new().await;
    let driver = database.driver().await;
    database.run(NO_AUTOVACUUM).await;
    let fill = "SET goqueue.notify = off;
        INSERT INTO goqueue_jobs (queue, body) SELECT 'q', 'x' FROM generate_series(1, 12000)";
    database.run(fill).await;
    let counts = driver.quick_stats(&queue("q")).await.unwrap();
    assert_eq!(
        (counts.stats.ready, counts.estimated),
        (12_000, vec![JobState::Ready])
    );

    let mut tx = database.connection().await;
    tx.execute(BEGIN).await.unwrap();
    let (_, read) = reading(&mut tx, query!("limited_stats", "q", 10_000_i64)).await;
    assert!((10_000..10_100).contains(&read), "{read}");
    let (_, read) = reading(&mut tx, query!("sample", "q", 20_i64)).await;
    assert!((1_000..2_500).contains(&read), "{read}");
    let sample = query!("sample", "q", 20_i64).fetch_one(&mut tx).await;
    let jobs: i64 = sqlx::Row::get(&sample.unwrap(), "jobs");
    assert!(jobs.abs_diff(12_000) < 1_000, "{jobs}");
    drop(tx);
    database.drop().await;
}

#[tokio::test]
async fn a_waiting_worker_does_not_read_the_leases_that_an_old_snapshot_keeps() {
    let database = Database::new().await;
    let driver = database.driver().await;
    let (mut old, mut tx) = (database.connection().await, database.connection().await);
    let snapshot = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT FROM goqueue_jobs";
    old.execute(snapshot).await.unwrap();
    push(&driver, (0..200).map(|_| job("done")).collect()).await;
    settle(&driver, &take(&driver, 200).await, Verdict::Ack).await;
    let now = sqlx::query_scalar("SELECT extract(epoch FROM now())::float8");
    let now: f64 = now.fetch_one(&mut tx).await.unwrap();
    tx.execute(BEGIN).await.unwrap();
    for (horizon, entries) in [(1.0, 0), (LEASE.as_secs_f64(), 200)] {
        let next = query!("next_due", ["q"], [now], [horizon]);
        assert_eq!(reading(&mut tx, next).await, (1, entries));
    }
    drop((old, tx));
    database.drop().await;
}

#[tokio::test]
async fn small_pages_have_each_job_of_a_rare_tag_once() {
    let database = Database::new().await;
    let queue = goqueue_core::Queue::new(database.driver().await);
    // The first 5 jobs have the tag, and then every 400th.
    let fill = r#"SET goqueue.notify = off;
        INSERT INTO goqueue_jobs (queue, id, visible_after, body)
        SELECT 'q', id, to_timestamp(n), convert_to(format(
            '{"v":1,"id":"%s","name":"n","queue":"q","payload":1,"enqueued_at":%s,"with_tags":["%s"]}',
            id, n, CASE WHEN n <= 5 OR n % 400 = 0 THEN 'rare' ELSE 'other' END
        ), 'UTF8')
        FROM (SELECT n, gen_random_uuid() AS id FROM generate_series(1, 4000) n) AS jobs"#;
    database.run(fill).await;

    let expected = Vec::from_iter((1..=5).chain((1..=10).map(|n| n * 400)));
    let rare = queue.jobs().queue("q").tag("rare");
    for limit in [1, 2, 7] {
        let mut request = PageRequest::first(limit);
        let mut found = Vec::new();
        while found.len() <= expected.len() {
            let page = rare.page(request.clone()).await.unwrap();
            found.extend(
                page.items
                    .iter()
                    .map(|job| job.envelope().unwrap().enqueued_at),
            );
            request.after = page.next;
            if request.after.is_none() {
                break;
            }
        }
        assert_eq!(found, expected, "{limit}");
    }
    database.drop().await;
}
