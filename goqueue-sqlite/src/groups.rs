//! The places of groups. `0005_routes.sql` describes how they are stored.

use goqueue_core::{QueueName, job::GroupRoute};
use rusqlite::{Connection, OptionalExtension, params};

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

/// Gives the free places to blocked jobs. They are ready as of `at`, or keep their position in the queue.
pub(crate) fn fill(
    connection: &Connection,
    queue: &QueueName,
    group: GroupRoute,
    at: Option<i64>,
) -> rusqlite::Result<()> {
    let key = key(queue, group);
    let mut next = connection.prepare_cached(sql!("next_of_group"))?;
    while let Some((seq, free @ 1..)) = next
        .query_row([&key], |row| <(i64, i64)>::try_from(row))
        .optional()?
    {
        connection
            .prepare_cached(sql!("give_place"))?
            .execute(params![seq, key, at])?;
        if free == 1 {
            break;
        }
    }
    Ok(())
}

fn key(queue: &QueueName, group: GroupRoute) -> String {
    format!("{queue} {}", group.id)
}
