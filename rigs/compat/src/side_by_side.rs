//! A worker of the last release and one of this version on the same queue, at the same time.

use std::{
    collections::{BTreeMap, HashMap},
    env, fs,
    process::{Command, Stdio},
    time::{Duration, UNIX_EPOCH},
};

use goqueue::{
    BatchState, BatchStatus, JobId, Priority, Queue, QueueName, Schedule,
    driver::{Feature, PageRequest, Selection},
    limit::Limit,
    schedule::{CatchUp, Overlap},
};
use tokio::{task::spawn_blocking, time::sleep};

use crate::scenario::{
    PATIENCE, Result, config,
    mixed::{
        BUDGET, Entry, LENGTH, Ledger, MEETING, Mixed, QUEUE, SLOTS, STEPS, STOPS, SUCCESSOR,
        UNITS, WAITS, create, enqueue_hanging, enqueue_parents, job, run_steps, side, worker,
    },
    mixed_packed::{PARTS, Packed, enqueue_packed, unpack_for_other},
    mixed_repairs::{self, BACKFILLED, Daily, Repair, create_workflow, enqueue_doomed},
    packed::are_empty,
    until,
};

/// The limit on the shared queue. It is one more than a worker has slots, so both can run jobs.
const LIMIT: u32 = SLOTS as u32 + 1;
const PLACES: u32 = 2;
const TICKS: &str = "ticks";
const EDITED: &str = "edited";
/// The number of jobs of each kind.
const JOBS: usize = 12;

