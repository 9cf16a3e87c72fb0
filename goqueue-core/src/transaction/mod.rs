//! Enqueues jobs in the program's own transaction on PostgreSQL, MySQL or SQLite.
//!
//! A job is stored if and only if the transaction commits, and workers do not see it before.
//! Transactions and connections of sqlx 0.9 on PostgreSQL and MySQL work as they are. For any other
//! client, implement [`SqlClient`].
//!
//! ```
//! # use goqueue_core::{Job, Queue, Result, transaction::SqlClient};
//! # async fn example<J: Job>(queue: Queue, mut tx: impl SqlClient, job: J, jobs: Vec<J>) -> Result<()> {
//! queue.enqueue_in(&mut tx, job).unique_by(7).await?;
//! queue.enqueue_all(jobs).ordering_key("customer-3").store_in(&mut tx).await?;
//! # Ok(()) }
//! ```
//!
//! [`JobRef::cancel_in`](crate::JobRef::cancel_in) cancels a job in the same way.
//!
//! Guides: `docs/src/transactional-enqueue.md` and `docs/src/sql-clients.md`.
//!
//! Any isolation level works. If a job's unique key is taken, the call returns
//! `Enqueued::Duplicate`, and the transaction continues. The job that has the key then sees your
//! changes if it is still waiting, since it does not start before the transaction ends. A job that
//! a worker has already claimed may miss your changes, unless the jobs are `unique_until_started`.
//!
//! Transactions that enqueue the same unique keys with several calls can deadlock if their order
//! differs.
//!
//! A driver that wraps an SQL driver has to forward `Driver::push_in` and `remove_in`. Otherwise
//! these calls return `Error::Unsupported`.

mod commit;

use std::{
    fmt::Display,
    future::IntoFuture,
    time::{Duration, SystemTime},
};

use futures_util::future::BoxFuture;

pub use crate::driver::transaction::{
    Connection, Pointer, SqlClient, Statement, StoreIn, Transaction, check_removable,
};
use crate::{
    driver::{Feature, NewJob, PushOutcome},
    error::Result,
    job::{Job, Priority},
    queue::hurry::Change,
    queue::{Enqueue, EnqueueAll, Enqueued, Prepared, Queue, answer},
    retry::RetryPolicy,
};

impl Queue {
    /// Enqueues a job in `tx`, which must use the queue's database. Set the same options as for
    /// [`Queue::enqueue`], then await it. See [`transaction`](crate::transaction) for an example.
    ///
    /// If another open transaction has just taken the job's unique key, the call waits until that
    /// transaction ends, except with `unique_until_started`. If the job is dropped as the duplicate
    /// of a waiting job, the waiting job does not start before `tx` ends.
    ///
    /// # Errors
    /// As for [`Queue::enqueue`], and [`Error::Unsupported`](crate::Error::Unsupported) if the
    /// queue is not on the transaction's kind of database. Roll the transaction back after an error
    /// of the database, and if the future is dropped before it completes.
    #[rustfmt::skip]
    pub fn enqueue_in<'a, J: Job, Kind>( // Takes `&mut tx` from `pool.begin()`, not a pool.
        &self,
        tx: &'a mut impl StoreIn<Kind>,
        job: J,
    ) -> EnqueueInTransaction<'a> {
        self.enqueue(job).store_in(tx)
    }
}

impl Enqueue {
    /// Stores the job in `tx` when awaited, as [`enqueue_in`](Queue::enqueue_in) does.
    // The compiler shows the first line of the signature to a caller that passes `&pool`.
    #[rustfmt::skip]
    pub fn store_in<Kind>( // Takes `&mut tx` from `pool.begin()`, not a pool.
        self,
        tx: &mut impl StoreIn<Kind>,
    ) -> EnqueueInTransaction<'_> {
        EnqueueInTransaction {
            connection: tx.connection_to_store_in(),
            enqueue: self,
        }
    }

    /// Stores the job with a blocking function, and tells the hooks. For rusqlite.
    #[doc(hidden)]
    pub fn store_with(
        self,
        push: impl FnOnce(&Queue, NewJob) -> Result<PushOutcome>,
    ) -> Result<Enqueued> {
        let queue = self.handle().clone();
        let (job, noted) = self.prepare()?.into_parts();
        note_keys_soon(&queue, std::slice::from_ref(&job));

        let id = job.id;
        let change = Change::of(&job);
        let result = push(&queue, job).and_then(|outcome| answer(id, outcome));
        let waiting = result.as_ref().ok().map(|enqueued| enqueued.id());
        queue.hurry_retries(Vec::from_iter(change.zip(waiting)), true);
        queue.report_noted(noted.as_ref(), &result);
        result
    }
}

