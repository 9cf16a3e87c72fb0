//! Stores jobs and records in the caller's own transaction.

use std::{collections::BTreeMap, fmt::Write, mem, sync::Arc};

use goqueue_core::{
    JobId, QueueName,
    driver::{Lifetime, NewJob, PushOutcome, Record, RecordKey},
    transaction::{Connection, Statement, StoreIn, Transaction},
};
use uuid::Uuid;

use crate::{
    MysqlDriver,
    client::{ROWS, fixed},
    clock,
    driver::{NAME, Shared},
    error::Fault,
    holders::Urgent,
    ordering, routing, row,
    session::Answer,
    sql::{BACK_TO_MARK, Hex, MARK, Message, Name, by_key, chunks, joined, sql},
    unique,
};

impl Transaction<MysqlDriver> for sqlx::Transaction<'_, sqlx::MySql> {
    fn connection(&mut self) -> Connection<'_> {
        Connection::Native(&mut **self)
    }
}

/// Marks the implementation of `StoreIn` for a bare connection of sqlx.
#[derive(Debug)]
pub enum Bare {}

impl StoreIn<Bare> for sqlx::MySqlConnection {
    fn connection_to_store_in(&mut self) -> Connection<'_> {
        Connection::Native(self)
    }
}

/// A unique key of a queue.
pub(crate) type Key = (QueueName, Vec<u8>);
/// Unique keys and the jobs that hold them. They are locked in this order, to avoid deadlocks.
pub(crate) type Holders = BTreeMap<Key, Option<JobId>>;

impl Shared {
    pub(crate) async fn store_in(
        self: &Arc<Self>,
        connection: &mut Connection<'_>,
        jobs: &[NewJob],
    ) -> Result<Vec<PushOutcome>, Fault> {
        if let Some(error) = jobs.iter().find_map(|job| self.refusal(job)) {
            return Err(error.into());
        }

        self.transaction_queues
            .lock()
            .extend(jobs.iter().map(|job| job.queue.clone()));
        for job in jobs {
            self.note_priority_soon(job);
        }

        let busy = self
            .with_timeout(self.busy_keys(connection, jobs))
            .await
            .map_err(Fault::in_given)?;
        let new = jobs.iter().zip(&busy).map(|(job, is_busy)| {
            if *is_busy {
                job.to_extra()
            } else {
                job.clone()
            }
        });
        let new = Vec::from_iter(new);

        let (holders, waiting) = self.committed_holders(&new).await?;
        let outcomes = self
            .with_timeout(async {
                let stored = self.insert_in(connection, &new, holders, &waiting).await;
                if stored.as_ref().is_err_and(Fault::is_answer) {
                    // The program may still commit its own changes. After a deadlock there is no
                    // savepoint, and nothing left to roll back.
                    let _ = self.run_in(connection, Message::of(BACK_TO_MARK)).await;
                }
                stored.map_err(Fault::in_given)
            })
            .await?;

        let mut urgent = Urgent::default();
        for (job, outcome) in jobs.iter().zip(&outcomes) {
            urgent.add(job, outcome);
        }
        let own_jobs = self.raise(&urgent, true).await;
        self.with_timeout(self.run_in(connection, own_jobs)).await?;

        Ok(outcomes)
    }

    /// Inserts a record in the caller's transaction. Has no timeout, since it waits for another
    /// transaction with the key for as long as the server lets it.
    pub(crate) async fn insert_record_in(
        &self,
        connection: &mut Connection<'_>,
        key: &RecordKey,
        record: &Record,
        lifetime: Lifetime,
    ) -> Result<bool, Fault> {
        let kind = Hex(key.kind.as_bytes());
        let id = Hex(key.id.as_bytes());
        let [expires_at, wakes_at] = lifetime.times().map(crate::state::time);

        let mut message = Message::new();
        // `MARK` fails if the server has rolled the transaction back. Without this check, the
        // record would be committed by itself.
        if matches!(connection, Connection::Native(_)) {
            message.add(MARK);
        }

        message.add(sql!(
            "insert_record",
            self.settings.prefix,
            kind = kind,
            id = id,
            version = Hex(&record.version.to_be_bytes()),
            value = Hex(&record.value),
            wakes_at = wakes_at,
            expires_at = expires_at
        ));
        message.add(sql!(
            "locked_record",
            self.settings.prefix,
            kind = kind,
            id = id
        ));

        // Compare the stored version, since clients other than sqlx do not report the number of
        // changed rows.
        match &self
            .run_in(connection, message)
            .await
            .map_err(Fault::in_given)?[..]
        {
            [version] => Ok(*version == record.version.to_string()),
            rows => Err(Statement::unexpected(NAME, "one row", rows).into()),
        }
    }

