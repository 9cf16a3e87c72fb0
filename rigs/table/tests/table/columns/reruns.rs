//! The rerun of a workflow.

use goqueue::Error;

use super::{
    pipelines::{enqueue, has_result},
    prelude::*,
};

columns![
    rerun,
    rerun_of_a_failure,
    rerun_with_effects("last"),
    rerun_with_effects("first"),
    rerun_with_delay,
    rerun_with_key,
    rerun_with_unique_key,
    rerun_while_running,
    rerun_after_erase,
];

/// Runs a workflow until its last callback has ended, and deploys.
async fn run_to_end(cell: &mut Cell, work: &Work) -> Check {
    cell.start()?;
    cell.succeeds_once(work, Stage::OnEnd).await?;
    cell.run_all().await?;
    cell.deploy_if_hourly().await
}

/// A rerun runs its job, the later ones and the callbacks again with their options, and no other.
async fn rerun(cell: &mut Cell) -> Check {
    let plan = cell.plan("a").options(|job| job.header("user", "7"));
    let (work, flow) = enqueue(cell, plan).await?;
    run_to_end(cell, &work).await?;

    let again = flow.rerun_from("last").await?;
    has_result(cell, &again).await?;
    let has_ended = async || Ok(cell.log.successes("a", Stage::OnEnd) == 2);
    cell.until("`on_end` runs again", has_ended).await?;

    let stages = [Stage::First, Stage::Middle, Stage::Last, Stage::AfterEnd];
    let runs = stages.map(|stage| cell.log.successes("a", stage));
    ensure!(runs == [1, 1, 2, 2], "the successes are {runs:?}");
    let ids = Vec::from_iter(cell.log.runs("a", &[Stage::Last]).iter().map(|run| run.id));
    ensure!(ids[0] == ids[1], "the job has another id");
    let has_header = |run: &Run| run.headers.contains_key("user");
    cell.each_run(&work, &[Stage::Last], "the header", has_header)
}

/// The rerun of a failed workflow runs its dead and skipped jobs, and succeeds.
async fn rerun_of_a_failure(cell: &mut Cell) -> Check {
    let (work, flow) = enqueue(cell, cell.plan("a").conduct(Conduct::Dies)).await?;
    run_to_end(cell, &work).await?;

    cell.release().await?;
    has_result(cell, &flow.rerun_from("last").await?).await?;
    let runs = cell.log.successes("a", Stage::Middle);
    ensure!(runs == 1, "{runs} successes of the dead job");
    Ok(())
}

/// A workflow that is still running has no rerun, and goes on.
async fn rerun_while_running(cell: &mut Cell) -> Check {
    let (work, flow) = enqueue(cell, cell.plan("a").conduct(Conduct::Waits)).await?;
    cell.run_half(&work).await?;

    let rerun = flow.rerun_from("first").await;
    let is_refused = matches!(rerun, Err(Error::NoRerun { .. }));
    ensure!(is_refused, "the call returns {rerun:?}");
    cell.finish(&work).await
}

/// An erased workflow has no result and no further rerun.
async fn rerun_after_erase(cell: &mut Cell) -> Check {
    only_if(cell.row.kind.is_workflow())?;
    cell.leave_other_columns().await;
    let (work, flow) = enqueue(cell, cell.plan("a").tagged()).await?;
    run_to_end(cell, &work).await?;

    let again = flow.rerun_from("last").await?;
    has_result(cell, &again).await?;
    let has_ended = async || Ok(cell.log.successes("a", Stage::OnEnd) == 2);
    cell.until("`on_end` runs again", has_ended).await?;
    cell.run_all().await?;
    cell.queue.erase(&cell.name).await?;

    let result = flow.result::<String>("last", Duration::ZERO).await;
    let errors = [result.err(), flow.rerun_from("last").await.err()];
    let is_unknown = |error: &_| matches!(error, Some(Error::UnknownBatch { .. }));
    ensure!(errors.iter().all(is_unknown), "the errors are {errors:?}");
    Ok(())
}

/// A dead job keeps its steps, unless it starts afresh. It keeps its receipts either way.
async fn rerun_with_effects(cell: &mut Cell, from: &str) -> Check {
    let (work, flow) = enqueue(cell, cell.plan("a").conduct(Conduct::ChargesAndDies)).await?;
    run_to_end(cell, &work).await?;

    cell.release().await?;
    has_result(cell, &flow.rerun_from(from).await?).await?;
    let effects = ["step", "receipt"].map(|name| cell.log.successes(name, Stage::Middle));
    let expected = [
        1 + usize::from(from == "first"),
        usize::from(cell.backend.database.is_some()),
    ];
    ensure!(effects == expected, "the effects are {effects:?}");
    Ok(())
}

/// The jobs of a cancelled workflow keep their times in its rerun.
async fn rerun_with_delay(cell: &mut Cell) -> Check {
    // Elsewhere, a cancelled job stays in its queue until it is due.
    only_if(cell.backend.can_look_up())?;
    let time = cell.queue.now() + HOUR;
    let plan = cell.plan("a").job_options(move |job| job.at(time));
    let (work, flow) = enqueue(cell, plan).await?;

    cell.start()?;
    let is_stored = async || {
        Ok(flow
            .status()
            .await
            .is_ok_and(|status| !status.is_incomplete))
    };
    cell.until("the workflow is stored", is_stored).await?;
    flow.cancel().await?;
    run_to_end(cell, &work).await?;

    flow.rerun_from("first").await?;
    cell.run_probe().await?;
    cell.is_open(&work).await?;
    cell.never_started(&work, work.kind.tasks())
}

/// The key of a workflow finds its rerun.
async fn rerun_with_key(cell: &mut Cell) -> Check {
    let (work, flow) = enqueue(cell, cell.plan("a").keyed().conduct(Conduct::Dies)).await?;
    run_to_end(cell, &work).await?;

    flow.rerun_from("first").await?;
    cell.release().await?;
    let found = cell.queue.workflow_by_key(&cell.name).await?;
    has_result(cell, &found.unwrap()).await
}

/// A rerun holds the unique key of its packed job until it has ended.
async fn rerun_with_unique_key(cell: &mut Cell) -> Check {
    only_if(cell.row.is_packed())?;
    let plan = cell.plan("a").conduct(Conduct::Dies);
    let (work, flow) = enqueue(cell, plan.options(|job| job.unique_key("key"))).await?;
    run_to_end(cell, &work).await?;

    flow.rerun_from("last").await?;
    let other = cell.plain("b").options(|job| job.unique_key("key"));
    ensure!(cell.enqueue(&other).await?.is_duplicate, "the key is free");

    cell.release().await?;
    has_result(cell, &flow).await?;
    // The packed job ends a moment after its workflow.
    cell.run_all().await?;
    ensure!(
        !cell.enqueue(&other).await?.is_duplicate,
        "the key is taken"
    );
    Ok(())
}
