//! The ways to end work from outside.
//!
//! The table of endings in the conformance suite has them for a single job with each of its
//! options, so a plain job that is enqueued directly is left out here.

use goqueue::{QueueName, batch::BatchStart};

use super::prelude::*;
use crate::{backend::Driver, jobs::LastTask};

columns![
    cancel_by_handle(NotStarted),
    cancel_by_handle(HalfDone),
    cancel_by_id(NotStarted),
    cancel_by_id(HalfDone),
    cancel_by_tag(NotStarted),
    cancel_by_tag(HalfDone),
    cancel_by_tag_of_builder(NotStarted),
    cancel_by_tag_of_builder(HalfDone),
    cancel_in(NotStarted),
    cancel_in(HalfDone),
    purge(NotStarted),
    purge(HalfDone),
    cancel_named(NotStarted),
    cancel_named(HalfDone),
    cancel_named_last_job(NotStarted),
    cancel_named_last_job(HalfDone),
    cancel_named_packed_job(NotStarted),
    cancel_named_packed_job(HalfDone),
];

/// Brings tracked work to a moment, and stops the worker, so that no job is running.
async fn waiting(cell: &mut Cell, plan: Plan, moment: Moment) -> Check<Work> {
    only_if((cell.row.kind, cell.row.way, cell.row.deploy) != (Kind::Job, Way::Direct, None))?;

    let work = cell.prepare(plan.tracked(), moment).await?;
    cell.stop().await;
    Ok(work)
}

/// Expects that no further task runs, although its signal comes.
async fn goes_no_further(cell: &mut Cell, work: &Work, moment: Moment) -> Check {
    cell.release().await?;
    cell.run_all().await?;

    if moment == NotStarted {
        cell.never_started(work, work.kind.tasks())?;
    }
    let successes = cell.log.successes(&work.label, Stage::Middle);
    ensure!(successes == 0, "the middle job goes on");
    cell.never_started(work, &[Stage::Last])
}

/// Expects that no further task runs, each status is cancelled, `on_end` runs once, no `after_end`
/// job runs, and nothing dies.
pub(super) async fn is_cancelled(cell: &mut Cell, work: &Work, moment: Moment) -> Check {
    goes_no_further(cell, work, moment).await?;
    cell.reaches(work, State::Cancelled).await?;

    if work.kind.is_batch() {
        cell.succeeds_once(work, Stage::OnEnd).await?;
    }
    cell.never_started(work, &[Stage::AfterEnd])?;

    ensure!(cell.stats().await?.dead == 0, "there is a dead letter");
    Ok(())
}

/// Expects the end of a batch or workflow that has lost some of its jobs: it fails, and its
/// `after_end` job and `on_end` run. A packed job ends too, and not as a success.
async fn has_lost_jobs(cell: &mut Cell, mut work: Work) -> Check {
    let job = work.job.take();
    cell.reaches(&work, State::Failed).await?;
    for stage in work.kind.callbacks() {
        cell.succeeds_once(&work, *stage).await?;
    }

    let Some(job) = job else { return Ok(()) };
    let has_ended = async || Ok(job.status().await?.has_ended());
    cell.until("the packed job ends", has_ended).await?;

    let state = State::from(&job.status().await?);
    ensure!(
        matches!(state, State::Failed | State::Cancelled),
        "expected the job to be Failed or Cancelled, got {state:?}"
    );
    Ok(())
}

/// `Batch::cancel` and `Workflow::cancel` cancel the work.
async fn cancel_by_handle(cell: &mut Cell, moment: Moment) -> Check {
    only_if(cell.row.kind.is_batch())?;
    let work = waiting(cell, cell.plan("a"), moment).await?;

    let id = work.batch.unwrap();
    let was_open = match work.kind {
        Kind::Batch => cell.queue.batch_by_id(id).cancel().await?,
        _ => cell.queue.workflow_by_id(id).cancel().await?,
    };
    ensure!(was_open, "`cancel` returns false");

    is_cancelled(cell, &work, moment).await
}

/// `JobRef::cancel` with the id from the call cancels the work.
async fn cancel_by_id(cell: &mut Cell, moment: Moment) -> Check {
    only_if(cell.row.has_call())?;
    let work = waiting(cell, cell.plan("a"), moment).await?;

    work.job.as_ref().unwrap().cancel().await?;
    is_cancelled(cell, &work, moment).await
}

