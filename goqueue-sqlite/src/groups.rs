//! Limits the concurrency of groups. A group has as many *places* as its concurrency, and only a
//! job with a place may run. `0005_routes.sql` describes how places are stored.
//!
//! A job joins its group when it is due: at its push, or when a claim finds it without a place. So
//! any code may make a job ready, and the limit of the group still holds.

use goqueue_core::{
    QueueName,
    job::{GroupRoute, Route},
};
use rusqlite::{Connection, OptionalExtension, Row, params};

/// Gives a due job a place or blocks it. Returns false if it had a place already.
pub(crate) fn join(
    connection: &Connection,
    queue: &QueueName,
    group: GroupRoute,
    seq: i64,
) -> rusqlite::Result<bool> {
    let mut join = connection.prepare_cached(sql!("join_group"))?;
    let is_new = join.execute(params![seq, key(queue, group)])? > 0;
    if is_new {
        fill(connection, queue, group, None)?;
    }
    Ok(is_new)
}

/// Gives the free places to blocked jobs. These jobs are ready as of `at`; without `at`, they keep
/// their position in the queue.
pub(crate) fn fill(
    connection: &Connection,
    queue: &QueueName,
    group: GroupRoute,
    at: Option<i64>,
) -> rusqlite::Result<()> {
    let key = key(queue, group);
    let mut next = connection.prepare_cached(sql!("next_of_group"))?;

    while let Some((seq, free @ 1..)) = next.query_row([&key], free_places).optional()? {
        connection
            .prepare_cached(sql!("give_place"))?
            .execute(params![seq, key, at])?;
        if free == 1 {
            break;
        }
    }

    Ok(())
}

/// Returns the job in a row of `next_of_group.sql`, and how many places are free by its
/// concurrency.
fn free_places(row: &Row<'_>) -> rusqlite::Result<(i64, i64)> {
    let body = row.get_ref(1)?.as_bytes().unwrap_or_default();
    let concurrency = Route::of(body).group.map_or(1, |group| group.concurrency);
    Ok((row.get(0)?, i64::from(concurrency) - row.get::<_, i64>(2)?))
}

fn key(queue: &QueueName, group: GroupRoute) -> String {
    format!("{queue} {}", group.id)
}
