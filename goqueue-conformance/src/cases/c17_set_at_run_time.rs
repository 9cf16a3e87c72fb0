//! Schedules that are set at run time.

use std::time::Duration;

use futures_util::future::join_all;
use goqueue_core::{
    Error, JobId, Queue, Schedule,
    driver::PageRequest,
    schedule::{CatchUp, Overlap},
};

use crate::{
    check::promise,
    harness::Harness,
    tools::{Bench, Probe, Run},
};

fn every(seconds: u64) -> Schedule {
    Schedule::every(Duration::from_secs(seconds)).overlap(Overlap::Allow)
}

fn yearly() -> Schedule {
    Schedule::cron("0 0 1 1 *").timezone("Europe/Berlin")
}

async fn set(queue: &Queue, name: &str, schedule: Schedule, tag: &str) {
    let job = Probe::working(tag, Duration::ZERO);
    let set = queue.set_schedule(name, schedule, job).await;
    promise!(set.is_ok(), "a schedule is set"; "{set:?}");
}

/// Returns whether the driver has a state store. Checks the refusal if it has none.
async fn has_store(b: &Bench<'_>) -> bool {
    if b.driver.state().is_some() {
        return true;
    }

    let job = Probe::working("tick", Duration::ZERO);
    let refused = b.queue().set_schedule("tick", yearly(), job).await;
    promise!(
        matches!(&refused, Err(Error::Unsupported { capability: "schedules", .. })),
        "a schedule is refused without a state store"; "{refused:?}"
    );
    false
}

/// Returns the times of the runs whose tag begins with this text, in seconds and sorted. A job has
/// its time in its id.
fn times(b: &Bench<'_>, tag: &str) -> Vec<u64> {
    let time = |id: JobId| Some(id.as_uuid().get_timestamp()?.to_unix().0);
    let runs = b.records.runs().into_iter();
    let runs = runs.filter(|run| run.tag.starts_with(tag));
    let mut times = Vec::from_iter(runs.filter_map(|run| time(run.id)));
    times.sort_unstable();
    times
}

/// Twenty callers set one schedule again and again. Some of them change its job each time.
pub(crate) async fn setting_a_schedule_in_a_loop_misses_and_doubles_no_time(h: &dyn Harness) {
    let b = &Bench::new(h).await;
    if !has_store(b).await {
        return;
    }

    set(&b.queue(), "tick", every(1), "tick").await;
    let workers = [b.worker(|w| w), b.worker(|w| w)];

    let caller = async |number: usize| {
        let queue = b.queue();
        // The last three callers each set a different job.
        let tag = format!("tick {}", number.saturating_sub(16));
        let enough = async || {
            set(&queue, "tick", every(1), &tag).await;
            b.elapse(Duration::from_millis(100)).await;
            times(b, "tick").len() >= 4
        };
        b.until("the schedule goes on", enough).await;
    };
    join_all((0..20).map(caller)).await;

    let first = times(b, "tick")[0];
    let last = times(b, "tick")[3];
    b.until("no time is left out", async || {
        let times = times(b, "tick");
        (first..=last).all(|time| times.contains(&time))
    })
    .await;

    for worker in workers {
        worker.stop(b.patience()).await;
    }

    let times = times(b, "tick");
    promise!(times.is_sorted_by(|a, b| a < b), "each time has one job"; "{times:?}");
}

