//! Enqueues jobs in the caller's own transaction.

use std::{future::IntoFuture, mem};

use futures_util::future::BoxFuture;
use goqueue_core::{
    Enqueued, Error, Job, Queue, Result,
    driver::{NewJob, PushOutcome},
    queue::Enqueue,
};
use sqlx::{MySql, MySqlConnection, Transaction};

use crate::{
    MysqlDriver, clock,
    driver::NAME,
    driver::Shared,
    error::Fault,
    ordering, row,
    session::send_in_given,
    sql::{BACK_TO_MARK, Hex, MARK, Message, Name, sql},
    unique,
};

/// Enqueues in the caller's own transaction, on a [`Queue`] of this driver.
///
/// The job is stored if and only if the transaction commits, and workers do not see it before. So
/// no job refers to data that was rolled back, and no job is missing after a commit.
///
/// ```no_run
/// # use goqueue_core::{Job, Queue};
/// # use goqueue_mysql::sqlx;
/// use goqueue_mysql::EnqueueIn;
///
/// # async fn example(pool: sqlx::MySqlPool, queue: Queue, job: impl Job)
/// # -> Result<(), Box<dyn std::error::Error>> {
/// let mut tx = pool.begin().await?;
/// sqlx::query("INSERT INTO orders (id) VALUES (?)").bind(7).execute(&mut *tx).await?;
/// queue.enqueue_in(&mut tx, job).await?;
/// tx.commit().await?;
/// # Ok(()) }
/// ```
pub trait EnqueueIn {
    /// Enqueues a job in `tx`, which must use the queue's database. Set the same options as for
    /// [`Queue::enqueue`], then await it.
    ///
    /// # Errors
    /// As for [`Queue::enqueue`], and [`Error::Unsupported`] if the queue is not on MySQL, or if
    /// the [`MysqlDriver`] is wrapped in another driver, which would not see the job. After a
    /// server error, roll the transaction back; if [`Error::is_transient`] returns true, the whole
    /// transaction may be retried. If another open transaction has just taken the job's unique key,
    /// the call waits until that transaction ends.
    ///
    /// # Cancellation
    /// If the future is dropped before it completes, for example by a timeout, roll `tx` back. A
    /// partial job is never committed: if the server has already started, the next statement in
    /// `tx` fails, including [`commit`](Transaction::commit) and
    /// [`rollback`](Transaction::rollback), and dropping `tx` then rolls it back. That statement
    /// waits until the server has finished the dropped call.
    #[must_use = "the job is enqueued when this is awaited"]
    fn enqueue_in<'a, J: Job>(
        &'a self,
        tx: &'a mut Transaction<'_, MySql>,
        job: J,
    ) -> EnqueueInTransaction<'a>;
}

impl EnqueueIn for Queue {
    fn enqueue_in<'a, J: Job>(
        &'a self,
        tx: &'a mut Transaction<'_, MySql>,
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
    connection: &'a mut MySqlConnection,
    enqueue: Enqueue,
}

impl EnqueueInTransaction<'_> {
    fn map(mut self, set: impl FnOnce(Enqueue) -> Enqueue) -> Self {
        self.enqueue = set(self.enqueue);
        self
    }

    goqueue_core::enqueue_in_setters!();

    async fn run(self) -> Result<Enqueued> {
        let Self {
            queue,
            connection,
            enqueue,
        } = self;
        let Some(driver) = queue.driver().downcast_ref::<MysqlDriver>() else {
            return Err(refusal(queue.capabilities().driver));
        };
        let shared = driver.shared();
        let job = enqueue.into_new_job()?;
        let id = job.id;
        match shared
            .call("enqueue in a transaction", shared.store_in(connection, job))
            .await?
        {
            PushOutcome::Stored => Ok(Enqueued::Stored(id)),
            PushOutcome::Duplicate(existing) => Ok(Enqueued::Duplicate(existing)),
            PushOutcome::Refused(error) => Err(error),
        }
    }
}

