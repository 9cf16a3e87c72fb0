//! A batch, a workflow and a group in a queue that a former release drains. It has their handler, and must leave them alone.

use std::time::Duration;

use goqueue::{BatchState, Priority, Queue, Worker, driver::Feature};
use serde_json::json;
use tokio::sync::mpsc;

use crate::scenario::{Result, config};

/// The scenario asserts which jobs of this queue run.
const QUEUE: &str = "paused";
const PATIENCE: Duration = Duration::from_secs(180);

/// Stores them, calls `read` to let the release read the scenario, and then runs them.
///
/// # Errors
/// If a call fails.
///
/// # Panics
/// If a job is missing or has spent an attempt.
pub async fn beside_batches(settings: &str, read: impl FnOnce() -> Result) -> Result {
    let queue = Queue::connect(&config(settings)?).await?;
    if queue.state_store().is_none() {
        return read();
    }
    let job = |name| {
        queue
            .enqueue_raw("compat.step", json!({ "name": name }))
            .queue(QUEUE)
    };
    let batch = queue.batch("batch").enqueue_all([job("member")]).await?;
    let mut flow = queue.workflow("workflow");
    flow.add("first", job("first"));
    let flow = flow.enqueue().await?;
    let start = queue.batch("packed").into_job([job("packed")])?;
    let packed = queue.batch_by_id(start.id());
    queue.enqueue(start).await?;
    let mut grouped = Vec::new();
    if queue.driver().routing_for(Feature::GroupLimits).is_some() {
        for priority in Priority::ALL {
            let job = job("tenant")
                .group(1)
                .group_concurrency(2)
                .priority(*priority);
            grouped.push(job.await?);
        }
    }

    read()?;

    let (sender, mut runs) = mpsc::unbounded_channel::<(String, u32)>();
    let mut ends = Vec::new();
    let ended = async {
        ends.extend([
            batch.wait(PATIENCE).await,
            flow.wait(PATIENCE).await,
            packed.wait(PATIENCE).await,
        ]);
        let all_ran = async {
            while runs.len() < 3 + grouped.len() {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        let _ = tokio::time::timeout(PATIENCE, all_ran).await;
    };
    Worker::builder(&queue)
        .queue(QUEUE, 1)
        .state(sender)
        .build()?
        .run_until(ended)
        .await?;
    for end in ends {
        assert_eq!(end?.state, BatchState::Succeeded);
    }
    let mut runs = Vec::from_iter(std::iter::from_fn(|| runs.try_recv().ok()));
    runs.sort();
    assert_eq!(runs.split_off(3), vec![("tenant".into(), 1); grouped.len()]);
    assert_eq!(
        runs,
        ["first", "member", "packed"].map(|name| (name.into(), 1))
    );
    Ok(queue.close().await?)
}
