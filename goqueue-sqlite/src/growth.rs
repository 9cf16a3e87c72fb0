//! Tests that the work of statements, counted in steps of SQLite's virtual machine, does not grow
//! with the backlog.

use goqueue_core::{
    QueueName,
    driver::{JobState, QuickStats},
};
use rusqlite::{Connection, StatementStatus, params_from_iter, types::Value};

use crate::{
    estimate::estimate,
    migrate::migrate,
    peek::{Scan, peek, peek_containing},
};

/// Creates tables with rows `n` from 1. `values` are `seq`, `queue`, `visible_after` and
/// `ordering_key`.
fn tables(jobs: u32, values: &str) -> Connection {
    let mut connection = Connection::open_in_memory().unwrap();
    migrate(&mut connection).unwrap();

    let fill = format!(
        "WITH RECURSIVE numbers (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < {jobs})
        INSERT INTO goqueue_jobs (seq, queue, visible_after, ordering_key, token, attempt, id, body)
        SELECT {values}, 0, 0, CAST(printf('%016d', n) AS BLOB), x'' FROM numbers"
    );
    connection.execute_batch(&fill).unwrap();
    connection
}

fn steps(connection: &Connection, statement: &str) -> i32 {
    let statement = connection.prepare_cached(statement).unwrap();
    statement.reset_status(StatementStatus::VmStep)
}

fn counts(connection: &Connection) -> Option<QuickStats> {
    estimate(connection, &QueueName::new("q").unwrap()).unwrap()
}

#[test]
fn finding_and_deleting_an_ordered_job_take_the_same_steps_in_any_backlog() {
    let [short, long] = [20, 500].map(|jobs| {
        let connection = tables(jobs, "n, 'q', n, 'k'");
        let run = |text, values: &[&Value]| {
            let mut statement = connection.prepare(text).unwrap();
            statement.exists(params_from_iter(values)).unwrap();
            statement.get_status(StatementStatus::VmStep)
        };

        // The first job of the ordering key, a blocked job, and a job that does not exist.
        [1, 10, 0].map(|n| {
            let queue = Value::Text("q".into());
            let id = Value::Blob(format!("{n:016}").into());
            [
                run(sql!("job"), &[&queue, &Value::Integer(0), &id]),
                run(sql!("free_key_of_job"), &[&queue, &id]),
                run(sql!("delete_job"), &[&queue, &id]),
            ]
        })
    });

    assert_eq!(short, long);
}

#[test]
fn an_estimate_takes_the_same_steps_in_any_backlog() {
    // One old job, far from the others.
    let connection = tables(22_000, "iif(n = 1, 1, 1000000 + n), 'q', n, NULL");

    let [long, short] = [22_000, 11_000].map(|jobs: u32| {
        let delete = "DELETE FROM goqueue_jobs WHERE seq > 1000000 + ?1";
        connection.execute(delete, [jobs]).unwrap();

        let counts = counts(&connection).unwrap();
        assert_eq!(counts.estimated, [JobState::Ready]);
        assert!(counts.stats.ready.abs_diff(jobs.into()) < 20, "{counts:?}");

        let statements = [sql!("limited_stats"), sql!("sample_range"), sql!("sample")];
        statements
            .map(|text| steps(&connection, text))
            .iter()
            .sum::<i32>()
    });

    assert!(short > 0 && long < short + short / 20, "{short}, {long}");
}

#[test]
fn queues_that_take_turns_are_estimated() {
    let connection = tables(25_000, "n, iif(n % 2, 'q', 'other'), 1e17, NULL");
    let counts = counts(&connection).unwrap();
    assert_eq!(counts.estimated, [JobState::Scheduled, JobState::Running]);
    assert!(
        counts.stats.scheduled.abs_diff(12_500) < 1_000,
        "{counts:?}"
    );
}

#[test]
fn a_sample_with_few_hits_gives_no_estimate() {
    assert_eq!(counts(&tables(10_001, "n * 1000, 'q', n, NULL")), None);
}

#[test]
fn a_listing_takes_the_same_steps_in_any_backlog() {
    for jobs in [
        "n, NULL",
        "n, 'k'",
        "1e17 + n * 100, NULL",
        "1e17 + n * 100, 'k'",
    ] {
        let [short, long] = [50, 300].map(|count| {
            let connection = tables(count, &format!("n, 'q', {jobs}"));
            [JobState::Ready, JobState::Scheduled, JobState::Running].map(|state| {
                peek(&connection, "q", state, (i64::MIN, 0), 5, Some(20)).unwrap();
                steps(&connection, sql!("peek"))
            })
        });

        assert!(short == long && short[0] > 0, "{jobs}: {short:?}, {long:?}");
    }
}

#[test]
fn quick_pages_have_each_running_job_once() {
    let connection = tables(50, "n, 'q', 1e17 + n / 2 * 100, NULL");
    connection
        .execute_batch("UPDATE goqueue_jobs SET token = 1, attempt = seq WHERE seq % 7 = 0")
        .unwrap();

    let mut after = (i64::MIN, 0);
    let mut found = Vec::new();
    loop {
        let page = peek(&connection, "q", JobState::Running, after, 5, Some(3)).unwrap();
        found.extend(page.items.iter().map(|job| job.attempts));

        let Some(next) = page.next else { break };
        let (at, seq) = next.split_once('.').unwrap();
        after = (at.parse().unwrap(), seq.parse().unwrap());
    }

    assert_eq!(found, [7, 14, 21, 28, 35, 42, 49]);
}

#[test]
fn a_search_returns_the_matches_of_one_window_per_call() {
    let connection = tables(25, "n, 'q', n / 4, NULL");
    connection
        .execute_batch(
            "UPDATE goqueue_jobs SET body = CAST('wanted' AS BLOB) WHERE seq IN (10, 11, 12, 13)",
        )
        .unwrap();

    let mut after = (i64::MIN, 0);
    // The second page is full before its window ends.
    for expected in [(1, 9, true), (2, 0, true), (1, 9, true), (0, 3, false)] {
        let scan = Scan::of("q", JobState::Ready, after);
        let found = peek_containing(&connection, &scan, "wanted", 2, 10).unwrap();
        let next = found.page.next;
        assert_eq!(
            (found.page.items.len(), found.skipped, next.is_some()),
            expected
        );

        if let Some((at, seq)) = next.as_ref().and_then(|next| next.split_once('.')) {
            after = (at.parse().unwrap(), seq.parse().unwrap());
        }
    }
}