pub(crate) async fn a_new_rule_or_job_applies_from_the_next_time(h: &dyn Harness) {
    let b = Bench::new(h).await;
    if !has_store(&b).await {
        return;
    }

    let queue = b.queue();
    set(&queue, "tick", yearly(), "never").await;
    set(&queue, "tick", every(1), "old").await;
    let worker = b.worker(|w| w);
    b.records.started("old", 1, b.patience()).await;

    set(&queue, "tick", every(2), "new").await;
    let listed = queue.schedule("tick").await;
    promise!(
        matches!(&listed, Ok(Some(info)) if info.schedule == every(2)),
        "the schedule has its new rule"; "{listed:?}"
    );

    // The first run of the new job may still be for a due time of the former rule.
    b.records.started("new", 3, b.patience()).await;
    worker.stop(b.patience()).await;

    let old = times(&b, "old");
    let new = times(&b, "new");
    promise!(
        times(&b, "never").is_empty()
            && old.last() < new.first()
            && new[1..].iter().all(|time| time % 2 == 0),
        "later times follow the new rule, and have the new job"; "{old:?}, then {new:?}"
    );
}

pub(crate) async fn set_schedules_are_listed_in_pages_and_leave_no_record(h: &dyn Harness) {
    let b = Bench::new(h).await;
    if !has_store(&b).await {
        return;
    }

    let queue = b.queue();
    let names = ["a", "b:", "b:1", "b:10", "b:2", "b:Z", "b:a", "c"];
    join_all(names.map(|name| set(&queue, name, yearly(), name))).await;

    let mut pages = Vec::new();
    let mut after = None;
    while pages.is_empty() || after.is_some() {
        let page = queue.schedules_page("b:", PageRequest { limit: 3, after });
        let page = page.await.expect("the backend is reachable");
        pages.push(Vec::from_iter(page.items.into_iter().map(|one| one.name)));
        after = page.next;
    }
    promise!(pages == [&names[1..4], &names[4..7]], "pages have the names with a prefix"; "{pages:?}");

    let changed = [
        queue.pause_schedule("a").await,
        queue.run_schedule("a").await,
        queue.run_schedule("c").await,
    ];
    promise!(changed.iter().all(Result::is_ok), "schedules are paused and run"; "{changed:?}");

    let worker = b.worker(|w| w);
    b.records.ended(2, b.patience()).await;
    worker.stop(b.patience()).await;

    for name in names {
        let deleted = queue.delete_schedule(name).await;
        promise!(deleted.is_ok(), "a schedule is deleted"; "{deleted:?}");
    }

    let store = b.driver.state().expect("the driver has a store");
    for kind in ["setschedule", "scheduletimer"] {
        let left = store.list(kind, PageRequest::first(1)).await;
        promise!(
            matches!(&left, Ok(page) if page.items.is_empty() && page.next.is_none()),
            "no record is left"; "{left:?}"
        );
    }
}

/// The schedule is set late and then ended, both before any worker runs.
pub(crate) async fn late_times_and_a_backfill_run_once_and_in_order(h: &dyn Harness) {
    let b = &Bench::new(h).await;
    if !has_store(b).await {
        return;
    }

    let (queue, hour) = (b.queue(), Duration::from_secs(3600));
    let start = queue.now() - hour * 5 + hour / 2;
    let hourly = Schedule::every(hour)
        .starting(start)
        .catch_up(CatchUp::All(3));
    set(&queue, "tick", hourly.clone(), "tick").await;
    set(&queue, "tick", hourly.until(queue.now()), "tick").await;

    let worker = b.worker(|w| w);
    let within = Duration::from_secs(10) + b.patience();
    b.records.ended(3, within).await;

    for expected in [2, 0] {
        let backfill = queue.backfill_schedule("tick", start, queue.now()).await;
        promise!(
            backfill.as_ref().is_ok_and(|found| found.runs.len() == expected),
            "a backfill has the times that have had no job"; "{backfill:?}"
        );
    }
    b.records.ended(5, within).await;
    worker.stop(b.patience()).await;

    let first = times(b, "tick")[0];
    let hours = |run: Run| Some((run.id.as_uuid().get_timestamp()?.to_unix().0 - first) / 3600);
    let hours = Vec::from_iter(b.records.runs().into_iter().filter_map(hours));
    promise!(hours == [2, 3, 4, 0, 1], "each time runs once, and in order"; "{hours:?}");
}
