//! Tests that the rows which a call reads do not grow with the backlog.

use std::time::Duration;

use goqueue_core::{
    JobId, QueueName,
    driver::{
        Driver, FilteredPage, Inspect, JobState, NewJob, PageRequest, Removal, Settlement, Verdict,
    },
};
use sqlx::Row;

use super::{PREFIX, Tables, claim, run};
use crate::{MysqlDriver, claim::Delivery, crowds::lock_name, sql::Message};

const SERVER: &str = "GOQUEUE_TEST_MYSQL_URL";

fn queue() -> QueueName {
    QueueName::new("q").unwrap()
}

/// Returns the result of a call and the rows that it has read. Calls in a row share one connection.
async fn reading<T>(driver: &MysqlDriver, call: impl Future<Output = T>) -> (T, u64) {
    let so_far = async || {
        let status = || Message::of("SHOW SESSION STATUS LIKE 'Handler_read%'");
        let answers = driver.shared().ask(status).await.unwrap();
        let counts = answers[0]
            .rows
            .iter()
            .map(|row| row.get_unchecked::<String, _>(1));
        counts
            .map(|count| count.parse::<u64>().unwrap())
            .sum::<u64>()
    };

    let first = so_far().await;
    let before = so_far().await;
    let result = call.await;
    // Reading the counters reads rows too, so that cost is subtracted.
    (result, so_far().await - before - (before - first))
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test --pass unit`"]
async fn ordered_jobs_are_claimed_acked_found_and_removed_without_reading_the_backlog() {
    let tables = Tables::on(SERVER).await;
    let queue = queue();
    let driver = &tables.driver;

    let job = |n: usize| NewJob {
        id: JobId::new(),
        queue: queue.clone(),
        body: "x".into(),
        delay: Duration::ZERO,
        ordering_key: Some((n / 300).to_string()),
        unique: None,
    };
    let jobs: Vec<_> = (0..900).map(job).collect();
    let id = jobs[450].id;
    let other = jobs[750].id;
    driver.push(jobs).await.unwrap();

    // The first use of a table reads its definition, which MySQL counts as rows.
    driver.remove(&queue, other).await.unwrap();

    for _ in 0..2 {
        let (jobs, read) = reading(driver, claim(driver, 10)).await;
        assert!(jobs.len() == 3 && (3..100).contains(&read), "{read}");

        let acks = jobs.into_iter().map(|job| Settlement {
            lease: job.lease,
            verdict: Verdict::Ack,
        });
        let (acked, read) = reading(driver, driver.settle(acks.collect())).await;
        assert!(acked.is_ok() && read < 100, "{read}");
    }

    let (changed, read) = reading(driver, driver.run_now(&queue, &[id])).await;
    assert!(changed.unwrap() == 0 && read < 10, "{read}");

    for exists in [true, false] {
        let (found, read) = reading(driver, driver.job(&queue, id)).await;
        assert!(found.unwrap().is_some() == exists && read < 10, "{read}");
        let (removal, read) = reading(driver, driver.remove(&queue, id)).await;
        assert!(
            (removal.unwrap() != Removal::Missing) == exists && read < 30,
            "{read}"
        );
    }

    tables.drop().await;
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test --pass unit`"]
async fn one_call_removes_the_jobs_of_an_ordering_key() {
    let tables = Tables::on(SERVER).await;
    let driver = &tables.driver;

    let job = |_| NewJob {
        id: JobId::new(),
        queue: queue(),
        body: "x".into(),
        delay: Duration::ZERO,
        ordering_key: Some("key".into()),
        unique: None,
    };
    let jobs = Vec::from_iter((0..300).map(job));
    let ids = Vec::from_iter(jobs.iter().map(|job| job.id));
    driver.push(jobs).await.unwrap();
    assert_eq!(claim(driver, 10).await.len(), 1);

    let removed = driver.remove_many(&queue(), &ids).await.unwrap();
    assert_eq!(removed, ids[1..]);

    tables.drop().await;
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test --pass unit`"]
async fn among_other_workers_a_claim_begins_behind_their_jobs_and_ends_its_turn() {
    let mut tables = Tables::on(SERVER).await;
    tables.fill(4_000, "n DIV 700").await;

    // An open snapshot keeps the old index entries of claimed jobs.
    let snapshot = "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; START TRANSACTION WITH CONSISTENT SNAPSHOT";
    run(&mut tables.connection, snapshot).await;

    let driver = &tables.driver;
    let mut next = 1;
    let ask = async |text: &str| driver.shared().ask(|| Message::of(text)).await.unwrap();
    for (of_others, reads_first) in [
        (0, false),
        (300, false),
        (300, true),
        (3_000, true),
        (0, true),
        (0, false),
    ] {
        next += of_others;
        ask(&format!("DELETE FROM goqueue_jobs WHERE seq < {next}")).await;
        ask("SET @goqueue_seq_0 = 0").await;

        let (jobs, read) = reading(driver, claim(driver, 10)).await;
        let first = Delivery::of(&jobs[0].lease).unwrap().seq;
        assert!(
            jobs.len() == 10 && first == next && read < 100,
            "{next}: {first}, {read}"
        );

        let start =
            ask("SELECT CAST(@goqueue_seq_0 AS UNSIGNED)").await[0].rows[0].get::<u64, _>(0);
        assert_eq!(start, if reads_first { next } else { 0 });
        next += 10;

        let is_free = format!("SELECT IS_FREE_LOCK({})", lock_name(PREFIX, &queue()));
        assert_eq!(ask(&is_free).await[0].rows[0].get_unchecked::<i64, _>(0), 1);
    }

    run(&mut tables.connection, "COMMIT").await;
    tables.drop().await;
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test --pass unit`"]
async fn jobs_join_and_leave_groups_without_reading_the_backlog() {
    let tables = Tables::on(SERVER).await;
    let driver = &tables.driver;
    let job = |group: usize| NewJob {
        id: JobId::new(),
        queue: queue(),
        body: format!(r#"{{"route":"nc0001{group:032}"}}"#).into(),
        delay: Duration::ZERO,
        ordering_key: None,
        unique: None,
    };
    driver
        .push((0..900).map(|n| job(n / 300)).collect())
        .await
        .unwrap();

    for _ in 0..2 {
        let (pushed, read) = reading(driver, driver.push(vec![job(1)])).await;
        assert!(pushed.is_ok() && (1..200).contains(&read), "{read}");

        let (jobs, read) = reading(driver, claim(driver, 10)).await;
        assert!(jobs.len() == 3 && (3..200).contains(&read), "{read}");

        let acks = jobs.into_iter().map(|job| Settlement {
            lease: job.lease,
            verdict: Verdict::Ack,
        });
        let (acked, read) = reading(driver, driver.settle(acks.collect())).await;
        assert!(acked.is_ok() && (3..200).contains(&read), "{read}");
    }

    tables.drop().await;
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test --pass unit`"]
async fn a_listing_passes_a_bounded_number_of_other_jobs() {
    let mut tables = Tables::on(SERVER).await;
    let queue = queue();
    tables.fill(500, "n").await;
    tables.fill(10_000, "9e12 + n").await;
    tables.fill(1_000, "9e13 + n").await;

    let driver = &tables.driver;
    let last = || Message::of("UPDATE goqueue_jobs SET leased = 1 ORDER BY seq DESC LIMIT 1");
    driver.shared().ask(last).await.unwrap();

    let mut request = PageRequest::first(5);
    for state in [JobState::Ready, JobState::Scheduled] {
        let peek = driver.peek_containing(&queue, state, "", request.clone());
        let (found, read) = reading(driver, peek).await;
        assert!(found.unwrap().page.items.len() == 5 && read < 20, "{read}");
    }

    for expected in [(0, true), (1, false)] {
        let page = driver
            .peek_containing(&queue, JobState::Running, "", request.clone())
            .await
            .unwrap()
            .page;
        assert_eq!((page.items.len(), page.next.is_some()), expected);
        request.after = page.next;
    }

    tables.drop().await;
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test --pass unit`"]
async fn a_search_returns_the_matches_of_one_window_per_call() {
    let mut tables = Tables::on(SERVER).await;
    // All are due at the same time, so a window ends between two row numbers.
    tables.fill(10_000, "1").await;
    tables.fill(500, "1").await;
    let mark = "UPDATE goqueue_jobs SET body = 'wanted' ORDER BY seq DESC LIMIT 501";
    run(&mut tables.connection, mark).await;

    let driver = &tables.driver;
    let queue = queue();
    let mut request = PageRequest::first(300);
    for expected in [(1, 9_999, true), (300, 0, true), (200, 0, false)] {
        let search = driver.peek_containing(&queue, JobState::Ready, "wanted", request.clone());
        let (found, read) = reading(driver, search).await;
        let FilteredPage { page, skipped, .. } = found.unwrap();

        assert_eq!((page.items.len(), skipped, page.next.is_some()), expected);
        // One pass finds the end of the window, and one compares its jobs.
        assert!(read < 20_100, "{read}");
        request.after = page.next;
    }

    tables.drop().await;
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test --pass unit`"]
async fn an_estimate_reads_as_many_rows_in_any_backlog() {
    let mut tables = Tables::on(SERVER).await;
    let mut reads = Vec::new();
    tables.fill(3_000, "n").await;

    for jobs in [11_000, 19_000] {
        tables.fill(8_000, "n").await;
        let (counts, read) = reading(&tables.driver, tables.driver.quick_stats(&queue())).await;
        let counts = counts.unwrap();
        assert_eq!(counts.estimated, [JobState::Ready]);
        assert!(counts.stats.ready.abs_diff(jobs) < 100, "{counts:?}");
        reads.push(read);
    }

    assert!(reads[1] < reads[0] + 1_000, "{reads:?}");
    tables.drop().await;
}
