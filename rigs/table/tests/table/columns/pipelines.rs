//! Units of a limit, the result of a workflow, and the bounds of a schedule.

use goqueue::{Workflow, limit::Limit};

use super::prelude::*;
use crate::jobs::UNITS;

columns![spend, result, result_of_a_failure, schedule_with_bounds,];

/// The real costs of all jobs of the work count towards the limit, each once.
async fn spend(cell: &mut Cell) -> Check {
    let limit = Limit::new([&cell.name]).concurrency(4);
    let limit = limit.units("100/5m".parse()?);
    cell.queue.set_limit(&cell.name, limit).await?;

    let plan = cell.plan("a").conduct(Conduct::Spends);
    let work = cell.enqueue(&plan).await?;
    cell.succeeds(&work).await?;

    let expected = UNITS * work.kind.tasks().len() as u64;
    let are_counted = async || {
        let mut limits = cell.queue.limits().await?.into_iter();
        Ok(limits.any(|info| info.name == cell.name && info.units_used == expected))
    };
    cell.until("the real costs count", are_counted).await
}

pub(super) async fn enqueue(cell: &Cell, plan: Plan) -> Check<(Work, Workflow)> {
    only_if(cell.row.kind.is_workflow())?;

    let work = cell.enqueue(&plan).await?;
    let flow = cell.queue.workflow_by_id(work.batch.unwrap());
    Ok((work, flow))
}

pub(super) async fn has_result(cell: &Cell, flow: &Workflow) -> Check {
    let output: String = flow.result("last", cell.backend.patience()).await?;
    ensure!(output == "a", "the result is `{output}`");
    Ok(())
}

/// `result` waits for the end, and returns the output of a job.
async fn result(cell: &mut Cell) -> Check {
    let (_, flow) = enqueue(cell, cell.plan("a")).await?;
    cell.start()?;
    has_result(cell, &flow).await
}

/// `result` and the status have the error of the dead job.
async fn result_of_a_failure(cell: &mut Cell) -> Check {
    let (_, flow) = enqueue(cell, cell.plan("a").conduct(Conduct::Dies)).await?;
    cell.start()?;

    let result = flow.result::<String>("last", cell.backend.patience()).await;
    let has_error = |text: String| text.contains(ERROR);
    ensure!(
        result
            .as_ref()
            .is_err_and(|error| has_error(error.to_string())),
        "the result is {result:?}"
    );
    let error = flow.status().await?.error;
    ensure!(error.is_some_and(has_error), "the status lacks the error");
    Ok(())
}

/// A schedule with one time between its start and its end starts the work once, and stays listed.
async fn schedule_with_bounds(cell: &mut Cell) -> Check {
    only_if(cell.row.is_one_plain_call())?;
    let plan = cell.plan("a");
    let (job, _) = plan.call(&cell.queue)?;

    let now = cell.queue.now();
    let once = Schedule::every(Duration::from_secs(1))
        .starting(now)
        .until(now);
    cell.queue.set_schedule(&cell.name, once, job).await?;

    // The worker of another cell may enqueue it.
    cell.succeeds(&plan.unidentified()).await?;
    let has_ended = async || {
        let info = cell.queue.schedule(&cell.name).await?;
        Ok(info.is_some_and(|info| info.next.is_none()))
    };
    cell.until("the schedule has ended", has_ended).await
}
