//! A driver that outlives its runtime, as a `static` in a program's tests does.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use crate::support::*;
use goqueue_core::{DeadLetters, driver::Driver};
use goqueue_redis::{RedisDeadLetters, RedisDriver};
use tokio::runtime::{Builder, Runtime};

pub(crate) fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

/// Pushes many jobs concurrently, and waits for one more: this uses all connections and tasks.
async fn use_all(server: &Server, driver: &RedisDriver, url: &str) {
    let pushes = (0..20).map(|n| driver.push_one(job("q", format!("{n}"))));
    for pushed in futures_util::future::join_all(pushes).await {
        pushed.unwrap();
    }
    assert_eq!(take(driver, "q", 50).await.len(), 20);
    let sink = RedisDeadLetters::from(driver.clone());
    sink.store(letter("q", "dead").await).await.unwrap();
    // Another driver, to avoid direct dispatch.
    let other = connect(url).await;
    let waits = waits(server, driver, "q").await;
    other.push(vec![job("q", "late")]).await.unwrap();
    assert_eq!(bodies(&waits.await.unwrap()), ["late"]);
}

/// Uses a driver on its own runtime, and on two more after that one has ended.
fn outlives_its_runtime(server: &Server, url: &str) {
    let driver = runtime().block_on(async {
        let driver = connect(url).await;
        use_all(server, &driver, url).await;
        driver
    });
    for _ in 0..2 {
        runtime().block_on(guarded(use_all(server, &driver, url)));
    }
}

/// Nothing polls, so only a notification can end the waits.
fn serves_two_runtimes(server: &Server, url: &str) {
    let (first, second) = (runtime(), runtime());
    let driver = first.block_on(connect(url));
    first.block_on(guarded(use_all(server, &driver, url)));
    second.block_on(guarded(use_all(server, &driver, url)));

    // The runtime that has subscribed ends during a wait of the other one.
    let driver = first.block_on(connect(url));
    first.block_on(guarded(use_all(server, &driver, url)));
    let waits = second.block_on(waits(server, &driver, "q"));
    drop(first);
    second.block_on(async {
        let other = connect(url).await;
        other.push(vec![job("q", "late")]).await.unwrap();
        assert_eq!(bodies(&waits.await.unwrap()), ["late"]);
    });
}

#[test]
fn a_worker_is_notified_while_another_runtime_stands_still_or_ends() {
    let server = runtime().block_on(Server::start());
    serves_two_runtimes(&server, &server.url());
}

#[test]
fn a_driver_works_on_when_its_runtime_has_ended() {
    let server = runtime().block_on(Server::start());
    outlives_its_runtime(&server, &server.url());
}

#[test]
fn so_does_one_of_a_cluster() {
    let cluster = runtime().block_on(Cluster::start());
    let owner = runtime().block_on(cluster.owner("q"));
    outlives_its_runtime(&cluster.nodes[owner], &cluster.url());
    serves_two_runtimes(&cluster.nodes[owner], &cluster.url());
}
