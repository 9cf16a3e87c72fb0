//! The jobs that make up each kind of work, and their handler.

use std::time::Duration;

use goqueue::{Dead, WorkerBuilder, prelude::*, queue::Enqueue};
use serde::{Deserialize, Serialize};

use super::{backend::Database, log::Log, rows::Kind};

/// A time that never passes in a cell.
pub(super) const HOUR: Duration = Duration::from_secs(3_600);

/// The error of a job that dies.
pub(super) const ERROR: &str = "the card was declined";

pub(super) const SECOND_ERROR: &str = "the account was closed";

/// The real cost of a task that spends units.
pub(super) const UNITS: u64 = 7;

pub(super) fn provider_of(cell: &str) -> String {
    format!("{cell}-provider")
}

/// The place of a job in its work.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Stage {
    /// The first member or job of a workflow, or the parent.
    First,
    /// The part or child beside the middle one.
    Part,
    /// The job that follows the [`Conduct`]. Each kind of work has one.
    Middle,
    Last,
    AfterEnd,
    OnEnd,
}

/// What the middle job does before it succeeds.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Conduct {
    Succeeds,
    /// Waits in its queue for the signal of the cell.
    Waits,
    /// Reports progress, and runs until the cell releases it.
    Hangs,
    /// Fails for good in its first run, and hangs after a retry.
    Dies,
    /// Fails for good in its first two runs, the second time with [`SECOND_ERROR`].
    DiesTwice,
    /// Like `Dies`, after two effects that the log counts: one in a step, and one behind a receipt if
    /// the backend has transactions.
    ChargesAndDies,
    /// Fails its first attempt, as all other tasks then do.
    FailsOnce,
    /// Spends units of the cell's limit, as all other tasks then do.
    Spends,
    /// The same, and from the limit of its [provider](provider_of).
    SpendsFromTwo,
    /// No worker can read the payloads of its work.
    #[serde(skip_deserializing)]
    IsUnreadable,
}

#[derive(Clone, Debug, Serialize, Deserialize, Job)]
#[job(name = "operations.task", aliases = ["operations.former_task"], register = false)]
pub(super) struct Task {
    /// The name of the cell, which is also its queue and the key of its signal.
    pub(super) cell: String,
    pub(super) work: String,
    pub(super) kind: Kind,
    pub(super) stage: Stage,
    pub(super) conduct: Conduct,
    /// Whether it is enqueued by the build before the rename. Handlers have the later build.
    #[serde(skip)]
    pub(super) is_former: bool,
}

/// The last job of a workflow. This and the callbacks have their own names for `cancel_named`.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "operations.last", aliases = ["operations.former_last"], register = false)]
pub(super) struct LastTask(Task);

#[derive(Serialize, Deserialize, Job)]
#[job(name = "operations.callback", aliases = ["operations.former_callback"], register = false)]
struct Callback(Task);

#[derive(Serialize, Deserialize, Job)]
#[job(name = "operations.former_task", register = false)]
struct FormerTask(Task);

#[derive(Serialize, Deserialize, Job)]
#[job(name = "operations.former_last", register = false)]
struct FormerLastTask(Task);

#[derive(Serialize, Deserialize, Job)]
#[job(name = "operations.former_callback", register = false)]
struct FormerCallback(Task);

/// The follow-up of a task.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "operations.follow_up", queue = "follow-ups", register = false)]
pub(super) struct FollowUp(Dead<Task>);

impl FollowUp {
    /// Its label in the log.
    pub(super) const WORK: &str = "follow-up";

    async fn run(self, cx: JobContext) -> JobResult {
        let Self(Dead { job, error, .. }) = self;
        let running = cx.state::<Log>()?.start(Self::WORK, job.stage, &cx).await;
        if error.contains(ERROR) {
            running.succeed();
        }
        Ok(())
    }
}

pub(super) fn register(worker: WorkerBuilder) -> WorkerBuilder {
    worker
        .handle(Task::run)
        .handle(FollowUp::run)
        .handle(|job: LastTask, cx| job.0.run(cx))
        .handle(|job: Callback, cx| job.0.run(cx))
}