/// Lets `program`, the scenario as compiled with the release, work beside a worker of this version
/// while jobs of every kind are enqueued.
///
/// # Errors
/// If a call fails, or a job never runs.
///
/// # Panics
/// If a job runs twice, out of order or beyond a limit, or a batch or workflow does not succeed.
pub async fn side_by_side(settings: &str, program: &str) -> Result {
    let queue = Queue::connect(&config(settings)?).await?;
    let limit = Limit::new([QUEUE]).concurrency(LIMIT);
    let limit = limit.units("1000/5m".parse()?);
    queue.set_limit(QUEUE, limit.clone()).await?;
    let budget = Limit::new([QUEUE]).budget("1000/30d".parse()?);
    queue.set_limit(BUDGET, budget.clone()).await?;
    let ledger = Ledger {
        path: env::temp_dir().join(format!("goqueue-ledger-{}", JobId::new())),
        is_old_worker: false,
    };
    fs::write(&ledger.path, "")?;
    unpack_for_other(&queue, &ledger).await?;
    run_steps(&queue, &ledger).await?;
    let mut release = Command::new(program)
        .args(["serve", settings])
        .arg(&ledger.path)
        .stdin(Stdio::piped())
        .spawn()?;

    // Until then, the release serves the queue of this side, and has to get all jobs there.
    let last_of_release = job(STEPS, 1);
    ledger
        .until(|all| all.iter().any(|entry| entry.job == last_of_release))
        .await?;

    // No worker serves the queue of this schedule, so its jobs can be counted.
    let (second, now) = (Duration::from_secs(1), queue.now());
    let twice = Schedule::every(second).starting(now).until(now + second);
    let tick = queue.enqueue_raw("tick", "null").queue(TICKS);
    let twice = twice.overlap(Overlap::Allow);
    queue.set_schedule("twice", twice, tick).await?;

    let deploy = async {
        edit_schedule(&queue).await?;
        let mut jobs = meet(&queue, &ledger).await?;
        if queue.capabilities().release_without_attempt {
            enqueue_parents(&queue).await?;
            jobs.extend(WAITS.iter().flat_map(|kind| [job(kind, 0), job(kind, 1)]));
        }
        enqueue_hanging(&queue).await?;
        jobs.extend(STOPS.iter().flat_map(|kind| [job(kind, 0), job(kind, 1)]));
        create(&queue, side(false)).await?;
        enqueue_doomed(&queue, side(false)).await?;
        jobs.extend(backfill(&queue).await?);
        enqueue_packed(&queue, &ledger).await?;
        jobs.extend(Packed::all().into_iter().flat_map(Packed::stages).flatten());
        jobs.extend(enqueue(&queue).await?);
        jobs.extend([job(STEPS, 0), job(STEPS, 1)]);
        for creator in [true, false].map(side) {
            for (kind, count) in [
                ("member of", LENGTH),
                ("added to", LENGTH),
                ("chain of", LENGTH),
                ("callback of", 2),
                ("doomed of", 2),
                ("follow-up of doomed of", 2),
            ] {
                jobs.extend((0..count).map(|n| job(&format!("{kind} {creator}"), n)));
            }
        }
        ledger.until(|all| have_ended(&jobs, all)).await?;

        jobs.extend(rerun(&queue).await?);
        delete_doomed(&queue).await?;

        repeat_packed(&queue).await?;
        // A packed job stays in its queue until its batch has ended, so it still needs a worker.
        let names = [QUEUE, side(true), side(false)];
        until("empty queues", || are_empty(&queue, &names)).await?;

        // `wait` closes its input, which stops it.
        let status = spawn_blocking(move || release.wait()).await??;
        assert!(status.success(), "the release exited with {status}");
        Result::Ok(jobs)
    };
    let mut jobs = Ok(Vec::new());
    let worker = worker(&queue, ledger.clone())?;
    worker.run_until(async { jobs = deploy.await }).await?;

    check(jobs?, &ledger.read()?);
    // The release has rewritten the stored limits, and has had time to run past the end.
    let limits = queue.limits().await?;
    assert_eq!(limits.len(), 3);
    for expected in [limit, budget] {
        assert!(limits.iter().any(|info| info.limit == expected));
    }
    let ticks = queue.inspect()?.stats(&QueueName::new(TICKS)?).await?.ready;
    assert!(ticks <= 2, "{ticks} jobs of a schedule with two times");

    let batches = queue.batches(PageRequest::first(99)).await?.items;
    let workflows = queue.workflows(PageRequest::first(99)).await?.items;
    for packed in Packed::all() {
        let all = if packed.is_workflow {
            &workflows
        } else {
            &batches
        };
        check_packed(packed, all, &ledger.read()?);
    }
    for (mut all, length) in [(batches, 2 * LENGTH), (workflows, LENGTH)] {
        all.retain(|one| [true, false].map(side).contains(&&*one.name));
        let ends = Vec::from_iter(all.iter().map(|one| (one.state, one.succeeded)));
        assert_eq!(ends, [(BatchState::Succeeded, length as u64); 2]);
    }
    for name in [QUEUE, side(true), side(false)] {
        let stats = queue.inspect()?.stats(&QueueName::new(name)?).await?;
        let left = [stats.ready, stats.scheduled, stats.running, stats.dead];
        assert_eq!(left, [0; 4], "jobs and dead letters of `{name}`");
    }
    fs::remove_file(ledger.path)?;
    Ok(queue.close().await?)
}

/// Starts a schedule late, and keeps editing it while both workers fire it. Expects one
/// job for each of its times. No worker serves their queue.
async fn edit_schedule(queue: &Queue) -> Result {
    const TIMES: u32 = 10;

    let second = Duration::from_secs(1);
    let start = queue.now() - second * 3;
    let end = start + second * (TIMES - 1);
    let schedule = Schedule::every(second).starting(start).until(end);
    let schedule = schedule
        .overlap(Overlap::Allow)
        .catch_up(CatchUp::All(TIMES));

    let mut edition = 0_u32;
    while queue.now() <= end {
        edition += 1;
        let tick = queue.enqueue_raw("tick", edition.to_string()).queue(EDITED);
        queue.set_schedule(EDITED, schedule.clone(), tick).await?;
        sleep(second / 3).await;
    }

    let has_ended = async || {
        Ok(queue
            .schedule(EDITED)
            .await?
            .is_some_and(|info| info.next.is_none()))
    };
    until("the end of the schedule", has_ended).await?;

    let name = QueueName::new(EDITED)?;
    let jobs = async || Result::Ok(queue.inspect()?.stats(&name).await?.ready);
    until("the jobs of the schedule", async || {
        Ok(jobs().await? >= TIMES.into())
    })
    .await?;
    assert_eq!(
        jobs().await?,
        u64::from(TIMES),
        "jobs of a schedule that was edited"
    );
    Ok(queue.delete_schedule(EDITED).await?)
}

