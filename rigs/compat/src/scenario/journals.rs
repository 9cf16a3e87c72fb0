//! A job with a journal and messages, a long forwarded job, jobs that are unique until started, and
//! a cancellation whose caller was lost. As in [`suspended`](super::suspended), all of it is stored
//! both as it is and encrypted.

use std::{future::ready, time::Duration};

use axum::http::StatusCode;
use futures_util::FutureExt;
use goqueue::{
    JobId, JobStatus, QueueName,
    driver::{InspectCapability, PageRequest},
    prelude::*,
    queue::Enqueue,
    serve::Forward,
};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::sleep;

use super::{
    Output, Result,
    callbacks::{self, Forwarded},
    config, kept_log,
    suspended::{Side, WEEKS, work},
    until,
};

/// Stores them in an empty backend.
///
/// # Errors
/// If a call fails.
///
/// # Panics
/// If the jobs do not reach these states.
pub async fn write(settings: &str) -> Result {
    let [plain, encrypted] = Side::connect(settings, "writer").await?;
    let write = async |side: &Side| {
        tokio::try_join!(
            Box::pin(write_journal(side)),
            Box::pin(write_long_job(side)),
            Box::pin(write_keys(side))
        )
    };
    tokio::try_join!(write(&plain), write(&encrypted))?;
    if plain.queue.capabilities().driver == "mysql" {
        kept_log::write(&config(settings)?).await?;
    }
    // Last, so that no worker finishes them.
    write_intention(&plain).await?;
    write_intention(&encrypted).await?;
    Ok(plain.queue.close().await?)
}

/// Finishes what [`write()`] has stored, up to five days later.
///
/// # Errors
/// If a call fails.
///
/// # Panics
/// If anything is missing, runs twice, or has another result than in the writer's run.
pub async fn read(settings: &str) -> Result {
    let [plain, encrypted] = Side::connect(settings, "reader").await?;
    // On the heap: in a debug build, eight workers side by side overflow the stack of a test.
    let read = async |side: &Side| {
        tokio::try_join!(
            Box::pin(read_journal(side)),
            Box::pin(read_long_job(side)),
            Box::pin(read_keys(side)),
            Box::pin(read_intention(side))
        )
    };
    assert_eq!(records(&plain, "place").await?.len(), 2);
    tokio::try_join!(read(&plain), read(&encrypted))?;
    assert_eq!(records(&plain, "place").await?, [""; 0]);
    if plain.queue.capabilities().driver == "mysql" {
        kept_log::read(&config(settings)?).await?;
    }
    Ok(plain.queue.close().await?)
}

/// Returns the ids of the state records of one kind.
async fn records(side: &Side, kind: &str) -> Result<Vec<String>> {
    let store = side.queue.state_store().ok_or("there is no state store")?;
    let mut request = PageRequest::first(500);
    let mut ids = Vec::new();
    loop {
        let page = store.scan(request.clone()).await?;
        let keys = page.items.into_iter().map(|record| record.key);
        ids.extend(keys.filter(|key| key.kind == kind).map(|key| key.id));
        request.after = page.next;
        if request.after.is_none() {
            return Ok(ids);
        }
    }
}

pub(super) fn can_look_up(side: &Side) -> bool {
    side.queue.capabilities().inspect == InspectCapability::Full
}

/// Catches the error of a step, races two signals, and receives three messages. Its output has all
/// results.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "compat.journal", output = String)]
struct Journal(String);

impl OutputHandler for Journal {
    async fn run(self, cx: JobContext) -> Output<String> {
        let side = cx.state::<Side>()?;
        let charge = || match side.role {
            "writer" => ready(Err(JobError::permanent("declined"))),
            _ => ready(Ok(())),
        };
        let charge = cx.step("charge", charge).await;
        let charge = charge.map_or("declined", |()| "charged");
        let [late, early] = ["late", "early"].map(|name| side.name(name));
        let winner = tokio::select! {
            biased;
            value = cx.wait_for::<String>(&late, WEEKS) => value?,
            value = cx.wait_for::<String>(&early, WEEKS) => value?,
        };
        let mut messages = Vec::new();
        for _ in 0..3 {
            messages.extend(cx.receive::<u32>(&side.name("inbox"), WEEKS).await?);
        }
        Ok(format!(
            "{charge} {} {messages:?}",
            winner.unwrap_or_default()
        ))
    }
}

async fn send(side: &Side, number: u32) -> Result<bool> {
    let message = side.queue.send(side.name("inbox"), number);
    Ok(message.id(number.to_string()).await?)
}

async fn write_journal(side: &Side) -> Result {
    let name = side.name("journal");
    side.queue.signal(side.name("early"), "early").await?;
    send(side, 1).await?;
    let job = side.queue.enqueue(Journal("journal".into()));
    let id = job.queue(&name).tag(&name).await?.id();
    side.start(side.worker(&name), &[id]).await?;
    side.queue.signal(side.name("late"), "late").await?;
    send(side, 2).await.map(drop)
}

async fn read_journal(side: &Side) -> Result {
    let name = side.name("journal");
    for (number, is_new) in [(1, false), (2, false), (3, true)] {
        assert_eq!(send(side, number).await?, is_new, "message {number}");
    }
    side.finish(side.worker(&name), &name, 1).await?;
    assert_eq!(
        side.results(&name).await?["journal"],
        "declined early [1, 2, 3]"
    );
    Ok(())
}

