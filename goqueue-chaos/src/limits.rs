//! A queue with a limit over all workers. Producers keep a small backlog in it, so that the limit is reached.

use std::time::Duration;

use goqueue::{
    QueueName,
    limit::{Limit, Rate},
    prelude::*,
};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::{
    check::Violation,
    ledger::{Event, Ledger, now},
    run::patiently,
};

pub(crate) const QUEUE: &str = "chaos-limited";
pub(crate) const CONCURRENCY: u32 = 3;
pub(crate) const STARTS: u32 = 20;
pub(crate) const WINDOW: Duration = Duration::from_secs(2);

/// A job that takes this many milliseconds.
#[derive(Serialize, Deserialize)]
pub(crate) struct Call(u64);

impl Job for Call {
    const NAME: &'static str = "chaos.call";
    const QUEUE: &'static str = QUEUE;
}

impl Handler for Call {
    async fn handle(self, cx: JobContext) -> JobResult {
        let (ledger, began) = (cx.state::<Ledger>()?, now());
        ledger.note(Event::LimitedStart);
        sleep(Duration::from_millis(self.0)).await;
        ledger.note(Event::LimitedEnd { began });
        Ok(())
    }
}

/// Returns a handle with the limit in its configuration, if the backend has a store for it.
pub(crate) fn configured(queue: &Queue) -> Queue {
    let mut config = queue.config().clone();
    if queue.state_store().is_some() {
        let rate = Rate::new(STARTS, WINDOW).expect("the rate is valid");
        let limit = Limit::new([QUEUE]).concurrency(CONCURRENCY).rate(rate);
        config.limits.insert("chaos".into(), limit);
    }
    queue.with_config(config)
}

async fn live(queue: &Queue) -> goqueue::Result<u64> {
    let stats = queue.inspect()?.stats(&QueueName::new(QUEUE)?).await?;
    Ok(stats.ready + stats.scheduled + stats.running)
}

/// Runs until it is dropped.
pub(crate) async fn produce(pace: u32, queue: &Queue) {
    loop {
        if live(queue).await.is_ok_and(|jobs| jobs < 10) {
            // After a failure, the next round adds them.
            let _ = queue
                .enqueue_all((0..24).map(|n| Call(5 + n * 17 % 46)))
                .await;
        }
        sleep(Duration::from_millis(100) * pace).await;
    }
}

/// Waits, while a worker runs, until no job is left and all permits are free.
pub(crate) async fn finish(queue: &Queue, patience: Duration) -> goqueue::Result<Vec<Violation>> {
    let (queue, began) = (configured(queue), Instant::now());
    while queue.state_store().is_some() {
        let (jobs, limits) = (
            patiently(|| live(&queue)).await?,
            patiently(|| queue.limits()).await?,
        );
        if jobs == 0 && limits.iter().all(|limit| limit.permits == 0) {
            break;
        }
        if began.elapsed() > patience {
            let text = format!("expected no jobs and no permits, got {jobs} jobs and {limits:?}");
            return Ok(vec![Violation {
                clause: "C22",
                text,
            }]);
        }
        sleep(Duration::from_millis(200)).await;
    }
    Ok(Vec::new())
}
