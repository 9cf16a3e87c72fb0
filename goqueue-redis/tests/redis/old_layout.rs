//! Data in layout 1.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use crate::support::*;
use goqueue_core::{
    dead_letter::DeadReason,
    driver::{
        self, Driver, FindingStatus, Inspect, JobState, NewJob, PageRequest, PushOutcome, Removal,
        Selection, UniqueKey,
    },
};
use goqueue_redis::RedisDriver;
use tokio::time::sleep;

fn ordered(body: impl std::fmt::Display) -> NewJob {
    NewJob {
        ordering_key: Some("k".into()),
        ..job("q", body.to_string())
    }
}

fn unique(job: NewJob, key: &str, hold: Duration) -> NewJob {
    NewJob {
        unique: Some(UniqueKey {
            key: key.into(),
            hold,
        }),
        ..job
    }
}

fn delayed(job: NewJob) -> NewJob {
    NewJob { delay: HOUR, ..job }
}

async fn start() -> (Server, Old, RedisDriver) {
    let server = Server::start().await;
    server.ask("SADD goqueue:queues q").await;
    let (old, driver) = (Old::on(&server).await, connect(&server.url()).await);
    (server, old, driver)
}

async fn run_all(driver: &RedisDriver) -> Vec<String> {
    let mut ran = Vec::new();
    loop {
        let taken = take(driver, "q", 500).await;
        if taken.is_empty() {
            return ran;
        }
        ran.extend(bodies(&taken));
        driver
            .settle(taken.iter().map(|job| ack(&job.lease)).collect())
            .await
            .unwrap();
    }
}

async fn counts(driver: &RedisDriver) -> [u64; 4] {
    let stats = driver.stats(&queue("q")).await.unwrap();
    [stats.ready, stats.scheduled, stats.running, stats.dead]
}

async fn assert_holds_its_key(driver: &RedisDriver, holder: &NewJob) {
    let second = NewJob {
        unique: holder.unique.clone(),
        ..job("q", "second")
    };
    let outcome = driver.push(vec![second]).await.unwrap().remove(0);
    assert!(
        matches!(outcome, PushOutcome::Duplicate(id) if id == holder.id),
        "{outcome:?}"
    );
}

async fn opens_whole(server: &Server, url: &str) {
    let (mut old, q) = (Old::on(server).await, queue("q"));
    let live = unique(ordered("k1"), "live", HOUR);
    let ended = unique(job("q", "ended"), "ended", HOUR);
    let (retrying, letter) = (delayed(job("q", "retrying")), ordered("dead"));
    old.push(&job("q", "lost")).await;
    old.reserve(Duration::ZERO).await;
    old.failed(&job("q", "third"), 2).await;
    for job in [&live, &ordered("k2"), &delayed(ordered("k3"))] {
        old.push(job).await;
    }
    old.failed(&retrying, 4).await;
    old.take_unique(&ended, false).await;
    old.dead(&letter).await;

    let driver = connect(url).await;
    for is_moved in [false, true] {
        let keys = server.keys().await;
        assert_eq!(counts(&driver).await, [4, 2, 0, 1]);
        for (state, number) in [(JobState::Ready, 4), (JobState::Scheduled, 2)] {
            let page = driver.peek(&q, state, PageRequest::first(9)).await.unwrap();
            assert_eq!(page.items.len(), number);
        }
        assert_eq!(driver.job(&q, live.id).await.unwrap().unwrap().body, "k1");
        let found = driver.job(&q, retrying.id).await.unwrap().unwrap();
        assert_eq!(
            (found.attempts, found.last_error.as_deref()),
            (4, Some("went wrong"))
        );
        assert!(found.due_in > HOUR / 2);
        let dead = driver
            .dead_letters(&q, PageRequest::first(9))
            .await
            .unwrap()
            .items
            .remove(0);
        assert_eq!(
            (dead.id, dead.reason, dead.attempts),
            (letter.id, DeadReason::Exhausted, 7)
        );
        assert_eq!(
            (&*dead.error, dead.died_at, &dead.body),
            ("two\nlines", 12_345, &letter.body)
        );
        assert_holds_its_key(&driver, &live).await;
        assert_holds_its_key(&driver, &ended).await;

        let findings = driver::diagnose(&config(url, "")).await.unwrap();
        let format = findings
            .iter()
            .find(|finding| finding.check == "stored format")
            .unwrap();
        assert_eq!(format.status == FindingStatus::Good, is_moved, "{format:?}");
        assert!(
            is_moved
                || format
                    .found
                    .contains("5 waiting, 1 running, 1 dead, 1 held"),
            "{format:?}"
        );
        assert_eq!(server.keys().await, keys, "reading moves nothing");
        let change = driver::migrate(&config(url, "")).await.unwrap();
        assert_eq!((change.from, change.to), (if is_moved { 2 } else { 1 }, 2));
    }
    let keys = server.keys().await;
    assert!(
        keys.iter()
            .all(|key| key.contains(":2:") || key == "goqueue:queues"),
        "{keys:?}"
    );

    let taken = take(&driver, "q", 9).await;
    assert_eq!(bodies(&taken), ["lost", "third", "k1"]);
    let deliveries: Vec<_> = taken.iter().map(|job| (job.attempt, job.lost)).collect();
    assert_eq!(deliveries, [(2, 1), (3, 0), (1, 0)]);
    driver.settle(vec![ack(&taken[2].lease)]).await.unwrap();
    assert_holds_its_key(&driver, &live).await;
    assert_eq!(driver.requeue_dead(&q, Selection::All).await.unwrap(), 1);
    assert_eq!(
        run_all(&driver).await,
        ["k2"],
        "the dead letter waits for k3"
    );
}

