//! Workflows in the middle of a fan-out, a rerun, a retry or a repair of many workflows.
//!
//! Each has the jobs `load`, `split` and `collect`, and `split` adds parts. The writer runs the
//! queue `early`, which has the even parts, and leaves `late` to the reader. Before a rerun or a
//! retry, it runs both queues in the role `first`.
//!
//! An output such as `2:w` has the name of a job and the initial of the role that ran it. The output
//! of `collect` lists those of all other jobs, so it shows which runs have counted.

use std::time::{Duration, UNIX_EPOCH};

use futures_util::{TryStreamExt, future::try_join_all};
use goqueue::{
    BatchState, BatchStatus, Error, JobStatus, QueueName, Workflow, prelude::*, queue::Enqueue,
    workflow::WorkflowBuilder,
};
use serde::{Deserialize, Serialize};

use super::{
    Output, PATIENCE, Result,
    journals::can_look_up,
    restarts::Effects,
    suspended::{Side, WEEKS, work},
    until,
};

const SECOND: Duration = Duration::from_secs(1);

/// A workflow, which is named after the state in which the writer leaves it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Flow {
    /// `split` has added its parts in a step, and has succeeded.
    InStep,
    /// `split` has finished the first of two steps that each add two parts.
    Pages,
    /// The step has added its parts and failed. The reader adds the same parts.
    OpenStep,
    /// The step has added its parts and failed. The reader adds other parts.
    ChangedStep,
    /// The second attempt of the step has replaced the parts of the first.
    Replaced,
    /// A second attempt has added other parts outside of a step, so no total is right.
    Ambiguous,
    /// A part has added two further parts.
    Nested,
    /// `split` has added its parts, and waits for a child in the queue `late`.
    Calling,
    /// One part is a dead letter.
    DeadPart,
    /// It has succeeded. The reader reruns it, from the payloads that it has stored.
    Ended,
    /// Its rerun from `split` is half done.
    Rerun,
    /// It was cancelled when half done. The reader reruns it.
    Cancelled,
    /// It was cancelled when half done, and then rerun. That rerun keeps the finished parts.
    Resumed,
    /// A repair has rerun it from `collect`.
    Repaired,
    /// It was still running, so the same repair had to leave it.
    Unrepaired,
    /// It is packed, has failed in `split`, and was retried.
    Packed,
    /// Like `Packed`, but the retry was that of the workflow [`OUTER`], which waits for it.
    Inner,
}

const OUTER: &str = "outer";
/// The tag that selects the workflows of the repair.
const INVOICES: &str = "invoices";

impl Flow {
    /// Returns those that the backend supports.
    fn all(side: &Side) -> Vec<Self> {
        let mut all = vec![
            Self::InStep,
            Self::Pages,
            Self::OpenStep,
            Self::ChangedStep,
            Self::Replaced,
            Self::Ambiguous,
            Self::Nested,
            Self::Ended,
            Self::Rerun,
            Self::Repaired,
            Self::Unrepaired,
        ];
        if can_look_up(side) {
            all.extend([
                Self::Calling,
                Self::DeadPart,
                Self::Cancelled,
                Self::Resumed,
                Self::Packed,
                Self::Inner,
            ]);
        }
        all
    }

