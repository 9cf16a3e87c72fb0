//! Who starts work, and when: its turn, a drain, a schedule, a parent or another workflow.

use std::time::UNIX_EPOCH;

use goqueue::{
    BoxError, QueueName, WorkerBuilder,
    batch::BatchStart,
    queue::{IncomingJob, hook_fn},
    schedule::{Overlap, Slot},
    testing::QueueExt,
};
use serde::{Deserialize, Serialize};

use super::{prelude::*, records::count_jobs};

columns![
    keeps_its_turn,
    drain(NotStarted),
    drain(HalfDone),
    enqueued,
    mixed_call,
    schedule(Overlap::Skip),
    schedule(Overlap::Queue),
    set_schedule,
    backfill,
    as_a_child,
    as_a_job_of_a_workflow,
    fails_as_a_job_of_a_workflow,
];

const EVERY_SECOND: Duration = Duration::from_secs(1);

/// With one slot, the first jobs of the work start before the jobs that were enqueued later.
async fn keeps_its_turn(cell: &mut Cell) -> Check {
    only_if(cell.backend.can_look_up())?;

    let work = cell.enqueue(&cell.plan("a")).await?;
    for _ in 0..3 {
        cell.enqueue(&cell.plain("later")).await?;
    }
    cell.start_with(cell.worker().concurrency(1))?;
    cell.succeeds(&work).await?;
    cell.run_all().await?;

    let later = cell.log.runs("later", &[Stage::Middle])[0].start;
    for stage in work.kind.first_tasks() {
        let start = cell.log.runs(&work.label, &[*stage])[0].start;
        ensure!(start < later, "a later job overtakes it");
    }
    Ok(())
}

/// One drain runs all that is due, and returns although a job waits for a signal.
async fn drain(cell: &mut Cell, moment: Moment) -> Check {
    // On SQS, the end of a wait does not make a job due.
    let waits = moment == HalfDone || cell.row.kind == Kind::Parent;
    only_if(cell.backend.can_look_up() || !waits)?;

    let mut plan = cell.plan("a").tracked();
    if moment == HalfDone {
        plan = plan.conduct(Conduct::Waits);
    }
    let work = cell.enqueue(&plan).await?;

    if moment == HalfDone {
        cell.worker().build()?.drain().await?;
        cell.each_run(&work, &[Stage::Middle], "a run", |run| !run.has_succeeded)?;
        cell.release().await?;
    }
    let report = cell.worker().build()?.drain().await?;

    for stage in [work.kind.tasks(), work.kind.callbacks()].concat() {
        let successes = cell.log.successes(&work.label, stage);
        ensure!(successes == 1, "{successes} successes of {stage:?}");
    }
    // Nor does the end of a batch make its packed job due there, so that needs a later worker.
    if !cell.backend.can_look_up() && cell.row.is_packed() {
        cell.start()?;
    }
    cell.reaches(&work, State::Succeeded).await?;

    if cell.backend.can_look_up() {
        ensure!(cell.live_jobs(&cell.queue).await? == 0, "a job is left");
    }
    let (runs, jobs) = (report.finished, count_jobs(cell));
    ensure!(
        waits || cell.is_right_count(runs, jobs),
        "{runs} runs of {jobs} jobs"
    );
    Ok(())
}

/// A test sees the first jobs of the work, or its packed job, and after a drain none.
async fn enqueued(cell: &mut Cell) -> Check {
    only_if(cell.backend.can_look_up())?;
    cell.leave_other_columns().await;
    let work = cell.enqueue(&cell.plan("a")).await?;

    let count = async || {
        if cell.row.is_packed() {
            let jobs = cell.queue.enqueued::<BatchStart>().await;
            jobs.iter()
                .filter(|job| Some(job.id()) == work.batch)
                .count()
        } else {
            let jobs = cell.queue.enqueued::<Task>().await;
            jobs.iter().filter(|job| job.cell == cell.name).count()
        }
    };
    let expected = match cell.row.is_packed() {
        true => 1,
        false => work.kind.first_tasks().len(),
    };
    ensure!(count().await == expected, "the work is not listed");

    cell.worker().build()?.drain().await?;
    ensure!(count().await == 0, "the work is listed after a drain");
    Ok(())
}

/// Declares a schedule whose work hangs, and has its time as its label.
fn with_schedule(cell: &Cell, worker: WorkerBuilder, schedule: Schedule) -> WorkerBuilder {
    let plan = cell.plan("").conduct(Conduct::Hangs);
    let plan_for = move |slot: Slot| {
        let time = slot.time().duration_since(UNIX_EPOCH).unwrap();
        let mut plan = plan.clone();
        plan.task.work = time.as_secs().to_string();
        plan
    };

    let (name, queue) = (cell.name.clone(), cell.queue.clone());
    if cell.row.is_packed() {
        return worker.schedule(name, schedule, move |slot| {
            plan_for(slot).pack(&queue).unwrap()
        });
    }
    worker.schedule(name, schedule, move |slot| plan_for(slot).task)
}

