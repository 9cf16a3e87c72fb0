//! A worker of a former release and one of this version on the same queue, at the same time.

use std::{
    collections::{BTreeMap, HashMap},
    env, fs,
    process::{Command, Stdio},
    time::Duration,
};

use goqueue::{BatchState, JobId, Priority, Queue, QueueName, driver::Feature, limit::Limit};
use tokio::task::spawn_blocking;

use crate::scenario::{
    Result, config,
    mixed::{Entry, Ledger, MEETING, Mixed, QUEUE, SLOTS, worker},
};

/// The limit on the queue, which only this version knows.
const LIMIT: u32 = 3;
const PLACES: u32 = 2;
/// The number of jobs of each kind.
const JOBS: usize = 12;

fn job(kind: &str, number: usize) -> Mixed {
    let kind = kind.into();
    Mixed { kind, number }
}

/// Returns whether the release must leave a job to this version.
fn needs_new_worker(job: &Mixed) -> bool {
    job.kind.starts_with("group") || job.kind == "member"
}

/// Lets `program`, the scenario as compiled with a release, work beside a worker of this version while jobs of
/// every kind are enqueued.
///
/// # Errors
/// If a call fails, or a job never runs.
///
/// # Panics
/// If a job runs twice, out of order, beyond a limit, or on a worker that does not understand it.
pub async fn side_by_side(settings: &str, program: &str) -> Result {
    let queue = Queue::connect(&config(settings)?).await?;
    let has_state = queue.state_store().is_some();
    if has_state {
        let limit = Limit::new([QUEUE]).concurrency(LIMIT);
        queue.set_limit("mixed", limit).await?;
    }
    let ledger = Ledger {
        path: env::temp_dir().join(format!("goqueue-ledger-{}", JobId::new())),
        is_old_worker: false,
    };
    fs::write(&ledger.path, "")?;
    let mut release = Command::new(program)
        .args(["serve", settings])
        .arg(&ledger.path)
        .stdin(Stdio::piped())
        .spawn()?;

    let deploy = async {
        // One more than a worker has slots, so both workers get some.
        let mut jobs: Vec<_> = (0..=SLOTS).map(|n| job(MEETING, n)).collect();
        queue.enqueue_all(jobs.clone()).await?;
        ledger.until(|all| have_ended(&jobs, all)).await?;
        jobs.extend(enqueue(&queue).await?);
        let mut batch = None;
        if has_state {
            let members: Vec<_> = (0..JOBS).map(|n| job("member", n)).collect();
            batch = Some(queue.batch("mixed").enqueue_all(members.clone()).await?);
            jobs.extend(members);
        }
        // The old worker postpones the other jobs longer each time, so it stops first: `wait` closes its input.
        let known = jobs.iter().filter(|job| !needs_new_worker(job));
        ledger.until(|all| have_ended(known.clone(), all)).await?;
        let status = spawn_blocking(move || release.wait()).await??;
        assert!(status.success(), "the release exited with {status}");
        ledger.until(|all| have_ended(&jobs, all)).await?;
        if let Some(batch) = batch {
            let end = batch.wait(Duration::from_secs(180)).await?;
            assert_eq!(end.state, BatchState::Succeeded);
        }
        Result::Ok(jobs)
    };
    let mut jobs = Ok(Vec::new());
    let worker = worker(&queue, ledger.clone())?;
    worker.run_until(async { jobs = deploy.await }).await?;

    check(jobs?, &ledger.read()?, has_state);
    let stats = queue.inspect()?.stats(&QueueName::new(QUEUE)?).await?;
    let left = [stats.ready, stats.scheduled, stats.running, stats.dead];
    assert_eq!(left, [0; 4], "jobs and dead letters");
    fs::remove_file(ledger.path)?;
    Ok(queue.close().await?)
}

/// Enqueues single jobs of every kind that the backend supports, and returns those that have to run.
async fn enqueue(queue: &Queue) -> Result<Vec<Mixed>> {
    let has_routes = queue.driver().routing_for(Feature::GroupLimits).is_some();
    let mut jobs = Vec::new();
    let mut call = |kind: &str, number| {
        jobs.push(job(kind, number));
        queue.enqueue(job(kind, number))
    };
    for n in 0..JOBS {
        call("plain", n).await?;
        if !has_routes {
            continue;
        }
        for priority in Priority::ALL.iter().copied() {
            let [ordered, group] = ["ordered", "group"].map(|kind| format!("{kind} {priority}"));
            call(&priority.to_string(), n).priority(priority).await?;
            let with_key = call(&ordered, n).ordering_key(&ordered);
            with_key.priority(priority).await?;
            let grouped = call(&group, n).group(&group).group_concurrency(PLACES);
            grouped.priority(priority).await?;
        }
        let replaced = queue.enqueue(job("replaced", n)).unique_by(n).replace();
        replaced.delay(Duration::from_secs(3_600)).await?;
        call("replacement", n).unique_by(n).replace().await?;
    }
    Ok(jobs)
}

fn have_ended<'a>(jobs: impl IntoIterator<Item = &'a Mixed>, entries: &[Entry]) -> bool {
    let has_ended = |job: &Mixed| entries.iter().any(|end| !end.is_start && end.job == *job);
    jobs.into_iter().all(has_ended)
}

fn check(mut jobs: Vec<Mixed>, entries: &[Entry], has_limit: bool) {
    let (mut running, mut on_new_worker) = (HashMap::<&str, u32>::new(), 0);
    let mut started = BTreeMap::<&str, Vec<Mixed>>::new();
    for entry in entries {
        let kind = entry.job.kind.as_str();
        let of_kind = running.entry(kind).or_default();
        if !entry.is_start {
            *of_kind -= 1;
            on_new_worker -= u32::from(!entry.is_old_worker);
            continue;
        }
        *of_kind += 1;
        on_new_worker += u32::from(!entry.is_old_worker);
        let earlier = started.entry(kind).or_default();
        assert_eq!(entry.attempt, 1, "{entry:?}");
        assert!(
            !(entry.is_old_worker && needs_new_worker(&entry.job)),
            "{entry:?}"
        );
        assert!(
            !has_limit || on_new_worker <= LIMIT,
            "over the limit: {entry:?}"
        );
        if kind.starts_with("group") {
            assert!(*of_kind <= PLACES, "over its group's limit: {entry:?}");
        } else if kind.starts_with("ordered") {
            let place = (*of_kind, entry.job.number);
            assert_eq!(place, (1, earlier.len()), "out of order: {entry:?}");
        }
        earlier.push(entry.job.clone());
    }
    let mut runs: Vec<_> = started.into_values().flatten().collect();
    runs.sort();
    jobs.sort();
    assert_eq!(runs, jobs, "each job runs once");
}
