//! Follow-ups, budgets, the repair of many workflows, and running a kept job again.

use goqueue::{
    Error, QueueName, finished::FinishedJob, limit::Limit, queue::hook_fn,
    select::State as Selected,
};

use super::{
    encryption::encrypt,
    pipelines::{enqueue, has_result},
    prelude::*,
};
use crate::jobs::{FollowUp, UNITS, provider_of};

columns![
    follow_up,
    follow_up_after_retry,
    follow_up_after_rerun,
    follow_up_with_keys,
    follow_up_is_encrypted,
    follow_up_is_erased,
    follow_up_of_a_cancellation,
    follow_up_of_a_packed_job,
    budget,
    budget_and_provider,
    budget_used_up,
    own_budget_is_reset,
    repair_by_rerun,
    repair_by_retry,
    repair_by_cancel,
    run_large_job_again,
    payload_beyond_the_bound,
];

/// Gives each declared task a follow-up.
fn followed(cell: &mut Cell) -> Plan {
    // All cells would share the queue of the type.
    cell.add_hook(hook_fn({
        let own = QueueName::new(&cell.name).unwrap();
        move |job| {
            if job.name() == FollowUp::NAME {
                job.set_queue(own.clone());
            }
            Ok(())
        }
    }));

    let plan = cell.plan("a").conduct(Conduct::Dies);
    if cell.row.kind.is_batch() {
        plan.job_options(|job| job.on_dead::<FollowUp>())
    } else {
        plan.options(|job| job.on_dead::<FollowUp>())
    }
}

/// Returns the declared task that dies with the middle one. The job that has fanned out has succeeded.
fn dying_task(cell: &Cell) -> Check<Stage> {
    only_if(cell.row.kind != Kind::FanOut)?;
    Ok(match cell.row.kind {
        Kind::Parent => Stage::First,
        _ => Stage::Middle,
    })
}

/// Runs work until the dying task has had this many follow-ups, and no other task has had one.
async fn is_followed(cell: &mut Cell, times: usize) -> Check<Run> {
    let stage = dying_task(cell)?;
    cell.start()?;
    let has_run = async || Ok(cell.log.successes(FollowUp::WORK, stage) >= times);
    cell.until("the follow-up runs", has_run).await?;
    cell.run_all().await?;

    let mut runs = cell.log.runs(FollowUp::WORK, cell.row.kind.tasks());
    ensure!(runs.len() == times, "{} follow-ups", runs.len());
    Ok(runs.remove(0))
}

/// The follow-up has the tags and headers of the dead job, and does not belong to its work.
async fn follow_up(cell: &mut Cell) -> Check {
    dying_task(cell)?;
    let plan = followed(cell)
        .tagged()
        .options(|job| job.header("user", "7"));
    let work = cell.enqueue(&plan).await?;

    let run = is_followed(cell, 1).await?;
    ensure!(
        run.tags == [cell.name.clone()],
        "the tags are {:?}",
        run.tags
    );
    ensure!(run.headers.contains_key("user"), "the header is missing");
    ensure!(run.batch.is_none(), "it is a member");
    ensure!(cell.stats().await?.dead > 0, "the dead letter is gone");
    cell.reaches(&work, State::Failed).await
}

/// A retry that succeeds has no further follow-up.
async fn follow_up_after_retry(cell: &mut Cell) -> Check {
    dying_task(cell)?;
    let plan = followed(cell);
    let work = cell.enqueue(&plan).await?;
    is_followed(cell, 1).await?;

    cell.release().await?;
    cell.jobs().state(Selected::Dead).retry().await?;
    cell.succeeds(&work).await?;
    is_followed(cell, 1).await.map(drop)
}

/// The job keeps its id in a rerun, and its former death does not hold it back.
async fn follow_up_after_rerun(cell: &mut Cell) -> Check {
    dying_task(cell)?;
    let plan = followed(cell);
    let (_, flow) = enqueue(cell, plan).await?;
    is_followed(cell, 1).await?;

    cell.release().await?;
    has_result(cell, &flow.rerun_from("first").await?).await?;
    is_followed(cell, 1).await.map(drop)
}

/// The follow-up does not inherit the keys, which are free afterwards.
async fn follow_up_with_keys(cell: &mut Cell) -> Check {
    dying_task(cell)?;
    only_if(cell.row.has_call() && cell.backend.can_look_up())?;
    let set = |job: goqueue::queue::Enqueue| job.unique_key("key").ordering_key("key");
    let plan = followed(cell).options(set);
    cell.enqueue(&plan).await?;
    is_followed(cell, 1).await?;

    let next = cell.enqueue(&cell.plan("b").options(set)).await?;
    cell.succeeds(&next).await
}

