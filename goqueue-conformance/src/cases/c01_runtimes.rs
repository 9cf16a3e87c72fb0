//! One queue for several runtimes, as in a program whose tests share it in a static.

use std::{panic::resume_unwind, thread};

use goqueue_core::{Queue, Worker};
use tokio::{
    runtime::{Builder, Runtime},
    task::block_in_place,
    time::timeout,
};

use crate::{
    check::promise,
    harness::{Harness, PATIENCE},
    tools::{Bench, FAR, Probe},
};

const THREADS: usize = 6;
/// Enough to use up any pool several times, if a runtime that ends kept a connection.
const RUNTIMES: usize = 48;

/// A runtime like that of `#[tokio::test]`. Its tasks only run during [`run`](Self::run).
struct Test(Runtime);

impl Test {
    fn new() -> Self {
        let runtime = Builder::new_current_thread().enable_all().build();
        Self(runtime.expect("a runtime starts"))
    }

    fn run<T>(&self, future: impl Future<Output = T>) -> T {
        let ended = self.0.block_on(async { timeout(PATIENCE, future).await });
        ended.unwrap_or_else(|_| panic!("expected: a call ends\nhappened: it hangs"))
    }

    fn connect(&self, b: &Bench<'_>) -> Queue {
        b.queue_on(self.run(b.harness.connect(&b.store)))
    }

    /// Enqueues a job, and drains its queue.
    fn use_queue(&self, b: &Bench<'_>, queue: &Queue, name: &str) {
        let report = self.run(async {
            queue.enqueue(Probe::succeeding(name)).queue(name).await?;
            let worker = Worker::builder(queue)
                .only_registered()
                .register::<Probe>()
                .state(b.records.clone())
                .queue(name, 1)
                .lease(FAR);
            worker.build()?.drain().await
        });

        promise!(
            report.as_ref().is_ok_and(|report| report.finished == 1),
            "each runtime can enqueue a job and run it";
            "{report:?}"
        );
    }
}

pub(crate) async fn one_queue_serves_runtimes_that_come_and_go(h: &dyn Harness) {
    let b = &Bench::new(h).await;
    block_in_place(|| {
        let queue = &Test::new().connect(b);
        let tests = |first| {
            for number in (first..b.many(RUNTIMES)).step_by(THREADS) {
                Test::new().use_queue(b, queue, &format!("q{number}"));
            }
        };

        thread::scope(|scope| {
            let threads = (0..THREADS).map(|first| scope.spawn(move || tests(first)));
            for thread in Vec::from_iter(threads) {
                thread.join().unwrap_or_else(|panic| resume_unwind(panic));
            }
        });
    });
}

pub(crate) async fn a_runtime_that_stands_still_holds_up_no_other(h: &dyn Harness) {
    let b = &Bench::new(h).await;
    block_in_place(|| {
        let first = Test::new();
        let second = Test::new();
        let queue = &first.connect(b);

        first.use_queue(b, queue, "a");
        second.use_queue(b, queue, "b");
        first.use_queue(b, queue, "c");

        drop(first);
        second.use_queue(b, queue, "d");
    });
}
