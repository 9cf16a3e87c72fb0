//! The programs that a child process can run.

use std::{future::Future, time::Duration};

use goqueue_core::{Queue, Worker, shutdown_signal};

use super::{Arguments, say};
use crate::{
    harness::{Harness, Store, real_time_runtime},
    tools::{Act, Probe, QUEUE, Records},
};

/// The programs of child processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Program {
    /// Prints `started GREETING` and replies to pings.
    Echo,
    /// Runs a worker on the store `store` with leases of `lease` milliseconds until it is killed.
    /// Prints `outcome NAME` for each run.
    Worker,
    /// Runs a worker with a job that never returns and a grace period of an hour, on a separate
    /// store, until it gets a signal. Prints `stopped` with the numbers of its report.
    Stubborn,
}

impl Program {
    const ALL: [Self; 3] = [Self::Echo, Self::Worker, Self::Stubborn];

    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Echo => "echo",
            Self::Worker => "worker",
            Self::Stubborn => "stubborn",
        }
    }

    pub(super) fn named(name: &str) -> Self {
        let known = Self::ALL
            .into_iter()
            .find(|program| program.as_str() == name);
        known.unwrap_or_else(|| panic!("unknown child program `{name}`"))
    }

    pub(super) fn run(self, harness: &dyn Harness, arguments: &Arguments) {
        let runtime = real_time_runtime();
        match self {
            Self::Echo => {
                say(&format!("started {}", arguments.get("greeting")));
                runtime.block_on(std::future::pending::<()>());
            }
            Self::Worker => runtime.block_on(worker(harness, arguments)),
            Self::Stubborn => runtime.block_on(stubborn(harness)),
        }
    }
}

async fn worker(harness: &dyn Harness, arguments: &Arguments) {
    let store = Store::new(arguments.get("store"));
    let queue = Queue::from_shared(harness.connect(&store).await);
    let lease = arguments
        .get("lease")
        .parse()
        .expect("a lease is a number of milliseconds");

    work(&queue, Duration::from_millis(lease), std::future::pending()).await;
}

async fn stubborn(harness: &dyn Harness) {
    let queue = Queue::from_shared(harness.driver().await);
    let job = Probe::new("stubborn", [Act::Announce]);
    queue.enqueue(job).await.expect("a job is stored");

    let signal = shutdown_signal();
    let signal = async {
        signal.await;
        say("signalled");
    };
    work(&queue, Duration::from_secs(60), signal).await;
}

async fn work(queue: &Queue, lease: Duration, signal: impl Future<Output = ()> + Send) {
    let worker = Worker::builder(queue)
        .only_registered()
        .register::<Probe>()
        .state(Records::default())
        .queue(QUEUE, 1)
        .concurrency(1)
        .lease(lease)
        .shutdown_grace(Duration::from_secs(3600))
        .on_job_complete(|metrics| say(&format!("outcome {}", metrics.outcome)))
        .build()
        .expect("the settings of a child are valid");

    let report = worker
        .run_until(signal)
        .await
        .expect("the worker stops without an error");
    say(&format!(
        "stopped finished={} released={} abandoned={}",
        report.finished, report.released, report.abandoned
    ));
}