impl Task {
    /// Returns the job at a stage of the same work, for the queue of the cell.
    pub(super) fn at(&self, stage: Stage, queue: &Queue) -> Enqueue {
        let task = Self {
            stage,
            ..self.clone()
        };
        let job = match (stage, self.is_former) {
            (Stage::Last, false) => queue.enqueue(LastTask(task)),
            (Stage::Last, true) => queue.enqueue(FormerLastTask(task)),
            (Stage::AfterEnd | Stage::OnEnd, false) => queue.enqueue(Callback(task)),
            (Stage::AfterEnd | Stage::OnEnd, true) => queue.enqueue(FormerCallback(task)),
            (_, false) => queue.enqueue(task),
            (_, true) => queue.enqueue(FormerTask(task)),
        };
        job.queue(&self.cell)
    }

    async fn run(self, cx: JobContext) -> JobResult {
        let log = cx.state::<Log>()?;
        let running = log.start(&self.work, self.stage, &cx).await;

        let is_first_run = log.runs(&self.work, &[self.stage]).len() == 1;
        let is_task = self.kind.tasks().contains(&self.stage);
        if self.conduct == Conduct::FailsOnce && is_task && is_first_run {
            return Err("the service is busy".into());
        }

        if matches!(self.conduct, Conduct::Spends | Conduct::SpendsFromTwo) && is_task {
            let call = async || {
                let spent = match self.conduct {
                    Conduct::Spends => cx.spend(&self.cell, 10).await?,
                    _ => {
                        cx.spend_all(&[&self.cell, &provider_of(&self.cell)], 10)
                            .await?
                    }
                };
                spent.correct(UNITS).await;
                Ok::<_, JobError>(())
            };
            cx.step("spend", call).await?;
        }

        let added = |stage| self.at(stage, cx.queue_handle()).queue(cx.queue());
        match (self.stage, self.kind) {
            (Stage::First, Kind::FanOut) => {
                let parts = [added(Stage::Part), added(Stage::Middle)];
                cx.batch()?.enqueue_all(parts).await?;
            }
            (Stage::First, Kind::Parent) => {
                let (part, middle) = tokio::join!(
                    cx.call::<()>("part", added(Stage::Part)),
                    cx.call::<()>("middle", added(Stage::Middle)),
                );
                part.and(middle)?;
            }
            (Stage::Middle, _) => self.follow_conduct(&cx, is_first_run).await?,
            _ => {}
        }

        if self.stage == Stage::Last {
            cx.output(&self.work)?;
        }
        running.succeed();
        Ok(())
    }

    async fn follow_conduct(&self, cx: &JobContext, is_first_run: bool) -> JobResult {
        if self.conduct == Conduct::ChargesAndDies {
            let log = cx.state::<Log>()?;
            let effect = async |name| {
                log.start(name, Stage::Middle, cx).await.succeed();
                Ok::<_, JobError>(())
            };
            cx.step("charge", || effect("step")).await?;
            if let Some(database) = cx.state::<Option<Database>>()?
                && database.once(cx).await?
            {
                effect("receipt").await?;
            }
        }

        match self.conduct {
            Conduct::Succeeds
            | Conduct::Spends
            | Conduct::SpendsFromTwo
            | Conduct::FailsOnce
            | Conduct::IsUnreadable => {}
            Conduct::Waits => drop(cx.wait_for::<()>(&self.cell, HOUR).await?),
            Conduct::Dies | Conduct::DiesTwice | Conduct::ChargesAndDies if is_first_run => {
                return Err(JobError::permanent(ERROR));
            }
            Conduct::DiesTwice => {
                if cx.state::<Log>()?.runs(&self.work, &[self.stage]).len() == 2 {
                    return Err(JobError::permanent(SECOND_ERROR));
                }
            }
            Conduct::Hangs | Conduct::Dies | Conduct::ChargesAndDies => {
                cx.progress(1, 2, "half done");
                cx.state::<Log>()?.released().await;
            }
        }

        Ok(())
    }
}
