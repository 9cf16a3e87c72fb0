//! The retry of a dead letter. The work then goes on with all that it had before it failed.

use goqueue::{
    finished::FinishedOutcome, queue::Enqueue, select::State as Selected, state::Cancelled,
};
use tokio::time::sleep;

use super::{
    prelude::*,
    status::{dead_letters, run_to_death, run_to_failure},
};
use crate::jobs::SECOND_ERROR;

columns![
    retry_by_id,
    retry_by_tag,
    retry_at_once,
    retry_that_fails_again,
    retry_at_the_end_of_keep,
    retry_with_unique_key,
    retry_with_taken_key,
    retry_with_ordering_key,
    retry_and_cancel,
    retry_and_finished_job,
];

async fn retry_job(cell: &Cell, id: JobId) -> Check {
    let dead = cell.jobs().state(Selected::Dead).ids([id]);
    ensure!(dead.retry().await?.done == 1, "the dead letter stays");
    Ok(())
}

/// After a retry of the dead letter, the work succeeds, and the callbacks are not repeated. A
/// parent that has died of its child needs its own retry.
async fn retry_by_id(cell: &mut Cell) -> Check {
    let (work, dead) = run_to_failure(cell, cell.plan("a")).await?;
    cell.release().await?;
    retry_job(cell, dead).await?;

    if let (Kind::Parent, Some(parent)) = (work.kind, &work.job) {
        cell.succeeds_once(&work, Stage::Middle).await?;
        cell.reaches(&work, State::Failed).await?;
        retry_job(cell, parent.id()).await?;
    }
    cell.succeeds(&work).await
}

/// The tag selects all dead letters of the work, and their retry lets it succeed.
async fn retry_by_tag(cell: &mut Cell) -> Check {
    let (work, _) = run_to_failure(cell, cell.plan("a").tagged()).await?;
    cell.release().await?;

    let dead = cell.jobs().state(Selected::Dead).tag(&cell.name);
    ensure!(
        dead.retry().await?.done > 0,
        "the tag selects no dead letter"
    );
    cell.succeeds(&work).await
}

/// A retry need not wait until all that follows from the death has happened. The work succeeds, and the
/// job of the call is listed so.
async fn retry_at_once(cell: &mut Cell) -> Check {
    only_if(cell.row.has_call() && cell.row.kind != Kind::Parent && cell.backend.can_look_up())?;
    cell.keep_finished_jobs();
    let plan = cell.plan("a").conduct(Conduct::Dies).tracked();
    let work = cell.enqueue(&plan).await?;
    let dead = cell.run_to_middle(&work).await?.id;

    let is_dead = async || Ok(cell.stats().await?.dead > 0);
    cell.until("the job is dead", is_dead).await?;
    retry_job(cell, dead).await?;

    cell.release().await?;
    cell.succeeds_once(&work, Stage::Middle).await?;
    cell.reaches(&work, State::Succeeded).await?;
    is_listed_as_succeeded(cell, &work).await
}

/// Work whose retry fails is dead again, with the new error, and a further retry lets it succeed. The
/// retry of a parent reaches its child.
async fn retry_that_fails_again(cell: &mut Cell) -> Check {
    let plan = cell.plan("a").conduct(Conduct::DiesTwice);
    let (work, middle) = run_to_death(cell, plan).await?;
    let dead = match (work.kind, &work.job) {
        (Kind::Parent, Some(parent)) => parent.id(),
        _ => middle,
    };
    retry_job(cell, dead).await?;

    let is_dead_again = async || {
        let letter = cell.jobs().state(Selected::Dead).ids([dead]);
        let has_new_error = letter.error(SECOND_ERROR).count().await? == 1;
        Ok(has_new_error && cell.stats().await?.dead == dead_letters(work.kind))
    };
    cell.until("it is dead with the new error", is_dead_again)
        .await?;
    cell.run_all().await?;
    cell.reaches(&work, State::Failed).await?;

    let runs = cell.log.runs(&work.label, &[Stage::Middle]).len();
    ensure!(runs == 2, "one retry gives {runs} runs");

    retry_job(cell, dead).await?;
    cell.succeeds(&work).await
}

/// A dead letter that is retried while its batch is kept continues it, however long it then runs.
async fn retry_at_the_end_of_keep(cell: &mut Cell) -> Check {
    const KEEP: Duration = Duration::from_secs(30);
    only_if(cell.row.kind.is_batch() && cell.backend.has_paused_clock())?;

    let (work, dead) = run_to_failure(cell, cell.plan("a").keep(KEEP)).await?;
    sleep(KEEP / 2).await;
    retry_job(cell, dead).await?;

    sleep(KEEP).await;
    cell.finish(&work).await
}

