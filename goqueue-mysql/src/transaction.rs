//! Stores jobs and records in the caller's own transaction.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write,
    mem,
};

use goqueue_core::{
    JobId, QueueName,
    driver::{Lifetime, NewJob, PushOutcome, Record, RecordKey},
    transaction::{Connection, Statement},
};
use uuid::Uuid;

use crate::{
    MysqlDriver,
    client::{ROWS, fixed, with_placeholders},
    clock,
    driver::{NAME, Shared},
    error::Fault,
    ordering, routing, row,
    session::{Answer, Session, send_in_given},
    sql::{BACK_TO_MARK, Hex, MARK, Message, Name, by_key, chunks, joined, sql},
    unique,
};

goqueue_sql::enqueue_in!(MysqlDriver, sqlx::MySql, sqlx::MySqlConnection);

/// A unique key of a queue.
pub(crate) type Key = (QueueName, Vec<u8>);
/// Unique keys and the jobs that hold them. They are locked in this order, to avoid deadlocks.
pub(crate) type Holders = BTreeMap<Key, Option<JobId>>;

impl Shared {
    pub(crate) async fn store_in(
        &self,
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
            self.note_priority(&job.queue, &job.body).await;
        }
        let (holders, waiting) = self.committed_holders(jobs).await?;
        self.with_timeout(async {
            let stored = self.insert_in(connection, jobs, holders, &waiting).await;
            if stored.as_ref().is_err_and(Fault::is_answer) {
                // The program may still commit its own changes. After a deadlock there is no
                // savepoint, and nothing left to roll back.
                let _ = send(connection, Message::of(BACK_TO_MARK)).await;
            }
            stored.map_err(Fault::in_given)
        })
        .await
    }

    /// Has no timeout, since it waits for another transaction with the key for as long as the server lets it.
    pub(crate) async fn insert_record_in(
        &self,
        connection: &mut Connection<'_>,
        key: &RecordKey,
        record: &Record,
        lifetime: Lifetime,
    ) -> Result<bool, Fault> {
        let (kind, id) = (Hex(key.kind.as_bytes()), Hex(key.id.as_bytes()));
        let [expires_at, wakes_at] = lifetime.times().map(crate::state::time);
        let mut message = Message::new();
        // Fails if the server has rolled the transaction back. The record would be committed by itself.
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
        // Other clients do not tell the number of changed rows.
        match &send(connection, message).await.map_err(Fault::in_given)?[..] {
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
        // Other clients prepare their statements, which MySQL cannot do with savepoints.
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
            let rows = send(connection, mem::take(&mut message)).await?;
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
            let rows = send(connection, mem::take(&mut message)).await?;
            let locked = parse(&rows).filter(|locked| locked.len() == free.len());
            let unexpected = || Statement::unexpected(NAME, "one row per unique key", &rows);
            holders.extend(locked.ok_or_else(unexpected)?);
        }

        let (mut outcomes, mut stored) = (Vec::new(), Vec::new());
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
            send(connection, message).await?;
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
        // Last, so that a commit after an interrupted call never leaves a key without its job.
        let keyed = Vec::from_iter(jobs.iter().copied().filter(|job| job.unique.is_some()));
        for some in fixed(&keyed, is_prepared) {
            unique::take_free(message, prefix, some);
        }
    }

    /// Checks on another connection whether committed jobs have the unique keys. Also returns the keys of those that wait, which the
    /// caller's transaction pins. A lock on the key of a running job would block that job from finishing until the commit.
    ///
    /// A key that is only taken until its job starts counts as free, so that the transaction locks it. That job gives it up before it runs.
    ///
    /// A missing key is created and committed. If it were created in the caller's transaction and
    /// rolled back, all waiting transactions would continue at once, each with a gap lock, and all
    /// but one would fail with a deadlock.
    async fn committed_holders(&self, jobs: &[NewJob]) -> Result<(Holders, Vec<Key>), Fault> {
        let mut holders: Holders = jobs
            .iter()
            .filter_map(|job| Some((key_of(job)?, None)))
            .collect();
        if holders.is_empty() {
            return Ok((holders, Vec::new()));
        }
        let Some(mut session) = self.pool.spare_session().await else {
            return Ok((holders, Vec::new()));
        };
        let mut keys: Vec<&Key> = holders.keys().collect();
        let known = self.with_timeout(async {
            let read = Message::of(&self.known_keys(&keys, ""));
            let mut known = parse(&values(&session.finish(read).await?)?).unwrap_or_default();
            keys.retain(|key| !known.contains_key(key));
            if !keys.is_empty() {
                match session.finish(Message::of(&self.make_keys(&keys))).await {
                    Err(fault) if !fault.is_contention() => return Err(fault),
                    _ => {}
                }
            }
            for key in jobs
                .iter()
                .filter(|job| job.is_unique_until_started())
                .filter_map(key_of)
            {
                known.remove(&key);
            }
            let waiting = self.waiting(&mut session, &known).await?;
            Ok((known, waiting))
        });
        let (known, waiting) = known.await?;
        holders.extend(known);
        Ok((holders, waiting))
    }

    /// Returns the keys whose holders wait.
    async fn waiting(
        &self,
        session: &mut Session<'_>,
        holders: &Holders,
    ) -> Result<Vec<Key>, Fault> {
        let taken = holders
            .iter()
            .filter_map(|(key, id)| Some((key, id.as_ref()?.as_uuid())));
        let taken = Vec::from_iter(taken);
        if taken.is_empty() {
            return Ok(Vec::new());
        }
        let ids = by_key(
            "id",
            taken
                .iter()
                .map(|((queue, _), id)| (queue, &id.as_bytes()[..])),
        );
        let read = Message::of(&sql!("waiting_holders", self.settings.prefix, ids = ids));
        let rows = values(&session.finish(read).await?)?;
        let ids = BTreeSet::from_iter(rows.iter().filter_map(|id| Uuid::try_parse(id).ok()));
        let waiting = taken.into_iter().filter(|(_, id)| ids.contains(id));
        Ok(waiting.map(|(key, _)| key.clone()).collect())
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

fn key_of(job: &NewJob) -> Option<Key> {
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

/// Runs statements in the caller's transaction, and returns the column `value` of all rows.
async fn send(connection: &mut Connection<'_>, message: Message) -> Result<Vec<String>, Fault> {
    let Connection::Client(client) = connection else {
        return values(&send_in_given(connection.native(NAME)?, message).await?);
    };
    let mut values = Vec::new();
    for packet in message.into_packets() {
        for text in packet.split_terminator(";\n") {
            values.extend(with_placeholders(text).run(*client, NAME).await?);
        }
    }
    Ok(values)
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
