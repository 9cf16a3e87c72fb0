//! A schedule enqueues one job for each of its due times, whatever the number of workers, and also
//! if workers are lost.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use goqueue_core::{
    Error, Handler, Job, JobContext, JobId, JobResult, Queue, Schedule, WorkerBuilder,
    driver::InspectCapability,
    schedule::{CatchUp, Overlap},
};
use serde::{Deserialize, Serialize};

use crate::{
    check::{not_applicable, promise},
    harness::Harness,
    tools::{Bench, Probe, TestWorker, logged},
    wrap::{FaultyDriver, Op},
};

/// A job that records the time of its schedule.
#[derive(Debug, Serialize, Deserialize)]
struct Tick {
    at: u64,
}

impl Job for Tick {
    const NAME: &'static str = "conformance.tick";
    const QUEUE: &'static str = crate::tools::QUEUE;
}

impl Handler for Tick {
    async fn handle(self, cx: JobContext) -> JobResult {
        let records = cx.state::<crate::tools::Records>()?;
        records.note(&format!("tick {}", self.at), &cx);
        Ok(())
    }
}

fn seconds(time: SystemTime) -> u64 {
    let since = time.duration_since(UNIX_EPOCH);
    since.map_or(0, |since| since.as_secs())
}

/// Returns the time by the clock of the backend.
async fn now(b: &Bench<'_>) -> SystemTime {
    let store = b.driver.state().expect("the driver has a store");
    let due = store.due(Vec::new(), Duration::ZERO).await;
    due.expect("the backend is reachable").now
}

fn ticking(schedule: Schedule) -> impl FnOnce(WorkerBuilder) -> WorkerBuilder {
    |worker| {
        let tick = |slot: goqueue_core::schedule::Slot| Tick {
            at: seconds(slot.time()),
        };
        worker.register::<Tick>().schedule("tick", schedule, tick)
    }
}

/// Continues on a driver with a state store; on others, checks that schedules are refused.
macro_rules! scheduled {
    ($bench:expr) => {
        if $bench.driver.state().is_none() {
            return is_refused(&$bench.queue());
        }
    };
}

fn is_refused(queue: &Queue) {
    let worker = goqueue_core::Worker::builder(queue)
        .only_registered()
        .register::<Probe>();
    let refused = ticking(Schedule::every(Duration::from_secs(1)))(worker).build();
    promise!(
        matches!(&refused, Err(Error::Unsupported { capability: "schedules", .. })),
        "a worker with a schedule is refused without a state store"; "{refused:?}"
    );
}

fn start(b: &Bench<'_>, schedule: &Schedule) -> TestWorker {
    b.worker(ticking(schedule.clone()))
}

/// Waits until a worker has stored its schedule.
async fn is_stored(b: &Bench<'_>) {
    b.until("the schedule is listed", async || {
        b.queue()
            .schedules()
            .await
            .is_ok_and(|list| !list.is_empty())
    })
    .await;
}

/// Returns the number of jobs for each time. A job whose worker was lost runs again.
fn ticks(b: &Bench<'_>) -> BTreeMap<u64, usize> {
    let mut ticks: BTreeMap<u64, BTreeSet<JobId>> = BTreeMap::new();
    for run in b.records.runs() {
        if let Some(at) = run.tag.strip_prefix("tick ").and_then(|at| at.parse().ok()) {
            ticks.entry(at).or_default().insert(run.id);
        }
    }

    ticks
        .into_iter()
        .map(|(at, jobs)| (at, jobs.len()))
        .collect()
}

