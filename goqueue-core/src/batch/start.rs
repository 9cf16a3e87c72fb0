use serde::{Deserialize, Serialize};

use super::{
    BatchId,
    definition::{Definition, StoredJob},
    head::CALLBACKS,
    ledger::Ledger,
    marks::Mark,
};
use crate::{
    error::Result,
    job::{
        Job, JobOptions,
        membership::{Membership, Role},
    },
};

/// A whole batch or workflow as one job, for `enqueue_in`. From
/// [`BatchBuilder::into_job`](super::BatchBuilder::into_job) or
/// [`WorkflowBuilder::into_job`](crate::workflow::WorkflowBuilder::into_job).
///
/// It goes to the queue of the first job, and the size limit of a job applies. Any worker of that queue unpacks it, without
/// a handler. The batch exists from then on.
#[must_use = "enqueue it like any other job"]
#[derive(Debug, Serialize, Deserialize)]
pub struct BatchStart {
    id: BatchId,
    definition: Definition,
    members: Vec<StoredJob>,
}

impl BatchStart {
    pub(crate) fn new(id: BatchId, definition: Definition, members: Vec<StoredJob>) -> Self {
        Self {
            id,
            definition,
            members,
        }
    }

    /// Returns the id that the batch or workflow will have.
    #[must_use]
    pub fn id(&self) -> BatchId {
        self.id
    }

    /// Creates the batch, or completes what an earlier delivery has begun.
    pub(super) async fn unpack(self, ledger: &Ledger) -> Result<()> {
        let found = ledger.head().await?;
        let is_sealed = found.as_deref().unwrap_or(&self.definition.head).is_sealed;
        if found.is_none() {
            ledger.create(self.definition).await?;
        }
        if !is_sealed {
            let marks = ledger.push_stored(self.members).await?;
            let duplicates: Vec<_> = (0..)
                .map(Role::Member)
                .zip(marks)
                .filter(|(_, mark)| *mark == Mark::Void)
                .collect();
            ledger.record(&duplicates, false).await?;
            ledger.seal().await?;
        }
        ledger.advance(found.is_some(), |_| {}).await.map(drop)
    }
}

impl Job for BatchStart {
    const NAME: &'static str = "goqueue.batch.start";

    fn options(&self) -> JobOptions {
        let dependents = self.definition.dependents.iter();
        let dependents = dependents
            .clone()
            .skip(CALLBACKS)
            .chain(dependents.rev())
            .flatten();
        let first = self.members.iter().chain(dependents).next();
        JobOptions {
            queue: first.map(|job| job.envelope.queue.clone()),
            batch: Some(Box::new(Membership {
                id: self.id,
                role: Role::Start,
                copy: None,
            })),
            ..JobOptions::default()
        }
    }
}