fn refusal(driver: &'static str) -> Error {
    let capability = if driver == NAME {
        "enqueue_in through a wrapped driver (create the queue on the `MysqlDriver` itself)"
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

impl Shared {
    async fn store_in(
        &self,
        connection: &mut MySqlConnection,
        job: NewJob,
    ) -> Result<PushOutcome, Fault> {
        if let Some(error) = self.refusal(&job) {
            return Ok(PushOutcome::Refused(error));
        }
        self.transaction_queues.lock().insert(job.queue.clone());
        if let Some(outcome) = self.is_taken(&job).await? {
            return Ok(outcome);
        }
        self.with_timeout(async {
            let stored = self.insert_in(connection, &job).await;
            if stored.as_ref().is_err_and(Fault::is_answer) {
                // The program may still commit its own changes. After a deadlock there is no
                // savepoint, and nothing left to roll back.
                let mut message = Message::new();
                message.add(BACK_TO_MARK);
                let _ = send_in_given(connection, message).await;
            }
            stored.map_err(Fault::in_given)
        })
        .await
    }

    async fn insert_in(
        &self,
        connection: &mut MySqlConnection,
        job: &NewJob,
    ) -> Result<PushOutcome, Fault> {
        let mut message = Message::new();
        message.add(MARK);
        if let Some(found) = unique::take(&mut message, &self.settings.prefix, &[job]) {
            let answers = send_in_given(connection, mem::take(&mut message)).await?;
            let holders =
                unique::holders(&answers[found].rows, &self.settings.prefix, &mut message)?;
            if let Some(holder) = holders.into_values().find(|holder| !holder.is_new(job.id)) {
                if !message.is_empty() {
                    send_in_given(connection, message).await?;
                }
                return Ok(PushOutcome::Duplicate(holder.id));
            }
        }
        // Hex literals double the size of a body, so one near the limit takes several statements.
        let mut parts = job.body.chunks((self.server.max_packet / 4).max(1));
        let row = format!(
            "({}, {}, {}, {}, {}, {} + {})",
            Name(&job.queue),
            Hex(job.id.as_uuid().as_bytes()),
            literal(job.ordering_key.as_deref()),
            literal(job.unique.as_ref().map(|unique| &*unique.key)),
            Hex(parts.next().unwrap_or_default()),
            clock::NOW,
            clock::delay(job.delay)
        );
        message.add(sql!("insert_jobs", self.settings.prefix, rows = row));
        for part in parts {
            message.add(sql!(
                "append_to_body",
                self.settings.prefix,
                part = Hex(part)
            ));
        }
        ordering::join(&mut message, &self.settings.prefix, &[job]);
        send_in_given(connection, message).await?;
        Ok(PushOutcome::Stored)
    }

    /// Checks on another connection whether a committed job has the unique key. To be sure, the
    /// caller's transaction would have to lock the key, and would block that job from finishing
    /// until it commits.
    ///
    /// A missing key is created and committed. If it were created in the caller's transaction and
    /// rolled back, all waiting transactions would continue at once, each with a gap lock, and all
    /// but one would fail with a deadlock.
    async fn is_taken(&self, job: &NewJob) -> Result<Option<PushOutcome>, Fault> {
        let Some(unique) = &job.unique else {
            return Ok(None);
        };
        let Some(mut session) = self.pool.spare_session().await else {
            return Ok(None);
        };
        let (queue, key) = (Name(&job.queue), Hex(unique.key.as_bytes()));
        let mut message = Message::new();
        message.add(sql!(
            "known_key",
            self.settings.prefix,
            queue = queue,
            key = key
        ));
        let mut make = Message::new();
        let id = job.id.as_uuid();
        make.add(sql!(
            "make_key",
            self.settings.prefix,
            queue = queue,
            key = key,
            id = Hex(id.as_bytes())
        ));
        self.with_timeout(async {
            let answers = session.finish(message).await?;
            let Some(row) = answers[0].rows.first() else {
                return match session.finish(make).await {
                    Err(fault) if !fault.is_contention() => Err(fault),
                    _ => Ok(None),
                };
            };
            let is_taken = row::get::<i64>(row, "taken")? != 0;
            let holder = row::id(row)?;
            Ok(is_taken.then_some(PushOutcome::Duplicate(holder)))
        })
        .await
    }
}

fn literal(key: Option<&str>) -> String {
    key.map_or_else(|| "NULL".into(), |key| Hex(key.as_bytes()).to_string())
}