    /// Returns the output of `collect` for the reader, or `None` if that job has to fail.
    fn total(self) -> Option<&'static str> {
        Some(match self {
            Self::InStep | Self::Replaced | Self::Unrepaired => "load:w split:w 0:w 1:r 2:w 3:r",
            Self::Pages => "load:w split:r 0:w 1:r 2:r 3:r",
            Self::OpenStep | Self::Calling | Self::Cancelled | Self::Resumed => {
                "load:w split:r 0:w 1:r 2:w 3:r"
            }
            Self::ChangedStep => "load:w split:r 10:r 11:r 12:r 13:r",
            Self::Ambiguous => return None,
            Self::Nested => "load:w split:w 0:w 1:r 2:w 3:r 4:w 5:r",
            Self::DeadPart => "load:w split:w 0:w 1:r 2:r 3:r",
            Self::Ended | Self::Packed | Self::Inner => "load:f split:r 0:r 1:r 2:r 3:r",
            Self::Rerun => "load:f split:w 0:w 1:r 2:w 3:r",
            Self::Repaired => "load:f split:f 0:f 1:f 2:f 3:f",
        })
    }

    /// Returns whether it runs to an end in the role `first`.
    fn has_first_run(self) -> bool {
        matches!(
            self,
            Self::Ended | Self::Rerun | Self::Repaired | Self::Packed | Self::Inner
        )
    }

    fn name(self) -> String {
        format!("{self:?}")
    }

    fn job(self, side: &Side, task: Task) -> Enqueue {
        let queue = match task {
            Task::Load | Task::Split => "early",
            Task::Part(number) if number.is_multiple_of(2) => "early",
            Task::Part(_) | Task::Collect | Task::Child | Task::After => "late",
        };
        let job = side.queue.enqueue(Work(self, task));
        // Some jobs fail once a second until the writer stops.
        job.queue(side.name(queue)).max_attempts(1_000)
    }

    fn build(self, side: &Side) -> WorkflowBuilder {
        let name = side.name(&self.name());
        let mut flow = side.queue.workflow(&name).key(&name);
        if matches!(self, Self::Repaired | Self::Unrepaired) {
            flow = flow.tag(side.name(INVOICES));
        }

        let load = flow.add("load", self.job(side, Task::Load)).id();
        let split = self.job(side, Task::Split);
        let split = flow.add("split", split).after(load).id();
        let collect = self.job(side, Task::Collect).max_attempts(1);
        flow.add("collect", collect).after(split);
        flow
    }

    /// Returns it as a packed job with a unique key.
    fn pack(self, side: &Side) -> Result<Enqueue> {
        let packed = side.queue.enqueue(self.build(side).into_job()?);
        Ok(packed.unique_key(self.name()).tracked(WEEKS))
    }

    async fn enqueue(self, side: &Side) -> Result {
        match self {
            Self::Packed => {
                let id = self.pack(side)?.await?.id();
                side.leave_note("packed", id.to_string()).await?;
            }
            Self::Inner => {
                let mut outer = side.queue.workflow(side.name(OUTER)).key(side.name(OUTER));
                let inner = outer.add("inner", self.build(side).into_job()?).id();
                outer.add("after", self.job(side, Task::After)).after(inner);
                outer.enqueue().await?;
            }
            _ => _ = self.build(side).enqueue().await?,
        }
        Ok(())
    }

    async fn find(self, side: &Side) -> Result<Workflow> {
        find(side, &self.name()).await
    }
}

#[derive(Clone, Copy, Serialize, Deserialize)]
enum Task {
    Load,
    Split,
    Part(u32),
    Collect,
    Child,
    /// The last job of [`OUTER`].
    After,
}

/// Has its workflow and its output as its effect.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "compat.work", output = String)]
struct Work(Flow, Task);

impl OutputHandler for Work {
    async fn run(self, cx: JobContext) -> Output<String> {
        let Self(flow, task) = self;
        let side = cx.state::<Side>()?;

        let name = match task {
            Task::Load => "load".into(),
            Task::Child => "child".into(),
            Task::After => "after".into(),
            Task::Split => {
                split(flow, side, &cx).await?;
                "split".into()
            }
            Task::Part(2) if flow == Flow::DeadPart && side.role == "writer" => {
                return Err(JobError::permanent("out of stock"));
            }
            Task::Part(0) if flow == Flow::Nested => {
                cx.step("add", || add(flow, side, &cx, &[4, 5])).await?;
                "0".into()
            }
            Task::Part(number) => number.to_string(),
            Task::Collect => {
                let mut outputs: Vec<String> =
                    cx.outputs_of::<String>("split").try_collect().await?;
                outputs.insert(0, cx.output_of("split").await?);
                outputs.insert(0, cx.output_of("load").await?);
                cx.state::<Effects>()?.add(&format!("{flow:?} collect"));
                return Ok(outputs.join(" "));
            }
        };

        let output = format!("{name}:{}", &side.role[..1]);
        cx.state::<Effects>()?.add(&format!("{flow:?} {output}"));
        Ok(output)
    }
}

