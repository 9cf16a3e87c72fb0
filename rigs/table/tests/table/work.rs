//! Builds the work of a row, and enqueues it in the way of that row.

use std::{sync::Arc, time::Duration};

use futures_util::FutureExt;
use goqueue::{
    BatchId, Enqueued, JobRef, Mover, Queue, Result,
    batch::{BatchBuilder, BatchStart},
    queue::Enqueue,
    workflow::WorkflowBuilder,
};
use tokio::time::timeout;

use super::{
    cell::Cell,
    jobs::{Conduct, HOUR, Stage, Task},
    rows::{Deploy, Kind, Row, Way},
    table::{Check, Miss},
};

type Options = Vec<Arc<dyn Fn(Enqueue) -> Enqueue + Send + Sync>>;

/// A piece of work that is not enqueued yet.
#[derive(Clone)]
pub(super) struct Plan {
    row: Row,
    pub(super) task: Task,
    of_call: Options,
    of_jobs: Options,
    is_tracked: bool,
    key: Option<String>,
    tag: Option<String>,
    keep: Option<Duration>,
}

/// A piece of work that was enqueued.
pub(super) struct Work {
    pub(super) label: String,
    pub(super) kind: Kind,
    /// The job of the call: the plain job, the parent or the packed job.
    pub(super) job: Option<JobRef>,
    pub(super) batch: Option<BatchId>,
    pub(super) is_tracked: bool,
    pub(super) is_duplicate: bool,
}

/// Sets the options that the builders of batches and workflows share.
macro_rules! configured {
    ($plan:ident, $builder:expr, $queue:ident) => {{
        let mut builder = $builder.on_end($plan.task.at(Stage::OnEnd, $queue));
        if let Some(key) = &$plan.key {
            builder = builder.key(key);
        }
        if let Some(tag) = &$plan.tag {
            builder = builder.tag(tag);
        }
        if let Some(keep) = $plan.keep {
            builder = builder.keep(keep);
        }
        builder
    }};
}

impl Plan {
    /// The label tells the work from the other work of its cell. The first has the label `a`.
    pub(super) fn new(row: Row, cell: &str, label: &str) -> Self {
        let task = Task {
            cell: cell.into(),
            work: label.into(),
            kind: row.kind,
            stage: row.kind.first_tasks()[0],
            conduct: Conduct::Succeeds,
            is_former: row.deploy == Some(Deploy::Renamed) && label == "a",
        };

        Self {
            row,
            task,
            of_call: Options::new(),
            of_jobs: Options::new(),
            is_tracked: false,
            key: None,
            tag: None,
            keep: None,
        }
    }

    pub(super) fn conduct(mut self, conduct: Conduct) -> Self {
        self.task.conduct = conduct;
        self
    }

    /// Sets options on the call, or on each declared task if the row has no call.
    pub(super) fn options(
        mut self,
        set: impl Fn(Enqueue) -> Enqueue + Send + Sync + 'static,
    ) -> Self {
        if !self.row.has_call() {
            return self.job_options(set);
        }

        self.of_call.push(Arc::new(set));
        self
    }

    /// Sets options on each declared task of a batch or workflow.
    pub(super) fn job_options(
        mut self,
        set: impl Fn(Enqueue) -> Enqueue + Send + Sync + 'static,
    ) -> Self {
        self.of_jobs.push(Arc::new(set));
        self
    }

    /// Tracks the job of the call, if the row has one.
    pub(super) fn tracked(mut self) -> Self {
        self.is_tracked = self.row.has_call();
        self.of_call.push(Arc::new(|job| job.tracked(HOUR)));
        self
    }

    /// Tags the call with the name of the cell, or the builder if the row has no call.
    pub(super) fn tagged(self) -> Self {
        if !self.row.has_call() {
            return self.tagged_on_builder();
        }

        let tag = self.task.cell.clone();
        self.options(move |job| job.tag(&tag))
    }

    pub(super) fn tagged_on_builder(mut self) -> Self {
        self.tag = Some(self.task.cell.clone());
        self
    }

    /// Gives the builder the name of the cell as its key.
    pub(super) fn keyed(mut self) -> Self {
        self.key = Some(self.task.cell.clone());
        self
    }

    pub(super) fn keep(mut self, keep: Duration) -> Self {
        self.keep = Some(keep);
        self
    }

    fn declared(&self, stage: Stage, queue: &Queue) -> Enqueue {
        let job = self.task.at(stage, queue);
        self.of_jobs.iter().fold(job, |job, set| set(job))
    }

    fn batch(&self, queue: &Queue) -> (BatchBuilder, [Enqueue; 2]) {
        let members = [Stage::First, Stage::Middle].map(|stage| self.declared(stage, queue));
        (configured!(self, queue.batch("batch"), queue), members)
    }

