//! Incidents under the default settings, with real servers and real time.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests too")]

mod blocked_threads;
#[cfg(unix)]
mod processes;
mod reruns;

use std::time::Duration;

use goqueue::{Config, Queue};
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

/// Connects to the server in an environment variable.
async fn connect(variable: &str) -> Queue {
    let config = Config::default().with_driver(&*crate::support::url(variable));
    Queue::connect(&config).await.unwrap()
}

async fn until(mut is_so: impl AsyncFnMut() -> bool) {
    let wait = async {
        while !is_so().await {
            sleep(SECOND / 4).await;
        }
    };
    timeout(SECOND * 900, wait).await.expect("the test hangs");
}