async fn add(flow: Flow, side: &Side, cx: &JobContext, numbers: &[u32]) -> JobResult {
    let parts = numbers.iter().map(|n| flow.job(side, Task::Part(*n)));
    cx.batch()?.enqueue_all(parts).await?;
    Ok(())
}

async fn split(flow: Flow, side: &Side, cx: &JobContext) -> JobResult {
    const PARTS: &[u32] = &[0, 1, 2, 3];
    /// All are odd, so the writer runs none of them.
    const DISCARDED: &[u32] = &[21, 23, 25, 27];

    let is_writer = side.role == "writer";
    let failure = || Err(JobError::retry_in(SECOND, "the source is down"));
    let add_and_fail = |numbers| async move {
        add(flow, side, cx, numbers).await?;
        failure()
    };

    match flow {
        Flow::Packed | Flow::Inner if side.role == "first" => {
            Err(JobError::permanent("out of stock"))
        }
        Flow::Pages => {
            cx.step("page 1", || add(flow, side, cx, &[0, 1])).await?;
            if is_writer {
                return failure();
            }
            cx.step("page 2", || add(flow, side, cx, &[2, 3])).await
        }
        Flow::Calling => {
            cx.step("add", || add(flow, side, cx, PARTS)).await?;
            cx.call::<String>("child", flow.job(side, Task::Child))
                .await?;
            Ok(())
        }
        Flow::OpenStep | Flow::ChangedStep if is_writer => {
            cx.step("add", || add_and_fail(PARTS)).await
        }
        Flow::ChangedStep => {
            let parts = &[10, 11, 12, 13];
            cx.step("add", || add(flow, side, cx, parts)).await
        }
        Flow::Replaced if cx.attempt() == 1 => cx.step("add", || add_and_fail(DISCARDED)).await,
        Flow::Ambiguous if cx.attempt() == 1 => add_and_fail(DISCARDED).await,
        Flow::Ambiguous => add(flow, side, cx, PARTS).await,
        _ => cx.step("add", || add(flow, side, cx, PARTS)).await,
    }
}

async fn find(side: &Side, name: &str) -> Result<Workflow> {
    let found = side.queue.workflow_by_key(side.name(name)).await?;
    Ok(found.ok_or_else(|| format!("the workflow `{name}` is lost"))?)
}

/// Runs a worker on these queues until a future completes.
async fn serve(
    side: &Side,
    queues: &[&str],
    effects: &Effects,
    until: impl Future<Output = Result> + Send,
) -> Result {
    let mut worker = side.worker(&side.name(queues[0]));
    for queue in &queues[1..] {
        worker = worker.queue(side.name(queue), 1);
    }
    work(worker.state(effects.clone()), until).await
}

/// Waits until the queue `early` has this many dead letters.
async fn until_dead(side: &Side, count: u64) -> Result {
    let early = QueueName::new(side.name("early"))?;
    let have_died = || async { Ok(side.queue.inspect()?.stats(&early).await?.dead == count) };
    until("the dead letters", have_died).await
}

/// Reruns the selected workflows. Returns how many this call, and earlier ones, have changed.
async fn repair(side: &Side) -> Result<(u64, u64)> {
    let invoices = side.queue.select_workflows().tag(side.name(INVOICES));
    let report = invoices.rerun_from("collect").key("tax rate").await?;
    assert_eq!(report.matched, 2, "{report:?}");
    Ok((report.done, report.done_before))
}

/// Stores them in an empty backend.
///
/// # Errors
/// If a call fails.
///
/// # Panics
/// If the workflows do not reach these states.
pub async fn write(settings: &str) -> Result {
    // A rerun could otherwise take its payloads from the finished jobs.
    let [plain, encrypted] = Side::connect_as_set(settings, "writer").await?;
    let write = async |side: &Side| {
        Box::pin(write_first_runs(side)).await?;
        Box::pin(write_half_done(side)).await?;
        Box::pin(write_changes(side)).await
    };
    tokio::try_join!(write(&plain), write(&encrypted))?;
    Ok(plain.queue.close().await?)
}

