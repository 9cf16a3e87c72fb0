//! The options of `enqueue` that say where, when and how the jobs run.

use goqueue::{
    Priority,
    middleware::ExpireExt,
    queue::{Enqueue, hook_fn},
};
use tokio::time::Instant;

use super::prelude::*;
use super::traces::trace_context;

columns![
    queue,
    delay,
    at,
    max_attempts,
    retry,
    priority,
    group,
    group_rate,
    timeout,
    timeout_of_none,
    header,
    tag,
    expires_in,
    own_options_of_jobs,
    enqueue_hook,
    trace_context,
];

/// SQS counts delays in whole seconds.
const SECOND: Duration = Duration::from_secs(1);

/// Backends round times to milliseconds.
const ROUNDING: Duration = Duration::from_millis(5);

/// Runs work with an option, and expects it of each job that the option is for.
async fn applies(
    cell: &mut Cell,
    property: &str,
    set: impl Fn(Enqueue) -> Enqueue + Send + Sync + 'static,
    holds: impl Fn(&Run) -> bool,
) -> Check {
    let work = cell.enqueue(&cell.plan("a").options(set)).await?;
    cell.succeeds(&work).await?;
    cell.each_run(&work, cell.row.tasks_with_options(), property, holds)
}

/// The jobs run in the queue of the call.
async fn queue(cell: &mut Cell) -> Check {
    let (name, expected) = (cell.other.clone(), cell.other.clone());
    let set = move |job: Enqueue| job.queue(&name);
    applies(cell, "the queue", set, |run| run.queue == expected).await
}

/// No job starts before the delay is over.
async fn delay(cell: &mut Cell) -> Check {
    let due = Instant::now() + SECOND - ROUNDING;
    let set = |job: Enqueue| job.delay(SECOND);
    applies(cell, "the delay", set, |run| run.started_at >= due).await
}

/// No job starts before the time.
async fn at(cell: &mut Cell) -> Check {
    let due = Instant::now() + SECOND - ROUNDING;
    let time = cell.queue.now() + SECOND;
    let set = move |job: Enqueue| job.at(time);
    applies(cell, "the time", set, |run| run.started_at >= due).await
}

/// The jobs have this many attempts.
async fn max_attempts(cell: &mut Cell) -> Check {
    let set = |job: Enqueue| job.max_attempts(3);
    applies(cell, "the attempts", set, |run| run.max_attempts == 3).await
}

/// A failed job is retried by this policy, and not by that of the worker.
async fn retry(cell: &mut Cell) -> Check {
    let policy = RetryPolicy::constant(SECOND).jitter(0.0).max_attempts(4);
    let plan = cell.plan("a").conduct(Conduct::FailsOnce);
    let plan = plan.options(move |job| job.retry(policy));

    let work = cell.enqueue(&plan).await?;
    cell.succeeds(&work).await?;

    let follows_it = |run: &Run| {
        let outcomes = cell.log.outcomes(run.id);
        run.max_attempts == 4 && outcomes.contains(&JobOutcome::Retried(SECOND))
    };
    let tasks = cell.row.tasks_with_options();
    cell.each_run(&work, tasks, "the policy", follows_it)
}

pub(super) fn is_high(run: &Run) -> bool {
    (run.stored.as_ref()).is_some_and(|job| job.priority == Priority::High)
}

/// The jobs are stored with the priority.
async fn priority(cell: &mut Cell) -> Check {
    cell.log.look_up_jobs();
    let set = |job: Enqueue| job.priority(Priority::High);
    applies(cell, "the priority", set, is_high).await
}

fn is_in_group(run: &Run) -> bool {
    let group = run.stored.as_ref().and_then(|job| job.group.as_ref());
    group.is_some_and(|group| group.key == "tenant")
}

/// In a group with one place, the jobs run one at a time, and none waits for ever for that place.
async fn group(cell: &mut Cell) -> Check {
    cell.log.look_up_jobs();
    let plan = |label| {
        let plan = cell.plan(label).conduct(Conduct::Hangs);
        plan.options(|job| job.group("tenant").group_concurrency(1))
    };
    let works = [
        cell.enqueue(&plan("a")).await?,
        cell.enqueue(&plan("b")).await?,
    ];

    cell.start()?;
    let is_middle = |run: &Run| run.stage == Stage::Middle;
    let hangs = async || Ok(cell.log.all_runs().iter().any(is_middle));
    cell.until("a job hangs", hangs).await?;
    cell.run_probe().await?;

    let tasks = cell.row.tasks_with_options();
    for work in &works {
        cell.finish(work).await?;
        cell.each_run(work, tasks, "the group", is_in_group)?;
    }
    cell.ran_one_at_a_time(tasks)
}

