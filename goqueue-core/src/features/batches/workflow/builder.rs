//! Builds and validates a workflow.

use std::{
    collections::HashSet,
    future::ready,
    time::{Duration, SystemTime},
};

use super::Workflow;
use crate::{
    batch::{
        BatchId, BatchStart,
        creation::definition::{Definition, Options, StoredJob, option_setters},
        records::{
            graph::{Graph, MAX_JOBS, Node},
            head::{CALLBACKS, Kind},
            ledger::Ledger,
        },
    },
    error::{Error, Result},
    job::{check_key, membership::Role},
    queue::{Due, Enqueue, IntoEnqueue, Overrides, Queue, setters},
    retry::RetryPolicy,
};

/// A builder for a workflow, from [`Queue::workflow`].
#[must_use = "call `enqueue` to create the workflow"]
#[derive(Debug)]
pub struct WorkflowBuilder {
    pub(super) options: Options,
    pub(super) jobs: Vec<(String, Enqueue, Dependencies)>,
}

#[derive(Debug, Default)]
pub(super) struct Dependencies {
    pub(super) after: Vec<NodeId>,
    pub(super) after_end: Vec<NodeId>,
}

/// Refers to a job of a workflow that is being built.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct NodeId {
    workflow: BatchId,
    at: usize,
}

/// Sets the dependencies and options of a job, from [`Wiring::options`](super::Wiring::options) or
/// [`WorkflowBuilder::add`]. A delay begins when the job no longer waits for others.
#[derive(Debug)]
pub struct NodeBuilder<'a> {
    pub(super) id: NodeId,
    pub(super) dependencies: &'a mut Dependencies,
    pub(super) over: &'a mut Overrides,
}

impl Queue {
    /// Begins a workflow. The name is for people, and need not be unique.
    ///
    /// ```
    /// # use goqueue_core::{Job, Queue, Result};
    /// # async fn example(queue: Queue, charge: impl Job, ship: impl Job) -> Result<()> {
    /// let mut flow = queue.workflow("order 7");
    /// let paid = flow.wire("charge", |_| charge);
    /// flow.wire("ship", |w| {
    ///     w.after(&paid);
    ///     ship
    /// });
    /// flow.enqueue().await?;
    /// # Ok(()) }
    /// ```
    #[doc(alias("chain", "canvas", "FlowProducer", "dag"))]
    pub fn workflow(&self, name: impl Into<String>) -> WorkflowBuilder {
        WorkflowBuilder {
            options: Options::new(self, Kind::Workflow, name.into()),
            jobs: Vec::new(),
        }
    }
}

impl WorkflowBuilder {
    option_setters!();

    /// Returns the reference to the job that is added next.
    pub(super) fn next_id(&self) -> NodeId {
        NodeId {
            workflow: self.options.id,
            at: self.jobs.len(),
        }
    }

    /// Adds a job under a name that is unique in this workflow.
    ///
    /// Prefer [`wire`](Self::wire), with which the compiler checks the outputs that a job reads.
    /// This call also takes a job without a type, from [`Queue::enqueue_raw`].
    pub fn add(&mut self, name: impl Into<String>, job: impl IntoEnqueue) -> NodeBuilder<'_> {
        let id = self.next_id();
        self.jobs.push((
            name.into(),
            job.into_enqueue(&self.options.queue),
            Dependencies::default(),
        ));

        let (_, job, dependencies) = &mut self.jobs[id.at];
        NodeBuilder {
            id,
            dependencies,
            over: &mut job.over,
        }
    }

    /// Stores the workflow, and enqueues the jobs that wait for no other.
    ///
    /// # Errors
    /// An invalid job, name or dependency, more than [`MAX_JOBS`] jobs, or [`Error::Unsupported`]
    /// without a state store: then nothing is stored. After an error of the store, or if the future
    /// is dropped, the workflow starts within a minute or never. With a [`key`](Self::key), repeat
    /// the call. Without a key, the workflow is cancelled if the store can be reached.
    pub async fn enqueue(self) -> Result<Workflow> {
        let (ledger, definition) = self.define(false)?;
        definition.check_room(&ledger.queue).await?;

        let Some(key) = definition.head.key.clone() else {
            ledger.launch(definition, ready(Ok(()))).await?;
            return Ok(ledger.queue.workflow_by_id(ledger.id));
        };

        let (ledger, head) = ledger.claim(&key, definition).await?;
        if head.is_unstarted() || (!head.is_sealed && head.cancelled_at.is_none()) {
            ledger.commit(head.is_sealed).await?;
        }

        Ok(ledger.queue.workflow_by_id(ledger.id))
    }

    /// Packs the workflow into one job, to enqueue it in a transaction or with options for the
    /// whole. Stores nothing.
    ///
    /// # Errors
    /// If it is invalid, as for [`enqueue`](Self::enqueue).
    pub fn into_job(self) -> Result<BatchStart> {
        let (ledger, definition) = self.define(true)?;
        Ok(BatchStart::new(ledger.id, definition, Vec::new()))
    }

    fn define(self, is_packed: bool) -> Result<(Ledger, Definition)> {
        let invalid = |given, allowed| Error::InvalidSetting {
            setting: "workflow",
            given,
            allowed,
        };
        if self.jobs.len() > MAX_JOBS {
            return Err(invalid(
                self.jobs.len().to_string(),
                "at most 10000 jobs (a batch has no limit)",
            ));
        }

        let own = self.options.id;
        let options = self.options.finish(is_packed);
        let _span = options.span().entered();
        let (ledger, mut definition) = options.define()?;

        let mut nodes = Vec::new();
        let mut names = HashSet::new();
        for (at, (name, job, dependencies)) in self.jobs.into_iter().enumerate() {
            check_key("name of a job in a workflow", &name)?;
            if !names.insert(name.clone()) {
                return Err(invalid(format!("`{name}` twice"), "each name once"));
            }

            let lists = [dependencies.after, dependencies.after_end];
            if lists
                .iter()
                .flatten()
                .any(|other| other.workflow != own || other.at >= at)
            {
                return Err(invalid(
                    format!("another one for `{name}`"),
                    "dependencies on earlier jobs of the same workflow",
                ));
            }
            let [after, after_end] = lists.map(|list| list.iter().map(|other| other.at).collect());

            let job = job.inheriting(&definition.head.tags);
            let job = StoredJob::new(&ledger, Role::Dependent(CALLBACKS + at), job)?;
            nodes.push(Node {
                name,
                id: job.envelope.id,
                queue: job.envelope.queue.clone(),
                after,
                after_end,
                is_packed: job.envelope.is_packed(),
            });
            definition.dependents.push(Some(job));
        }

        definition.graph = Some(Graph(nodes));
        Ok((ledger, definition))
    }
}

impl NodeBuilder<'_> {
    /// Lets the job wait until another one has succeeded. If that one ends in another way, this job
    /// is skipped.
    pub fn after(self, job: NodeId) -> Self {
        self.dependencies.after.push(job);
        self
    }

    /// Lets the job wait until another one has ended in any way, or is skipped.
    pub fn after_end(self, job: NodeId) -> Self {
        self.dependencies.after_end.push(job);
        self
    }

    /// Returns the reference by which later jobs can wait for this one.
    #[must_use]
    pub fn id(&self) -> NodeId {
        self.id
    }
}

setters!(NodeBuilder<'_>);
