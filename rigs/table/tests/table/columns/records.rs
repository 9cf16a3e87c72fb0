//! What is reported and kept of work: metrics, hooks and finished jobs, and erasing them.

use goqueue::{
    finished::{FinishedJob, FinishedOutcome},
    history::Period,
};

use super::{prelude::*, status::run_to_failure};

columns![
    metrics,
    interrupted_run,
    batch_ended(State::Succeeded),
    batch_ended(State::Failed),
    finished_jobs,
    finished_job_of_a_failure,
    erase(NotStarted),
    erase(HalfDone),
    erase_after_the_end,
];

/// Returns the number of jobs that a worker settles for the work.
pub(super) fn count_jobs(cell: &Cell) -> u64 {
    let kind = cell.row.kind;
    (kind.tasks().len() + kind.callbacks().len()) as u64 + u64::from(cell.row.is_packed())
}

/// `on_job_complete` and the report of the worker count each job once, also a packed one. Only a
/// parent has further runs.
async fn metrics(cell: &mut Cell) -> Check {
    let work = cell.enqueue(&cell.plan("a")).await?;
    cell.succeeds(&work).await?;
    cell.run_all().await?;
    let report = cell.stop().await;

    let runs = cell.log.metrics();
    let successes = runs
        .iter()
        .filter(|run| run.outcome == JobOutcome::Succeeded);
    let (successes, jobs) = (successes.count() as u64, count_jobs(cell));
    ensure!(
        cell.is_right_count(successes, jobs),
        "{successes} successes of {jobs} jobs"
    );
    ensure!(report.failed == 0, "the report has a failed run");

    if work.kind != Kind::Parent {
        let counts = [runs.len() as u64, report.finished];
        let are_right = counts.iter().all(|count| cell.is_right_count(*count, jobs));
        let seen = Vec::from_iter(runs.iter().map(|run| (&run.name, run.outcome)));
        ensure!(are_right, "{counts:?} runs of {jobs} jobs: {seen:?}");
    }
    Ok(())
}

/// The history counts the run that a shutdown interrupts, under the name of its job.
async fn interrupted_run(cell: &mut Cell) -> Check {
    let work = cell
        .enqueue(&cell.plan("a").conduct(Conduct::Hangs))
        .await?;
    let worker = cell.worker().history(true);
    cell.start_with(worker.shutdown_grace(Duration::ZERO))?;
    cell.run_to_middle(&work).await?;
    cell.stop().await;

    // Like its other runs, it is counted under the name with which the job is stored.
    let history = || cell.queue.history(Period::Hour).queue(&cell.name);
    let current = history().name(Task::NAME).await?.total;
    let former = history().name("operations.former_task").await?.total;
    let is_counted = [current, former].map(|runs| runs.interrupted > 0 && runs.cut_in_a_row == 1);
    ensure!(is_counted.contains(&true), "the history has {current:?}");
    cell.finish(&work).await
}

/// Hooks see one end of a batch or workflow, and none of its fan-out.
async fn batch_ended(cell: &mut Cell, state: State) -> Check {
    only_if(cell.row.kind.is_batch())?;

    let work = match state {
        State::Failed => run_to_failure(cell, cell.plan("a")).await?.0,
        _ => cell.enqueue(&cell.plan("a")).await?,
    };
    cell.start()?;
    cell.succeeds_once(&work, Stage::OnEnd).await?;
    cell.run_all().await?;
    cell.stop().await;

    let runs = cell.log.all_runs();
    let is_own = |id| work.batch == Some(id) || runs.iter().any(|run| run.batch == Some(id));
    let ends = cell.backend.ends.0.lock().unwrap().clone();
    let ends = Vec::from_iter(ends.iter().filter(|end| is_own(end.id)));

    ensure!(ends.len() == 1, "hooks see {} ends", ends.len());
    ensure!(
        (Some(ends[0].id), State::from(ends[0].state)) == (work.batch, state),
        "hooks see another end"
    );
    Ok(())
}

