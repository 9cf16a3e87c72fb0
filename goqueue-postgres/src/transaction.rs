//! Enqueues jobs in the caller's own transaction.

use std::{future::IntoFuture, slice};

use futures_util::future::BoxFuture;
use goqueue_core::{Enqueued, Error, Job, Queue, Result, driver::PushOutcome, queue::Enqueue};
use sqlx::{PgConnection, Postgres, Transaction};

use crate::{PostgresDriver, connections::Runner, driver::NAME, push};

/// Enqueues in the caller's own transaction, on a [`Queue`] of this driver.
///
/// The job is stored if and only if the transaction commits, and workers do not see it before. So
/// no job refers to data that was rolled back, and no job is missing after a commit.
///
/// ```no_run
/// # use goqueue_core::{Job, Queue};
/// # use goqueue_postgres::sqlx;
/// use goqueue_postgres::EnqueueIn;
///
/// # async fn example(pool: sqlx::PgPool, queue: Queue, job: impl Job)
/// # -> Result<(), Box<dyn std::error::Error>> {
/// let mut tx = pool.begin().await?;
/// sqlx::query("INSERT INTO orders (id) VALUES ($1)").bind(7).execute(&mut *tx).await?;
/// queue.enqueue_in(&mut tx, job).await?;
/// tx.commit().await?;
/// # Ok(()) }
/// ```
pub trait EnqueueIn {
    /// Enqueues a job in `tx`, which must use the queue's database. Set the same options as for
    /// [`Queue::enqueue`], then await it.
    ///
    /// # Errors
    /// As for [`Queue::enqueue`], and [`Error::Unsupported`] if the queue is not on PostgreSQL, or
    /// if the [`PostgresDriver`] is wrapped in another driver, which would not see the job. After a
    /// server error, roll the transaction back; if [`Error::is_transient`] returns true, the whole
    /// transaction may be retried. If another open transaction has just taken the job's unique key,
    /// the call waits until that transaction ends.
    #[must_use = "the job is enqueued when this is awaited"]
    fn enqueue_in<'a, J: Job>(
        &'a self,
        tx: &'a mut Transaction<'_, Postgres>,
        job: J,
    ) -> EnqueueInTransaction<'a>;
}

impl EnqueueIn for Queue {
    fn enqueue_in<'a, J: Job>(
        &'a self,
        tx: &'a mut Transaction<'_, Postgres>,
        job: J,
    ) -> EnqueueInTransaction<'a> {
        EnqueueInTransaction {
            queue: self,
            connection: tx,
            enqueue: self.enqueue(job),
        }
    }
}

/// A job to enqueue in a transaction. Await it to store the job.
#[must_use = "the job is enqueued when this is awaited"]
#[derive(Debug)]
pub struct EnqueueInTransaction<'a> {
    queue: &'a Queue,
    connection: &'a mut PgConnection,
    enqueue: Enqueue,
}

impl EnqueueInTransaction<'_> {
    fn map(mut self, set: impl FnOnce(Enqueue) -> Enqueue) -> Self {
        self.enqueue = set(self.enqueue);
        self
    }

    goqueue_core::enqueue_in_setters!();

    async fn run(self) -> Result<Enqueued> {
        let Some(driver) = self.queue.driver().downcast_ref::<PostgresDriver>() else {
            return Err(refusal(self.queue.capabilities().driver));
        };
        let job = self.enqueue.into_new_job()?;
        driver.remember([&job.queue]).await?;
        let mut runner = Runner::Given(self.connection, driver.settings().schema.as_deref());
        match push::push(&mut runner, slice::from_ref(&job)).await?.pop() {
            Some(PushOutcome::Duplicate(existing)) => Ok(Enqueued::Duplicate(existing)),
            Some(PushOutcome::Refused(error)) => Err(error),
            Some(PushOutcome::Stored) | None => Ok(Enqueued::Stored(job.id)),
        }
    }
}

fn refusal(driver: &'static str) -> Error {
    let capability = if driver == NAME {
        "enqueue_in through a wrapped driver (create the queue on the `PostgresDriver` itself)"
    } else {
        "enqueue_in"
    };
    Error::Unsupported { driver, capability }
}

impl<'a> IntoFuture for EnqueueInTransaction<'a> {
    type Output = Result<Enqueued>;
    type IntoFuture = BoxFuture<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.run())
    }
}