async fn write_first_runs(side: &Side) -> Result {
    let mut flows = Flow::all(side);
    flows.retain(|flow| flow.has_first_run());
    for flow in &flows {
        flow.enqueue(side).await?;
    }

    let mut first = side.clone();
    first.role = "first";
    serve(&first, &["early", "late"], &Effects::default(), async {
        for flow in [Flow::Ended, Flow::Rerun, Flow::Repaired] {
            let workflow = flow.find(side).await?;
            workflow.result::<String>("collect", PATIENCE).await?;
        }
        if !can_look_up(side) {
            return Ok(());
        }

        // Both jobs `split`, and the packed job for which a workflow waits.
        until_dead(side, 3).await?;
        find(side, OUTER).await?.wait(PATIENCE).await?;
        let packed = packed_job(side).await?;
        let has_died = || async { Ok(matches!(packed.status().await?, JobStatus::Dead { .. })) };
        until("the end of the packed job", has_died).await
    })
    .await
}

async fn packed_job(side: &Side) -> Result<goqueue::JobRef> {
    let id = side.note("packed").await?.parse()?;
    Ok(side.queue.job(side.name("early"), id))
}

async fn write_half_done(side: &Side) -> Result {
    let mut flows = Flow::all(side);
    flows.retain(|flow| !flow.has_first_run());
    for flow in &flows {
        flow.enqueue(side).await?;
    }

    Flow::Rerun.find(side).await?.rerun_from("split").await?;
    flows.push(Flow::Rerun);

    let effects = Effects::default();
    serve(side, &["early"], &effects, async {
        for flow in flows {
            let (has_split, parts) = match flow {
                Flow::Pages => (false, 1),
                Flow::OpenStep | Flow::ChangedStep | Flow::Calling => (false, 2),
                Flow::DeadPart => (true, 1),
                Flow::Nested => (true, 3),
                _ => (true, 2),
            };

            let workflow = flow.find(side).await?;
            let is_half_done = || async {
                let is_split = !has_split || effects.has(&format!("{flow:?} split:w"));
                Ok(is_split && workflow.status().await?.fan_out.succeeded == parts)
            };
            until(&format!("the even parts of {flow:?}"), is_half_done).await?;
        }

        if can_look_up(side) {
            until_dead(side, 4).await?;
            // An effect precedes the end of its job, which a worker that stops may give up.
            let are_settled = || async { Ok(running(side).await? == 0) };
            until("the ends of the jobs", are_settled).await?;
        }
        Ok(())
    })
    .await?;

    if can_look_up(side) {
        assert_eq!(running(side).await?, 0, "the writer has left leased jobs");
    }
    Ok(())
}

/// Returns the number of leased jobs in the queue `early`.
async fn running(side: &Side) -> Result<u64> {
    let early = QueueName::new(side.name("early"))?;
    Ok(side.queue.inspect()?.stats(&early).await?.running)
}

/// Makes the calls of an operator. No worker runs afterwards.
async fn write_changes(side: &Side) -> Result {
    let now = UNIX_EPOCH.elapsed()?.as_millis();
    side.leave_note("repaired at", now.to_string()).await?;
    assert_eq!(repair(side).await?, (1, 0));

    if !can_look_up(side) {
        return Ok(());
    }

    for flow in [Flow::Cancelled, Flow::Resumed] {
        assert!(flow.find(side).await?.cancel().await?);
    }
    Flow::Resumed
        .find(side)
        .await?
        .rerun_from("collect")
        .await?;

    assert_eq!(Flow::Packed.find(side).await?.retry().await?, 1);
    assert_eq!(find(side, OUTER).await?.retry().await?, 1);
    Ok(())
}

