//! Stores and removes jobs, and stores records, in a transaction of another client than `rusqlite`.
//! Jobs are stored with the same statements as in `push.rs`.

use std::{path::Path, slice};

use goqueue_core::{
    JobId, QueueName, Result,
    config::ConfigError,
    driver::{Lifetime, NewJob, PushOutcome, Record, RecordKey, Removal},
    job::Route,
    transaction::{Connection, SqlClient, Statement, check_removable},
};
use uuid::Uuid;

use crate::{driver::NAME, routing, time};
use Value::{Blob, Number, Text};

pub(crate) async fn push_in(
    path: &Path,
    connection: &mut Connection<'_>,
    jobs: &[NewJob],
) -> Result<Vec<PushOutcome>> {
    let Connection::Client(client) = connection else {
        return Err(Connection::mismatch(NAME));
    };

    // A write comes first: a transaction that has only read cannot wait for another writer.
    let mut last = None;
    for job in jobs {
        if last.replace(&job.queue) != Some(&job.queue) {
            run(*client, sql!("remember_queue"), &[Text(job.queue.as_str())]).await?;
        }
    }
    check_client(*client, path).await?;

    let mut outcomes = Vec::with_capacity(jobs.len());
    let now = time::now();
    for job in jobs {
        outcomes.push(store(*client, now, job).await?);
    }

    Ok(outcomes)
}

pub(crate) async fn remove_in(
    path: &Path,
    connection: &mut Connection<'_>,
    queue: &QueueName,
    id: JobId,
) -> Result<Removal> {
    let Connection::Client(client) = connection else {
        return Err(Connection::mismatch(NAME));
    };

    let uuid = id.as_uuid();
    let queue = Text(queue.as_str());
    let id = Blob(uuid.as_bytes());

    // Takes the write lock, so that no worker claims the job after it was read.
    run(*client, "DELETE FROM goqueue_queues WHERE 0", &[]).await?;
    check_client(*client, path).await?;

    let find = concat!(
        "SELECT state || iif(ordering_key IS NULL, ' plain ', ' ordered ') || hex(body) AS value FROM (",
        sql!("job"),
        ")"
    );
    let rows = run(*client, find, &[queue, Number(time::now()), id]).await?;
    let unexpected = || Statement::unexpected(NAME, "a job", &[]);
    let (state, key, body) = match Vec::from_iter(rows.iter().flat_map(|row| row.split(' ')))[..] {
        [] => return Ok(Removal::Missing),
        [state, key, body] => (state, key, hex::decode(body).map_err(|_| unexpected())?),
        _ => return Err(unexpected()),
    };

    check_removable(NAME, &body, key == "ordered")?;
    if state == "running" {
        return Ok(Removal::Running);
    }

    run(*client, sql!("free_key_of_job"), &[queue, id]).await?;
    run(*client, sql!("delete_job"), &[queue, id]).await?;
    Ok(Removal::Removed(body.into()))
}

pub(crate) async fn insert_record_in(
    path: &Path,
    connection: &mut Connection<'_>,
    key: &RecordKey,
    record: &Record,
    lifetime: Lifetime,
) -> Result<bool> {
    let Connection::Client(client) = connection else {
        return Err(Connection::mismatch(NAME));
    };

    let at = |after| time::now() + time::micros(after);
    let [expires_at, wakes_at] = lifetime.times().map(|after| Number(after.map_or(0, at)));
    let kind = Text(key.kind);
    let id = Text(&key.id);
    let value = Blob(&record.value);

    // Write before `check_client` reads: a transaction that has only read cannot wait for another
    // writer.
    let row = [
        kind,
        id,
        Number(record.version.cast_signed()),
        value,
        expires_at,
        wakes_at,
    ];
    run(*client, sql!("insert_record"), &row).await?;
    check_client(*client, path).await?;

    match &run(*client, "SELECT CAST(changes() AS TEXT) AS value", &[]).await?[..] {
        [inserted] => Ok(inserted == "1"),
        rows => Err(Statement::unexpected(NAME, "one row", rows)),
    }
}

/// Reads a record whose value is text, since a client returns nothing else.
pub(crate) async fn text_record_in(
    connection: &mut Connection<'_>,
    key: &RecordKey,
) -> Result<Option<Record>> {
    let Connection::Client(client) = connection else {
        return Err(Connection::mismatch(NAME));
    };

    let read =
        "SELECT CAST(value AS TEXT) AS value FROM goqueue_records WHERE kind = ?1 AND id = ?2";
    let mut rows = run(*client, read, &[Text(key.kind), Text(&key.id)]).await?;
    Ok(rows.pop().map(|text| Record::new(text.into_bytes())))
}