/// Sends a task to the queue in its payload, since a declared schedule takes no options.
fn route(job: &mut IncomingJob) -> Result<(), BoxError> {
    if job.name() == Task::NAME {
        let task: Task = serde_json::from_str(job.payload().get())?;
        job.set_queue(QueueName::new(task.cell)?);
    }
    Ok(())
}

/// Returns the work of a schedule that has started, in that order.
fn started(cell: &Cell) -> Vec<Work> {
    let mut labels = Vec::new();
    for run in cell.log.all_runs() {
        if run.queue == cell.name && !labels.contains(&run.work) {
            labels.push(run.work);
        }
    }

    Vec::from_iter(labels.iter().map(|label| cell.plan(label).unidentified()))
}

/// The work of a schedule does not overlap. A time that comes meanwhile is skipped or queued.
async fn schedule(cell: &mut Cell, overlap: Overlap) -> Check {
    only_if(cell.row.is_one_plain_call())?;
    cell.add_hook(hook_fn(route));

    // The runs of a second schedule show that times have passed.
    let mut tick = cell.plain("tick").task;
    tick.cell = cell.other.clone();
    let ticks = Schedule::every(EVERY_SECOND).overlap(Overlap::Allow);
    let worker = cell.worker();
    let worker = worker.schedule(&cell.other, ticks, move |_| tick.clone());

    let mut schedule = Schedule::every(EVERY_SECOND).overlap(overlap);
    if overlap == Overlap::Queue {
        // By default, a scheduler that has stalled only fires the latest time.
        schedule = schedule.catch_up(goqueue::schedule::CatchUp::All(100));
    }
    cell.start_with(with_schedule(cell, worker, schedule))?;
    let has_started = async || Ok(!started(cell).is_empty());
    cell.until("the schedule starts work", has_started).await?;

    let ticks = || cell.log.successes("tick", Stage::Middle);
    let before = ticks();
    // Ticks from before the start may run late, so the clock has to agree.
    let first: u64 = started(cell)[0].label.parse().unwrap();
    let later = UNIX_EPOCH + std::time::Duration::from_secs(first + 3);
    let have_passed = async || {
        let is_later = ticks() >= before + 3 && cell.queue.now() >= later;
        Ok(is_later || started(cell).len() > 1)
    };
    cell.until("three times have passed", have_passed).await?;

    let released = cell.queue.now().duration_since(UNIX_EPOCH).unwrap();
    cell.release().await?;
    let goes_on = async || Ok(started(cell).len() > 1);
    cell.until("the schedule goes on", goes_on).await?;

    let works = started(cell);
    cell.succeeds(&works[0]).await?;
    cell.succeeds(&works[1]).await?;
    cell.ran_in_order(&works[0], &works[1])?;

    // A time that is handled late may be just before the release.
    let was_queued = works[1].label.parse::<u64>().unwrap() + 1 < released.as_secs();
    ensure!(
        was_queued || overlap == Overlap::Skip,
        "a time is skipped instead of queued"
    );
    Ok(())
}

/// A schedule that is set at run time starts the work.
async fn set_schedule(cell: &mut Cell) -> Check {
    only_if(cell.row.is_one_plain_call())?;

    let plan = cell.plan("a").conduct(Conduct::Hangs);
    let (job, _) = plan.call(&cell.queue)?;

    // No time comes due by itself, since the workers of other cells would start the work again.
    let schedule = Schedule::every(Duration::from_secs(365 * 24 * 3_600));
    cell.queue.set_schedule(&cell.name, schedule, job).await?;
    cell.queue.run_schedule(&cell.name).await?;

    let work = plan.unidentified();
    cell.run_to_middle(&work).await?;
    cell.queue.delete_schedule(&cell.name).await?;
    cell.finish(&work).await
}

/// A backfill starts the work of a past time once, and each of its jobs knows that time.
async fn backfill(cell: &mut Cell) -> Check {
    only_if(cell.row.is_one_plain_call())?;

    let plan = cell.plan("a").conduct(Conduct::Hangs);
    let (job, _) = plan.call(&cell.queue)?;
    let once = Schedule::cron("0 0 0 1 1 * 2020").timezone("Asia/Tokyo");
    cell.queue.set_schedule(&cell.name, once, job).await?;

    let backfill =
        |cell: &Cell| (cell.queue).backfill_schedule(&cell.name, UNIX_EPOCH, cell.queue.now());
    ensure!(
        backfill(cell).await?.runs.len() == 1,
        "the backfill has no run"
    );
    let work = plan.unidentified();
    cell.run_to_middle(&work).await?;
    ensure!(
        backfill(cell).await?.runs.is_empty(),
        "a second backfill has a run"
    );

    cell.queue.delete_schedule(&cell.name).await?;
    cell.finish(&work).await?;

    // A child is a job of its own.
    let stages = match work.kind {
        Kind::Parent => work.kind.first_tasks(),
        kind => kind.tasks(),
    };
    cell.each_run(&work, stages, "the time", |run| {
        let time = run.headers.get(goqueue::schedule::SCHEDULED_FOR);
        time.is_some_and(|time| time == "2020-01-01T00:00:00+09:00")
    })
}

