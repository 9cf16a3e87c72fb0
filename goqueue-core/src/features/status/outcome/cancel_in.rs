//! Cancels a job in the program's own transaction.

use futures_util::future::BoxFuture;

use super::JobRef;
use crate::{
    batch::end::workflow_job::{is_unpacked, waits_in_workflow},
    driver::Removal,
    error::{Error, Result},
    job::{Envelope, QueueName},
    transaction::{Connection, StoreIn},
    wait::transaction::note_cancellation,
};

impl JobRef {
    /// Cancels the job if and only if `tx` commits, which is a transaction of any
    /// [client](crate::transaction) on the queue's database.
    ///
    /// Returns true if the job was waiting. It then does not start while `tx` is open, and never
    /// after the commit. Its unique key is free for a new job in `tx`. Returns false, and changes
    /// nothing, if the job is running or gone, or is a packed batch or workflow that has started. To stop a running job, call [`cancel`](Self::cancel)
    /// after the commit.
    ///
    /// ```
    /// # use goqueue_core::{Job, JobId, Queue, Result, transaction::SqlClient};
    /// # async fn example(queue: Queue, mut tx: impl SqlClient, id: JobId, later: impl Job) -> Result<()> {
    /// if queue.job("mail", id).cancel_in(&mut tx).await? {
    ///     queue.enqueue_in(&mut tx, later).unique_by(7).await?;
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// The job's batch, parent and children learn of the cancellation within a second of the
    /// commit. Until then, its status is `Gone`. If this process ends first, or the transaction
    /// stays open for more than a minute, that may take a minute for a job with a batch or a
    /// parent, and ten minutes for any other.
    ///
    /// # Errors
    /// [`Error::Unsupported`] for a job with an ordering key or a group, for one that still waits
    /// for other jobs of its workflow, and if the queue or its state store is on another backend.
    /// Nothing has changed then. Roll back after any other error, and if the future is dropped.
    #[must_use = "the job is cancelled when this is awaited"]
    pub fn cancel_in<'a, Kind>(
        &self,
        tx: &'a mut impl StoreIn<Kind>,
    ) -> BoxFuture<'a, Result<bool>> {
        self.clone().cancel_on(tx.connection_to_store_in())
    }

    /// Not generic, so that it is compiled in this crate and not in each program.
    fn cancel_on(self, mut connection: Connection<'_>) -> BoxFuture<'_, Result<bool>> {
        Box::pin(async move {
            let mut removal = self.remove_in(&mut connection).await;
            if let Err(Error::Backend { operation, .. }) = &mut removal {
                *operation = "cancel a job in a transaction";
            }
            Ok(matches!(removal?, Removal::Removed(_)))
        })
    }

    /// Uses no other connection, since a pooler may have none to spare.
    async fn remove_in(&self, connection: &mut Connection<'_>) -> Result<Removal> {
        let queue = &self.queue;
        let name = QueueName::new(&self.name)?;

        // Checked first, since the workflow may push the job at any time.
        if waits_in_workflow(queue, connection, self.id()).await? {
            return Err(queue.unsupported(
                "cancel_in for a job that waits in its workflow (call `cancel` after the commit)",
            ));
        }

        // Its jobs would go on while the transaction is open.
        if is_unpacked(queue, connection, self.id()).await? {
            return Ok(Removal::Running);
        }

        // The job may have moved several times.
        let mut queues = vec![name];
        let mut tried = 0;
        while let Some(name) = queues.get(tried).cloned() {
            let removal = queue.end_job_in(connection, &name, self.id()).await?;
            if let Removal::Removed(body) = &removal
                && Envelope::decode(body)
                    .is_ok_and(|job| job.batch.is_some() || job.parent.is_some())
            {
                note_cancellation(queue, connection, self.id()).await?;
            }
            if removal != Removal::Missing {
                return Ok(removal);
            }

            for target in queue.move_targets_in(connection, &name).await? {
                if !queues.contains(&target) {
                    queues.push(target);
                }
            }
            tried += 1;
        }
        Ok(Removal::Missing)
    }
}
