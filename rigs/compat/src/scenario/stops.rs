//! A run that was stopped, a job that has died in a step, and a requeued message of the log.
//!
//! As in [`suspended`](super::suspended), the jobs are stored both as they are and encrypted.

use std::{
    future::{pending, ready},
    time::Duration,
};

use goqueue::{QueueName, driver::Selection, prelude::*};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{
    Output, Result, config, requeued_log,
    restarts::Effects,
    suspended::{Side, work},
    until,
};

/// Long enough for a worker to read the requests to stop a run.
const POLLED: Duration = Duration::from_secs(2);

/// Stores them in an empty backend.
///
/// # Errors
/// If a call fails.
///
/// # Panics
/// If the jobs do not reach these states.
pub async fn write(settings: &str) -> Result {
    let [plain, encrypted] = Side::connect(settings, "writer").await?;
    tokio::try_join!(write_jobs(&plain), write_jobs(&encrypted))?;

    if plain.queue.capabilities().driver == "mysql" {
        requeued_log::write(&config(settings)?).await?;
    }
    Ok(plain.queue.close().await?)
}

/// Finishes what [`write()`] has stored, up to five days later.
///
/// # Errors
/// If a call fails.
///
/// # Panics
/// If anything is missing, or the end of a job's earlier run also ends its retry.
pub async fn read(settings: &str) -> Result {
    let [plain, encrypted] = Side::connect(settings, "reader").await?;
    tokio::try_join!(read_jobs(&plain), read_jobs(&encrypted))?;

    if plain.queue.capabilities().driver == "mysql" {
        requeued_log::read(&config(settings)?).await?;
    }
    Ok(plain.queue.close().await?)
}

/// Hangs for the writer, who stops its only attempt.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "compat.hanging", output = String, max_attempts = 1)]
struct Hanging(String);

impl OutputHandler for Hanging {
    async fn run(self, cx: JobContext) -> Output<String> {
        let role = cx.state::<Side>()?.role;
        let effects = cx.state::<Effects>()?;
        if role == "writer" {
            effects.add("hang");
            pending::<()>().await;
        }

        // The writer's request is still stored, and must not stop this run.
        sleep(POLLED).await;
        Ok(role.into())
    }
}

/// Has a second step that fails for the writer. The history of its steps records that death.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "compat.dying", output = String)]
struct Dying(String);

impl OutputHandler for Dying {
    async fn run(self, cx: JobContext) -> Output<String> {
        let role = cx.state::<Side>()?.role;
        let succeed = || ready(Ok::<_, JobError>(role.to_owned()));
        let ship = || match role {
            "writer" => ready(Err(JobError::permanent("out of stock"))),
            _ => succeed(),
        };

        let charged = cx.step("charge", succeed).await?;
        let shipped = cx.step_with("ship").run(ship).await?;
        Ok(format!("{charged}, {shipped}"))
    }
}

async fn write_jobs(side: &Side) -> Result {
    let name = side.name("stops");
    let dying = side.queue.enqueue(Dying("dying".into()));
    dying.queue(&name).tag(&name).await?;
    let hanging = side.queue.enqueue(Hanging("hanging".into()));
    let hanging = hanging.queue(&name).tag(&name).await?.id();

    let effects = Effects::default();
    let worker = side.worker(&name).state(effects.clone());
    work(worker, async {
        until("the run that hangs", || ready(Ok(effects.has("hang")))).await?;
        // A worker may take a run that began just before the request for its retry.
        sleep(POLLED).await;
        assert!(side.queue.job(&name, hanging).stop_run().await?);

        // A finished job is stored before its dead letter, which a worker that stops may give up.
        let have_died = || async {
            let stats = side.queue.inspect()?.stats(&QueueName::new(&name)?).await?;
            Ok(stats.dead == 2 && side.results(&name).await?.len() == 2)
        };
        until("two dead letters", have_died).await
    })
    .await
}

async fn read_jobs(side: &Side) -> Result {
    let name = side.name("stops");
    let deaths = side.results(&name).await?;
    for (job, error) in [
        ("dying", "out of stock"),
        ("hanging", "the run was stopped by an operator"),
    ] {
        assert_eq!(deaths[job], format!("dead: {error}"));
    }

    let queue = QueueName::new(&name)?;
    let inspect = side.queue.inspect()?;
    assert_eq!(inspect.requeue_dead(&queue, Selection::All).await?, 2);

    let outputs = || async {
        let jobs = side.queue.finished().tag(&name).await?.items;
        let outputs = jobs.into_iter().filter_map(|job| job.output);
        Result::Ok(Vec::from_iter(outputs.map(|json| json.get().to_owned())))
    };
    let have_succeeded = || async { Ok(outputs().await?.len() == 2) };
    let worker = side.worker(&name).state(Effects::default());
    work(worker, until("the retried dead letters", have_succeeded)).await?;

    let mut outputs = outputs().await?;
    outputs.sort();
    assert_eq!(outputs, ["\"reader\"", "\"writer, reader\""]);
    Ok(())
}
