//! Workflows whose fate is decided weeks later. Each has a queue with its own name.

use std::{
    mem,
    task::{Context, Waker},
    time::Duration,
};

use goqueue::{Queue, driver::RecordKey};
use tokio::{runtime::Builder, task::spawn_blocking, time::sleep};

use super::{
    Result, config,
    task::{drain, find, task},
};

/// Stores `trial`, whose second job has a delay of 30 days, and two workflows whose creator dies
/// before it has enqueued a job: `stored` right after it is stored, and `released` after its first
/// job was marked for sending.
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

    for (name, writes) in [("stored", 1), ("released", 2)] {
        // From 0.1.3 on, the second write completes the workflow.
        if cfg!(feature = "waits") && writes == 2 {
            break;
        }
        let settings = settings.to_owned();
        // With one thread, no reply arrives while the creator is being polled.
        let create = move || {
            let runtime = Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(die_while_creating(&settings, name, writes))
        };
        spawn_blocking(create).await??;
        assert_eq!(
            drain(&queue, &[name], 0).await?,
            [""; 0],
            "`{name}` has started"
        );
    }
    Ok(queue.close().await?)
}

/// Creates a workflow one call at a time, until its main record has been written this often.
async fn die_while_creating(settings: &str, name: &str, writes: usize) -> Result {
    let queue = &Queue::connect(&config(settings)?).await?;
    let mut flow = queue.workflow(name);
    let charge = flow.add("charge", task(queue, name, "charge")).id();
    flow.add("ship", task(queue, name, "ship")).after(charge);
    let store = queue.state_store().ok_or("there is no state store")?;
    let (mut creator, mut seen) = (Box::pin(flow.enqueue()), Vec::new());
    while seen.len() < writes {
        let step = creator
            .as_mut()
            .poll(&mut Context::from_waker(Waker::noop()));
        assert!(step.is_pending(), "`{name}` was created completely");
        sleep(Duration::from_millis(100)).await;
        if let Some(status) = find(queue, name).await? {
            let head = RecordKey::new("batchhead", status.id.to_string());
            let head = store.read(vec![head]).await?.remove(0);
            seen.push(head.ok_or("the main record is missing")?.value);
            seen.dedup();
        }
    }
    // Dropping it would cancel the workflow, which a killed process does not.
    mem::forget(creator);
    Ok(())
}
