//! Enqueues jobs in the caller's own transaction.

use std::sync::Arc;

use goqueue_core::{Enqueued, Error, Result, queue::Enqueue};
use rusqlite::Transaction;

use crate::{SqliteDriver, client, driver::NAME, error::during, push};

/// Stores a job in a transaction of `rusqlite`, which must belong to a connection to the queue's
/// file. For other clients, see [`goqueue_core::transaction`].
///
/// The job is stored if and only if the transaction commits, and workers do not see it before. So
/// no job refers to data that was rolled back, and no job is missing after a commit. Like every
/// statement of a transaction, the call blocks the thread while another connection writes.
///
/// ```no_run
/// # use goqueue_core::{Job, Queue};
/// # use goqueue_sqlite::rusqlite::{Connection, TransactionBehavior};
/// # fn example(mut connection: Connection, queue: Queue, job: impl Job)
/// # -> Result<(), Box<dyn std::error::Error>> {
/// let tx = connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
/// tx.execute("INSERT INTO orders (id) VALUES (?)", [7])?;
/// goqueue_sqlite::store_in(&tx, queue.enqueue(job).unique_by(7))?;
/// tx.commit()?;
/// # Ok(()) }
/// ```
///
/// # Errors
/// As for [`Queue::enqueue`](goqueue_core::Queue::enqueue), and [`Error::Unsupported`] if the queue
/// is not on SQLite, or if the [`SqliteDriver`] is wrapped in another driver, which would not see
/// the job.
pub fn store_in(tx: &Transaction<'_>, job: Enqueue) -> Result<Enqueued> {
    job.store_with(|queue, mut job| {
        let Some(driver) = queue.driver().downcast_ref::<SqliteDriver>() else {
            return Err(refusal(queue.capabilities().driver));
        };
        client::check_file(tx.path().unwrap_or_default(), driver.path())?;

        // Look up former keys on another connection: after a read in this transaction, its first
        // write would fail as busy instead of waiting for another writer.
        for key in job.former_keys() {
            if driver.is_key_taken(&job.queue, &key)? {
                job.adopt_key(key);
                break;
            }
        }

        let stored = push::push_one(tx, &job);
        stored.map_err(|error| during("enqueue in a transaction", Arc::new(error)))
    })
}

fn refusal(driver: &'static str) -> Error {
    let capability = if driver == NAME {
        "enqueue_in through a wrapped driver (create the queue on the `SqliteDriver` itself)"
    } else {
        "enqueue_in"
    };
    Error::Unsupported { driver, capability }
}