/// The jobs start no faster than the rate of their group.
async fn group_rate(cell: &mut Cell) -> Check {
    const WINDOW: Duration = Duration::from_millis(200);

    cell.log.look_up_jobs();
    let began = Instant::now();
    let set = |job: Enqueue| job.group("tenant").group_rate("1/200ms");
    let works = [
        cell.enqueue(&cell.plan("a").options(set)).await?,
        cell.enqueue(&cell.plan("b").options(set)).await?,
    ];

    let tasks = cell.row.tasks_with_options();
    let mut starts = Vec::new();
    for work in &works {
        cell.succeeds(work).await?;
        cell.each_run(work, tasks, "the group", is_in_group)?;
        starts.extend(cell.log.runs(&work.label, tasks));
    }

    let last = starts.iter().map(|run| run.started_at).max().unwrap();
    let windows = 2 * tasks.len() as u32 - 1;
    ensure!(
        last + ROUNDING >= began + windows * WINDOW,
        "the jobs start faster than the rate"
    );
    Ok(())
}

/// Each run has the timeout.
async fn timeout(cell: &mut Cell) -> Check {
    let set = |job: Enqueue| job.timeout(HOUR);
    applies(cell, "the timeout", set, |run| run.timeout == Some(HOUR)).await
}

/// No run has the timeout of the worker.
async fn timeout_of_none(cell: &mut Cell) -> Check {
    let plan = cell.plan("a").options(|job| job.timeout(Duration::MAX));
    let work = cell.enqueue(&plan).await?;
    cell.start_with(cell.worker().timeout(HOUR))?;
    cell.succeeds(&work).await?;

    let tasks = cell.row.tasks_with_options();
    cell.each_run(&work, tasks, "no timeout", |run| run.timeout.is_none())
}

fn has_tenant(run: &Run, tenant: &str) -> bool {
    run.headers.get("tenant").is_some_and(|own| own == tenant)
}

/// The handlers see the header.
async fn header(cell: &mut Cell) -> Check {
    let set = |job: Enqueue| job.header("tenant", "7");
    applies(cell, "the header", set, |run| has_tenant(run, "7")).await
}

/// All jobs have the tag, also children and parts.
async fn tag(cell: &mut Cell) -> Check {
    let work = cell.enqueue(&cell.plan("a").tagged()).await?;
    cell.succeeds(&work).await?;

    let has_it = |run: &Run| run.tags.contains(&cell.name);
    cell.each_run(&work, work.kind.tasks(), "the tag", has_it)
}

/// Work that has not started by its deadline does not run, and does not stay open.
async fn expires_in(cell: &mut Cell) -> Check {
    let plan = cell.plan("a").options(|job| job.expires_in(ROUNDING));
    let work = cell.enqueue(&plan).await?;

    let deadline = cell.queue.now() + 2 * ROUNDING;
    let has_passed = async || Ok(cell.queue.now() > deadline);
    cell.until("the deadline has passed", has_passed).await?;

    cell.start_with(cell.worker())?;
    cell.run_all().await?;
    cell.never_started(&work, work.kind.tasks())?;

    let is_open = |(_, state): &(_, State)| *state == State::Open;
    let has_ended = async || Ok(!cell.states(&work).await?.iter().any(is_open));
    cell.until("the work has ended", has_ended).await
}

/// The options of a packed job are only defaults: those of its own jobs win.
async fn own_options_of_jobs(cell: &mut Cell) -> Check {
    only_if(cell.row.is_packed())?;

    let plan = cell
        .plan("a")
        .options(|job| job.max_attempts(3).timeout(HOUR).header("tenant", "7"))
        .job_options(|job| job.max_attempts(5).timeout(2 * HOUR).header("tenant", "8"));
    let work = cell.enqueue(&plan).await?;
    cell.succeeds(&work).await?;

    let has_own =
        |run: &Run| (run.max_attempts, run.timeout) == (5, Some(2 * HOUR)) && has_tenant(run, "8");
    cell.each_run(&work, work.kind.first_tasks(), "its own options", has_own)
}

/// A hook sees every job, also those that handlers enqueue.
async fn enqueue_hook(cell: &mut Cell) -> Check {
    cell.add_hook(hook_fn(|job| {
        let name = job.name().to_owned();
        job.headers_mut().insert("seen".into(), name);
        Ok(())
    }));
    let work = cell.enqueue(&cell.plan("a")).await?;
    cell.succeeds(&work).await?;

    // A header that is inherited from a packed job has the name of that job.
    let was_seen = |run: &Run| {
        let name = run.headers.get("seen");
        name.is_some_and(|name| name.starts_with("operations."))
    };
    let jobs = [work.kind.tasks(), work.kind.callbacks()].concat();
    cell.each_run(&work, &jobs, "the header of the hook", was_seen)
}
