//! Unique keys, ordering keys and the keys of batches. Each of them is for the whole work.

use goqueue::{limit::Limit, queue::Enqueue};

use super::{endings::is_cancelled, prelude::*};

columns![
    unique_key(NotStarted),
    unique_key(HalfDone),
    unique_key_in_a_busy_queue,
    unique_key_with_a_rate,
    unique_by,
    unique_for,
    unique_until_started,
    replace(NotStarted),
    replace(HalfDone),
    replace_while_running,
    ordering_key,
    ordering_key_after_cancel,
    ordering_key_of_its_jobs_too,
    key(NotStarted),
    key(HalfDone),
];

#[derive(serde::Serialize, serde::Deserialize, Job)]
#[job(name = "operations.endless", register = false)]
struct Endless;

type Set = fn(Enqueue) -> Enqueue;

/// Enqueues work whose key is taken. An outbox accepts it, and its target drops it.
async fn duplicate(cell: &Cell, set: Set) -> Check<Work> {
    let work = cell.enqueue(&cell.plan("duplicate").options(set)).await?;
    ensure!(
        work.is_duplicate || cell.row.way == Way::Outbox,
        "the duplicate is stored"
    );
    Ok(work)
}

async fn is_unique(cell: &mut Cell, moment: Moment, set: Set) -> Check {
    only_if(cell.row.has_call())?;

    let first = cell.prepare(cell.plan("a").options(set), moment).await?;
    let dropped = duplicate(cell, set).await?;
    cell.finish(&first).await?;
    cell.run_all().await?;
    cell.never_started(&dropped, dropped.kind.tasks())?;

    let next = cell.enqueue(&cell.plan("b").options(set)).await?;
    ensure!(!next.is_duplicate, "the key is taken after the end");
    cell.succeeds(&next).await
}

/// The key is taken until the work has ended, and free afterwards.
async fn unique_key(cell: &mut Cell, moment: Moment) -> Check {
    is_unique(cell, moment, |job| job.unique_key("key")).await
}

/// Expects that the key of some work is free again, although no further job of its queue can start.
async fn frees_its_key(cell: &Cell, work: &Work) -> Check {
    cell.reaches(work, State::Succeeded).await?;

    let next = cell.plain("b").options(|job| job.unique_key("key"));
    let is_free = async || Ok(!cell.enqueue(&next).await?.is_duplicate);
    cell.until("the key is free", is_free).await
}

/// Enqueues unique work, whose middle job hangs.
async fn unique_work(cell: &mut Cell) -> Check<Work> {
    only_if(cell.row.has_call())?;
    let plan = cell.plan("a").conduct(Conduct::Hangs).tracked();
    cell.enqueue(&plan.options(|job| job.unique_key("key")))
        .await
}

/// Work frees its key at its end, while endless jobs take each slot that comes free.
async fn unique_key_in_a_busy_queue(cell: &mut Cell) -> Check {
    // Any other work needs a slot after its middle job.
    only_if(matches!(cell.row.kind, Kind::Job | Kind::Batch))?;
    let work = unique_work(cell).await?;
    let endless = async |_: Endless, _| -> JobResult { std::future::pending().await };
    cell.start_with(cell.worker().handle(endless))?;
    cell.run_to_middle(&work).await?;

    let backlog = cell.queue.enqueue_all((0..8).map(|_| Endless));
    backlog.queue(&cell.name).await?;
    cell.release().await?;
    frees_its_key(cell, &work).await
}

/// Work frees its key at its end, while its queue has used up its rate.
async fn unique_key_with_a_rate(cell: &mut Cell) -> Check {
    only_if(matches!(cell.row.kind, Kind::Job | Kind::Batch))?;
    let starts = cell.row.kind.tasks().len() + usize::from(cell.row.is_packed());
    let rate = format!("{starts}/24h").parse()?;
    let limit = Limit::new([&cell.name]).rate(rate);
    cell.queue.set_limit(&cell.name, limit).await?;

    let work = unique_work(cell).await?;
    cell.run_to_middle(&work).await?;
    cell.release().await?;
    frees_its_key(cell, &work).await
}

/// A key that is made from a value is taken as long.
async fn unique_by(cell: &mut Cell) -> Check {
    is_unique(cell, HalfDone, |job| job.unique_by(7)).await
}

/// The key stays taken after the end.
async fn unique_for(cell: &mut Cell) -> Check {
    only_if(cell.row.has_call())?;
    let set: Set = |job| job.unique_key("key").unique_for(HOUR);

    let first = cell.enqueue(&cell.plan("a").options(set)).await?;
    cell.succeeds(&first).await?;
    cell.run_all().await?;

    let dropped = duplicate(cell, set).await?;
    cell.run_all().await?;
    cell.never_started(&dropped, dropped.kind.tasks())
}

