//! What an operator does to work that is to go on.

use goqueue::{Priority, limit::Limit};

use super::{options::is_high, prelude::*};

columns![
    pause(NotStarted),
    pause(HalfDone),
    limit,
    stop_run,
    stop_runs_by_tag,
    run_now(NotStarted),
    run_now(HalfDone),
    move_to_queue(NotStarted),
    move_to_queue(HalfDone),
    move_to_priority(NotStarted),
    move_to_priority(HalfDone),
];

/// No job starts while the queue is paused, and the work goes on afterwards.
async fn pause(cell: &mut Cell, moment: Moment) -> Check {
    let work = cell.prepare(cell.plan("a").tracked(), moment).await?;

    // A new worker knows of the pause from its start.
    cell.stop().await;
    cell.queue.pause(&cell.name).await?;
    let paused = cell.log.position();
    cell.release().await?;
    cell.run_probe().await?;

    let resumed = cell.log.position();
    cell.queue.resume(&cell.name).await?;
    cell.succeeds(&work).await?;

    let has_waited = |run: &Run| !(paused..resumed).contains(&run.start);
    cell.each_run(&work, work.kind.tasks(), "the pause", has_waited)
}

/// Under a limit of one, the jobs run one at a time, and none waits for ever for its turn.
async fn limit(cell: &mut Cell) -> Check {
    let limit = Limit::new([&cell.name]).concurrency(1);
    cell.queue.set_limit(&cell.name, limit).await?;

    let plan = |label| cell.plan(label).conduct(Conduct::Hangs);
    let works = [
        cell.enqueue(&plan("a")).await?,
        cell.enqueue(&plan("b")).await?,
    ];

    cell.start()?;
    let is_middle = |run: &Run| run.stage == Stage::Middle;
    let hangs = async || Ok(cell.log.all_runs().iter().any(is_middle));
    cell.until("a job hangs", hangs).await?;
    cell.run_probe().await?;

    for work in &works {
        cell.finish(work).await?;
    }
    cell.queue.reset_limit(&cell.name).await?;
    cell.ran_one_at_a_time(cell.row.kind.tasks())
}

async fn hanging(cell: &mut Cell) -> Check<(Work, JobId)> {
    let plan = cell.plan("a").conduct(Conduct::Hangs).tagged().tracked();
    let work = cell.enqueue(&plan).await?;

    let middle = cell.run_to_middle(&work).await?;

    // A worker spares a run that may have begun after the request. It can only tell that to within
    // a call of the store, which takes seconds during a stall.
    tokio::time::sleep(std::time::Duration::from_secs(3)).await;
    Ok((work, middle.id))
}

async fn is_retried(cell: &mut Cell, work: &Work, id: JobId) -> Check {
    let is_retry = |outcome: &JobOutcome| matches!(outcome, JobOutcome::Retried(_));
    let has_stopped = async || Ok(cell.log.outcomes(id).iter().any(is_retry));
    cell.until("the run stops", has_stopped).await?;

    cell.finish(work).await
}

/// A run that is stopped counts as a failed attempt, and the work succeeds after the retry.
async fn stop_run(cell: &mut Cell) -> Check {
    let (work, id) = hanging(cell).await?;

    let is_running = cell.queue.job(&cell.name, id).stop_run().await?;
    ensure!(is_running, "`stop_run` returns false");
    is_retried(cell, &work, id).await
}

/// The tag of the work selects the run.
async fn stop_runs_by_tag(cell: &mut Cell) -> Check {
    let (work, id) = hanging(cell).await?;

    let stopped = cell.jobs().tag(&cell.name).stop_runs().await?;
    ensure!(stopped > 0, "the tag selects no run");
    is_retried(cell, &work, id).await
}

/// Delayed work starts. Work that waits for a signal goes on waiting, and does not end early.
async fn run_now(cell: &mut Cell, moment: Moment) -> Check {
    let plan = cell.plan("a").tracked();
    let plan = match moment {
        NotStarted => plan.options(|job| job.delay(HOUR)),
        HalfDone => plan,
    };
    // Without a call, each job has a delay of its own.
    only_if(cell.row.has_call() || moment == HalfDone)?;

    let work = cell.prepare(plan, moment).await?;
    cell.stop().await;
    let changed = cell.jobs().run_now().await?;
    ensure!(changed.done > 0, "no job is made due");

    cell.run_probe().await?;
    cell.run_half(&work).await?;
    cell.is_open(&work).await?;
    cell.finish(&work).await
}

/// Returns the tasks that a change of the waiting jobs applies to. Only a packed job that has not
/// started passes the change on.
fn changed_tasks(cell: &Cell, moment: Moment) -> &'static [Stage] {
    match moment {
        NotStarted if cell.row.is_packed() => cell.row.kind.tasks(),
        NotStarted => cell.row.kind.first_tasks(),
        HalfDone => &[Stage::Middle],
    }
}

/// The jobs run in the new queue, and the reference with the former queue still has their end.
async fn move_to_queue(cell: &mut Cell, moment: Moment) -> Check {
    // A parent that has moved is woken by timers, which any worker of the backend may take. If
    // another cell ends while its worker has one, that timer waits for 15 seconds.
    cell.use_own_backend().await;
    let work = cell.prepare(cell.plan("a").tracked(), moment).await?;
    cell.stop().await;

    let changed = cell.jobs().move_to_queue(&cell.other).await?;
    ensure!(changed.done > 0 && changed.unchanged == 0, "a job stays");
    let moved = cell.log.position();
    cell.finish(&work).await?;

    let has_moved = |run: &Run| run.start < moved || run.queue == cell.other;
    cell.each_run(&work, changed_tasks(cell, moment), "the queue", has_moved)
}

/// The jobs run with the new priority.
async fn move_to_priority(cell: &mut Cell, moment: Moment) -> Check {
    cell.log.look_up_jobs();
    let work = cell.prepare(cell.plan("a").tracked(), moment).await?;
    cell.stop().await;

    let changed = cell.jobs().move_to_priority(Priority::High).await?;
    ensure!(changed.done > 0 && changed.unchanged == 0, "a job stays");
    let moved = cell.log.position();
    cell.finish(&work).await?;

    let has_moved = |run: &Run| run.start < moved || is_high(run);
    cell.each_run(
        &work,
        changed_tasks(cell, moment),
        "the priority",
        has_moved,
    )
}
