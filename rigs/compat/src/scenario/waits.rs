//! Workflows whose fate is decided weeks later. Each has a queue with its own name.

use std::{
    mem,
    task::{Context, Waker},
    time::Duration,
};

use goqueue::Queue;
use tokio::{runtime::Builder, task::spawn_blocking, time::sleep};

use super::{
    Result, config,
    task::{drain, find, task},
};

/// Stores `trial`, whose second job has a delay of 30 days, and `stored`, whose creator dies right
/// after it is stored and before it has enqueued a job.
///
/// # Errors
/// If a call fails.
///
/// # Panics
/// If the workflows do not reach these states.
pub async fn write(settings: &str) -> Result {
    let queue = Queue::connect(&config(settings)?).await?;
    let job = |name| task(&queue, "trial", name);
    let mut flow = queue.workflow("trial").on_end(job("ended"));
    let welcome = flow.add("welcome", job("welcome")).id();
    let month = Duration::from_secs(30 * 86_400);
    let bill = flow
        .add("bill", job("bill"))
        .after(welcome)
        .delay(month)
        .id();
    flow.add("receipt", job("receipt")).after(bill);
    flow.enqueue().await?;
    assert_eq!(drain(&queue, &["trial"], 1).await?, ["welcome"]);

    let settings = settings.to_owned();
    // With one thread, no reply arrives while the creator is being polled.
    let create = move || {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(die_while_creating(&settings, "stored"))
    };
    spawn_blocking(create).await??;
    let runs = drain(&queue, &["stored"], 0).await?;
    assert_eq!(runs, [""; 0], "`stored` has started");
    Ok(queue.close().await?)
}

/// Creates a workflow one call at a time, until it can be found.
async fn die_while_creating(settings: &str, name: &str) -> Result {
    let queue = &Queue::connect(&config(settings)?).await?;
    let mut flow = queue.workflow(name);
    let charge = flow.add("charge", task(queue, name, "charge")).id();
    flow.add("ship", task(queue, name, "ship")).after(charge);
    let mut creator = Box::pin(flow.enqueue());
    while find(queue, name).await?.is_none() {
        let step = creator
            .as_mut()
            .poll(&mut Context::from_waker(Waker::noop()));
        assert!(step.is_pending(), "`{name}` was created completely");
        sleep(Duration::from_millis(100)).await;
    }
    // Dropping it would cancel the workflow, which a killed process does not.
    mem::forget(creator);
    Ok(())
}
