//! The state store: records that processes share.

use std::time::{Duration, UNIX_EPOCH};

use async_trait::async_trait;
use goqueue_core::{
    Result,
    driver::{
        DueRecords, Lifetime, Page, PageRequest, Record, RecordKey, RecordPatch, RecordWrite,
        StateStore, WriteCondition, WriteOutcome,
    },
};
use rusqlite::{Connection, OptionalExtension, Row, params};

use crate::{SqliteDriver, inspect::page, time, writer::Tx};

#[async_trait]
impl StateStore for SqliteDriver {
    async fn read(&self, keys: Vec<RecordKey>) -> Result<Vec<Option<Record>>> {
        // Not through the writer: the caller of `cancel_in` reads records while it has locked the
        // file.
        let read = move |connection: &Connection| {
            let snapshot = connection.unchecked_transaction()?;
            let now = time::now();
            keys.iter()
                .map(|key| find(&snapshot, now, key, record))
                .collect()
        };

        self.read("read records", read).await
    }

    async fn write(&self, writes: Vec<RecordWrite>) -> Result<Vec<WriteOutcome>> {
        let write =
            move |tx: &mut Tx<'_>| writes.iter().map(|write| write_one(tx, write)).collect();
        self.writer().run("write records", write).await
    }

    async fn patch(&self, patch: RecordPatch) -> Result<Option<Record>> {
        let patch = move |tx: &mut Tx<'_>| {
            let stored = find(tx.connection, tx.now, &patch.key, record)?;
            let Some(write) = patch.to_write(stored.as_ref()) else {
                return Ok(None);
            };
            write_one(tx, &write)?;
            Ok(write.record)
        };

        self.writer().run("write records", patch).await
    }

    fn ordered_writes(&self) -> usize {
        usize::MAX
    }

    async fn due(&self, keys: Vec<RecordKey>, hold: Duration) -> Result<DueRecords> {
        let due = move |tx: &mut Tx<'_>| due(tx, &keys, hold);
        self.writer().run("read due records", due).await
    }

    async fn insert_in(
        &self,
        connection: &mut goqueue_core::transaction::Connection<'_>,
        key: &RecordKey,
        record: &Record,
        lifetime: Lifetime,
    ) -> Result<bool> {
        crate::client::insert_record_in(self.path(), connection, key, record, lifetime).await
    }

    /// The transaction has the write lock, so it must not wait for anything. Another task may block
    /// its thread until it gets that lock.
    /// Test: `a_found_receipt_is_read_without_waiting`.
    async fn read_found_in(
        &self,
        connection: &mut goqueue_core::transaction::Connection<'_>,
        key: &RecordKey,
    ) -> Result<Option<Record>> {
        crate::client::text_record_in(connection, key).await
    }

    async fn scan(&self, request: PageRequest) -> Result<Page<RecordWrite>> {
        let scan = move |connection: &Connection| {
            let after = request.after.unwrap_or_default();
            let limit = request.limit;
            let now = time::now();
            let (kind, id) = after.split_once('/').unwrap_or_default();
            let left = |at: Option<i64>| at.map(|at| time::until(at, now));

            let mut records = connection.prepare(sql!("scan_records"))?;
            let records = records.query_map(params![kind, id, now, limit as i64], |row| {
                let kind: String = row.get("kind")?;
                let id: String = row.get("id")?;
                let write = RecordWrite {
                    key: RecordKey::stored(&kind, &id),
                    condition: WriteCondition::Absent,
                    record: Some(record(row)?),
                    expires_in: left(row.get("expires_at")?),
                    wakes_in: left(row.get("wakes_at")?),
                };
                Ok((write, format!("{kind}/{id}")))
            })?;

            Ok(page(records.collect::<rusqlite::Result<_>>()?, limit))
        };

        self.read("list records", scan).await
    }

    async fn list(
        &self,
        kind: &'static str,
        request: PageRequest,
    ) -> Result<Page<(String, Record)>> {
        let list = move |connection: &Connection| {
            let after = request.after.unwrap_or_default();
            let limit = request.limit;
            let mut records = connection.prepare_cached(sql!("records"))?;
            let records = records.query_map(params![kind, after, limit as i64], |row| {
                let id: String = row.get("id")?;
                Ok(((id.clone(), record(row)?), id))
            })?;
            Ok(page(records.collect::<rusqlite::Result<_>>()?, limit))
        };

        self.read("list records", list).await
    }
}

/// Returns what `read` returns for a record; `None` if there is none or it has expired.
fn find<T>(
    connection: &Connection,
    now: i64,
    key: &RecordKey,
    read: impl FnOnce(&Row<'_>) -> rusqlite::Result<T>,
) -> rusqlite::Result<Option<T>> {
    let mut find = connection.prepare_cached(sql!("record"))?;
    find.query_row(params![key.kind, key.id, now], read)
        .optional()
}

fn record(row: &Row<'_>) -> rusqlite::Result<Record> {
    Ok(Record {
        version: row.get::<_, i64>("version")?.cast_unsigned(),
        value: row.get::<_, Vec<u8>>("value")?.into(),
    })
}

fn write_one(tx: &Tx<'_>, write: &RecordWrite) -> rusqlite::Result<WriteOutcome> {
    let RecordKey { kind, id } = &write.key;
    let version = find(tx.connection, tx.now, &write.key, |row| {
        row.get::<_, i64>("version")
    })?;
    let version = version.map(i64::cast_unsigned);
    if version == write.record.as_ref().map(|record| record.version) {
        // A repeated write, or there is no record to delete.
        return Ok(WriteOutcome::Done);
    }

    let may_write = match write.condition {
        WriteCondition::Always => true,
        WriteCondition::Absent => version.is_none(),
        WriteCondition::Version(expected) => version == Some(expected),
    };
    if !may_write {
        return Ok(WriteOutcome::Conflict);
    }

    let at = |after: Option<Duration>| after.map(|after| tx.now + time::micros(after));
    match &write.record {
        None => tx.execute(sql!("delete_record"), params![kind, id])?,
        Some(Record { version, value }) => {
            let expires_at = at(write.expires_in);
            let wakes_at = at(write.wakes_in);
            let version = version.cast_signed();
            let params = params![kind, id, version, &value[..], expires_at, wakes_at];
            tx.execute(sql!("write_record"), params)?
        }
    };

    Ok(WriteOutcome::Done)
}

fn due(tx: &Tx<'_>, keys: &[RecordKey], hold: Duration) -> rusqlite::Result<DueRecords> {
    let again = tx.now + time::micros(hold);
    let mut records = Vec::with_capacity(keys.len());
    let mut next = None;

    let mut take = tx.connection.prepare_cached(sql!("take_record"))?;
    for key in keys {
        let taken = take.query_row(params![key.kind, key.id, tx.now, again], record);
        records.push(taken.optional()?);

        let wakes_at = find(tx.connection, tx.now, key, |row| {
            row.get::<_, Option<i64>>("wakes_at")
        })?;
        next = [next, wakes_at.flatten()].into_iter().flatten().min();
    }

    Ok(DueRecords {
        now: UNIX_EPOCH + time::until(tx.now, 0),
        records,
        next: next.map(|next| time::until(next, tx.now)),
    })
}
