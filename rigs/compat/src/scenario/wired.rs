//! Spent units, schedules with a start and an end, lost and interrupted runs, the output of a job
//! that is not tracked, and how long an unknown job has waited. It also stores
//! wired workflows.
//!
//! Some of these records expire within minutes. The reader of a fixture checks that they no longer
//! count, and the reader of a rollback checks their values.

use std::{
    future::{pending, ready},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use goqueue::{
    QueueName,
    driver::RecordKey,
    history::Period,
    limit::{Limit, Rate},
    prelude::*,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{
    PATIENCE, Result,
    jobs::{is_sqs, reserve_from},
    restarts::Effects,
    state::Answer,
    suspended::{Side, WEEKS, work},
    until, wired_flows,
};

const SECOND: Duration = Duration::from_secs(1);
/// The limit that workers declare. The other one is set at run time.
const DECLARED: &str =
    "limits.declared = {queues = ['units'], concurrency = 3, units = '800/5m'}\n";
const SET_UNITS: &str = "900/5m";
/// The records that expire soon last longer than this, and none of them lasts an [`HOUR`].
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
/// Values of [`cuts`].
const LOST_TWICE: [u64; 4] = [2, 1, 0, 2];
const INTERRUPTED_ONCE: [u64; 4] = [0, 0, 1, 1];

/// Stores them in an empty backend.
///
/// # Errors
/// If a call fails.
///
/// # Panics
/// If the jobs do not reach these states.
pub async fn write(settings: &str) -> Result {
    let [plain, encrypted] = Side::connect(&format!("{DECLARED}{settings}"), "writer").await?;
    tokio::try_join!(
        Box::pin(wired_flows::write(&plain)),
        Box::pin(wired_flows::write_reruns(&encrypted)),
        Box::pin(write_cuts(&plain)),
        Box::pin(write_unknown(&plain))
    )?;

    write_units(&plain).await?;
    // Last, so that no worker fires them.
    write_schedules(&plain).await?;
    Ok(plain.queue.close().await?)
}

/// Finishes what [`write()`] has stored, up to five days later.
///
/// # Errors
/// If a call fails.
///
/// # Panics
/// If anything is missing, runs twice, or has a wrong value.
pub async fn read(settings: &str) -> Result {
    let [plain, encrypted] = Side::connect(settings, "reader").await?;
    // First, before a worker declares its own limits or fires a schedule.
    check_units(&plain).await?;
    check_bounds(&plain).await?;

    tokio::try_join!(
        Box::pin(wired_flows::read(&plain)),
        Box::pin(wired_flows::read_reruns(&encrypted)),
        Box::pin(read_cuts(&plain)),
        Box::pin(read_unknown(&plain)),
        Box::pin(read_schedules(&plain))
    )?;
    Ok(plain.queue.close().await?)
}

/// Acts as its payload says for the writer. For the reader, it has its payload as its effect.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "compat.act")]
struct Act(String);

impl Handler for Act {
    async fn handle(self, cx: JobContext) -> JobResult {
        let (role, effects) = (cx.state::<Side>()?.role, cx.state::<Effects>()?);
        if self.0 == "spend" {
            cx.spend("set", 100).await?.correct(70).await;
            cx.spend("declared", 30).await?;
        }
        effects.add(&self.0);

        match (role, self.0.as_str()) {
            ("writer", "interrupted") => pending().await,
            ("writer", "lost") => Err(JobError::snooze(SECOND)),
            _ => Ok(()),
        }
    }
}

/// Runs a worker until the job with this payload has started.
async fn run(side: &Side, queue: &str, job: &str) -> Result {
    let effects = Effects::default();
    let mut worker = side.worker(queue).state(effects.clone());
    if (side.role, job) == ("writer", "interrupted") {
        worker = worker.shutdown_grace(Duration::ZERO);
    }
    work(worker, until(job, || ready(Ok(effects.has(job))))).await
}

async fn write_units(side: &Side) -> Result {
    let limit = Limit::new(["units"]).concurrency(3);
    let limit = limit.units(SET_UNITS.parse()?);
    side.queue.set_limit("set", limit).await?;

    let now = UNIX_EPOCH.elapsed()?.as_millis();
    side.leave_note("spent at", now.to_string()).await?;
    let answer = side.queue.enqueue(Answer).queue("units").await?.id();
    side.leave_note("answer", answer.to_string()).await?;
    let spend = side.queue.enqueue(Act("spend".into()));
    spend.queue("units").await?;

    let effects = Effects::default();
    let worker = side.worker("units").state(effects.clone());
    work(worker, async {
        side.queue
            .job("units", answer)
            .result::<u32>(PATIENCE)
            .await?;
        let is_spent = || async { Ok(units(side).await?.1 == [30, 70]) };
        until("the spent units", is_spent).await
    })
    .await
}

/// Returns the quotas of both limits, and their spent units.
async fn units(side: &Side) -> Result<(Vec<Option<Rate>>, Vec<u64>)> {
    let mut limits = side.queue.limits().await?;
    limits.sort_by(|a, b| a.name.cmp(&b.name));
    let limits = limits.into_iter();
    Ok(limits.map(|one| (one.limit.units, one.units_used)).unzip())
}

async fn check_units(side: &Side) -> Result {
    let (quotas, used) = units(side).await?;
    assert_eq!(quotas.last(), Some(&Some(SET_UNITS.parse()?)));

    let answer = side.queue.job("units", side.note("answer").await?.parse()?);
    let output = answer.result::<u32>(SECOND).await.ok();

    let spent_at = UNIX_EPOCH + Duration::from_millis(side.note("spent at").await?.parse()?);
    let age = spent_at.elapsed()?;
    if age < MINUTE {
        assert_eq!(quotas[0], Some("800/5m".parse()?));
        assert_eq!((used, output), (vec![30, 70], Some(42)));
    } else if age > HOUR {
        // A declared limit ends too when no worker renews it.
        assert_eq!((used, output), (vec![0], None));
    }
    Ok(())
}

async fn write_schedules(side: &Side) -> Result {
    let now = side.queue.now();
    for (name, every, start, end) in [
        ("future", WEEKS / 4, now + WEEKS, now + WEEKS * 2),
        ("running", SECOND, now, now + WEEKS),
        ("ending", SECOND, now, now + SECOND * 5),
    ] {
        let schedule = Schedule::every(every).starting(start).until(end);
        let job = side.queue.enqueue(Act(name.into())).queue("bounded");
        side.queue.set_schedule(name, schedule, job).await?;
    }
    Ok(())
}

async fn check_bounds(side: &Side) -> Result {
    let future = side.queue.schedule("future").await?;
    let future = future.ok_or("a schedule is lost")?;
    let bounds = future.schedule.start().zip(future.schedule.end());
    let (start, end) = bounds.ok_or("the bounds are lost")?;

    let left = start.duration_since(SystemTime::now())?;
    assert!((WEEKS / 2..WEEKS).contains(&left), "it starts in {left:?}");
    assert_eq!(end, start + WEEKS);

    let times = future.upcoming(9).into_iter();
    let times = times.map(|millis| UNIX_EPOCH + Duration::from_millis(millis));
    let expected = (0..5).map(|n| start + WEEKS / 4 * n);
    assert_eq!(Vec::from_iter(times), Vec::from_iter(expected));
    Ok(())
}

async fn read_schedules(side: &Side) -> Result {
    let effects = Effects::default();
    let have_fired = || async {
        let ending = side.queue.schedule("ending").await?;
        let ending = ending.ok_or("a schedule is lost")?;
        Ok(effects.has("running") && ending.next.is_none())
    };
    let worker = side.worker("bounded").state(effects.clone());
    work(worker, until("the schedules", have_fired)).await?;

    assert!(!effects.has("future"), "a schedule has fired too early");
    Ok(side.queue.delete_schedule("running").await?)
}

/// One job loses two workers, and a shutdown interrupts another. SQS counts no lost runs.
async fn write_cuts(side: &Side) -> Result {
    if is_sqs(&side.queue) {
        return Ok(());
    }

    let enqueue = |name: &str, queue: &str| side.queue.enqueue(Act(name.into())).queue(queue);

    // A worker that stops may give up its last report. The next try has a new job.
    let is_counted = || async {
        side.queue.jobs().queue("interrupted").cancel().await?;
        enqueue("interrupted", "interrupted").await?;
        run(side, "interrupted", "interrupted").await?;
        Ok(cuts(side, "interrupted").await? == INTERRUPTED_ONCE)
    };
    until("the count of an interrupted run", is_counted).await?;

    // A worker gives up counting a lost run if the store is slow. The next try has its own history.
    for name in (1..=10).map(|n| format!("lost-{n}")) {
        enqueue("lost", &name).await?;
        for _ in 0..2 {
            reserve_from(&side.queue, &name, SECOND).await?;
            run(side, &name, "lost").await?;
        }
        if cuts(side, &name).await? == LOST_TWICE {
            return side.leave_note("lost", name).await;
        }
    }
    Err("lost runs are not counted".into())
}

/// Returns `lost`, `lost_again`, `interrupted` and `cut_in_a_row` from the history of a queue.
async fn cuts(side: &Side, queue: &str) -> Result<[u64; 4]> {
    let runs = side.queue.history(Period::Month).queue(queue).await?.total;
    Ok([
        runs.lost,
        runs.lost_again,
        runs.interrupted,
        runs.cut_in_a_row,
    ])
}

async fn read_cuts(side: &Side) -> Result {
    if is_sqs(&side.queue) {
        return Ok(());
    }

    let lost = side.note("lost").await?;
    for (queue, job, expected) in [
        (lost.as_str(), "lost", LOST_TWICE),
        ("interrupted", "interrupted", INTERRUPTED_ONCE),
    ] {
        assert_eq!(cuts(side, queue).await?, expected, "{job}");
        // The job's own record says that its lost workers are counted already.
        run(side, queue, job).await?;
        assert_eq!(cuts(side, queue).await?, expected, "{job}, after its run");
    }
    Ok(())
}

/// Has no handler until the reader registers one.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "compat.unknown", queue = "unknown", register = false)]
struct Unknown;

impl Handler for Unknown {
    async fn handle(self, cx: JobContext) -> JobResult {
        cx.state::<Effects>()?.add("unknown");
        Ok(())
    }
}

/// Returns the record of how long [`Unknown`] has waited. No call of a `Queue` shows that time.
async fn waiting_time(side: &Side) -> Result<Option<Value>> {
    let store = side.queue.state_store().ok_or("there is no state store")?;
    let key = RecordKey::new("unrun", Unknown::NAME);
    let record = store.read(vec![key]).await?.remove(0);
    Ok(record
        .map(|record| serde_json::from_slice(&record.value))
        .transpose()?)
}

async fn write_unknown(side: &Side) -> Result {
    side.queue.enqueue(Unknown).await?;
    let is_stored = || async { Ok(waiting_time(side).await?.is_some()) };
    work(side.worker("unknown"), until("the waiting time", is_stored)).await
}

async fn read_unknown(side: &Side) -> Result {
    // The worker puts the job back for as long as it has waited, and SQS cannot shorten that.
    if !is_sqs(&side.queue)
        && let Some(before) = waiting_time(side).await?
    {
        let is_renewed = || async { Ok(waiting_time(side).await?.as_ref() != Some(&before)) };
        work(
            side.worker("unknown"),
            until("a new waiting time", is_renewed),
        )
        .await?;

        let after = waiting_time(side)
            .await?
            .ok_or("the waiting time is lost")?;
        assert!(before["since"].is_u64(), "{before}");
        assert_eq!(after["since"], before["since"], "the wait has begun again");
        side.queue.jobs().queue("unknown").run_now().await?;
    }

    let effects = Effects::default();
    let worker = side.worker("unknown").register::<Unknown>();
    let has_run = || ready(Ok(effects.has("unknown")));
    work(
        worker.state(effects.clone()),
        until("the unknown job", has_run),
    )
    .await?;

    let inspect = side.queue.inspect()?;
    assert_eq!(inspect.stats(&QueueName::new("unknown")?).await?.dead, 0);
    Ok(())
}
