//! Schedules that owe runs: after a backfill, an edit, a pause and an outage.
//!
//! Each schedule has had four times, numbered from 0, and has its next one in ten days.

use std::{
    future::ready,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use goqueue::{
    WorkerBuilder,
    prelude::*,
    queue::Enqueue,
    schedule::{CatchUp, ScheduleInfo},
};
use serde::{Deserialize, Serialize};

use super::{
    Result,
    restarts::Effects,
    suspended::{Side, WEEKS, work},
    until,
};

/// Opening a fixture moves its times by whole days, except those in the headers of jobs. With the
/// extra hour, the time of day still gives the [`number`] of a time.
const INTERVAL: Duration = WEEKS.saturating_add(Duration::from_hours(1));
const QUEUE: &str = "bills";

/// Returns which time of a schedule with this start it is.
fn number(start: SystemTime, time: SystemTime) -> Result<u64> {
    let hour = |time: SystemTime| Result::Ok(time.duration_since(UNIX_EPOCH)?.as_secs() / 3600);
    Ok((hour(time)? % 24 + 24 - hour(start)? % 24) % 24)
}

/// Has its payload and the number of its time as its effect.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "compat.scheduled_bill", max_attempts = 1000)]
struct Bill {
    schedule: String,
    plan: String,
}

impl Bill {
    fn new(schedule: &str, plan: &str) -> Self {
        Self {
            schedule: schedule.into(),
            plan: plan.into(),
        }
    }

    fn enqueue(self, side: &Side) -> Enqueue {
        side.queue.enqueue(self).queue(side.name(QUEUE))
    }
}

impl Handler for Bill {
    async fn handle(self, cx: JobContext) -> JobResult {
        let side = cx.state::<Side>()?;
        let slot = cx.scheduled_for().ok_or("the job has no time")?;
        let start = start_of(side, &self.schedule).await;
        let number = start.and_then(|start| number(start, slot.time()));
        let number = number.map_err(|error| JobError::permanent(error.to_string()))?;

        let effect = format!("{}: {} {number}", self.schedule, self.plan);
        cx.state::<Effects>()?.add(&effect);
        if side.role == "writer" && number == 2 {
            return Err(JobError::snooze(Duration::from_secs(1)));
        }
        Ok(())
    }
}

/// The job of the declared schedule, which gets its queue from its type.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "compat.declared_bill", queue = "plain.bills")]
struct DeclaredBill;

impl Handler for DeclaredBill {
    async fn handle(self, cx: JobContext) -> JobResult {
        Bill::new("declared", "basic").handle(cx).await
    }
}

fn new_start() -> Result<SystemTime> {
    let now = Duration::from_secs(UNIX_EPOCH.elapsed()?.as_secs());
    Ok(UNIX_EPOCH + now - INTERVAL * 3 - WEEKS / 2)
}

fn schedule(start: SystemTime, catch_up: CatchUp) -> Schedule {
    Schedule::every(INTERVAL).starting(start).catch_up(catch_up)
}

fn in_berlin(start: SystemTime) -> Schedule {
    let schedule = Schedule::every(WEEKS).starting(start);
    schedule.timezone("Europe/Berlin")
}

async fn info(side: &Side, name: &str) -> Result<ScheduleInfo> {
    let info = side.queue.schedule(&side.name(name)).await?;
    Ok(info.ok_or_else(|| format!("the schedule `{name}` is lost"))?)
}

async fn start_of(side: &Side, name: &str) -> Result<SystemTime> {
    let start = info(side, name).await?.schedule.start();
    Ok(start.ok_or("the start is lost")?)
}

fn declare(side: &Side, worker: WorkerBuilder, start: SystemTime) -> WorkerBuilder {
    let schedule = schedule(start, CatchUp::None);
    worker.schedule(side.name("declared"), schedule, |_| DeclaredBill)
}

/// Backfills the times 1 and 2.
async fn backfill(side: &Side, name: &str, start: SystemTime) -> Result {
    let (from, to) = (start + INTERVAL, start + INTERVAL * 2);
    let backfill = side.queue.backfill_schedule(side.name(name), from, to);
    assert_eq!(backfill.await?.runs.len(), 2, "{name}");
    Ok(())
}

/// Without ordering keys, a schedule whose last job is a day old polls for its end only every five
/// minutes.
fn can_begin(side: &Side) -> bool {
    side.queue.capabilities().ordering
}

/// Stores a schedule that has caught up on two of its four times.
pub(super) async fn write_begun(side: &Side) -> Result {
    if !can_begin(side) {
        return Ok(());
    }

    let schedule = schedule(new_start()?, CatchUp::All(9));
    let job = Bill::new("begun", "basic").enqueue(side);
    let name = side.name("begun");
    side.queue.set_schedule(name, schedule, job).await?;

    let effects = Effects::default();
    let has_begun = || async {
        let info = info(side, "begun").await?;
        let is_stored = info.last_job.is_some() && info.owed == 0;
        Ok(is_stored && effects.has("begun: basic 2"))
    };
    let worker = side.worker(&side.name(QUEUE)).state(effects.clone());
    work(worker, until("the third time", has_begun)).await
}

/// Stores a declared schedule with a backfill. Only the plain form has one.
pub(super) async fn write_declared(side: &Side) -> Result {
    let start = new_start()?;
    let has_skipped = || async {
        let info = side.queue.schedule(&side.name("declared")).await?;
        Ok(info.is_some_and(|info| info.skipped == 4))
    };
    let worker = declare(side, side.worker("unused"), start);
    work(worker, until("the declared schedule", has_skipped)).await?;

    backfill(side, "declared", start).await
}

/// Stores the schedules that no worker has fired.
pub(super) async fn write_set(side: &Side) -> Result {
    let queue = &side.queue;
    let start = new_start()?;
    for (name, catch_up, plan) in [
        ("backfilled", CatchUp::None, "basic"),
        ("edited", CatchUp::All(9), "basic"),
        ("edited", CatchUp::All(9), "premium"),
        ("paused", CatchUp::All(9), "basic"),
        ("missed", CatchUp::All(3), "basic"),
    ] {
        let job = Bill::new(name, plan).enqueue(side);
        let schedule = schedule(start, catch_up);
        queue.set_schedule(side.name(name), schedule, job).await?;
    }
    backfill(side, "backfilled", start).await?;
    queue.pause_schedule(&side.name("paused")).await?;

    let mut flow = queue.workflow(side.name("billing"));
    flow.add("bill", Bill::new("packed", "basic").enqueue(side));
    let latest = schedule(start, CatchUp::Latest);
    let name = side.name("packed");
    queue.set_schedule(name, latest, flow.into_job()?).await?;

    let job = Bill::new("days", "basic").enqueue(side);
    let days = in_berlin(start + INTERVAL * 4);
    Ok(queue.set_schedule(side.name("days"), days, job).await?)
}

pub(super) async fn read(side: &Side) -> Result {
    let days = info(side, "days").await?.schedule;
    assert_eq!(days, in_berlin(start_of(side, "days").await?));

    assert!(info(side, "paused").await?.is_paused);
    side.queue.resume_schedule(&side.name("paused")).await?;

    // The times before an edit keep the former payload.
    let mut expected: Vec<(&str, &[u64])> = vec![
        ("backfilled", &[1, 2]),
        ("edited", &[0, 1, 2, 3]),
        ("paused", &[0, 1, 2, 3]),
        ("missed", &[1, 2, 3]),
        ("packed", &[3]),
    ];
    if can_begin(side) {
        expected.push(("begun", &[2, 3]));
    }

    let effects = Effects::default();
    let mut worker = side.worker(&side.name(QUEUE)).state(effects.clone());
    if side.form == "plain" {
        worker = declare(side, worker, start_of(side, "declared").await?);
        expected.push(("declared", &[1, 2]));
    }

    let count: usize = expected.iter().map(|(_, times)| times.len()).sum();
    let have_run = || ready(Ok(effects.all().len() >= count));
    work(worker, until("the owed runs", have_run)).await?;

    for (name, times) in expected {
        let mut runs = effects.all();
        runs.retain(|run| run.starts_with(name));
        let times = times.iter().map(|time| format!("{name}: basic {time}"));
        assert_eq!(runs, times.collect::<Vec<_>>());
    }
    assert_eq!(effects.all().len(), count, "{:?}", effects.all());

    let edited = info(side, "edited").await?.job.ok_or("the job is lost")?;
    assert!(edited.payload.contains("premium"), "{edited:?}");

    // A further backfill would run only the times that have had no job.
    for (name, expected) in [
        ("backfilled", &[0, 3][..]),
        ("missed", &[0]),
        ("edited", &[]),
    ] {
        let start = start_of(side, name).await?;
        let now = side.queue.now();
        let backfill = side.queue.backfill_schedule(side.name(name), start, now);
        let runs = backfill.preview().await?.runs;
        let times = runs.iter().map(|slot| number(start, slot.time()));
        assert_eq!(times.collect::<Result<Vec<_>>>()?, expected, "{name}");
    }
    Ok(())
}