/// The payload and the error are stored encrypted.
async fn follow_up_is_encrypted(cell: &mut Cell) -> Check {
    dying_task(cell)?;
    only_if(cell.row.deploy.is_none() && cell.backend.can_look_up())?;
    encrypt(cell).await;
    cell.log.look_up_jobs();
    let plan = followed(cell);
    cell.enqueue(&plan).await?;

    let stored = is_followed(cell, 1).await?.stored;
    let is_hidden = stored.is_some_and(|job| !job.payload.get().contains(ERROR));
    ensure!(is_hidden, "the follow-up is stored in plain text");
    Ok(())
}

/// The finished follow-up has the payload of the dead job, so erasing its tag deletes it.
async fn follow_up_is_erased(cell: &mut Cell) -> Check {
    dying_task(cell)?;
    cell.leave_other_columns().await;
    cell.keep_finished_jobs();
    let plan = followed(cell).tagged();
    cell.enqueue(&plan).await?;

    let id = is_followed(cell, 1).await?.id;
    let is_kept = async || Ok(cell.queue.finished_job(id).await?.is_some());
    cell.until("the follow-up is kept", is_kept).await?;
    cell.queue.erase(&cell.name).await?;
    ensure!(!is_kept().await?, "the follow-up stays");
    Ok(())
}

/// A cancelled job gets no follow-up.
async fn follow_up_of_a_cancellation(cell: &mut Cell) -> Check {
    only_if(cell.row.has_call() && cell.backend.can_look_up())?;
    let plan = followed(cell);
    let work = cell.prepare(plan, HalfDone).await?;
    work.job.as_ref().unwrap().cancel().await?;

    cell.run_all().await?;
    let runs = cell.log.runs(FollowUp::WORK, work.kind.tasks());
    ensure!(runs.is_empty(), "a follow-up runs");
    Ok(())
}

/// A batch or workflow has callbacks instead.
async fn follow_up_of_a_packed_job(cell: &mut Cell) -> Check {
    only_if(cell.row.way == Way::Packed)?;
    let plan = cell.plan("a").options(|job| job.on_dead::<FollowUp>());

    let enqueued = plan.call(&cell.queue)?.0.await;
    let is_refused = matches!(enqueued, Err(Error::InvalidSetting { .. }));
    ensure!(is_refused, "the call returns {enqueued:?}");
    Ok(())
}

/// Enqueues work whose tasks are all in one group, and spend from its budget.
async fn spender(cell: &mut Cell, budget: &str, conduct: Conduct) -> Check<Work> {
    only_if(cell.row.tasks_with_options() == cell.row.kind.tasks())?;
    let limit = Limit::new([&cell.name]).budget(budget.parse()?);
    cell.queue.set_limit(&cell.name, limit).await?;

    let plan = cell.plan("a").conduct(conduct);
    cell.enqueue(&plan.options(|job| job.group("acme"))).await
}

/// The real costs of all jobs of the work count for their group, each once.
async fn budget(cell: &mut Cell) -> Check {
    let work = spender(cell, "100/30d", Conduct::Spends).await?;
    cell.succeeds(&work).await?;

    let expected = UNITS * work.kind.tasks().len() as u64;
    let are_counted = async || Ok(cell.queue.budget(&cell.name, "acme").await?.used == expected);
    cell.until("the real costs count", are_counted).await
}

/// One call spends from the budget and from the units of a provider, and corrects both.
async fn budget_and_provider(cell: &mut Cell) -> Check {
    let work = spender(cell, "100/30d", Conduct::SpendsFromTwo).await?;
    let name = provider_of(&cell.name);
    let provider = Limit::new([&cell.name]).concurrency(50);
    let provider = provider.units("1000/30d".parse()?);
    cell.queue.set_limit(&name, provider).await?;
    cell.succeeds(&work).await?;

    let expected = UNITS * work.kind.tasks().len() as u64;
    let are_counted = async || {
        let limits = cell.queue.limits().await?;
        let provider = limits.iter().find(|limit| limit.name == name).unwrap();
        let budget = cell.queue.budget(&cell.name, "acme").await?;
        Ok([provider.units_used, budget.used] == [expected; 2])
    };
    cell.until("the real costs count twice", are_counted).await
}

/// Starts work that uses up its budget. It stays open, and holds up no other.
async fn runs_out_of_budget(cell: &mut Cell, work: &Work) -> Check {
    cell.start()?;

    let budget = async || cell.queue.budget(&cell.name, "acme").await;
    let is_held = async || Ok(budget().await?.held_until.is_some());
    cell.until("the group is out of budget", is_held).await?;

    // SQS cannot wake the jobs, and their pauses grow to minutes while a worker stops there.
    if cell.backend.can_look_up() {
        cell.deploy_if_hourly().await?;
    }
    cell.run_probe().await?;
    cell.is_open(work).await
}

