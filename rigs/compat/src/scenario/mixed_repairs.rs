//! The follow-ups, reruns and backfills that the workers of [`mixed`](super::mixed) share.

use futures_util::TryStreamExt;
use goqueue::{Dead, prelude::*};
use serde::{Deserialize, Serialize};

use super::{
    Output, Result,
    mixed::{Mixed, job, side},
};

/// The number of parts of the workflow. They go to the two workers in turn.
pub(crate) const PARTS: usize = 4;
/// The key of the workflow.
pub(crate) const RERUN: &str = "rerun";
/// The kind of the jobs of the backfill. Their number is that of their time.
pub(crate) const BACKFILLED: &str = "ordered backfill";

/// Runs as its payload, and then dies.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "compat.doomed", on_dead = FollowUp)]
struct Doomed(Mixed);

impl Handler for Doomed {
    async fn handle(self, cx: JobContext) -> JobResult {
        self.0.run(cx).await?;
        Err(JobError::permanent("as planned"))
    }
}

#[derive(Serialize, Deserialize, Job)]
#[job(name = "compat.follow_up", queue = "mixed")]
struct FollowUp(Dead<Doomed>);

impl Handler for FollowUp {
    async fn handle(self, cx: JobContext) -> JobResult {
        let Doomed(dead) = self.0.job;
        let kind = format!("follow-up of {}", dead.kind);
        job(&kind, dead.number).run(cx).await.map(drop)
    }
}

/// Gives each of the two workers a job that dies.
pub(crate) async fn enqueue_doomed(queue: &Queue, creator: &str) -> Result {
    for is_old_worker in [true, false] {
        let doomed = job(&format!("doomed of {creator}"), is_old_worker.into());
        let doomed = queue.enqueue(Doomed(doomed));
        doomed.queue(side(is_old_worker)).await?;
    }
    Ok(())
}

/// A job of the workflow. In the ledger, its kind has the number of the workflow's run.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "compat.again", output = usize)]
enum Again {
    Split,
    Part(usize),
    Sum,
}

impl OutputHandler for Again {
    async fn run(self, cx: JobContext) -> Output<usize> {
        let run = cx.workflow()?.status().await?.reruns as usize;
        match self {
            Self::Split => {
                let part = |n: usize| {
                    let part = cx.queue_handle().enqueue(Self::Part(n));
                    part.queue(side(n.is_multiple_of(2)))
                };
                let batch = cx.batch()?;
                let add = || async { batch.enqueue_all((0..PARTS).map(part)).await.map(drop) };
                cx.step("add", add).await?;
                Ok(0)
            }
            Self::Part(number) => {
                job(&format!("part of run {run}"), number).run(cx).await?;
                Ok(run + 1)
            }
            Self::Sum => {
                let parts: Vec<usize> = cx.outputs_of::<usize>("split").try_collect().await?;
                Ok(parts.iter().sum())
            }
        }
    }
}

/// Creates the workflow. The output of its job `sum` is [`PARTS`] times the number of its runs.
pub(crate) async fn create_workflow(queue: &Queue) -> Result<goqueue::Workflow> {
    let mut flow = queue.workflow(RERUN).key(RERUN);
    let split = queue.enqueue(Again::Split).queue(side(true));
    let split = flow.add("split", split).id();
    let sum = queue.enqueue(Again::Sum).queue(side(false));
    flow.add("sum", sum).after(split);
    Ok(flow.enqueue().await?)
}

/// Reruns the workflow, with the version of the worker that gets it.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "compat.repair")]
pub(crate) struct Repair;

impl Handler for Repair {
    async fn handle(self, cx: JobContext) -> JobResult {
        let selection = cx.queue_handle().select_workflows().name(RERUN);
        let repair = selection.rerun_from("split").key(cx.id().to_string());
        repair.await?;
        Ok(())
    }
}

/// The job of a daily schedule that starts at this many seconds since the Unix epoch.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "compat.daily", queue = "mixed")]
pub(crate) struct Daily(pub(crate) u64);

impl Handler for Daily {
    async fn handle(self, cx: JobContext) -> JobResult {
        let time = cx.scheduled_for().ok_or("the job has no time")?.time();
        let seconds = time.duration_since(std::time::UNIX_EPOCH)?.as_secs();
        let day = (seconds - self.0) / 86_400;
        job(BACKFILLED, day as usize).run(cx).await.map(drop)
    }
}
