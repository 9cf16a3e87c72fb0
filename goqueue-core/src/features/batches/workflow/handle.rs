//! Finds, inspects and cancels workflows.

use std::time::Duration;

use super::NodeState;
use crate::{
    batch::{
        Batch, BatchFilter, BatchId, BatchStatus,
        records::{
            head::{CALLBACKS, Kind},
            marks::Mark,
        },
    },
    driver::{Page, PageRequest},
    error::Result,
    job::{JobId, QueueName},
    queue::{Queue, Updates},
};

/// A reference to a workflow. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Workflow(pub(super) Batch);

/// One job of a workflow, from [`Workflow::jobs`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeStatus {
    /// Its name in the workflow.
    pub name: String,
    /// The id that it has in its queue, and as a dead letter. It is the same in a [rerun](Workflow::rerun_from).
    pub id: JobId,
    /// Its queue.
    pub queue: QueueName,
    /// Its state.
    pub state: NodeState,
    /// Whether it was dropped, because another job had its unique key. Only old workflows have such
    /// jobs.
    pub is_duplicate: bool,
    /// The names of the jobs that have to succeed first.
    pub after: Vec<String>,
    /// The names of the jobs that have to end first.
    pub after_end: Vec<String>,
    /// The batch of jobs that its handler has added, while that batch is running or has failed.
    pub batch: Option<BatchId>,
}

impl Queue {
    /// Returns a reference to a workflow.
    #[must_use]
    pub fn workflow_by_id(&self, id: BatchId) -> Workflow {
        Workflow(Batch {
            kind: Kind::Workflow,
            ..self.batch_by_id(id)
        })
    }

    /// Returns the workflow with this [key](super::WorkflowBuilder::key), while it is kept.
    ///
    /// # Errors
    /// As for [`batch_by_key`](Queue::batch_by_key).
    pub async fn workflow_by_key(&self, key: impl AsRef<str>) -> Result<Option<Workflow>> {
        let found = self.find_by_key(Kind::Workflow, key.as_ref()).await?;
        Ok(found.map(Workflow))
    }

    /// Lists the workflows, the newest first.
    ///
    /// # Errors
    /// As for [`batches`](Queue::batches).
    pub async fn workflows(&self, page: PageRequest) -> Result<Page<BatchStatus>> {
        let all = BatchFilter::default();
        let of_workflows = true;
        // The limit is checked after each chunk, so this reads exactly one.
        let most_read = 0;

        let (found, _read) = self
            .find_batches(of_workflows, &all, page, most_read)
            .await?;
        Ok(found)
    }
}

impl Workflow {
    /// Returns the id, for [`Queue::workflow_by_id`].
    #[must_use]
    pub fn id(&self) -> BatchId {
        self.0.id()
    }

    /// Returns the state and the counts.
    ///
    /// # Errors
    /// As for [`Batch::status`].
    pub async fn status(&self) -> Result<BatchStatus> {
        self.0.status().await
    }

    /// Waits until the workflow has ended in any way, and returns its status.
    ///
    /// # Errors
    /// As for [`Batch::wait`].
    pub async fn wait(&self, timeout: Duration) -> Result<BatchStatus> {
        self.0.wait(timeout).await
    }

    /// Returns a stream of the state and the counts, as [`Batch::watch`] does. The jobs of a
    /// fan-out are in [`BatchStatus::fan_out`].
    pub fn watch(&self) -> Updates<BatchStatus> {
        self.0.watch()
    }

    /// Cancels the workflow like a [batch](Batch::cancel), with the batches into which its jobs
    /// have fanned out.
    ///
    /// # Errors
    /// As for [`Batch::status`].
    pub async fn cancel(&self) -> Result<bool> {
        self.0.cancel().await
    }

    /// Returns whether the workflow waits only for jobs that are in no queue, like a
    /// [batch](Batch::is_stalled), or whether one of its fan-outs does.
    ///
    /// # Errors
    /// As for [`Batch::is_stalled`].
    pub async fn is_stalled(&self) -> Result<bool> {
        self.0.is_stalled().await
    }

    /// Returns the jobs in the order in which they were added.
    ///
    /// # Errors
    /// As for [`Batch::status`].
    pub async fn jobs(&self) -> Result<Vec<NodeStatus>> {
        let (ledger, head) = self.0.read().await?;
        let graph = ledger.graph().await?;
        let names = |jobs: &[usize]| {
            jobs.iter()
                .filter_map(|node_index| Some(graph.0.get(*node_index)?.name.clone()))
                .collect()
        };

        let nodes = graph.0.iter().zip(graph.states(&head));
        let jobs = nodes.enumerate().map(|(node_index, (node, state))| {
            // In the head, the callbacks come before the jobs of the graph.
            let dependent = CALLBACKS + node_index;
            let mark = head.dependents.get(dependent);

            NodeStatus {
                name: node.name.clone(),
                id: node.id,
                queue: node.queue.clone(),
                state,
                is_duplicate: mark == Mark::Void,
                after: names(&node.after),
                after_end: names(&node.after_end),
                batch: mark.has_fanned_out().then(|| ledger.fan(dependent).id),
            }
        });
        Ok(jobs.collect())
    }
}