async fn cancel_tagged(cell: &mut Cell, plan: Plan, moment: Moment) -> Check {
    cell.leave_other_columns().await;
    let work = waiting(cell, plan, moment).await?;

    // A worker would run an `after_end` job that is enqueued in the middle of the call.
    if moment == HalfDone {
        cell.run_probe().await?;
    }
    cell.queue.jobs().tag(&cell.name).cancel().await?;
    is_cancelled(cell, &work, moment).await
}

/// A selection by the tag of the call cancels the work.
async fn cancel_by_tag(cell: &mut Cell, moment: Moment) -> Check {
    only_if(cell.row.has_call())?;
    cancel_tagged(cell, cell.plan("a").tagged(), moment).await
}

/// A selection by the tag of a batch or workflow cancels it as its handle does.
async fn cancel_by_tag_of_builder(cell: &mut Cell, moment: Moment) -> Check {
    only_if(cell.row.kind.is_batch())?;
    cancel_tagged(cell, cell.plan("a").tagged_on_builder(), moment).await
}

/// `cancel_in` returns true, and the work is cancelled after the commit. For a packed job that is
/// unpacked, it returns false, and the work goes on.
async fn cancel_in(cell: &mut Cell, moment: Moment) -> Check {
    only_if(cell.row.has_call() && cell.backend.database.is_some())?;
    let work = waiting(cell, cell.plan("a"), moment).await?;

    let database = cell.backend.database.as_ref().unwrap();
    let is_removed = database.cancel(work.job.as_ref().unwrap()).await?;
    if cell.row.is_packed() && moment == HalfDone {
        ensure!(!is_removed, "`cancel_in` returns true");
        cell.start()?;
        return cell.finish(&work).await;
    }
    ensure!(is_removed, "`cancel_in` returns false");

    // The batch and the children learn of it within a second, and may go on until then.
    cell.start()?;
    cell.reaches(&work, State::Cancelled).await?;
    if moment == HalfDone {
        cell.run_all().await?;
    }
    is_cancelled(cell, &work, moment).await
}

/// A purge cancels the work of a call. A batch or workflow that was enqueued directly fails.
async fn purge(cell: &mut Cell, moment: Moment) -> Check {
    // A job that waits for a signal polls there, and the purge is refused while it is delayed.
    only_if(cell.backend.driver != Driver::LikeSqs || moment == NotStarted)?;
    let work = waiting(cell, cell.plan("a"), moment).await?;

    let name = QueueName::new(&cell.name)?;
    cell.queue.inspect()?.purge(&name).await?;

    if cell.row.has_call() {
        return is_cancelled(cell, &work, moment).await;
    }
    goes_no_further(cell, &work, moment).await?;
    has_lost_jobs(cell, work).await
}

/// No job with the name runs, even if it is still packed. Its batch or workflow fails.
async fn cancel_named(cell: &mut Cell, moment: Moment) -> Check {
    let work = waiting(cell, cell.plan("a"), moment).await?;
    cell.queue.cancel_named(&cell.name, Task::NAME).await?;

    if !work.kind.is_batch() {
        return is_cancelled(cell, &work, moment).await;
    }
    goes_no_further(cell, &work, moment).await?;
    has_lost_jobs(cell, work).await
}

/// A job that waits for others counts as enqueued with its workflow, so its name cancels it.
async fn cancel_named_last_job(cell: &mut Cell, moment: Moment) -> Check {
    only_if(cell.row.kind.is_workflow())?;
    let work = waiting(cell, cell.plan("a"), moment).await?;
    cell.queue.cancel_named(&cell.name, LastTask::NAME).await?;

    cell.release().await?;
    cell.start()?;
    cell.succeeds_once(&work, Stage::Middle).await?;
    cell.succeeds_once(&work, Stage::OnEnd).await?;

    cell.never_started(&work, &[Stage::Last])?;
    has_lost_jobs(cell, work).await
}

/// The name of the packed job cancels its work.
async fn cancel_named_packed_job(cell: &mut Cell, moment: Moment) -> Check {
    only_if(cell.row.is_packed())?;
    let work = waiting(cell, cell.plan("a"), moment).await?;
    cell.queue
        .cancel_named(&cell.name, BatchStart::NAME)
        .await?;

    // It is a worker that removes the packed job, and the other jobs may go on until then.
    cell.start()?;
    cell.reaches(&work, State::Cancelled).await?;
    is_cancelled(cell, &work, moment).await
}