impl EnqueueAll {
    /// Stores the jobs in `tx` when awaited, in order, and returns the result of each.
    ///
    /// # Errors
    /// As for [`enqueue_in`](Queue::enqueue_in). If one job is invalid, none is stored.
    #[must_use = "the jobs are enqueued when this is awaited"]
    #[rustfmt::skip]
    pub fn store_in<Kind>( // Takes `&mut tx` from `pool.begin()`, not a pool.
        self,
        tx: &mut impl StoreIn<Kind>,
    ) -> BoxFuture<'_, Result<Vec<Enqueued>>> {
        let connection = tx.connection_to_store_in();
        Box::pin(async move {
            let (queue, jobs) = self.prepare()?;
            store(&queue, connection, jobs).await
        })
    }
}

/// A job to enqueue in a transaction. Await it to store the job.
#[must_use = "the job is enqueued when this is awaited"]
#[derive(Debug)]
pub struct EnqueueInTransaction<'a> {
    connection: Connection<'a>,
    enqueue: Enqueue,
}

impl EnqueueInTransaction<'_> {
    fn map(mut self, set: impl FnOnce(Enqueue) -> Enqueue) -> Self {
        self.enqueue = set(self.enqueue);
        self
    }

    /// Sets the queue, instead of the default of the job type.
    pub fn queue(self, name: impl Into<String>) -> Self {
        self.map(|enqueue| enqueue.queue(name))
    }

    /// Delays the job by this long from now, not from the commit.
    pub fn delay(self, delay: Duration) -> Self {
        self.map(|enqueue| enqueue.delay(delay))
    }

    /// Delays the job until this time, which is converted to a delay by the clock of this
    /// process.
    pub fn at(self, time: impl Into<SystemTime>) -> Self {
        self.map(|enqueue| enqueue.at(time))
    }

    /// Allows only one waiting or running job of this type with this value in the queue.
    pub fn unique_by(self, value: impl Display) -> Self {
        self.map(|enqueue| enqueue.unique_by(value))
    }

    /// Sets the unique key. The job is not stored while another one of the queue with this key
    /// is waiting or running.
    pub fn unique_key(self, key: impl Into<String>) -> Self {
        self.map(|enqueue| enqueue.unique_key(key))
    }

    /// Sets the minimum time for which the unique key stays taken, even if the job is done.
    pub fn unique_for(self, hold: Duration) -> Self {
        self.map(|enqueue| enqueue.unique_for(hold))
    }

    /// Frees the unique key when the job starts, not when it ends. So a run starts after the
    /// commit, and two never run at once. The call waits for no other transaction; it stores an
    /// extra job instead.
    pub fn unique_until_started(self) -> Self {
        self.map(|enqueue| enqueue.unique_until_started())
    }

    /// Sets the ordering key. Jobs of a queue with the same key run one at a time, in the order
    /// they were enqueued. A job whose transaction commits late may run after one that was
    /// enqueued later.
    pub fn ordering_key(self, key: impl Into<String>) -> Self {
        self.map(|enqueue| enqueue.ordering_key(key))
    }

    /// Sets the maximum number of attempts, including the first run.
    pub fn max_attempts(self, attempts: u32) -> Self {
        self.map(|enqueue| enqueue.max_attempts(attempts))
    }

    /// Sets the priority within the queue.
    pub fn priority(self, priority: Priority) -> Self {
        self.map(|enqueue| enqueue.priority(priority))
    }

    /// Sets the group, such as a tenant. The groups of a queue take turns.
    pub fn group(self, key: impl Display) -> Self {
        self.map(|enqueue| enqueue.group(key))
    }

    /// Sets how many jobs of the group may run at once, over all workers: 1 to 1,000. The
    /// default is 100.
    pub fn group_concurrency(self, jobs: u32) -> Self {
        self.map(|enqueue| enqueue.group_concurrency(jobs))
    }

    /// Sets how many jobs of the group may start in a time, over all workers, such as `10/s` or
    /// `90/10m`.
    pub fn group_rate(self, rate: impl Into<String>) -> Self {
        self.map(|enqueue| enqueue.group_rate(rate))
    }

    /// Sets the timeout of one run.
    pub fn timeout(self, timeout: Duration) -> Self {
        self.map(|enqueue| enqueue.timeout(timeout))
    }

    /// Adds a header, which is stored with the payload.
    pub fn header(self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.map(|enqueue| enqueue.header(name, value))
    }

    /// Keeps the outcome of the job for this long after its end, with the output of its
    /// handler, and its progress while it runs.
    pub fn tracked(self, keep: Duration) -> Self {
        self.map(|enqueue| enqueue.tracked(keep))
    }

    /// Adds a tag, such as `order:4711`, by which the job is found and erased. A job has up to
    /// 8 tags of 128 bytes.
    pub fn tag(self, tag: impl Display) -> Self {
        self.map(|enqueue| enqueue.tag(tag))
    }

    /// Sets the retry policy.
    pub fn retry(self, policy: RetryPolicy) -> Self {
        self.map(|enqueue| enqueue.retry(policy))
    }
}

