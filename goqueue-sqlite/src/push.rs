//! Stores jobs.

use std::{sync::LazyLock, time::Duration};

use goqueue_core::{
    JobId,
    driver::{Lease, NewJob, PushOutcome, Reserved, random_token},
    job::Route,
};
use rusqlite::{Connection, OptionalExtension, params};
use uuid::Uuid;

use crate::{claim::Delivery, groups, routing, time, writer::Tx};

/// This many plain jobs are stored with one statement, which takes a quarter less time than one
/// statement each.
const ROWS: usize = 25;

static INSERT_ROWS: LazyLock<String> = LazyLock::new(|| {
    let rows = ["(?1, ?2, 0, 0, ?, ?)"; ROWS].join(", ");
    format!("{} {rows}", sql!("insert_plain"))
});

pub(crate) fn push(tx: &mut Tx<'_>, jobs: &[NewJob]) -> rusqlite::Result<Vec<PushOutcome>> {
    let mut outcomes = Vec::with_capacity(jobs.len());
    let is_plain = |job: &NewJob| job.is_plain() && Route::of(&job.body).is_plain();

    // Most batches are for one queue.
    for of_queue in jobs.chunk_by(|a, b| a.queue == b.queue) {
        remember_queue(tx.connection, &of_queue[0])?;
        tx.wake(&of_queue[0].queue);

        for jobs in of_queue.chunks(ROWS) {
            if jobs.len() == ROWS && jobs.iter().all(is_plain) {
                insert_plain(tx, jobs)?;
                outcomes.extend(jobs.iter().map(|_| PushOutcome::Stored));
                continue;
            }

            for job in jobs {
                outcomes.push(store(tx.connection, tx.now, job)?);
            }
        }
    }

    Ok(outcomes)
}

/// Stores [`ROWS`] jobs of one queue that are due now and have no keys and no route.
fn insert_plain(tx: &Tx<'_>, jobs: &[NewJob]) -> rusqlite::Result<()> {
    let mut insert = tx.connection.prepare_cached(&INSERT_ROWS)?;
    insert.raw_bind_parameter(1, jobs[0].queue.as_str())?;
    insert.raw_bind_parameter(2, tx.now)?;
    for (at, job) in jobs.iter().enumerate() {
        insert.raw_bind_parameter(3 + 2 * at, job.id.as_uuid().into_bytes())?;
        insert.raw_bind_parameter(4 + 2 * at, &job.body[..])?;
    }

    insert.raw_execute().map(drop)
}

/// Stores one job in the open transaction of a connection.
pub(crate) fn push_one(connection: &Connection, job: &NewJob) -> rusqlite::Result<PushOutcome> {
    remember_queue(connection, job)?;
    store(connection, time::now(), job)
}

/// Stores a job that is due now and has no keys. Also leases the job, unless other jobs of its
/// queue are ready.
pub(crate) fn push_leased(
    tx: &mut Tx<'_>,
    job: &NewJob,
    lease: Duration,
) -> rusqlite::Result<Option<Reserved>> {
    let queue = job.queue.as_str();
    let first_due: Option<i64> = tx
        .connection
        .prepare_cached(sql!("first_due"))?
        .query_row([queue], |row| row.get(0))?;
    if first_due.is_some_and(|due| due <= tx.now) {
        push(tx, std::slice::from_ref(job))?;
        return Ok(None);
    }

    remember_queue(tx.connection, job)?;
    let token = random_token();
    insert(tx.connection, job, tx.now + time::micros(lease), token, 1)?;

    let delivery = Delivery {
        seq: tx.connection.last_insert_rowid(),
        token,
        is_ordered: false,
        group: None,
    };
    Ok(Some(Reserved {
        body: job.body.clone(),
        attempt: 1,
        lost: 0,
        lease: Lease {
            queue: job.queue.clone(),
            id: job.id,
            token: delivery.into(),
        },
    }))
}

fn remember_queue(connection: &Connection, job: &NewJob) -> rusqlite::Result<()> {
    let mut remember = connection.prepare_cached(sql!("remember_queue"))?;
    remember.execute([job.queue.as_str()]).map(drop)
}

fn store(connection: &Connection, now: i64, job: &NewJob) -> rusqlite::Result<PushOutcome> {
    let queue = job.queue.as_str();
    if let Some(unique) = &job.unique {
        let mut holder = connection.prepare_cached(sql!("key_holder"))?;
        let holder = holder.query_row(params![queue, unique.key, now], |row| row.get(0));
        if let Some(id) = holder.optional()? {
            raise(connection, now, job, &unique.key)?;
            return Ok(PushOutcome::Duplicate(job_id(id)));
        }

        if !unique.hold.is_zero() {
            let until = now + time::micros(unique.hold);
            let mut hold = connection.prepare_cached(sql!("hold_key"))?;
            hold.execute(params![
                queue,
                unique.key,
                job.id.as_uuid().into_bytes(),
                until
            ])?;
        }
    }

    insert(connection, job, now + time::micros(job.delay), 0, 0)?;

    let route = Route::of(&job.body);
    if !route.priority.is_normal() {
        connection
            .prepare_cached(sql!("set_priority"))?
            .execute([now])?;
    }
    if let Some(group) = route.group.filter(|_| job.delay.is_zero()) {
        groups::join(
            connection,
            &job.queue,
            group,
            connection.last_insert_rowid(),
        )?;
    }

    Ok(PushOutcome::Stored)
}

/// Raises the waiting job that has `key` to the priority of `duplicate`, if that priority is
/// higher.
fn raise(connection: &Connection, now: i64, duplicate: &NewJob, key: &str) -> rusqlite::Result<()> {
    let queue = duplicate.queue.as_str();
    let priority = Route::of(&duplicate.body).priority;
    let offset = routing::offset(priority);

    let mut find = connection.prepare_cached(sql!("lower_holder"))?;
    let holder: Option<(i64, Vec<u8>)> = find
        .query_row(params![queue, key, offset], |row| row.try_into())
        .optional()?;

    if let Some((seq, body)) = holder
        && let Some(body) = Route::raised(&body, priority)
    {
        connection
            .prepare_cached(sql!("new_priority"))?
            .execute(params![seq, offset, body, now])?;
    }

    Ok(())
}

fn insert(
    connection: &Connection,
    job: &NewJob,
    visible_after: i64,
    token: i64,
    attempt: u32,
) -> rusqlite::Result<()> {
    let mut insert = connection.prepare_cached(sql!("insert"))?;
    insert.execute(params![
        job.queue.as_str(),
        visible_after,
        token,
        attempt,
        job.id.as_uuid().into_bytes(),
        job.ordering_key,
        job.unique.as_ref().map(|unique| &unique.key),
        &job.body[..],
    ])?;
    Ok(())
}

/// Returns a job id from its stored bytes.
pub(crate) fn job_id(bytes: [u8; 16]) -> JobId {
    Uuid::from_bytes(bytes).into()
}