async fn check_client(client: &mut dyn SqlClient, path: &Path) -> Result<()> {
    let main = "SELECT file AS value FROM pragma_database_list WHERE name = 'main'";
    match &run(client, main, &[]).await?[..] {
        [file] => check_file(file, path),
        rows => Err(Statement::unexpected(NAME, "one row", rows)),
    }
}

/// Checks that a transaction is on the queue's file.
pub(crate) fn check_file(file: &str, path: &Path) -> Result<()> {
    if Path::new(file) == path {
        return Ok(());
    }

    let problem = format!(
        "the transaction is on `{file}`, but the jobs of this queue are in `{}`",
        path.display()
    );
    Err(ConfigError::new("driver", problem).into())
}

async fn store(client: &mut dyn SqlClient, now: i64, job: &NewJob) -> Result<PushOutcome> {
    let uuid = job.id.as_uuid();
    let queue = Text(job.queue.as_str());
    let id = Blob(uuid.as_bytes());
    let key = Text(job.unique.as_ref().map_or("", |unique| &unique.key));

    if job.unique.is_some() {
        let find = concat!("SELECT hex(id) AS value FROM (", sql!("key_holder"), ")");
        if let Some(holder) = run(client, find, &[queue, key, Number(now)]).await?.first() {
            let unexpected = |_| Statement::unexpected(NAME, "an id", slice::from_ref(holder));
            let holder = Uuid::try_parse(holder).map_err(unexpected)?;
            raise(client, now, job, key).await?;
            return Ok(PushOutcome::Duplicate(holder.into()));
        }
    }

    let due = Number(now + time::micros(job.delay));
    let ordering_key = Text(job.ordering_key.as_deref().unwrap_or_default());
    let zero = Number(0);
    let body = Blob(&job.body);
    let row = [queue, due, zero, zero, id, ordering_key, key, body];
    run(client, sql!("insert"), &row).await?;

    if !Route::of(&job.body).priority.is_normal() {
        run(client, sql!("set_priority"), &[Number(now)]).await?;
    }

    // Last, so that a commit after an interrupted call never leaves a key without its job.
    if let Some(unique) = job.unique.as_ref().filter(|unique| !unique.hold.is_zero()) {
        let until = Number(now + time::micros(unique.hold));
        run(client, sql!("hold_key"), &[queue, key, id, until]).await?;
    }

    Ok(PushOutcome::Stored)
}

/// Raises the waiting job that has `key` to the priority of `duplicate`, if that priority is
/// higher.
async fn raise(
    client: &mut dyn SqlClient,
    now: i64,
    duplicate: &NewJob,
    key: Value<'_>,
) -> Result<()> {
    let queue = Text(duplicate.queue.as_str());
    let priority = Route::of(&duplicate.body).priority;
    let offset = Number(routing::offset(priority));

    let find = concat!(
        "SELECT seq || ' ' || hex(body) AS value FROM (",
        sql!("lower_holder"),
        ")"
    );
    let holder = run(client, find, &[queue, key, offset]).await?.pop();

    let raised = holder.and_then(|holder| {
        let (seq, body) = holder.split_once(' ')?;
        let body = Route::raised(&hex::decode(body).ok()?, priority)?;
        Some((seq.parse().ok()?, body))
    });

    if let Some((seq, body)) = raised {
        let values = [Number(seq), offset, Blob(&body), Number(now)];
        run(client, sql!("new_priority"), &values).await?;
    }
    Ok(())
}

#[derive(Clone, Copy)]
enum Value<'a> {
    /// Null if it is empty.
    Text(&'a str),
    Number(i64),
    Blob(&'a [u8]),
}

/// Runs a statement with the placeholders `?1` to `?9`, which convert their values from text.
async fn run(client: &mut dyn SqlClient, sql: &str, values: &[Value<'_>]) -> Result<Vec<String>> {
    let mut statement = Statement::new(sql, Vec::new(), sql.starts_with("SELECT"));
    for (n, value) in (1..).zip(values) {
        let (converted, text) = match *value {
            Text(text) => (format!("nullif(?{n}, '')"), text.to_owned()),
            Number(number) => (format!("CAST(?{n} AS INTEGER)"), number.to_string()),
            Blob(bytes) => (format!("unhex(?{n})"), hex::encode(bytes)),
        };
        statement.sql = statement.sql.replace(&format!("?{n}"), &converted);
        statement.values.push(text);
    }

    statement.run(client, NAME).await
}