impl<'a> IntoFuture for EnqueueInTransaction<'a> {
    type Output = Result<Enqueued>;
    type IntoFuture = BoxFuture<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let queue = self.enqueue.handle().clone();
            let job = self.enqueue.prepare()?;
            Ok(store(&queue, self.connection, vec![job]).await?[0])
        })
    }
}

/// Stores jobs in order, and tells the hooks. A transaction does not report its end, so the hooks
/// also learn of jobs that are rolled back later.
async fn store(
    queue: &Queue,
    mut connection: Connection<'_>,
    jobs: Vec<Prepared>,
) -> Result<Vec<Enqueued>> {
    let (mut jobs, noted): (Vec<_>, Vec<_>) = jobs.into_iter().map(Prepared::into_parts).unzip();
    let stored = async {
        queue
            .adopt_former_keys_in(&mut connection, &mut jobs)
            .await?;
        push_in_chunks(queue, connection, &jobs).await
    };

    match stored.await {
        Ok(results) => {
            let change = |(job, result): (_, &Enqueued)| Some((Change::of(job)?, result.id()));
            queue.hurry_retries(jobs.iter().zip(&results).filter_map(change).collect(), true);

            for (job, result) in noted.iter().zip(&results) {
                queue.report_noted(job.as_ref(), &Ok(*result));
            }
            Ok(results)
        }
        // The program has to roll back, so no job of the call is stored.
        Err(error) => {
            let failed = Err(error);
            for job in &noted {
                queue.report_noted(job.as_ref(), &failed);
            }
            failed.map(|_| Vec::new())
        }
    }
}

fn note_keys_soon(queue: &Queue, jobs: &[NewJob]) {
    if let Some(note) = queue.note_before_push(jobs) {
        queue.spawn_call(note);
    }
}

/// Stores any number of jobs in order, in chunks that fit the limits of the backend.
async fn push_in_chunks(
    queue: &Queue,
    mut connection: Connection<'_>,
    mut jobs: &[NewJob],
) -> Result<Vec<Enqueued>> {
    let driver = queue.driver();
    let limits = queue.capabilities().batch;
    if driver.routing_for(Feature::Pins).is_none()
        && driver.capabilities().transactional_enqueue
        && jobs.iter().any(NewJob::is_unique_until_started)
    {
        return Err(queue.unsupported("unique_until_started in a transaction"));
    }

    note_keys_soon(queue, jobs);

    let mut results = Vec::with_capacity(jobs.len());
    while !jobs.is_empty() {
        let mut fits = limits.fitting();
        let (chunk, rest) =
            jobs.split_at(jobs.iter().take_while(|job| fits(job.body.len())).count());

        let mut outcomes = driver.push_in(&mut connection, chunk).await?.into_iter();
        for job in chunk {
            let outcome = outcomes.next().ok_or_else(|| driver.unanswered())?;
            results.push(answer(job.id, outcome)?);
        }

        jobs = rest;
    }

    Ok(results)
}