/// Runs the work of a call to its failure, and returns the id of the dead job too. A child is a job
/// of its own, whose retry does not bring its parent back.
async fn failed_call(cell: &mut Cell, set: fn(Enqueue) -> Enqueue) -> Check<(Work, JobId)> {
    only_if(cell.row.has_call() && cell.row.kind != Kind::Parent && cell.backend.can_look_up())?;
    run_to_failure(cell, cell.plan("a").options(set)).await
}

async fn retry_until_it_runs(cell: &Cell, work: &Work, dead: JobId) -> Check {
    retry_job(cell, dead).await?;
    let runs = async || Ok(cell.log.runs(&work.label, &[Stage::Middle]).len() == 2);
    cell.until("the retried job runs", runs).await
}

/// During the retry the work is open again and has its unique key. Afterwards the key is free.
async fn retry_with_unique_key(cell: &mut Cell) -> Check {
    let set = |job: Enqueue| job.unique_key("key");
    let (work, dead) = failed_call(cell, set).await?;
    retry_until_it_runs(cell, &work, dead).await?;

    let status = work.job.as_ref().unwrap().status().await?;
    ensure!(!status.has_ended(), "the job of the call is {status}");
    let dropped = cell.enqueue(&cell.plan("duplicate").options(set)).await?;

    cell.finish(&work).await?;
    cell.run_all().await?;
    cell.never_started(&dropped, dropped.kind.tasks())?;

    let next = cell.enqueue(&cell.plan("b").options(set)).await?;
    cell.succeeds(&next).await
}

/// The dead letter stays while other work has the unique key, and can be retried after that.
async fn retry_with_taken_key(cell: &mut Cell) -> Check {
    let set = |job: Enqueue| job.unique_key("key");
    let (work, dead) = failed_call(cell, set).await?;
    let holder = cell.prepare(cell.plan("b").options(set), HalfDone).await?;

    let letter = cell.jobs().state(Selected::Dead).ids([dead]);
    ensure!(letter.retry().await?.done == 0, "it runs beside the holder");

    cell.finish(&holder).await?;
    cell.run_all().await?;
    retry_job(cell, dead).await?;
    cell.succeeds(&work).await
}

/// The retried job waits for the work that has taken the ordering key in the meantime.
async fn retry_with_ordering_key(cell: &mut Cell) -> Check {
    let set = |job: Enqueue| job.ordering_key("key");
    let (work, dead) = failed_call(cell, set).await?;
    let holder = cell.prepare(cell.plan("b").options(set), HalfDone).await?;

    retry_job(cell, dead).await?;
    cell.run_probe().await?;
    cell.finish(&holder).await?;
    cell.succeeds(&work).await?;

    let retried = cell.log.runs(&work.label, &[Stage::Middle]).pop().unwrap();
    let of_holder = cell.log.runs(&holder.label, holder.kind.tasks());
    let is_later = of_holder.iter().all(|run| run.end < retried.start);
    ensure!(is_later, "it runs beside the holder");
    Ok(())
}

/// Cancelling the job of the call stops the retried job, and no later one starts.
async fn retry_and_cancel(cell: &mut Cell) -> Check {
    let (work, dead) = failed_call(cell, |job| job).await?;
    retry_until_it_runs(cell, &work, dead).await?;

    let result = work.job.as_ref().unwrap().cancel().await?;
    let is_open = matches!(result, Cancelled::Cancelled | Cancelled::Stopping);
    ensure!(is_open, "`cancel` returns {result:?}");

    cell.run_all().await?;
    cell.reaches(&work, State::Cancelled).await?;
    cell.never_started(&work, &[Stage::Last])
}

/// The finished job of the call changes from dead to succeeded.
async fn retry_and_finished_job(cell: &mut Cell) -> Check {
    cell.keep_finished_jobs();
    let (work, dead) = failed_call(cell, |job| job).await?;
    retry_job(cell, dead).await?;
    cell.finish(&work).await?;
    is_listed_as_succeeded(cell, &work).await
}

async fn is_listed_as_succeeded(cell: &Cell, work: &Work) -> Check {
    let id = work.job.as_ref().unwrap().id();
    let has_succeeded = async || {
        let job = cell.queue.finished_job(id).await?;
        Ok(job.is_some_and(|job| job.outcome == FinishedOutcome::Succeeded))
    };
    cell.until("it is listed as succeeded", has_succeeded).await
}