/// Three workers have the same schedule. Every few seconds, a worker is lost after it has enqueued
/// a job, and before it has recorded the job in the schedule.
pub(crate) async fn each_time_has_one_job(h: &dyn Harness) {
    const ROUNDS: u64 = 3;

    let b = Bench::new(h).await;
    scheduled!(b);

    let schedule = Schedule::every(Duration::from_secs(1)).overlap(Overlap::Allow);
    let others = [start(&b, &schedule), start(&b, &schedule)];
    b.records.ended(1, b.patience()).await;
    let first = ticks(&b).into_keys().next().expect("a job has run");

    for _ in 0..ROUNDS {
        let line = Arc::new(FaultyDriver::new(Arc::clone(&b.driver)));
        let control = line.faults();
        let worker = b.worker_on(line, ticking(schedule.clone()));
        b.elapse(Duration::from_secs(2)).await;

        control.slow(Op::StateWrite, Duration::MAX);
        b.elapse(Duration::from_secs(2)).await;
        worker.drop_future().await;
    }

    // Another worker takes over within ten seconds.
    let last = seconds(now(&b).await);
    b.until("no time is left out", async || {
        let ticks = ticks(&b);
        (first..=last).all(|at| ticks.contains_key(&at))
    })
    .await;

    for worker in others {
        worker.stop(b.patience()).await;
    }

    let ticks = ticks(&b);
    let repeated: Vec<_> = ticks.iter().filter(|(_, runs)| **runs != 1).collect();
    promise!(repeated.is_empty(), "each time has one job"; "{repeated:?}");
}

pub(crate) async fn missed_times_follow_the_setting(h: &dyn Harness) {
    let b = Bench::new(h).await;
    scheduled!(b);
    if !b.timing.is_virtual {
        return not_applicable("it takes hours without a paused clock");
    }

    let hour = Duration::from_secs(3600);
    for (catch_up, expected) in [
        (CatchUp::Latest, 1),
        (CatchUp::None, 0),
        (CatchUp::All(5), 5),
    ] {
        let schedule = Schedule::cron("*/5 * * * *")
            .overlap(Overlap::Allow)
            .catch_up(catch_up);
        let worker = start(&b, &schedule);
        b.elapse(Duration::from_secs(301)).await;
        worker.stop(b.patience()).await;

        let since = ticks(&b).keys().max().copied().unwrap_or_default();
        b.elapse(hour * 3).await;
        // Continues in the middle between two times.
        let into = seconds(now(&b).await) % 300;
        b.elapse(Duration::from_secs(300 + 150 - into)).await;

        let before: usize = ticks(&b).values().sum();
        let worker = start(&b, &schedule);
        b.elapse(Duration::from_secs(20)).await;
        worker.stop(b.patience()).await;

        let run = ticks(&b).values().sum::<usize>() - before;
        promise!(
            run == expected,
            "after three hours without a worker, {catch_up:?} runs {expected} of the times since {since}"; "{run} ran"
        );
    }

    let told = logged("schedule missed times").len();
    promise!(told >= 3, "the workers log how many times were left out"; "{told} lines");
}

pub(crate) async fn overlapping_runs_are_skipped(h: &dyn Harness) {
    let b = Bench::new(h).await;
    scheduled!(b);

    let slow = |_| Probe::working("slow", Duration::from_millis(3_500));
    let every_second = Schedule::every(Duration::from_secs(1));
    let worker = b.worker(|w| w.schedule("slow", every_second, slow));
    b.records.started("slow", 2, b.patience()).await;

    let runs = b.records.of("slow");
    let overlapping = runs
        .windows(2)
        .any(|two| two[0].end.is_none_or(|end| end.at > two[1].started));
    promise!(
        !overlapping,
        "while the last job runs, further times are skipped"; "{}", b.records.summary()
    );

    worker.stop(b.patience()).await;
}

/// The backend loses its records while a worker is running, and a schedule is deleted while no
/// worker is running.
pub(crate) async fn a_lost_schedule_is_stored_again(h: &dyn Harness) {
    let b = Bench::new(h).await;
    scheduled!(b);

    let worker = start(&b, &Schedule::every(Duration::from_secs(1)));
    b.records.ended(1, b.patience()).await;

    let queue = b.queue();
    let deleted = queue.delete_schedule("tick").await;
    let before = ticks(&b).len();

    if b.timing.is_virtual {
        // Restoring the schedule takes a minute and is the same code for all drivers, so the real
        // clock skips this check.
        b.elapse(Duration::from_secs(80)).await;
        let after = ticks(&b).len();
        promise!(
            deleted.is_ok() && after > before + 5,
            "the worker stores the schedule again and continues"; "{deleted:?}, {before} runs, then {after}"
        );
    }

    worker.stop(b.patience()).await;
    let listed = queue.schedules().await;
    if matches!(&listed, Ok(list) if !list.is_empty()) {
        let deleted = queue.delete_schedule("tick").await;
        promise!(deleted.is_ok(), "the schedule is deleted"; "{deleted:?}");
    }

    let listed = queue.schedules().await;
    promise!(matches!(&listed, Ok(list) if list.is_empty()), "no schedule is left"; "{listed:?}");

    if !b.timing.is_virtual {
        not_applicable("without a paused clock, only the deletion is checked");
    }
}