/// A higher budget lets the work go on.
async fn budget_used_up(cell: &mut Cell) -> Check {
    only_if(cell.row.kind.is_batch())?;
    let work = spender(cell, "10/30d", Conduct::Spends).await?;
    runs_out_of_budget(cell, &work).await?;

    let more = "100/30d".parse()?;
    cell.queue.set_budget(&cell.name, "acme", more).await?;
    cell.succeeds(&work).await
}

/// The work goes on when its group gets the higher budget of the limit again.
async fn own_budget_is_reset(cell: &mut Cell) -> Check {
    only_if(cell.row.kind.is_batch())?;
    let work = spender(cell, "100/30d", Conduct::Spends).await?;
    let less = "10/30d".parse()?;
    cell.queue.set_budget(&cell.name, "acme", less).await?;
    runs_out_of_budget(cell, &work).await?;

    let had_own = cell.queue.reset_budget(&cell.name, "acme").await?;
    ensure!(had_own, "the group has no budget of its own");
    cell.succeeds(&work).await
}

/// Enqueues a workflow with the tag of the cell, on a backend with few others.
async fn tagged_workflow(cell: &mut Cell, conduct: Conduct) -> Check<(Work, goqueue::Workflow)> {
    only_if(cell.row.kind.is_workflow())?;
    cell.leave_other_columns().await;
    enqueue(cell, cell.plan("a").conduct(conduct).tagged()).await
}

/// The tag selects the workflow for a rerun, which its key lets happen once.
async fn repair_by_rerun(cell: &mut Cell) -> Check {
    let (work, flow) = tagged_workflow(cell, Conduct::Succeeds).await?;
    cell.succeeds(&work).await?;

    let selected = cell.queue.select_workflows().tag(&cell.name);
    for expected in [1, 0] {
        cell.run_all().await?;
        let repaired = selected.rerun_from("last").key("fix").await?;
        ensure!(repaired.done == expected, "{repaired:?}");
        has_result(cell, &flow).await?;
    }

    let runs = [Stage::First, Stage::Last].map(|stage| cell.log.successes("a", stage));
    ensure!(runs == [1, 2], "the successes are {runs:?}");
    Ok(())
}

/// A failed workflow goes on, also if its dead job is a part.
async fn repair_by_retry(cell: &mut Cell) -> Check {
    let (work, _) = tagged_workflow(cell, Conduct::Dies).await?;
    cell.start()?;
    cell.succeeds_once(&work, Stage::OnEnd).await?;
    cell.run_all().await?;

    cell.release().await?;
    let repaired = cell
        .queue
        .select_workflows()
        .tag(&cell.name)
        .retry()
        .await?;
    ensure!(repaired.done == 1, "{repaired:?}");
    cell.succeeds(&work).await
}

async fn repair_by_cancel(cell: &mut Cell) -> Check {
    let (work, _) = tagged_workflow(cell, Conduct::Waits).await?;
    cell.run_half(&work).await?;

    let repaired = cell
        .queue
        .select_workflows()
        .tag(&cell.name)
        .cancel()
        .await?;
    ensure!(repaired.done == 1, "{repaired:?}");
    cell.reaches(&work, State::Cancelled).await?;
    cell.never_started(&work, &[Stage::Last])
}

/// Runs a job with this label, and returns what is kept of it.
async fn kept_job(cell: &mut Cell, label: &str) -> Check<FinishedJob> {
    only_if(cell.row.kind == Kind::Job)?;
    cell.keep_finished_jobs();
    let work = cell.enqueue(&cell.plan(label)).await?;
    cell.start()?;

    let id = work.job.as_ref().unwrap().id();
    let is_kept = async || Ok(cell.queue.finished_job(id).await?.is_some());
    cell.until("the job is kept", is_kept).await?;
    Ok(cell.queue.finished_job(id).await?.unwrap())
}

/// A kept job runs again with its whole payload, which is far larger than what lists show.
async fn run_large_job_again(cell: &mut Cell) -> Check {
    let label = "large ".repeat(40_000);
    let kept = kept_job(cell, &label).await?;

    let again = cell.queue.enqueue_again(&kept);
    ensure!(again.is_some(), "the job cannot run again");
    again.unwrap().await?;
    let has_run = async || Ok(cell.log.successes(&label, Stage::Middle) == 2);
    cell.until("the job runs again", has_run).await
}

/// A payload that is larger than `finished.max_payload` is cut, and never runs again like that.
async fn payload_beyond_the_bound(cell: &mut Cell) -> Check {
    cell.keep_payloads_up_to(9_000);
    let kept = kept_job(cell, &"large ".repeat(2_000)).await?;

    let is_refused = cell.queue.enqueue_again(&kept).is_none();
    ensure!(kept.is_payload_cut() && is_refused, "the payload is whole");
    Ok(())
}
