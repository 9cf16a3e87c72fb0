//! Idle workers: notifications, and the cost of waiting.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use crate::support::*;
use goqueue_core::{
    Queue, Worker,
    driver::{Driver, Inspect, Selection, Verdict},
};
use goqueue_redis::RedisDriver;
use tokio::time::{Instant, sleep};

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

    // An unblocked job, a release, an immediate retry, and a retry that is due before the next poll.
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

#[tokio::test]
async fn an_idle_worker_costs_less_than_two_commands_a_second() {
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
    // A worker reads its controls once a second.
    let after_reads = async |reads| loop {
        sleep(Duration::from_millis(500)).await;
        let calls = server.calls().await;
        if calls
            .iter()
            .any(|(name, calls)| name == "mget" && *calls >= reads)
        {
            return calls;
        }
    };
    // After it has reported itself for the first time.
    guarded(after_reads(9)).await;
    let began = Instant::now();
    server.ask("CONFIG RESETSTAT").await;
    let calls = guarded(after_reads(10)).await;
    let took = began.elapsed();
    worker.abort();
    // The server also counts commands inside scripts; these are what a worker sends.
    let is_sent =
        |name: &str| ["evalsha", "eval", "mget", "ping", "subscribe", "hello"].contains(&name);
    let sent: u64 = calls
        .iter()
        .filter(|(name, _)| is_sent(name))
        .map(|(_, calls)| calls)
        .sum();
    // A slower machine only sends fewer.
    assert!(sent < 2 * (took.as_secs() + 1), "in {took:?}: {calls:?}");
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
