//! Cancels a job in the program's own transaction.

use futures_util::future::BoxFuture;

use super::JobRef;
use crate::{
    batch::end::workflow_job::WorkflowJob,
    driver::Removal,
    error::{Error, Result},
    job::QueueName,
    transaction::{Connection, StoreIn},
};

impl JobRef {
    /// Cancels the job if and only if `tx` commits, which is a transaction of any
    /// [client](crate::transaction) on the queue's database.
    ///
    /// Returns true if the job was waiting. It then does not start while `tx` is open, and never
    /// after the commit. Its unique key is free for a new job in `tx`. Returns false, and changes
    /// nothing, if the job is running or gone. To stop a running job, call [`cancel`](Self::cancel)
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
    /// commit. Until then, its status is `Gone`. That may take ten minutes if this process ends
    /// first, or the transaction stays open for more than a minute.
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

    async fn remove_in(&self, connection: &mut Connection<'_>) -> Result<Removal> {
        let queue = &self.queue;
        let name = QueueName::new(&self.name)?;

        // Checked first, since the workflow may push the job at any time.
        let in_workflow = WorkflowJob::find(queue, &name, self.id(), false).await?;
        if in_workflow.is_some_and(|job| job.is_waiting) {
            return Err(queue.unsupported(
                "cancel_in for a job that waits in its workflow (call `cancel` after the commit)",
            ));
        }

        let removal = queue.end_job_in(connection, &name, self.id()).await?;
        if removal != Removal::Missing {
            return Ok(removal);
        }

        let target = queue.moved_to(&name, self.id());
        match queue.within_deadline("look up a job", target).await? {
            Some(target) => queue.end_job_in(connection, &target, self.id()).await,
            None => Ok(Removal::Missing),
        }
    }
}
