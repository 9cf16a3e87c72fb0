//! Idle workers: notifications, and the cost of waiting.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use crate::support::*;
use goqueue_core::{
    Queue, Worker,
    driver::{Driver, Inspect, NewJob, Selection, Verdict},
};
use goqueue_redis::RedisDriver;
use tokio::time::Instant;

async fn has_claimed(server: &Server) {
    until(async || server.ask("EXISTS goqueue:{q}:2:waiting").await == redis::Value::Int(1)).await;
}

#[tokio::test]
async fn every_way_to_make_a_job_ready_wakes() {
    let server = Server::start().await;
    let (driver, worker) = (connect(&server.url()).await, connect(&server.url()).await);
    let wait = || waits(&server, &worker, "q");
    let woken = wait().await;
    driver.push(vec![job("q", "plain")]).await.unwrap();
    assert_eq!(bodies(&woken.await.unwrap()), ["plain"]);

    let mut keyed = [job("q", "first"), job("q", "second")];
    keyed
        .iter_mut()
        .for_each(|job| job.ordering_key = Some("k".into()));
    let woken = wait().await;
    driver.push(keyed.to_vec()).await.unwrap();
    let mut held = woken.await.unwrap().remove(0);

    // An unblocked job, a release, an immediate retry, and a retry that is due before the next
    // poll.
    let (delay, soon) = (Duration::ZERO, Duration::from_millis(50));
    for verdict in [
        Verdict::Ack,
        Verdict::Release { delay },
        retry(delay),
        retry(soon),
    ] {
        let woken = wait().await;
        driver
            .settle(vec![settled(&held.lease, verdict)])
            .await
            .unwrap();
        held = woken.await.unwrap().remove(0);
        assert_eq!(held.body, "second");
    }

    driver
        .settle(vec![settled(&held.lease, dead("no"))])
        .await
        .unwrap();
    let woken = wait().await;
    driver
        .requeue_dead(&queue("q"), Selection::All)
        .await
        .unwrap();
    held = woken.await.unwrap().remove(0);

    // A shortened lease, which is then abandoned.
    let woken = wait().await;
    driver.extend(vec![held.lease], soon).await.unwrap();
    assert_eq!(bodies(&woken.await.unwrap()), ["second"]);
}

/// Returns the number of all commands so far, with those in scripts.
async fn commands(server: &Server) -> u64 {
    let calls = server.calls().await;
    // And the pings of the subscription, which come at any time.
    let is_of_test = |name: &str| {
        ["info", "hello", "client", "ping"]
            .iter()
            .any(|own| name.starts_with(own))
    };
    let counted = calls.iter().filter(|(name, _)| !is_of_test(name));
    counted.map(|(_, calls)| calls).sum()
}

#[tokio::test]
async fn an_idle_worker_costs_at_most_three_commands_a_second() {
    let server = Server::start().await;
    let toml = format!(
        "driver = '{}'\n[redis]\nresponse_timeout = '5m'\nconnect_timeout = '5m'",
        server.url()
    );
    let driver = RedisDriver::connect(&goqueue_core::Config::from_toml(&toml).unwrap())
        .await
        .unwrap();
    let worker = Worker::builder(&Queue::new(driver))
        .only_registered()
        .register::<Hopeless>()
        .queue("q", 1)
        .build()
        .unwrap();
    let worker = tokio::spawn(worker.run_until(std::future::pending()));
    let reads = async || {
        let mut calls = server.calls().await.into_iter();
        calls
            .find(|(name, _)| name == "mget")
            .map_or(0, |(_, calls)| calls)
    };
    // Its regular reads tell the time. It has reported itself for the first time after these.
    until(async || reads().await >= 14).await;
    let (before, began) = (commands(&server).await, Instant::now());
    until(async || reads().await >= 26).await;
    let (count, took) = (commands(&server).await - before, began.elapsed());
    worker.abort();
    // A slower machine only sends fewer.
    assert!(count <= 3 * (took.as_secs() + 1), "{count} in {took:?}");
}

#[tokio::test]
async fn twenty_empty_queues_are_polled_with_four_commands_and_maintained_with_two() {
    let server = Server::start().await;
    let driver = connect(&server.url()).await;
    let queues: Vec<_> = (0..20).map(|n| queue(&format!("q{n}"))).collect();
    let polling = driver.polling().unwrap();
    until(async || queues.iter().all(|queue| polling.is_notified(queue))).await;
    for queue in &queues {
        assert!(take(&driver, queue.as_str(), 1).await.is_empty());
    }
    let mut counts = [0; 2];
    // The first round sends the source of the scripts.
    for _ in 0..2 {
        let before = commands(&server).await;
        assert_eq!(polling.poll(&queues, HOUR).await.unwrap(), [HOUR; 20]);
        let polled = commands(&server).await;
        driver.maintain(&queues).await.unwrap();
        counts = [polled - before, commands(&server).await - polled];
    }
    assert_eq!(counts, [4, 2]);
}

#[tokio::test]
async fn a_poll_finds_jobs_and_leases_that_came_without_a_notification() {
    let server = Server::start().await;
    let (driver, other) = (connect(&server.url()).await, connect(&server.url()).await);
    let names = ["a", "b", "c", "d", "e"];
    let (queues, polling) = (names.map(queue), driver.polling().unwrap());
    let poll = async || polling.poll(&queues, HOUR).await.unwrap();
    assert_eq!(
        poll().await,
        [Duration::ZERO; 5],
        "no claim has asked for notifications"
    );
    let later = NewJob {
        delay: HOUR / 2,
        ..job("c", "later")
    };
    other.push(vec![later]).await.unwrap();
    until(async || queues.iter().all(|queue| polling.is_notified(queue))).await;
    for name in names {
        assert!(take(&driver, name, 1).await.is_empty());
    }
    server.ask("RPUSH goqueue:{a}:2:ready foreign").await;
    other
        .push_leased(job("d", "x"), HOUR)
        .await
        .unwrap()
        .unwrap();
    server.ask("DEL goqueue:{e}:2:waiting").await;
    let next = poll().await;
    assert_eq!([0, 3, 4].map(|at| next[at]), [Duration::ZERO; 3]);
    assert!(
        next[1] == HOUR && (HOUR / 4..HOUR * 3 / 4).contains(&next[2]),
        "{next:?}"
    );
}

#[tokio::test]
async fn a_cancelled_wait_ends_at_once() {
    let server = Server::start().await;
    let driver = connect(&server.url()).await;
    let request = waiting("q", 1, HOUR);
    let cancel = request.cancel.clone();
    let waits = tokio::spawn(async move { driver.reserve(request).await });
    has_claimed(&server).await;
    assert!(!waits.is_finished());
    cancel.cancel();
    assert!(guarded(waits).await.unwrap().unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_who_may_not_subscribe_polls_and_still_gets_jobs() {
    let server = Server::start().await;
    server
        .ask("ACL SETUSER worker on >pw ~* resetchannels +@all")
        .await;
    let url = server.url().replace("redis://", "redis://worker:pw@");
    let driver = connect(&url).await;
    let waits = {
        let driver = driver.clone();
        tokio::spawn(async move { driver.reserve(waiting("q", 1, HOUR)).await })
    };
    has_claimed(&server).await;
    connect(&url).await.push(vec![job("q", "x")]).await.unwrap();
    let jobs = guarded(waits).await.unwrap().unwrap();
    assert_eq!(bodies(&jobs), ["x"]);
}
