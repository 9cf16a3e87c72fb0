//! A driver that outlives its runtime, as a `static` in a program's tests does.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use crate::support::*;
use goqueue_core::driver::Driver;
use goqueue_redis::RedisDriver;
use tokio::{
    runtime::{Builder, Runtime},
    time::{Instant, sleep, timeout},
};

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

/// Pushes many jobs concurrently, and waits for one more: this uses all connections and tasks.
async fn use_all(driver: &RedisDriver, url: &str) {
    let pushes = (0..20).map(|n| driver.push_one(job("q", format!("{n}"))));
    for pushed in futures_util::future::join_all(pushes).await {
        pushed.unwrap();
    }
    assert_eq!(take(driver, "q", 50).await.len(), 20);
    // Another driver, to avoid direct dispatch.
    let other = connect(url).await;
    let waits = driver.reserve(waiting("q", 1, Duration::from_secs(10)));
    let began = Instant::now();
    let pushed = async {
        sleep(Duration::from_millis(500)).await;
        other.push(vec![job("q", "late")]).await.unwrap();
    };
    let (jobs, ()) = tokio::join!(waits, pushed);
    assert_eq!(bodies(&jobs.unwrap()), ["late"]);
    assert!(began.elapsed() < Duration::from_secs(2), "it is woken");
}

/// Uses a driver on its own runtime, and on two more after that one has ended.
fn outlives_its_runtime<S>(start: impl AsyncFnOnce() -> (S, String)) {
    let first = runtime();
    let (server, url, driver) = first.block_on(async {
        let (server, url) = start().await;
        let driver = connect(&url).await;
        use_all(&driver, &url).await;
        (server, url, driver)
    });
    drop(first);
    for _ in 0..2 {
        runtime().block_on(async {
            let used = timeout(Duration::from_secs(20), use_all(&driver, &url));
            used.await.expect("it answers");
        });
    }
    drop(server);
}

#[test]
fn a_driver_works_on_when_its_runtime_has_ended() {
    outlives_its_runtime(async || {
        let server = Server::start().await;
        let url = server.url();
        (server, url)
    });
}

#[test]
fn so_does_one_of_a_cluster() {
    outlives_its_runtime(async || {
        let cluster = Cluster::start().await;
        let url = cluster.url();
        (cluster, url)
    });
}