#[tokio::test]
async fn everything_is_there_before_and_after_the_move() {
    let (server, ..) = start().await;
    opens_whole(&server, &server.url()).await;
}

#[tokio::test]
async fn everything_is_there_on_a_cluster() {
    let cluster = Cluster::start().await;
    cluster.nodes[cluster.owner("goqueue:queues").await]
        .ask("SADD goqueue:queues q")
        .await;
    opens_whole(&cluster.nodes[cluster.owner("q").await], &cluster.url()).await;
}

#[tokio::test]
async fn claims_run_old_jobs_first_and_pick_up_later_ones() {
    let (server, mut old, driver) = start().await;
    let mut expected: Vec<_> = (0..450).map(|n| n.to_string()).collect();
    for body in &expected {
        old.push(&job("q", body.clone())).await;
    }
    // Ids have the time in milliseconds.
    sleep(Duration::from_millis(2)).await;
    driver.push(vec![job("q", "new")]).await.unwrap();
    expected.push("new".into());
    assert_eq!(run_all(&driver).await, expected);

    old.push(&job("q", "late")).await;
    server.ask("RPUSH goqueue:{q}:ready foreign").await;
    server.ask("CONFIG SET maxmemory 1").await;
    assert_eq!(run_all(&driver).await, ["late", "foreign"]);
    assert_eq!(server.keys().await, ["goqueue:queues"]);
}

#[tokio::test]
async fn a_key_keeps_its_order_with_both_producers_and_a_crash_after_each_step() {
    let (mut server, mut old, mut driver) = start().await;
    let mut stored = 410;
    for n in 0..stored {
        old.push(&ordered(n)).await;
    }
    let mut steps = 1;
    while driver.maintain(&[queue("q")]).await.unwrap().next.is_zero() {
        server.kill();
        server.resume().await;
        (old, driver) = (Old::on(&server).await, connect(&server.url()).await);
        assert_eq!(counts(&driver).await, [stored, 0, 0, 0]);
        let new = unique(ordered(stored), &stored.to_string(), Duration::ZERO);
        driver.push(vec![new.clone()]).await.unwrap();
        assert_holds_its_key(&driver, &new).await;
        old.push(&ordered(stored + 1)).await;
        (stored, steps) = (stored + 2, steps + 1);
    }
    assert_eq!(steps, 3);
    let expected: Vec<_> = (0..stored).map(|n| n.to_string()).collect();
    assert_eq!(run_all(&driver).await, expected);
    assert_eq!(server.keys().await, ["goqueue:queues"]);
}

#[tokio::test]
async fn a_job_with_a_priority_keeps_its_unique_key_behind_an_old_job() {
    let (_server, mut old, driver) = start().await;
    old.push(&ordered("old")).await;
    let new = unique(ordered(r#"{"route":"h"}"#), "key", Duration::ZERO);
    driver.push(vec![new.clone()]).await.unwrap();
    assert_holds_its_key(&driver, &new).await;
}

#[tokio::test]
async fn a_running_job_stays_with_its_worker_until_its_lease_expires() {
    let (server, mut old, driver) = start().await;
    let (q, running) = (queue("q"), unique(ordered("running"), "a", Duration::ZERO));
    let removed = [unique(ordered("blocked"), "b", HOUR), job("q", "ready")];
    for job in [&running, &removed[0], &removed[1], &ordered("purged")] {
        old.push(job).await;
    }
    let lease = old.reserve(HOUR).await;
    for job in removed {
        assert_eq!(
            driver.remove(&q, job.id).await.unwrap(),
            Removal::Removed(job.body)
        );
    }
    assert_eq!(
        driver.remove(&q, running.id).await.unwrap(),
        Removal::Running
    );
    assert_eq!(driver.purge(&q).await.unwrap(), 1);
    driver.push(vec![ordered("next")]).await.unwrap();
    assert!(run_all(&driver).await.is_empty());
    assert_eq!(counts(&driver).await, [1, 0, 1, 0]);
    assert_holds_its_key(&driver, &running).await;

    old.extend(&lease, Duration::ZERO).await;
    assert_eq!(run_all(&driver).await, ["running", "next"]);
    assert_eq!(server.keys().await, ["goqueue:queues"]);
}

#[tokio::test]
async fn a_step_moves_few_large_jobs_and_none_if_it_fails() {
    let (server, mut old, driver) = start().await;
    for _ in 0..3 {
        old.push(&job("q", vec![b'x'; 600_000])).await;
    }
    server.ask("SET goqueue:{q}:2:blocked foreign").await;
    driver.maintain(&[queue("q")]).await.unwrap_err();
    server.ask("DEL goqueue:{q}:2:blocked").await;
    driver.maintain(&[queue("q")]).await.unwrap();
    assert_eq!(
        server.ask("LLEN goqueue:{q}:ready").await,
        redis::Value::Int(2)
    );
    assert_eq!(counts(&driver).await, [3, 0, 0, 0]);
}

#[tokio::test]
async fn scheduled_jobs_run_now_also_behind_a_running_one() {
    let (_server, mut old, driver) = start().await;
    old.push(&ordered(1)).await;
    let lease = old.reserve(HOUR).await;
    let jobs = [ordered(2), job("q", "plain")].map(delayed);
    for job in &jobs {
        old.push(job).await;
    }
    let ids = jobs.map(|job| job.id);
    assert_eq!(driver.run_now(&queue("q"), &ids).await.unwrap(), 2);
    assert_eq!(counts(&driver).await, [2, 0, 1, 0]);
    assert_eq!(run_all(&driver).await, ["plain"]);
    old.extend(&lease, Duration::ZERO).await;
    sleep(Duration::from_millis(5)).await;
    driver.maintain(&[queue("q")]).await.unwrap();
    assert_eq!(run_all(&driver).await, ["1", "2"]);
}