    fn workflow(&self, queue: &Queue) -> WorkflowBuilder {
        let mut flow = configured!(self, queue.workflow("workflow"), queue);

        let mut previous = flow.add("first", self.declared(Stage::First, queue)).id();
        if self.row.kind == Kind::Workflow {
            let middle = flow.add("middle", self.declared(Stage::Middle, queue));
            previous = middle.after(previous).id();
        }

        let last = flow.add("last", self.declared(Stage::Last, queue));
        let last = last.after(previous).id();
        flow.add("after end", self.task.at(Stage::AfterEnd, queue))
            .after_end(last);
        flow
    }

    pub(super) fn pack(&self, queue: &Queue) -> Result<BatchStart> {
        if self.row.kind.is_workflow() {
            return self.workflow(queue).into_job();
        }

        let (batch, members) = self.batch(queue);
        batch.into_job(members)
    }

    /// Returns the work as one job with its options, and its id if it is a batch or workflow.
    pub(super) fn call(&self, queue: &Queue) -> Result<(Enqueue, Option<BatchId>)> {
        let (job, batch) = if self.row.kind.is_batch() {
            let packed = self.pack(queue)?;
            let id = packed.id();
            (queue.enqueue(packed), Some(id))
        } else {
            (self.task.at(self.task.stage, queue), None)
        };

        Ok((self.of_call.iter().fold(job, |job, set| set(job)), batch))
    }

    /// Returns the work for checks, without the ids that only its enqueuer has.
    pub(super) fn unidentified(&self) -> Work {
        Work {
            label: self.task.work.clone(),
            kind: self.row.kind,
            job: None,
            batch: None,
            is_tracked: self.is_tracked,
            is_duplicate: false,
        }
    }
}

impl Cell {
    pub(super) fn plan(&self, label: &str) -> Plan {
        Plan::new(self.row, &self.name, label)
    }

    /// Returns the plan of a plain job, whatever the row is.
    pub(super) fn plain(&self, label: &str) -> Plan {
        let row = Row {
            kind: Kind::Job,
            way: Way::Direct,
            deploy: None,
        };
        Plan::new(row, &self.name, label)
    }

    /// Returns when the work is in the backend of the workers.
    pub(super) async fn enqueue(&self, plan: &Plan) -> Check<Work> {
        let mut work = plan.unidentified();
        let queue = self.producer(plan.row.way);

        if plan.row.has_call() {
            let (job, batch) = plan.call(queue)?;
            let enqueued = self.send(job, plan.row.way).await?;
            work.job = Some(self.queue.job(&self.name, enqueued.id()));
            (work.batch, work.is_duplicate) = (batch, enqueued.is_duplicate());
        } else if plan.row.kind.is_workflow() {
            work.batch = Some(plan.workflow(queue).enqueue().await?.id());
        } else {
            let (batch, members) = plan.batch(queue);
            work.batch = Some(batch.enqueue_all(members).await?.id());
        }

        Ok(work)
    }

    /// Returns the handle on which the jobs for [`send`](Self::send) have to be built.
    pub(super) fn producer(&self, way: Way) -> &Queue {
        match way {
            Way::Outbox => &self.outbox,
            _ => &self.queue,
        }
    }

    pub(super) async fn send(&self, job: Enqueue, way: Way) -> Check<Enqueued> {
        let database = match way {
            Way::Direct | Way::Packed => &None,
            Way::Transaction => &self.backend.database,
            Way::Outbox => &self.backend.outbox_database,
        };
        let enqueued = match database {
            Some(database) => database.enqueue(job).await?,
            None => job.await?,
        };

        if way == Way::Outbox {
            self.forward().await?;
        }
        Ok(enqueued)
    }

    /// Runs a mover until the outbox is empty. A job that the mover leaves counts as refused.
    async fn forward(&self) -> Check {
        let is_empty = async || Ok(self.live_jobs(&self.outbox).await? == 0);

        // Only a mover that has stopped reports the jobs that stay.
        let mut limit = Duration::from_millis(500);
        let has_forwarded = async || {
            limit *= 2;
            let stop = timeout(limit, self.until("the outbox is empty", is_empty));
            let mover = Mover::new(&self.outbox, &self.queue).queues([&self.name, &self.other]);
            let report = mover.forward_until(stop.map(drop)).await?;

            match report.left.first() {
                Some(left) => Err(Miss::Refused(format!("in the outbox: {}", left.reason))),
                None => is_empty().await,
            }
        };
        self.until("the mover forwards the job", has_forwarded)
            .await
    }
}
