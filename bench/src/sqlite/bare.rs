//! The baseline of SQLite: a loop with the minimum of statements on one connection.

use std::{
    path::Path,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use rusqlite::Connection;

use crate::{
    measures::{CONCURRENCY, batches},
    sample::{Failure, Meter, Sample},
};

/// The bytes added to each payload, about the size of goqueue's envelope.
const AROUND: usize = 160;

/// A connection to a table with the minimum for a queue with leases.
pub(crate) struct Bare(Arc<Mutex<Connection>>);

impl Bare {
    /// Opens the file of a queue, with the settings of its driver: each commit is on the disk when it returns.
    pub(crate) fn open(file: &Path) -> Result<Self, Failure> {
        let connection = Connection::open(file)?;
        connection.busy_timeout(Duration::from_secs(60))?;
        connection.pragma_update(None, "synchronous", "FULL")?;
        connection.execute_batch(include_str!("table.sql"))?;
        Ok(Self(Arc::new(Mutex::new(connection))))
    }

    /// Runs `work` on a thread that may block.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Connection) -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Failure> {
        let connection = Arc::clone(&self.0);
        let working = tokio::task::spawn_blocking(move || {
            work(&mut connection.lock().unwrap_or_else(PoisonError::into_inner))
        });
        working.await?
    }
}

pub(crate) fn empty(connection: &mut Connection) -> Result<(), Failure> {
    Ok(connection.execute_batch("DELETE FROM bare_jobs; DELETE FROM goqueue_jobs")?)
}

/// Returns the size of everything that is stored, in bytes.
pub(crate) fn bytes(connection: &mut Connection) -> Result<f64, Failure> {
    let pages = |name: &str| connection.pragma_query_value(None, name, |row| row.get::<_, f64>(0));
    Ok((pages("page_count")? - pages("freelist_count")?) * pages("page_size")?)
}

/// Stores jobs, with a commit for each `batch`.
pub(crate) fn push(
    connection: &mut Connection,
    jobs: usize,
    batch: usize,
    payload: usize,
) -> Result<Sample, Failure> {
    let record = vec![b'x'; payload + AROUND];
    let meter = Meter::start();
    for some in batches(jobs, batch) {
        let transaction = connection.transaction()?;
        let mut insert = transaction.prepare_cached(include_str!("push.sql"))?;
        for _ in 0..some {
            insert.execute([&record])?;
        }
        drop(insert);
        transaction.commit()?;
    }
    Ok(meter.stop(jobs))
}

/// Reserves batches with a lease and deletes them.
pub(crate) fn drain(connection: &mut Connection) -> Result<Sample, Failure> {
    let meter = Meter::start();
    let mut done = 0;
    loop {
        let transaction = connection.transaction()?;
        let mut claim = transaction.prepare_cached(include_str!("claim.sql"))?;
        let rows = claim.query_map([i64::try_from(CONCURRENCY)?], |row| {
            Ok((row.get::<_, i64>(0)?, row.get::<_, Vec<u8>>(1)?))
        })?;
        let jobs = rows.collect::<Result<Vec<_>, _>>()?;
        drop(claim);
        transaction.commit()?;
        if jobs.is_empty() {
            return Ok(meter.stop(done));
        }
        let transaction = connection.transaction()?;
        let mut delete = transaction.prepare_cached("DELETE FROM bare_jobs WHERE seq = ?1")?;
        for (seq, _) in &jobs {
            delete.execute([seq])?;
        }
        drop(delete);
        transaction.commit()?;
        done += jobs.len();
    }
}
