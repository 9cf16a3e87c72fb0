//! A reference to a batch, to read its status, wait for it or cancel it.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};

use super::{
    BatchId, BatchState, BatchStatus,
    end::find::{SETTLED_WITHIN, SHORT_SEARCH, Search, Which},
    records::{
        head::{Head, Kind},
        ledger::Ledger,
        marks::Counts,
    },
    running::advance::NO_REPAIR,
};
use crate::{
    error::{Error, Result},
    job::{JobId, QueueName},
    queue::Queue,
};

/// A reference to a batch. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Batch {
    pub(crate) queue: Queue,
    pub(crate) id: BatchId,
    pub(crate) kind: Kind,
}

impl Queue {
    /// Returns a reference to a batch. For a workflow, use
    /// [`workflow_by_id`](Queue::workflow_by_id).
    #[must_use]
    pub fn batch_by_id(&self, id: BatchId) -> Batch {
        Batch {
            queue: self.clone(),
            id,
            kind: Kind::Batch,
        }
    }
}

impl Batch {
    /// Returns the id, for [`Queue::batch_by_id`].
    #[must_use]
    pub fn id(&self) -> BatchId {
        self.id
    }

    /// Returns the state and the counts. Reads one record per 1,024 members.
    ///
    /// A batch from `into_job` is running and [incomplete](BatchStatus::is_incomplete) until a worker
    /// has unpacked it. It is unknown while its job is in an open transaction or an outbox, and on
    /// SQS until the unpacking.
    ///
    /// # Errors
    /// [`Error::UnknownBatch`], [`Error::Unsupported`] without a state store, or its error.
    pub async fn status(&self) -> Result<BatchStatus> {
        let (ledger, head) = self.read().await?;
        ledger.status(&head).await
    }

    /// Waits until the batch has ended in any way, and returns its status. Does not wait for the
    /// callbacks.
    ///
    /// # Errors
    /// [`Error::BatchNotEnded`] after `timeout`, or as for [`status`](Self::status). An unknown
    /// batch and a transient error are only returned after `timeout`.
    pub async fn wait(&self, timeout: Duration) -> Result<BatchStatus> {
        let key = Ledger::new(&self.queue, self.id).head_key();
        let began = Instant::now();
        let mut polling = self.queue.polling(&key);
        let mut in_handler = None;

        while began.elapsed() < timeout {
            match self.status_at_end().await {
                Ok(Some(status)) => return Ok(status),
                // Its `BatchStart` may still be in a queue.
                Ok(None) | Err(Error::UnknownBatch { .. }) => {}
                Err(error) if error.is_transient() => {}
                Err(error) => return Err(error),
            }
            in_handler.get_or_insert_with(crate::queue::WaitForJob::begin);
            polling.pause(timeout.saturating_sub(began.elapsed())).await;
        }

        match self.status().await? {
            status if status.has_ended() => Ok(status),
            status => Err(Error::BatchNotEnded(Box::new(status))),
        }
    }

    async fn status_at_end(&self) -> Result<Option<BatchStatus>> {
        // A batch without a head has not ended, so the queues need not be searched.
        let found = self.find_stored().await?;
        let (ledger, head) = self.checked(found)?;
        if head.state != BatchState::Running {
            ledger.until_key_is_free(&head).await?;
            return ledger.status(&head).await.map(Some);
        }

        if head.cancelled_at.is_some() {
            // There may be no worker to end it.
            ledger.advance(NO_REPAIR, |_| {}).await?;
        }
        Ok(None)
    }

    /// Cancels all jobs that have not ended. Within two seconds none starts, and running ones are
    /// stopped. Then `on_end` runs. Returns false if all jobs had ended before. A batch from
    /// `into_job` can be cancelled before it is unpacked.
    ///
    /// The call itself removes the first 100 waiting jobs. If jobs have keys, it goes on for up to
    /// a minute, to free those. Workers remove the others, and the batch ends within about ten
    /// seconds. Its dead letters can no longer be retried, except by the rerun of a workflow.
    ///
    /// If the state store has lost data, `on_end` runs even if it has run since the snapshot, and
    /// the jobs whose ends were lost count as cancelled.
    ///
    /// # Errors
    /// As for [`status`](Self::status).
    pub async fn cancel(&self) -> Result<bool> {
        let ledger = Ledger::new(&self.queue, self.id);
        match ledger.head().await? {
            Some(head) if head.kind == self.kind => ledger.cancel().await,
            Some(_) => Err(ledger.unknown(self.kind)),
            None => ledger.cancel_early(self.kind).await,
        }
    }