/// Backfills a daily schedule, whose next time is half a day away. Returns the jobs.
async fn backfill(queue: &Queue) -> Result<Vec<Mixed>> {
    const DAY: Duration = Duration::from_hours(24);
    const DAYS: u32 = 4;

    let seconds = (UNIX_EPOCH.elapsed()? - DAY * DAYS + DAY / 2).as_secs();
    let start = UNIX_EPOCH + Duration::from_secs(seconds);
    let daily = Schedule::every(DAY).starting(start).catch_up(CatchUp::None);
    queue.set_schedule("daily", daily, Daily(seconds)).await?;
    queue.backfill_schedule("daily", start, queue.now()).await?;

    Ok((0..DAYS as usize).map(|n| job(BACKFILLED, n)).collect())
}

/// Runs a workflow, and lets each worker rerun it once. Returns the parts of all three runs.
async fn rerun(queue: &Queue) -> Result<Vec<Mixed>> {
    let workflow = create_workflow(queue).await?;
    let mut jobs = Vec::new();

    for run in 0..3 {
        if run > 0 {
            queue.enqueue(Repair).queue(side(run == 1)).await?;
            let has_begun = async || Ok(workflow.status().await?.reruns as usize == run);
            until("the rerun", has_begun).await?;
        }

        let sum: usize = workflow.result("sum", PATIENCE).await?;
        assert_eq!(sum, mixed_repairs::PARTS * (run + 1), "sum of run {run}");
        let kind = format!("part of run {run}");
        jobs.extend((0..mixed_repairs::PARTS).map(|n| job(&kind, n)));
    }
    Ok(jobs)
}

/// Deletes the dead letters of the jobs that had to die: one from each creator for each worker.
async fn delete_doomed(queue: &Queue) -> Result {
    let inspect = queue.inspect()?;
    for name in [true, false].map(side) {
        let name = QueueName::new(name)?;
        let have_died = async || Ok(inspect.stats(&name).await?.dead == 2);
        until("two dead letters", have_died).await?;
        inspect.delete_dead(&name, Selection::All).await?;
    }
    Ok(())
}

/// Lets both workers run jobs of one kind at the same time, for each kind that the backend
/// supports. Returns the jobs.
async fn meet(queue: &Queue, ledger: &Ledger) -> Result<Vec<Mixed>> {
    let has_routes = queue.driver().routing_for(Feature::GroupLimits).is_some();
    let kinds = ["plain", "high", "low", "group"];
    let mut jobs = Vec::new();
    for kind in &kinds[..if has_routes { kinds.len() } else { 1 }] {
        // Without the limit, they would fill the slots of both workers.
        let new = Vec::from_iter((0..2 * SLOTS).map(|n| job(&format!("{MEETING} {kind}"), n)));
        for job in &new {
            let call = queue.enqueue(job.clone());
            match *kind {
                "high" => call.priority(Priority::High),
                "low" => call.priority(Priority::Low),
                "group" => call.group(MEETING).group_concurrency(LIMIT),
                _ => call,
            }
            .await?;
        }
        ledger.until(|all| have_ended(&new, all)).await?;
        if jobs.is_empty() {
            // Both workers have added to one record.
            let limits = queue.limits().await?;
            let used: u64 = limits.iter().map(|info| info.units_used).sum();
            assert_eq!(used, UNITS * new.len() as u64, "spent units");
        }
        if *kind == "group" {
            let used = queue.budget(BUDGET, MEETING).await?.used;
            assert_eq!(used, UNITS * new.len() as u64, "spent budget");
        }
        jobs.extend(new);
    }
    Ok(jobs)
}

/// Enqueues single jobs of every kind that the backend supports, and returns those that have to
/// run.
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
    if has_routes {
        call(SUCCESSOR, 0)
            .unique_by(SUCCESSOR)
            .unique_until_started()
            .await?;
        jobs.extend((1..LENGTH).map(|n| job(SUCCESSOR, n)));
        jobs.extend(enqueue_raised_and_extra(queue).await?);
    }
    Ok(jobs)
}