/// Finishes what [`write()`] has stored, up to five days later.
///
/// # Errors
/// If a call fails.
///
/// # Panics
/// If a total is wrong, or a job is missing or runs twice.
pub async fn read(settings: &str) -> Result {
    let [plain, encrypted] = Side::connect_as_set(settings, "reader").await?;
    tokio::try_join!(
        Box::pin(read_flows(&plain)),
        Box::pin(read_flows(&encrypted))
    )?;
    Ok(plain.queue.close().await?)
}

async fn read_flows(side: &Side) -> Result {
    Flow::Ended.find(side).await?.rerun_from("split").await?;
    if can_look_up(side) {
        let duplicate = Flow::Packed.pack(side)?.await?;
        assert!(duplicate.is_duplicate(), "the packed job has lost its key");

        assert_eq!(Flow::DeadPart.find(side).await?.retry().await?, 1);
        let cancelled = Flow::Cancelled.find(side).await?;
        assert_eq!(cancelled.status().await?.state, BatchState::Cancelled);
        cancelled.rerun_from("collect").await?;
    }

    let effects = Effects::default();
    serve(side, &["early", "late"], &effects, async {
        let flows = Flow::all(side).into_iter();
        try_join_all(flows.map(|flow| check(side, flow, &effects))).await?;

        if can_look_up(side) {
            let outer = find(side, OUTER).await?;
            assert_eq!(outer.result::<String>("after", PATIENCE).await?, "after:r");

            let packed = packed_job(side).await?;
            let is_done = || async { Ok(packed.status().await? == JobStatus::Done) };
            until("the end of the packed job", is_done).await?;
        }
        Box::pin(repeat_repair(side)).await
    })
    .await
}

/// Waits for the end of a workflow. Checks its total, and that the reader has run only the jobs that
/// the total names, each once.
async fn check(side: &Side, flow: Flow, effects: &Effects) -> Result {
    let workflow = flow.find(side).await?;
    if flow == Flow::Inner {
        // It stays failed until a worker has got its packed job.
        let is_retried = || async { Ok(workflow.status().await?.state != BatchState::Failed) };
        until("the retry of the inner workflow", is_retried).await?;
    }

    let result = workflow.result::<String>("collect", PATIENCE).await;
    let Some(total) = flow.total() else {
        assert!(
            matches!(result, Err(Error::WorkflowFailed(_))),
            "{flow:?}: {result:?}"
        );
        return Ok(());
    };
    let result = result.map_err(|error| format!("{flow:?}: {error}"))?;
    assert_eq!(result, total, "{flow:?}");

    let mut expected: Vec<_> = total.split(' ').filter(|run| run.ends_with(":r")).collect();
    expected.push("collect");
    if flow == Flow::Calling {
        expected.push("child:r");
    }
    expected.sort_unstable();

    // These may or may not have run by now.
    let optional: &[&str] = match flow {
        Flow::ChangedStep => &["1:r", "3:r"],
        Flow::Inner => &["after:r"],
        _ => &[],
    };

    let all = effects.all();
    let prefix = format!("{flow:?} ");
    let runs = all.iter().filter_map(|run| run.strip_prefix(&prefix));
    let mut runs: Vec<_> = runs.filter(|run| !optional.contains(run)).collect();
    runs.sort_unstable();
    assert_eq!(runs, expected, "{flow:?}");
    Ok(())
}

/// Repeats the writer's repair. For a day, that continues it. Later it is a new one.
async fn repeat_repair(side: &Side) -> Result {
    let repaired_at = Duration::from_millis(side.note("repaired at").await?.parse()?);
    let is_continued = (UNIX_EPOCH + repaired_at).elapsed()? < Duration::from_hours(24);
    let (counts, reruns) = if is_continued {
        ((1, 1), 1)
    } else {
        ((2, 0), 2)
    };
    assert_eq!(repair(side).await?, counts);

    for (flow, expected) in [(Flow::Repaired, reruns), (Flow::Unrepaired, 1)] {
        let workflow = flow.find(side).await?;
        let total: String = workflow.result("collect", PATIENCE).await?;
        let BatchStatus { reruns, .. } = workflow.status().await?;
        assert_eq!((Some(&*total), reruns), (flow.total(), expected));
    }
    Ok(())
}