/// The schedule changes after a worker has enqueued a job, and before it has recorded the job in
/// the schedule. The job is still running when the schedule is due again.
pub(crate) async fn a_change_does_not_repeat_a_run(h: &dyn Harness) {
    let b = Bench::new(h).await;
    scheduled!(b);
    if b.can().inspect != InspectCapability::Full {
        return not_applicable("the backend cannot look up jobs");
    }

    let line = Arc::new(FaultyDriver::new(Arc::clone(&b.driver)));
    let control = line.faults();
    let yearly = Schedule::cron("0 0 1 1 *").overlap(Overlap::Allow);
    let slow = |_| Probe::gated("slow");
    let worker = b.worker_on(line, |w| w.schedule("slow", yearly, slow));
    is_stored(&b).await;

    // Workers poll for changes every five seconds. If a run is more than ten seconds late, they
    // assume that its job may already exist.
    b.elapse(Duration::from_secs(4)).await;
    control.slow(Op::StateWrite, Duration::from_secs(1));

    let queue = b.queue();
    let requested = queue.run_schedule("slow").await;
    let within = Duration::from_secs(10) + b.patience();
    b.records.started("slow", 1, within).await;

    let paused = queue.pause_schedule("slow").await;
    control.slow(Op::StateWrite, Duration::ZERO);
    promise!(
        requested.is_ok() && paused.is_ok(),
        "the schedule is run and paused"; "{requested:?} {paused:?}"
    );

    b.elapse(Duration::from_secs(12)).await;
    let runs = b.records.runs().len();
    promise!(runs == 1, "a change does not repeat a run"; "{}", b.records.summary());

    b.records.open_gate();
    worker.stop(b.patience()).await;
}

pub(crate) async fn a_schedule_can_be_paused_and_run_by_hand(h: &dyn Harness) {
    let b = Bench::new(h).await;
    scheduled!(b);

    let queue = b.queue();
    let worker = start(&b, &Schedule::cron("0 0 1 1 *").timezone("Europe/Berlin"));
    is_stored(&b).await;

    let listed = queue.schedules().await;
    promise!(
        matches!(&listed, Ok(list) if list.len() == 1 && list[0].name == "tick" && list[0].next.is_some()),
        "the schedule is listed with its next time"; "{listed:?}"
    );

    let changed = queue.run_schedule("tick").await;
    promise!(changed.is_ok(), "a run is requested"; "{changed:?}");
    b.records
        .until(
            "the job runs",
            Duration::from_secs(10) + b.patience(),
            |runs| runs.len() == 1,
        )
        .await;

    // The worker stores the run after it has enqueued the job. Until then, the schedule is still
    // due.
    b.until("the run is stored", async || {
        queue
            .schedules()
            .await
            .is_ok_and(|list| list[0].last_job.is_some())
    })
    .await;

    for is_paused in [true, false] {
        let changed = if is_paused {
            queue.pause_schedule("tick").await
        } else {
            queue.resume_schedule("tick").await
        };
        promise!(changed.is_ok(), "the schedule is changed"; "{changed:?}");

        let listed = queue.schedules().await;
        promise!(
            matches!(&listed, Ok(list) if list[0].is_paused == is_paused && list[0].next.is_none() == is_paused),
            "the schedule is paused: {is_paused}"; "{listed:?}"
        );
    }

    let again = queue.run_schedule("tick").await;
    promise!(again.is_ok(), "another run is requested"; "{again:?}");
    b.records
        .until(
            "the job runs again",
            Duration::from_secs(10) + b.patience(),
            |runs| runs.len() == 2,
        )
        .await;

    let unknown = queue.run_schedule("tock").await;
    promise!(
        matches!(&unknown, Err(Error::Invalid { what: "schedule", .. })),
        "a schedule that no worker has declared is an error"; "{unknown:?}"
    );

    worker.stop(b.patience()).await;
}