/// Gives the worker of the release a job whose priority a duplicate has raised, and extra jobs as
/// overlapping transactions store them.
async fn enqueue_raised_and_extra(queue: &Queue) -> Result<Vec<Mixed>> {
    let mut jobs = vec![job("raised", 0)];
    for priority in [Priority::Low, Priority::High] {
        let call = queue.enqueue(jobs[0].clone()).queue(side(true));
        let call = call.unique_key("raised").unique_for(PATIENCE * 30);
        call.priority(priority)
            .delay(Duration::from_secs(1))
            .await?;
    }
    for number in 0..2 {
        jobs.push(job("ordered extra", number));
        let call = queue
            .enqueue(job("ordered extra", number))
            .queue(side(true));
        let call = call.unique_key("extra").unique_until_started();
        let extra = call.into_new_job()?.to_extra();
        queue.driver().push(vec![extra]).await?;
    }
    Ok(jobs)
}

/// Gives both workers another packed job for each key, which must add nothing.
async fn repeat_packed(queue: &Queue) -> Result {
    for packed in Packed::all().into_iter().filter(|one| one.has_key) {
        for to in [true, false].map(side) {
            packed.enqueue(queue, to).await?;
        }
    }
    Ok(())
}

/// Checks that it exists once and has succeeded, and that none of its jobs has started too early.
fn check_packed(packed: Packed, all: &[BatchStatus], entries: &[Entry]) {
    let name = packed.name();
    let ends = all.iter().filter(|one| one.name == name);
    let ends = ends.map(|one| (one.state, one.total, one.succeeded, one.fan_out.succeeded));

    // In a batch, the added jobs are members.
    let (jobs, parts) = match packed.is_workflow {
        true => (2, PARTS as u64),
        false => (1 + PARTS as u64, 0),
    };
    let expected = (BatchState::Succeeded, jobs, jobs, parts);
    assert_eq!(Vec::from_iter(ends), [expected], "{name}");

    for pair in packed.stages().windows(2) {
        let start = entries.iter().position(|one| pair[1].contains(&one.job));
        let is_in_order = start.is_some_and(|at| have_ended(&pair[0], &entries[..at]));
        assert!(is_in_order, "too early: {:?}", pair[1]);
    }
}

fn have_ended<'a>(jobs: impl IntoIterator<Item = &'a Mixed>, entries: &[Entry]) -> bool {
    let has_ended = |job: &Mixed| entries.iter().any(|end| !end.is_start && end.job == *job);
    jobs.into_iter().all(has_ended)
}

fn check(mut jobs: Vec<Mixed>, entries: &[Entry]) {
    let (mut running, mut limited) = (HashMap::<&str, u32>::new(), 0);
    let mut started = BTreeMap::<&str, Vec<Mixed>>::new();
    for (at, entry) in entries.iter().enumerate() {
        let kind = entry.job.kind.as_str();
        let of_kind = running.entry(kind).or_default();
        if !entry.is_start {
            *of_kind -= 1;
            limited -= u32::from(entry.queue == QUEUE);
            continue;
        }
        *of_kind += 1;
        limited += u32::from(entry.queue == QUEUE);
        let earlier = started.entry(kind).or_default();
        assert_eq!(entry.attempt, 1, "{entry:?}");
        assert!(limited <= LIMIT, "over the limit: {entry:?}");
        if let Some(creator) = kind.strip_prefix("callback of ") {
            let kinds = [&["member of", "added to"][..], &["chain of"]][entry.job.number];
            for kind in kinds {
                let all = Vec::from_iter((0..LENGTH).map(|n| job(&format!("{kind} {creator}"), n)));
                assert!(have_ended(&all, &entries[..at]), "too early: {entry:?}");
            }
        }
        if kind.starts_with("group") {
            assert!(*of_kind <= PLACES, "over its group's limit: {entry:?}");
        } else if kind.starts_with("ordered") || kind.starts_with("chain") {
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
