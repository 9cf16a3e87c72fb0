//! State records: a pause, a cancellation, the outcome of a tracked job, and a schedule.

use goqueue::prelude::*;
use serde::{Deserialize, Serialize};

use super::{
    DECADES, Output, PATIENCE, Result,
    jobs::{run, step, worker},
};

#[derive(Serialize, Deserialize, Job)]
#[job(name = "compat.answer", output = u32)]
pub(super) struct Answer;

impl OutputHandler for Answer {
    async fn run(self, _cx: JobContext) -> Output<u32> {
        Ok(42)
    }
}

pub(super) async fn write(queue: &Queue) -> Result {
    let tracked = queue
        .enqueue(Answer)
        .queue("tracked")
        .tracked(DECADES)
        .await?;
    worker(queue, "tracked").build()?.drain().await?;
    queue.enqueue(step("paused")).queue("paused").await?;
    // The reason passes the id to the reader.
    queue
        .pause("paused")
        .reason(tracked.id().to_string())
        .await?;
    queue.enqueue(step("cancelled")).queue("cancelled").await?;
    queue.cancel_named("cancelled", "compat.step").await?;
    let scheduler =
        worker(queue, "tracked").schedule("leap-day", leap_day(), |_| step("scheduled"));
    scheduler.build()?.drain().await?;
    Ok(queue.pause_schedule("leap-day").await?)
}

fn leap_day() -> Schedule {
    Schedule::cron("0 3 29 2 *").timezone("Europe/Berlin")
}

pub(super) async fn read(queue: &Queue) -> Result {
    let pause = queue.paused("paused").await?.ok_or("the pause is lost")?;
    let tracked = pause.reason.ok_or("the pause has no reason")?.parse()?;
    assert_eq!(
        queue
            .job("tracked", tracked)
            .result::<u32>(PATIENCE)
            .await?,
        42
    );
    assert_eq!(run(queue, "paused", 0).await?, []);
    queue.resume("paused").await?;
    assert_eq!(run(queue, "paused", 1).await?, [("paused".into(), 1)]);
    assert_eq!(run(queue, "cancelled", 0).await?, []);

    let schedules = queue.schedules().await?;
    let found: Vec<_> = schedules
        .iter()
        .map(|found| (&*found.name, &found.schedule, found.is_paused))
        .collect();
    assert_eq!(found, [("leap-day", &leap_day(), true)]);
    queue.run_schedule("leap-day").await?;
    let scheduler =
        worker(queue, "tracked").schedule("leap-day", leap_day(), |_| step("scheduled"));
    scheduler.build()?.drain().await?;
    assert_eq!(run(queue, "mail", 1).await?, [("scheduled".into(), 1)]);
    Ok(())
}