    /// Returns up to `most` of the dead jobs, and up to `most` of those that wait or run, as far as
    /// a short search finds them.
    #[doc(hidden)]
    pub async fn undone_jobs(&self, most: usize) -> Result<Vec<(QueueName, JobId)>> {
        let (ledger, head) = self.read().await?;
        let mut found = ledger.dead_letters(&head, most).await?;

        let mut search = Search::from(0, SHORT_SEARCH);
        let most = found.len() + most;
        while found.len() < most
            && let Some(jobs) = ledger.next_jobs(&head, Which::Pending, &mut search).await?
        {
            found.extend(jobs.into_iter().map(|job| (job.queue, job.info.id)));
        }
        found.truncate(most);

        // In an old batch, a retried job keeps its mark until it has ended again.
        let mut seen = std::collections::BTreeSet::new();
        found.retain(|(_, id)| seen.insert(*id));
        Ok(found)
    }

    pub(crate) async fn read(&self) -> Result<(Ledger, Arc<Head>)> {
        self.checked(self.find().await?)
    }

    pub(super) fn checked(
        &self,
        found: Option<(Ledger, Arc<Head>)>,
    ) -> Result<(Ledger, Arc<Head>)> {
        let found = found.filter(|(_, head)| head.kind == self.kind && !head.is_erased);
        found.ok_or_else(|| Ledger::new(&self.queue, self.id).unknown(self.kind))
    }

    /// Returns the stored batch, or else the one that a packed job in a queue will create.
    pub(super) async fn find(&self) -> Result<Option<(Ledger, Arc<Head>)>> {
        let stored = self.find_stored().await?;
        if stored.is_some() || !self.id.is_packed(self.kind) {
            return Ok(stored);
        }

        let own = Ledger::new(&self.queue, self.id);
        match Box::pin(own.find_start(self.kind)).await? {
            Some(start) => Ok(Some(start.preview(own))),
            // The job may have created the batch and ended since the first read.
            None => self.find_stored().await,
        }
    }

    /// Returns the batch with this id, or the one that its packed job has joined.
    async fn find_stored(&self) -> Result<Option<(Ledger, Arc<Head>)>> {
        let mut ledger = Ledger::new(&self.queue, self.id);
        let mut head = ledger.head().await?;
        if head.is_none()
            && self.id.is_packed(self.kind)
            && let Some(joined) = ledger.joined().await?
        {
            head = joined.head().await?;
            ledger = joined;
        }
        Ok(head.map(|head| (ledger, head)))
    }
}

impl Ledger {
    /// Gives a worker the time that it usually needs to end the packed job of a batch that has ended,
    /// if that job has a unique key. The caller may want to enqueue the next one.
    async fn until_key_is_free(&self, head: &Head) -> Result<()> {
        let has_key = head
            .defaults
            .as_ref()
            .is_some_and(|own| own.has_unique_key());
        let Some((queue, job)) = head.unpacked_by.as_ref().filter(|_| has_key) else {
            return Ok(());
        };

        let began = Instant::now();
        while self.look_up(queue, *job).await?.is_some() && began.elapsed() < SETTLED_WITHIN {
            sleep(began.elapsed() / 2 + Duration::from_millis(2)).await;
        }
        Ok(())
    }

    /// Counts the jobs, and returns the time of the last progress as well.
    pub(crate) async fn count(&self, head: &Head) -> Result<(Counts, u64)> {
        match head.kind {
            Kind::Batch => self.count_members(head).await,
            Kind::Workflow => Ok((
                self.shape(head).await?.release(&mut head.clone()),
                head.changed_at,
            )),
        }
    }
}
