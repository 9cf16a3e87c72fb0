//! Finds the holders of the unique keys of duplicates, and raises their priorities.
//!
//! The *holder* of a unique key is the job that has it. A transaction *pins* a holder with a row
//! lock, so that the holder does not start before the transaction ends. An *extra job* is stored
//! without its unique key; see `NewJob::to_extra`.

use std::{sync::Arc, time::Duration};

use goqueue_core::{JobId, Priority, Result, driver::NewJob, job::Route, transaction::Statement};
use sqlx::postgres::PgRow;
use tokio::time::timeout;

use crate::{
    connections::Connections,
    driver::NAME,
    push::unique_key,
    routing::offset,
    runner::{Array, Runner},
    sql,
};

/// How long the caller's transaction waits for a statement on a connection of the driver.
const PATIENCE: Duration = Duration::from_secs(5);
/// Replaces `PATIENCE` if the pool or a pooler may have no free connection until the caller's
/// transaction ends.
const SHORT_PATIENCE: Duration = Duration::from_millis(250);

/// Returns the queues and the unique keys as parameters.
pub(crate) fn keys<'a>(jobs: &[&'a NewJob]) -> Vec<Array<'a>> {
    vec![
        Array::Texts(jobs.iter().map(|job| Some(job.queue.as_str())).collect()),
        Array::Texts(jobs.iter().map(|job| unique_key(job)).collect()),
    ]
}

/// Returns the holder of each job's unique key. In the caller's transaction, also pins the holders
/// that are waiting.
pub(crate) async fn find(runner: &mut Runner<'_>, jobs: &[&NewJob]) -> Result<Vec<Option<JobId>>> {
    if jobs.is_empty() {
        return Ok(Vec::new());
    }

    let pins = runner.outside().is_some();
    let must_pin = |job: &&NewJob| i64::from(pins && job.is_unique_until_started());
    let mut arrays = keys(jobs);
    arrays.push(Array::Counts(jobs.iter().map(must_pin).collect()));

    let statement = if pins {
        sql::PIN_HOLDERS
    } else {
        sql::KEY_HOLDERS
    };
    let rows = runner.values(statement, &arrays).await?;
    read_and_raise(runner, jobs, &rows).await
}

/// Returns whether a worker has claimed the holder of one of these keys, which the caller's
/// snapshot may not show. Without a free connection to check this, returns `false`.
pub(crate) async fn is_any_running(outside: Option<&Arc<Connections>>, jobs: &[&NewJob]) -> bool {
    let Some(own) = outside.filter(|_| !jobs.is_empty()) else {
        return false;
    };
    let rows = ask_outside(own, sql!("running_holders"), &keys(jobs)).await;
    rows.is_some_and(|rows| !rows.is_empty())
}

/// Runs a statement beside the caller's transaction, whose snapshot may be old. Returns `None` if the
/// driver gets no connection in time.
pub(crate) async fn ask_outside(
    own: &Connections,
    statement: &'static str,
    arrays: &[Array<'_>],
) -> Option<Vec<PgRow>> {
    let query = sqlx::query(statement);
    let query = arrays.iter().fold(query, |query, array| array.bind(query));

    let patience = if own.may_lack_connection() {
        SHORT_PATIENCE
    } else {
        PATIENCE
    };
    let rows = timeout(patience, Box::pin(own.spare_rows(query))).await;
    rows.ok().flatten()
}

/// Returns the id in a value of `parts/holder.sql`.
pub(crate) fn id_in(row: &str) -> Option<JobId> {
    row.split(' ').next()?.parse().ok()
}

/// Parses the holder from each job's row. If a job has a higher priority than its holder, raises
/// the holder to that priority.
pub(crate) async fn read_and_raise(
    runner: &mut Runner<'_>,
    jobs: &[&NewJob],
    rows: &[String],
) -> Result<Vec<Option<JobId>>> {
    let is_valid = |row: &String| matches!(&**row, "" | "busy") || id_in(row).is_some();
    if rows.len() != jobs.len() || !rows.iter().all(is_valid) {
        // Otherwise a client that drops the rows would make the push repeat itself forever.
        return Err(Statement::unexpected(NAME, "one row per unique key", rows));
    }

    for to in [Priority::High, Priority::Normal] {
        let mut urgent = Vec::new();
        for (job, row) in jobs.iter().zip(rows) {
            if let Some((_, from)) = row.split_once(' ')
                && Route::of(&job.body).priority == to
                && to.is_above(from.parse()?)
            {
                urgent.push(*job);
            }
        }

        if !urgent.is_empty() {
            if runner.outside().is_some() {
                // No other connection sees the holders that the caller's transaction has stored.
                let arrays = arrays_to_raise(&urgent, to, Vec::new());
                Box::pin(runner.values(sql::RAISE_UNCOMMITTED, &arrays)).await?;
            }
            raise(runner, &urgent, to).await;
        }
    }

    Ok(rows.iter().map(|row| id_in(row)).collect())
}

/// Raises the jobs behind which urgent jobs with `unique_until_started` wait: the holder of the
/// key, and its extra jobs.
pub(crate) async fn raise_predecessors(runner: &mut Runner<'_>, jobs: &[NewJob]) {
    let mut urgent = Vec::from_iter(jobs);
    urgent.retain(|job| {
        Route::of(&job.body).priority == Priority::High && job.is_unique_until_started()
    });

    if !urgent.is_empty() {
        raise(runner, &urgent, Priority::High).await;
    }
}

/// Raises the committed jobs with the unique keys of these jobs, on a connection of the driver. An
/// update in the caller's transaction would lock a job, and so block the call that acknowledges its
/// predecessor.
///
/// The caller only waits for this if a connection is certain to be free. A pooler may have none
/// left until that transaction ends.
async fn raise(runner: &mut Runner<'_>, jobs: &[&NewJob], to: Priority) {
    let Some(own) = runner.outside() else {
        return Box::pin(raise_committed(runner, jobs, to)).await;
    };

    let waits = !own.may_lack_connection();
    let own = Arc::clone(own);
    let jobs = Vec::from_iter(jobs.iter().copied().cloned());
    let task = tokio::spawn(async move {
        raise_committed(&mut Runner::Own(&own), &Vec::from_iter(&jobs), to).await;
    });

    if waits {
        let _ = timeout(PATIENCE, task).await;
    }
}

/// Runs `raise.sql`. A failure is only logged, since the jobs of the call are stored.
async fn raise_committed(runner: &mut Runner<'_>, jobs: &[&NewJob], to: Priority) {
    let mut ordering_keys = Vec::new();
    for job in jobs {
        let raises_extras = to == Priority::High && job.is_unique_until_started();
        ordering_keys.push(job.ordering_key.as_deref().filter(|_| raises_extras));
    }

    let arrays = arrays_to_raise(jobs, to, ordering_keys);
    if let Err(error) = runner.values(sql::RAISE, &arrays).await {
        tracing::warn!(%error, "failed to raise the priority of a job");
    }
}

/// Returns the parameters of `raise.sql`.
fn arrays_to_raise<'a>(
    jobs: &[&'a NewJob],
    to: Priority,
    ordering_keys: Vec<Option<&'a str>>,
) -> Vec<Array<'a>> {
    let mut arrays = keys(jobs);
    arrays.extend([
        Array::Bytes(vec![&to.as_str().as_bytes()[..1]]),
        Array::Seconds(vec![Some(offset(to))]),
        Array::Texts(ordering_keys),
    ]);
    arrays
}