async fn write_long_job(side: &Side) -> Result {
    let name = side.name("forwarded");
    let job = side.queue.enqueue_raw(side.name("long"), "\"long\"");
    let id = job.queue(&name).tag(&name).await?.id();
    let (endpoint, mut requests) = callbacks::endpoint(StatusCode::ACCEPTED).await?;
    let worker = side
        .worker(&name)
        .forward(side.name("long"), endpoint.max_accepted(1));
    side.start(worker, &[id]).await?;
    let Forwarded { callback, .. } = serde_json::from_str(&requests.try_recv()?)?;
    let progress = json!({ "progress": { "done": 3, "total": 10 } });
    assert_eq!(callbacks::post(side, &callback, progress).await?, 202);
    side.leave_note("long job", id.to_string()).await?;
    side.leave_note("callback", callback).await
}

async fn read_long_job(side: &Side) -> Result {
    let name = side.name("forwarded");
    let url = side.note("callback").await?;
    let job = side.queue.job(&name, side.note("long job").await?.parse()?);
    for body in [json!({ "progress": {} }), json!({ "output": "video" })] {
        let status = job.status().await?;
        assert!(
            matches!(&status, JobStatus::Running(Some(progress)) if progress.done == 3),
            "{status}"
        );
        assert_eq!(callbacks::post(side, &url, body).await?, 202);
    }
    let (endpoint, requests) = callbacks::endpoint(StatusCode::UNPROCESSABLE_ENTITY).await?;
    let worker = side
        .worker(&name)
        .forward(side.name("long"), endpoint.max_accepted(1));
    side.finish(worker, &name, 1).await?;
    assert!(requests.is_empty(), "the job was forwarded again");
    assert_eq!(side.results(&name).await?["long"], "video");
    Ok(())
}

/// Only ends in the reader.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "compat.refresh", output = String)]
struct Refresh(String);

impl OutputHandler for Refresh {
    async fn run(self, cx: JobContext) -> Output<String> {
        match cx.state::<Side>()?.role {
            "writer" => Err(JobError::retry_in(Duration::from_secs(3), "later")),
            role => Ok(role.into()),
        }
    }
}

fn refresh(side: &Side, key: u32, payload: &str) -> Enqueue {
    let name = side.name("keys");
    let job = side.queue.enqueue(Refresh(payload.into()));
    job.queue(&name)
        .tag(&name)
        .unique_by(key)
        .unique_until_started()
}

async fn write_keys(side: &Side) -> Result {
    if !can_look_up(side) {
        return Ok(());
    }
    let started = refresh(side, 1, "started").await?.id();
    side.start(side.worker(&side.name("keys")), &[started])
        .await?;
    for (key, payload) in [(1, "successor"), (2, "waiting")] {
        assert!(!refresh(side, key, payload).await?.is_duplicate());
    }
    Ok(())
}

async fn read_keys(side: &Side) -> Result {
    if !can_look_up(side) {
        return Ok(());
    }
    let name = side.name("keys");
    for key in [1, 2] {
        assert!(refresh(side, key, "duplicate").await?.is_duplicate());
    }
    side.finish(side.worker(&name), &name, 3).await?;
    let results = side.results(&name).await?;
    for payload in ["started", "successor", "waiting"] {
        assert_eq!(results[payload], "reader", "{payload}");
    }
    for key in [1, 2] {
        assert!(!refresh(side, key, "next").await?.is_duplicate());
    }
    Ok(())
}

/// Leaves a tracked job that is removed, and whose outcome only the intention of its cancellation
/// knows.
async fn write_intention(side: &Side) -> Result {
    if !can_look_up(side) {
        return Ok(());
    }
    let name = side.name("cancelled");
    let driver = side.queue.driver().inspect().ok_or("no inspection")?;
    // One poll may get through several calls, so not every cancellation can be stopped in time.
    for _ in 0..100 {
        let job = side.queue.enqueue(Refresh("cancelled".into()));
        let id = job.queue(&name).tracked(WEEKS).await?.id();
        begin_to_cancel(side, &name, id).await?;
        driver.remove(&QueueName::new(&name)?, id).await?;
        if side.queue.job(&name, id).status().await? == JobStatus::Gone {
            return side.leave_note("lost caller", id.to_string()).await;
        }
    }
    Err("failed to stop a cancellation after its intention".into())
}

/// Polls a cancellation until it has stored its intention, and then drops it.
async fn begin_to_cancel(side: &Side, queue: &str, id: JobId) -> Result {
    let job = side.queue.job(queue, id);
    let mut cancel = Box::pin(job.cancel());
    while cancel.as_mut().now_or_never().transpose()?.is_none() {
        sleep(Duration::from_millis(50)).await;
        let intentions = records(side, "ending").await?;
        if intentions
            .iter()
            .any(|key| key.starts_with(&id.to_string()))
        {
            break;
        }
    }
    Ok(())
}

async fn read_intention(side: &Side) -> Result {
    if !can_look_up(side) {
        return Ok(());
    }
    let name = side.name("cancelled");
    let job = side
        .queue
        .job(&name, side.note("lost caller").await?.parse()?);
    let is_cancelled = || async { Ok(job.status().await? == JobStatus::Cancelled) };
    work(
        side.worker(&name),
        until("the end of a cancellation", is_cancelled),
    )
    .await
}