/// A job that calls the work of its cell.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "operations.caller", register = false)]
struct Caller;

/// Expects that a job which waits for some work runs after all its tasks, and not before.
async fn waits_for(cell: &mut Cell, work: &Work, follower: &Work) -> Check {
    cell.run_half(work).await?;
    cell.run_probe().await?;
    cell.never_started(follower, &[Stage::Middle])?;

    cell.finish(work).await?;
    cell.succeeds(follower).await?;
    cell.ran_in_order(work, follower)
}

/// `cx.call` returns when the whole work has succeeded.
async fn as_a_child(cell: &mut Cell) -> Check {
    only_if(cell.row.is_one_plain_call())?;
    let plan = cell.plan("a").conduct(Conduct::Waits);
    let follower = cell.plain("follower");
    let works = (plan.unidentified(), follower.unidentified());

    let call = async move |_: Caller, cx: JobContext| -> JobResult {
        for (name, plan) in [("work", plan), ("follower", follower)] {
            let (job, _) = plan.call(cx.queue_handle())?;
            cx.call::<serde::de::IgnoredAny>(name, job).await?;
        }
        Ok(())
    };
    cell.start_with(cell.worker().handle(call))?;
    let caller = cell.queue.enqueue(Caller).queue(&cell.name).await?.id();

    let has_run = async || Ok(!cell.log.outcomes(caller).is_empty());
    cell.until("the parent has made its call", has_run).await?;
    let error = cell
        .log
        .metrics()
        .into_iter()
        .find(|run| run.outcome.is_final() && run.id == caller);
    ensure!(
        error.is_none(),
        "the parent ends: {:?}",
        error.and_then(|run| run.error)
    );

    waits_for(cell, &works.0, &works.1).await
}

/// The next job of the outer workflow starts when the whole work has succeeded.
async fn as_a_job_of_a_workflow(cell: &mut Cell) -> Check {
    only_if(cell.row.is_one_plain_call())?;
    let plan = cell.plan("a").conduct(Conduct::Waits);
    let follower = cell.plain("follower");

    let mut flow = cell.queue.workflow("outer");
    let (job, batch) = plan.call(&cell.queue)?;
    let inner = flow.add("work", job).id();
    flow.add("follower", follower.call(&cell.queue)?.0)
        .after(inner);

    let (mut work, mut follower) = (plan.unidentified(), follower.unidentified());
    (work.batch, follower.batch) = (batch, Some(flow.enqueue().await?.id()));
    waits_for(cell, &work, &follower).await
}

/// Work that fails lets the outer workflow fail. Its dead job does not run again by itself.
async fn fails_as_a_job_of_a_workflow(cell: &mut Cell) -> Check {
    only_if(cell.row.is_one_plain_call())?;
    let plan = cell.plan("a").conduct(Conduct::Dies);
    let follower = cell.plain("follower");

    let mut flow = cell.queue.workflow("outer");
    let inner = flow.add("work", plan.call(&cell.queue)?.0).id();
    flow.add("follower", follower.call(&cell.queue)?.0)
        .after(inner);
    let mut outer = follower.unidentified();
    outer.batch = Some(flow.enqueue().await?.id());

    // A second run of the dead job would otherwise hang, which says less.
    cell.release().await?;
    cell.start()?;
    cell.reaches(&outer, State::Failed).await?;
    cell.run_all().await?;

    let runs = cell.log.runs("a", &[Stage::Middle]).len();
    ensure!(runs == 1, "the dead job runs {runs} times");
    cell.never_started(&outer, &[Stage::Middle])
}

/// `enqueue_all` takes the work beside a job of another type, and each keeps its own options.
async fn mixed_call(cell: &mut Cell) -> Check {
    only_if(cell.row.has_call() && matches!(cell.row.way, Way::Direct | Way::Packed))?;
    let plan = cell.plan("a");
    let delayed = cell.plain("b").options(|job| job.delay(HOUR));

    let (job, batch) = plan.call(&cell.queue)?;
    let jobs = [job, delayed.call(&cell.queue)?.0];
    let enqueued = cell.queue.enqueue_all(jobs).await?;
    let are_stored = enqueued.len() == 2 && enqueued.iter().all(|one| !one.is_duplicate());
    ensure!(are_stored, "the call returns {enqueued:?}");

    let work = Work {
        job: Some(cell.queue.job(&cell.name, enqueued[0].id())),
        batch,
        ..plan.unidentified()
    };
    cell.succeeds(&work).await?;
    cell.never_started(&delayed.unidentified(), &[Stage::Middle])
}