/// The key is free once the work has started, and the next work runs after it.
async fn unique_until_started(cell: &mut Cell) -> Check {
    only_if(cell.row.has_call())?;
    let set: Set = |job| job.unique_key("key").unique_until_started();

    let first = cell
        .prepare(cell.plan("a").options(set), NotStarted)
        .await?;
    let dropped = duplicate(cell, set).await?;
    cell.run_half(&first).await?;

    let next = cell.enqueue(&cell.plan("b").options(set)).await?;
    ensure!(!next.is_duplicate, "the key is taken after the start");
    cell.run_probe().await?;

    cell.finish(&first).await?;
    cell.succeeds(&next).await?;
    cell.ran_in_order(&first, &next)?;
    cell.never_started(&dropped, dropped.kind.tasks())
}

/// The earlier work is cancelled, and the later one runs.
async fn replace(cell: &mut Cell, moment: Moment) -> Check {
    only_if(cell.row.has_call())?;
    let set: Set = |job| job.unique_key("key").replace();

    let plan = cell.plan("a").options(set).tracked();
    let replaced = cell.prepare(plan, moment).await?;
    cell.stop().await;
    let next = cell.enqueue(&cell.plan("b").options(set)).await?;

    is_cancelled(cell, &replaced, moment).await?;
    cell.succeeds(&next).await
}

/// Starts work whose middle job keeps running. A child does not have the keys of its parent.
async fn running(cell: &mut Cell, set: Set) -> Check<Work> {
    only_if(cell.row.has_call() && cell.row.kind != Kind::Parent)?;

    let plan = cell.plan("a").options(set).conduct(Conduct::Hangs);
    let work = cell.enqueue(&plan).await?;
    cell.run_to_middle(&work).await?;
    Ok(work)
}

/// The later work starts when no handler of the earlier one runs.
async fn replace_while_running(cell: &mut Cell) -> Check {
    let set: Set = |job| job.unique_key("key").replace();
    let replaced = running(cell, set).await?;

    let next = cell.enqueue(&cell.plan("b").options(set)).await?;
    cell.run_probe().await?;
    cell.finish(&next).await?;
    cell.ran_in_order(&replaced, &next)
}

/// The same holds if the earlier work with an ordering key is cancelled.
async fn ordering_key_after_cancel(cell: &mut Cell) -> Check {
    let set: Set = |job| job.ordering_key("key");
    let cancelled = running(cell, set).await?;

    let next = cell.enqueue(&cell.plan("b").options(set)).await?;
    cancelled.job.as_ref().unwrap().cancel().await?;
    cell.succeeds(&next).await?;
    cell.ran_in_order(&cancelled, &next)
}

/// Work starts when the earlier work with its key has ended, even if that waits in between.
async fn ordering_key(cell: &mut Cell) -> Check {
    only_if(cell.row.has_call())?;
    let set: Set = |job| job.ordering_key("key");

    let first = cell
        .prepare(cell.plan("a").options(set), NotStarted)
        .await?;
    let next = cell.enqueue(&cell.plan("b").options(set)).await?;
    cell.run_half(&first).await?;
    cell.run_probe().await?;

    cell.finish(&first).await?;
    cell.succeeds(&next).await?;
    cell.ran_in_order(&first, &next)
}

/// Jobs with an ordering key run one at a time, and do not wait for a packed job with that key.
async fn ordering_key_of_its_jobs_too(cell: &mut Cell) -> Check {
    only_if(cell.row.kind.is_batch())?;
    let set: Set = |job| job.ordering_key("key");

    let plan = cell.plan("a").options(set).job_options(set);
    let work = cell.enqueue(&plan).await?;
    cell.succeeds(&work).await?;
    cell.ran_one_at_a_time(work.kind.first_tasks())?;
    cell.run_all().await
}

/// A repeated call with the key of a batch or workflow adds nothing.
async fn key(cell: &mut Cell, moment: Moment) -> Check {
    only_if(cell.row.kind.is_batch())?;
    let plan = cell.plan("a").conduct(Conduct::Waits).keyed();

    let mut work = cell.prepare(plan.clone(), moment).await?;
    cell.enqueue(&plan).await?;
    cell.release().await?;
    cell.run_all().await?;

    // Either of two packed jobs may be unpacked first.
    work.batch = super::status::find_by_key(cell).await?;
    ensure!(work.batch.is_some(), "the key finds nothing");
    cell.succeeds(&work).await
}
