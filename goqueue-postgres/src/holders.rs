//! Finds the jobs that have the unique keys of duplicates, and raises their priorities.

use std::time::Duration;

use goqueue_core::{JobId, Priority, Result, driver::NewJob, job::Route, transaction::Statement};
use tokio::time::timeout;

use crate::{
    driver::NAME,
    push::unique_key,
    routing::offset,
    runner::{Array, Runner},
    sql,
};

/// How long the caller's transaction waits for a statement on a connection of the driver.
const PATIENCE: Duration = Duration::from_secs(5);

/// Returns the queues and the unique keys as parameters.
pub(crate) fn keys<'a>(jobs: &[&'a NewJob]) -> Vec<Array<'a>> {
    vec![
        Array::Texts(jobs.iter().map(|job| Some(job.queue.as_str())).collect()),
        Array::Texts(jobs.iter().map(|job| unique_key(job)).collect()),
    ]
}

/// Returns for each job the one that has its unique key. In the caller's transaction, that job is pinned if it waits.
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

/// Returns whether a worker has claimed the holder of one of these keys, which the caller's snapshot may not show. Without a free
/// connection, that is unknown and counts as no.
pub(crate) async fn is_any_running(outside: Option<Runner<'_>>, jobs: &[&NewJob]) -> bool {
    let Some(Runner::Own(own)) = outside.filter(|_| !jobs.is_empty()) else {
        return false;
    };
    let query = sqlx::query(sql!("running_holders"));
    let query = keys(jobs)
        .iter()
        .fold(query, |query, array| array.bind(query));
    let rows = timeout(PATIENCE, Box::pin(own.spare_rows(query))).await;
    matches!(rows, Ok(Some(rows)) if !rows.is_empty())
}

/// Returns the id in a value of `parts/holder.sql`.
pub(crate) fn id_in(row: &str) -> Option<JobId> {
    row.split(' ').next()?.parse().ok()
}

/// Returns the holder in the row of each job, and gives it the priority of that job if that is higher.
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
        // No other connection sees the holders that the caller's transaction has stored, so that transaction raises them.
        let left = raise_outside(runner.outside(), urgent, to).await;
        raise(runner, left, to).await?;
    }
    Ok(rows.iter().map(|row| id_in(row)).collect())
}

/// Raises committed jobs on a connection of the driver, and returns the duplicates of other jobs. An update in the caller's
/// transaction would lock the job, and so block the call that acknowledges its predecessor. A failure does not fail the caller.
pub(crate) async fn raise_outside<'a>(
    outside: Option<Runner<'_>>,
    duplicates: Vec<&'a NewJob>,
    to: Priority,
) -> Vec<&'a NewJob> {
    let Some(mut outside) = outside.filter(|_| !duplicates.is_empty()) else {
        return duplicates;
    };
    match timeout(PATIENCE, raise(&mut outside, duplicates, to)).await {
        Ok(Ok(left)) => return left,
        Ok(Err(error)) => tracing::warn!(%error, "failed to raise the priority of a job"),
        Err(_) => tracing::warn!("timed out raising the priority of a job"),
    }
    Vec::new()
}

/// Returns the duplicates whose holders the connection does not see.
async fn raise<'a>(
    runner: &mut Runner<'_>,
    duplicates: Vec<&'a NewJob>,
    to: Priority,
) -> Result<Vec<&'a NewJob>> {
    if duplicates.is_empty() {
        return Ok(duplicates);
    }
    let mut arrays = keys(&duplicates);
    arrays.push(Array::Bytes(vec![&to.as_str().as_bytes()[..1]]));
    arrays.push(Array::Seconds(vec![Some(offset(to))]));
    let unseen = Box::pin(runner.values(sql::RAISE, &arrays)).await?;
    let job = |at: &String| duplicates.get(at.parse::<usize>().ok()?).copied();
    Ok(unseen.iter().filter_map(job).collect())
}
