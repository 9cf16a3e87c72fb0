//! What a caller learns of work: its status, its result and its progress.

use goqueue::{BatchId, Error, JobStatus};

use super::prelude::*;

columns![
    found_by_id,
    found_by_key,
    found_by_tag(NotStarted),
    found_by_tag(HalfDone),
    tracked,
    result,
    result_of_a_failure,
    watch,
    progress,
];

/// Runs tracked work until its middle job is dead, and all that follows from it has happened.
/// Returns the id of that job too.
pub(super) async fn run_to_failure(cell: &mut Cell, plan: Plan) -> Check<(Work, JobId)> {
    run_to_death(cell, plan.conduct(Conduct::Dies)).await
}

/// The same for a plan that has its own way to die.
pub(super) async fn run_to_death(cell: &mut Cell, plan: Plan) -> Check<(Work, JobId)> {
    let work = cell.enqueue(&plan.tracked()).await?;
    let middle = cell.run_to_middle(&work).await?;

    for stage in work.kind.callbacks() {
        cell.succeeds_once(&work, *stage).await?;
    }
    let are_dead = async || Ok(cell.stats().await?.dead >= dead_letters(work.kind));
    cell.until("the job is dead", are_dead).await?;

    cell.run_all().await?;
    cell.deploy_if_hourly().await?;
    Ok((work, middle.id))
}

/// A parent dies of its child, but a packed job leaves no second dead letter.
pub(super) fn dead_letters(kind: Kind) -> u64 {
    if kind == Kind::Parent { 2 } else { 1 }
}

/// Returns the batch or workflow with the key of the cell.
pub(super) async fn find_by_key(cell: &Cell) -> Check<Option<BatchId>> {
    let (queue, key) = (&cell.queue, &cell.name);
    Ok(match cell.row.kind {
        Kind::Batch => queue.batch_by_key(key).await?.map(|batch| batch.id()),
        _ => queue.workflow_by_key(key).await?.map(|flow| flow.id()),
    })
}

/// Work has a status before it starts, and a workflow lists its jobs.
async fn found_by_id(cell: &mut Cell) -> Check {
    only_if(cell.backend.can_look_up() || !cell.row.has_call())?;
    let work = cell.enqueue(&cell.plan("a")).await?;

    if let Some(job) = &work.job {
        let status = job.status().await?;
        ensure!(status == JobStatus::Waiting, "the job is {status}");
    }
    cell.is_open(&work).await?;

    if let Some(id) = work.batch.filter(|_| work.kind.is_workflow()) {
        let jobs = cell.queue.workflow_by_id(id).jobs().await?;
        let lists = |name| jobs.iter().any(|job| job.name == name);
        ensure!(lists("first") && lists("last"), "`jobs` lacks a job");
    }
    cell.succeeds(&work).await
}

/// Before it starts, a batch or workflow is found by its key, and a job by its unique key.
async fn found_by_key(cell: &mut Cell) -> Check {
    only_if(cell.backend.can_look_up() || !cell.row.has_call())?;

    if cell.row.kind.is_batch() {
        let work = cell.enqueue(&cell.plan("a").keyed()).await?;

        // A transaction leaves the record of the key to another connection, and does not wait.
        if cell.row.way == Way::Transaction {
            let is_noted = async || Ok(find_by_key(cell).await?.is_some());
            cell.until("the key is noted", is_noted).await?;
        }

        ensure!(find_by_key(cell).await? == work.batch, "it is not found");
        return cell.succeeds(&work).await;
    }

    let plan = cell.plan("a").options(|job| job.unique_key("key"));
    let work = cell.enqueue(&plan).await?;
    let found = cell.jobs().unique_keys(["key"]).count().await?;
    ensure!(found == 1, "it is not found");
    cell.succeeds(&work).await
}

/// The tag selects the job of the call, and the job that waits for a signal.
async fn found_by_tag(cell: &mut Cell, moment: Moment) -> Check {
    let work = cell.prepare(cell.plan("a").tagged(), moment).await?;
    cell.stop().await;

    let mut found = Vec::new();
    let mut jobs = cell.jobs().tag(&cell.name).list();
    while let Some(job) = jobs.next().await {
        found.push(job?.id());
    }

    let middle = cell.log.runs(&work.label, &[Stage::Middle]);
    let has_middle = middle.iter().all(|run| found.contains(&run.id));
    ensure!(has_middle, "the job that waits is not found");

    let has_call = work.job.iter().all(|job| found.contains(&job.id()));
    ensure!(has_call && !found.is_empty(), "the work is not found");
    Ok(())
}

/// The status has no end while the work is half done, and is a success afterwards.
async fn tracked(cell: &mut Cell) -> Check {
    let work = cell.prepare(cell.plan("a").tracked(), HalfDone).await?;
    cell.is_open(&work).await?;
    cell.finish(&work).await
}

