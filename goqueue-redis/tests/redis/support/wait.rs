//! Waiting for events, however slow the machine is.

use std::time::Duration;

use goqueue_core::{
    Result,
    driver::{ClaimRequest, Driver, QueueShare, Reserved},
};
use goqueue_redis::RedisDriver;
use redis::Value;
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};

use super::{Dispatch, HOUR, Server, queue, waiting};

/// After this time, a test counts as hanging.
pub const GUARD: Duration = Duration::from_secs(90);

pub async fn guarded<T>(future: impl Future<Output = T>) -> T {
    timeout(GUARD, future).await.expect("the test hangs")
}

pub async fn until<F: Future<Output = bool>>(mut is_so: impl FnMut() -> F) {
    guarded(async {
        while !is_so().await {
            sleep(Duration::from_millis(25)).await;
        }
    })
    .await;
}

/// Retries a call as a worker does, until it succeeds.
pub async fn persist<T, F: Future<Output = Result<T>>>(mut call: impl FnMut() -> F) -> T {
    let began = Instant::now();
    loop {
        match call().await {
            Ok(value) => return value,
            Err(error) => {
                assert!(error.is_transient(), "not transient: {error}");
                assert!(began.elapsed() < GUARD, "still: {error}");
                sleep(Duration::from_millis(50)).await;
            }
        }
    }
}

/// Starts a reservation on a queue without ready jobs, and returns when only a notification can
/// wake it. Needs a runtime with one thread.
pub async fn waits(server: &Server, driver: &RedisDriver, name: &str) -> JoinHandle<Vec<Reserved>> {
    // A driver polls often until it has subscribed.
    until(async || {
        let mut request = ClaimRequest::new(vec![QueueShare::new(queue(name), 1)], HOUR);
        request.wait = HOUR;
        driver.claim(request).await.unwrap()[0].next > Some(GUARD)
    })
    .await;
    let mark = format!("goqueue:{{{name}}}:2:waiting");
    server.ask(&format!("DEL {mark}")).await;
    // Otherwise it may still know that the queue is empty.
    driver.dispatcher().wake([&queue(name)]);
    let (own, request) = (driver.clone(), waiting(name, 10, HOUR));
    let waits = tokio::spawn(async move { guarded(own.reserve(request)).await.unwrap() });
    until(async || server.ask(&format!("EXISTS {mark}")).await == Value::Int(1)).await;
    // Its reply arrives before the first of these, and it has read it before the second one ends.
    driver.ping().await.unwrap();
    driver.ping().await.unwrap();
    waits
}