    async fn insert_in(
        &self,
        connection: &mut Connection<'_>,
        jobs: &[NewJob],
        mut holders: Holders,
        waiting: &[Key],
    ) -> Result<Vec<PushOutcome>, Fault> {
        let mut message = Message::new();
        // Clients other than sqlx prepare their statements, which MySQL cannot do with savepoints.
        let is_prepared = !matches!(connection, Connection::Native(_));
        if !is_prepared {
            message.add(MARK);
        }

        if !waiting.is_empty() {
            let waiting = Vec::from_iter(waiting);
            for keys in waiting
                .chunk_by(|a, b| a.0 == b.0)
                .flat_map(|keys| fixed(keys, is_prepared))
            {
                message.add(self.known_keys(keys, "LOCK IN SHARE MODE"));
            }

            let rows = self.run_in(connection, mem::take(&mut message)).await?;
            let unexpected = || Statement::unexpected(NAME, "unique keys", &rows);
            holders.extend(waiting.into_iter().map(|key| (key.clone(), None)));
            holders.extend(parse(&rows).ok_or_else(unexpected)?);
        }

        let free: Vec<&Key> = holders
            .keys()
            .filter(|key| holders[*key].is_none())
            .collect();
        if !free.is_empty() {
            let queues = free.chunk_by(|a, b| a.0 == b.0);
            for keys in queues.flat_map(|keys| fixed(keys, is_prepared)) {
                message.add(self.make_keys(keys));
                message.add(self.known_keys(keys, "FOR UPDATE"));
            }

            let rows = self.run_in(connection, mem::take(&mut message)).await?;
            let locked = parse(&rows).filter(|locked| locked.len() == free.len());
            let unexpected = || Statement::unexpected(NAME, "one row per unique key", &rows);
            holders.extend(locked.ok_or_else(unexpected)?);
        }

        let mut outcomes = Vec::new();
        let mut stored = Vec::new();
        for job in jobs {
            match key_of(job).and_then(|key| holders.get_mut(&key)) {
                Some(Some(holder)) => {
                    outcomes.push(PushOutcome::Duplicate(*holder));
                    continue;
                }
                Some(free) => *free = Some(job.id),
                None => {}
            }
            outcomes.push(PushOutcome::Stored);
            stored.push(job);
        }

        let all = chunks(&stored, ROWS[0], |job| 64 + job.body.len());
        for some in all.flat_map(|jobs| fixed(jobs, is_prepared)) {
            self.add_jobs(&mut message, some, is_prepared);
        }
        if !stored.is_empty() {
            self.run_in(connection, message).await?;
        }

        Ok(outcomes)
    }

    /// Adds the statements for a chunk of jobs, whose unique keys are locked and free.
    fn add_jobs(&self, message: &mut Message, jobs: &[&NewJob], is_prepared: bool) {
        let prefix = &*self.settings.prefix;
        // Hex literals double the size of a body, so one near the limit takes several statements.
        // Such a job is alone in its chunk.
        let most = match jobs {
            [_] => (self.server.max_packet / 4).max(1),
            _ => usize::MAX,
        };

        let rows = joined(jobs, ", ", |text, job| {
            write!(
                text,
                "({}, {}, {}, {}, {}, {} + {})",
                Name(&job.queue),
                Hex(job.id.as_uuid().as_bytes()),
                literal(job.ordering_key.as_deref()),
                literal(job.unique.as_ref().map(|unique| &*unique.key)),
                Hex(job.body.chunks(most).next().unwrap_or_default()),
                clock::NOW,
                routing::visible_in(job)
            )
        });
        message.add(sql!("insert_jobs", prefix, rows = rows));
        for part in jobs.iter().flat_map(|job| job.body.chunks(most).skip(1)) {
            message.add(sql!("append_to_body", prefix, part = Hex(part)));
        }

        for some in fixed(&ordering::numbered(jobs), is_prepared) {
            ordering::join_numbered(message, prefix, some);
        }

        // Take the unique keys last, so that a commit after an interrupted call never leaves a key
        // without its job.
        let keyed = Vec::from_iter(jobs.iter().copied().filter(|job| job.unique.is_some()));
        for some in fixed(&keyed, is_prepared) {
            unique::take_free(message, prefix, some);
        }
    }

    pub(crate) fn known_keys(&self, keys: &[&Key], lock: &str) -> String {
        let keys = by_key(
            "unique_key",
            keys.iter().map(|(queue, key)| (queue, &key[..])),
        );
        sql!("known_keys", self.settings.prefix, keys = keys, lock = lock)
    }

    fn make_keys(&self, keys: &[&Key]) -> String {
        let rows = joined(keys, ", ", |text, (queue, key)| {
            write!(text, "({}, {}, x'00', 0, 0)", Name(queue), Hex(key))
        });
        sql!("make_keys", self.settings.prefix, rows = rows)
    }
}

pub(crate) fn key_of(job: &NewJob) -> Option<Key> {
    Some((job.queue.clone(), job.unique.as_ref()?.key.clone().into()))
}

/// Parses the rows of `known_keys.sql`.
pub(crate) fn parse(rows: &[String]) -> Option<Holders> {
    let entry = |row: &String| {
        let (queue, rest) = row.split_once(' ')?;
        let (key, holder) = rest.split_once(' ')?;
        let key = (QueueName::new(queue).ok()?, hex::decode(key).ok()?);
        Some((key, Uuid::try_parse(holder).ok().map(JobId::from)))
    };
    rows.iter().map(entry).collect()
}

pub(crate) fn values(answers: &[Answer]) -> Result<Vec<String>, Fault> {
    let rows = answers.iter().flat_map(|answer| &answer.rows);
    let value = |row| Ok(String::from_utf8_lossy(row::get(row, "value")?).into_owned());
    rows.map(value).collect()
}

/// Returns a key or NULL, in one form for both. No key is empty.
fn literal(key: Option<&str>) -> String {
    format!("NULLIF({}, x'')", Hex(key.unwrap_or_default().as_bytes()))
}