fn is_complete(cell: &Cell, work: &Work) -> bool {
    let has_succeeded = |stage: &Stage| cell.log.successes(&work.label, *stage) > 0;
    work.kind.tasks().iter().all(has_succeeded)
}

/// `result`, or `wait` if there is no call, returns when all tasks have succeeded.
async fn result(cell: &mut Cell) -> Check {
    let work = cell.prepare(cell.plan("a").tracked(), HalfDone).await?;
    let patience = cell.backend.patience();

    let end = async {
        if let Some(job) = &work.job {
            job.result::<serde::de::IgnoredAny>(patience).await?;
        } else {
            let status = match (work.kind, work.batch.unwrap()) {
                (Kind::Batch, id) => cell.queue.batch_by_id(id).wait(patience).await?,
                (_, id) => cell.queue.workflow_by_id(id).wait(patience).await?,
            };
            let state = State::from(status.state);
            ensure!(state == State::Succeeded, "`wait` returns {state:?}");
        }

        ensure!(is_complete(cell, &work), "it returns before the end");
        Ok(())
    };
    tokio::try_join!(end, release_after_a_read(cell, &work)).map(drop)
}

/// Gives a concurrent reader the time to see work that is half done.
async fn release_after_a_read(cell: &Cell, work: &Work) -> Check {
    cell.is_open(work).await?;
    cell.release().await
}

/// `result` has the error of the job that has died, and a batch or workflow counts that job once.
async fn result_of_a_failure(cell: &mut Cell) -> Check {
    let (work, _) = run_to_failure(cell, cell.plan("a")).await?;

    if let Some(job) = &work.job {
        let result = job.result::<serde::de::IgnoredAny>(cell.backend.patience());
        let error = match result.await {
            Err(Error::NoResult { status, .. }) => status.to_string(),
            result => result.map(|_| "Ok".into())?,
        };
        ensure!(
            error.starts_with("dead") && error.contains(ERROR),
            "`result` returns {error}"
        );
    }
    cell.reaches(&work, State::Failed).await?;

    if work.kind.is_batch() {
        let status = cell.batch_status(&work).await?;
        let counts = (status.dead, status.fan_out.dead, status.pending);
        let dead_parts = u64::from(work.kind == Kind::FanOut);
        ensure!(counts == (1, dead_parts, 0), "the counts are {counts:?}");
    }

    let dead = cell.stats().await?.dead;
    ensure!(dead == dead_letters(work.kind), "{dead} dead letters");
    Ok(())
}

/// The stream of the status ends with a success, when all tasks have succeeded.
async fn watch(cell: &mut Cell) -> Check {
    let work = cell.prepare(cell.plan("a").tracked(), HalfDone).await?;

    let end = async {
        let mut last = State::Unknown;
        if let Some(job) = &work.job {
            let mut updates = job.watch();
            while let Some(status) = updates.next().await {
                last = State::from(&status?);
            }
        } else {
            let mut updates = match (work.kind, work.batch.unwrap()) {
                (Kind::Batch, id) => cell.queue.batch_by_id(id).watch(),
                (_, id) => cell.queue.workflow_by_id(id).watch(),
            };
            while let Some(status) = updates.next().await {
                last = status?.state.into();
            }
        }

        ensure!(last == State::Succeeded, "the last update is {last:?}");
        ensure!(is_complete(cell, &work), "it ends before the work");
        Ok(())
    };
    tokio::try_join!(end, release_after_a_read(cell, &work)).map(drop)
}

/// A job has the progress that it reports, a parent its calls, and a batch or workflow its counts.
async fn progress(cell: &mut Cell) -> Check {
    let plan = cell.plan("a").conduct(Conduct::Hangs).tracked();
    let work = cell.enqueue(&plan).await?;
    cell.run_to_middle(&work).await?;

    let is_shown = async || {
        if !work.kind.is_batch() {
            let job = work.job.as_ref().unwrap();
            return Ok(match work.kind {
                Kind::Parent => cell.queue.steps(job.id()).await?.len() == 2,
                _ => (job.progress().await?).is_some_and(|now| (now.done, now.total) == (1, 2)),
            });
        }

        let status = cell.batch_status(&work).await?;
        let (jobs, parts) = ((status.succeeded, status.total), status.fan_out);
        Ok(match work.kind {
            Kind::Batch => jobs == (1, 2),
            Kind::Workflow => jobs == (1, 4),
            _ => (jobs, parts.succeeded, parts.total) == ((0, 3), 1, 2),
        })
    };
    cell.until("the progress shows", is_shown).await?;

    cell.finish(&work).await
}