async fn finished(cell: &Cell, id: JobId) -> Check<FinishedJob> {
    let mut job = None;
    let is_kept = async || {
        job = cell.queue.finished_job(id).await?;
        Ok(job.is_some())
    };
    cell.until("a job is listed as finished", is_kept).await?;

    Ok(job.unwrap())
}

/// Each task has a record that names its batch or workflow. That of the call covers the whole work.
async fn finished_jobs(cell: &mut Cell) -> Check {
    cell.keep_finished_jobs();
    let work = cell.prepare(cell.plan("a"), HalfDone).await?;

    // The end of a run is written a moment after it, and before its worker stops.
    cell.stop().await;
    if let Some(job) = &work.job {
        let early = cell.queue.finished_job(job.id()).await?;
        ensure!(early.is_none(), "work that is half done is finished");
    }
    cell.finish(&work).await?;

    for run in cell.log.runs(&work.label, work.kind.tasks()) {
        let (stage, job) = (run.stage, finished(cell, run.id).await?);
        let outcome = job.outcome;
        ensure!(outcome == FinishedOutcome::Succeeded, "{stage:?} {outcome}");
        ensure!(job.batch == work.batch, "a record names another batch");
    }
    if let Some(job) = &work.job {
        let outcome = finished(cell, job.id()).await?.outcome;
        ensure!(outcome == FinishedOutcome::Succeeded, "the job {outcome}");
    }
    Ok(())
}

/// The record of the job that has died has its error, and so has that of the call.
async fn finished_job_of_a_failure(cell: &mut Cell) -> Check {
    cell.keep_finished_jobs();
    let (work, dead) = run_to_failure(cell, cell.plan("a")).await?;

    for id in work.job.iter().map(|job| job.id()).chain([dead]) {
        let job = finished(cell, id).await?;
        let (name, outcome) = (&job.name, job.outcome);
        ensure!(outcome == FinishedOutcome::Dead, "`{name}` is {outcome}");

        let has_error = job.error.is_some_and(|error| error.contains(ERROR));
        ensure!(has_error, "`{name}` lacks the error");
        ensure!(
            id != dead || job.batch == work.batch,
            "a record names another batch"
        );
    }
    Ok(())
}

/// Work that has not ended is reported, and goes on.
async fn erase(cell: &mut Cell, moment: Moment) -> Check {
    cell.leave_other_columns().await;
    let work = cell.prepare(cell.plan("a").tagged(), moment).await?;

    // SQS only reports what is in the state store.
    let erased = cell.queue.erase(&cell.name).await?;
    let can_know = erased.has_searched_queues || moment == HalfDone;
    ensure!(erased.has_live() || !can_know, "the work is not reported");

    cell.finish(&work).await
}

/// The tag erases the status of the work, and the records of all its tasks.
async fn erase_after_the_end(cell: &mut Cell) -> Check {
    cell.leave_other_columns().await;
    cell.keep_finished_jobs();
    let work = cell.enqueue(&cell.plan("a").tagged().tracked()).await?;
    cell.succeeds(&work).await?;
    cell.run_all().await?;
    cell.stop().await;

    let is_erased = async || Ok(!cell.queue.erase(&cell.name).await?.has_live());
    cell.until("nothing is reported as live", is_erased).await?;

    let tasks = cell.log.runs(&work.label, work.kind.tasks());
    let calls = work.job.iter().map(|job| job.id());
    let ids = Vec::from_iter(tasks.iter().map(|run| run.id).chain(calls));
    let kept = cell.queue.finished_jobs(&ids).await?;
    ensure!(kept.is_empty(), "finished jobs stay");

    // On SQS, a job without an outcome counts as not finished.
    for (source, state) in cell.states(&work).await? {
        ensure!(
            state != State::Succeeded,
            "the status of the {source} stays"
        );
    }
    Ok(())
}
