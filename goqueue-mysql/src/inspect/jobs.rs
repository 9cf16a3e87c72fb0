//! Counts, finds and removes jobs.

use std::{collections::BTreeSet, fmt::Write, time::Duration};

use goqueue_core::{
    JobId, QueueName,
    driver::{JobInfo, JobState, QueueStats, Removal},
};
use sqlx::mysql::MySqlRow;
use tokio::time::{Instant, sleep};

use super::{CHUNK, body};
use crate::{
    clock::{self, HELD, HELD_FROM},
    driver::Shared,
    error::Fault,
    ordering::{self, OrderedJob, OrderingKey},
    row,
    session::{Answer, Session},
    sql::{BEGIN, COMMIT, Hex, Message, Name, joined, list, sql},
    unique::{self, Key},
};

/// The pause before jobs that were skipped are tried again.
const BETWEEN_TRIES: Duration = Duration::from_millis(10);

impl Shared {
    pub(super) async fn stats(&self, queue: &QueueName) -> Result<QueueStats, Fault> {
        let answers = self
            .ask(|| {
                let mut message = Message::new();
                message.add(sql!(
                    "stats",
                    self.settings.prefix,
                    queue = Name(queue),
                    held = HELD,
                    held_from = HELD_FROM
                ));
                message
            })
            .await?;

        stats_of(&answers)
    }

    pub(super) async fn job(&self, queue: &QueueName, id: JobId) -> Result<Option<JobInfo>, Fault> {
        let answers = self
            .ask(|| {
                let mut message = Message::new();
                message.add(self.find_job(queue, id, ""));
                message
            })
            .await?;

        let job = answers[0].rows.first();
        job.map(|row| job_info(row, state_of(row)?)).transpose()
    }

    /// Returns the statement that finds a job. `lock` is `FOR UPDATE` or nothing.
    pub(super) fn find_job(&self, queue: &QueueName, id: JobId, lock: &str) -> String {
        sql!(
            "find_job",
            self.settings.prefix,
            queue = Name(queue),
            id = Hex(id.as_uuid().as_bytes()),
            held = HELD,
            held_from = HELD_FROM,
            lock = lock
        )
    }

    /// Returns the statement that finds the rows of jobs.
    pub(crate) fn find_seqs(&self, queue: &QueueName, ids: &[JobId]) -> String {
        let ids = joined(ids, ",", |text, id| {
            write!(text, "{}", Hex(id.as_uuid().as_bytes()))
        });
        sql!(
            "find_seqs",
            self.settings.prefix,
            queue = Name(queue),
            ids = ids
        )
    }

    pub(super) async fn remove(
        &self,
        queue: &QueueName,
        id: JobId,
        keeps_hold: bool,
    ) -> Result<Removal, Fault> {
        self.with_timeout(async {
            let mut removal = Removal::Missing;
            loop {
                match self
                    .transact(|| self.remove_copy(queue, id, keeps_hold))
                    .await?
                {
                    None => sleep(BETWEEN_TRIES).await,
                    Some((Removal::Missing, _)) => return Ok(removal),
                    Some((last, 0)) => return Ok(last),
                    Some((one, _)) => removal = one,
                }
            }
        })
        .await
    }

    /// Removes one copy of a job, and returns how many are still to be removed. Returns `None` if
    /// another transaction has locked one of its keys.
    async fn remove_copy(
        &self,
        queue: &QueueName,
        id: JobId,
        keeps_hold: bool,
    ) -> Result<Option<(Removal, usize)>, Fault> {
        let mut session = self.pool.session().await?;
        let mut message = Message::new();
        message.add(BEGIN);
        let found = message.add(self.find_job(queue, id, "FOR UPDATE"));
        let copies = message.add(self.find_seqs(queue, &[id]));
        let answers = session.open(message).await?;

        let rows = &answers[found].rows;
        let Some(row) = rows.first() else {
            session.roll_back().await;
            return Ok(Some((Removal::Missing, 0)));
        };
        if state_of(row)? == JobState::Running {
            session.roll_back().await;
            return Ok(Some((Removal::Running, 0)));
        }

        let body = body(row)?;
        let unpinned = self.unpinned(&mut session, rows).await?;
        let deleted = self
            .delete_and_commit(session, queue, unpinned, keeps_hold)
            .await?;

        self.scan_starts.reset(&deleted.unblocked);
        self.dispatcher.wake(&deleted.unblocked);

        let others = answers[copies].rows.len().saturating_sub(1);
        Ok((deleted.count > 0).then_some((Removal::Removed(body), others)))
    }

    /// Deletes the jobs of a queue, in repeated passes, until no job from before the call is left.
    /// A pass skips locked rows, and even a claim that finds nothing may lock the first row after
    /// the ready ones.
    pub(super) async fn purge(&self, queue: &QueueName) -> Result<u64, Fault> {
        let prefix = &self.settings.prefix;
        let last = self.seq(&sql!("last_job", prefix)).await?.unwrap_or(0);
        let left = sql!("purge_left", prefix, queue = Name(queue), last = last);

        let mut purged = 0;
        let mut first_pass_ended = None;
        loop {
            let mut after = None;
            loop {
                let some = self.transact(|| self.purge_some(queue, after)).await?;
                purged += some.purged;
                after = some.last;
                if some.is_last {
                    break;
                }
            }

            if self.seq(&left).await?.is_none() {
                return Ok(purged);
            }

            let waited = first_pass_ended.get_or_insert_with(Instant::now).elapsed();
            if waited >= self.settings.answer_timeout {
                return Err(Fault::PartlyPurged(purged));
            }
            sleep(BETWEEN_TRIES).await;
        }
    }

    /// Returns the row number that a query selects.
    async fn seq(&self, query: &str) -> Result<Option<u64>, Fault> {
        let answers = self.ask(|| Message::of(query)).await?;
        answers[0]
            .rows
            .first()
            .map(|row| row::get(row, "seq"))
            .transpose()
    }

    async fn purge_some(
        &self,
        queue: &QueueName,
        after: Option<(i64, u64)>,
    ) -> Result<Purged, Fault> {
        let mut session = self.pool.session().await?;
        let after = after.map_or_else(String::new, |(visible_after, seq)| {
            format!(
                "AND visible_after >= {visible_after} \
                 AND (visible_after > {visible_after} OR seq > {seq})"
            )
        });

        let mut message = Message::new();
        message.add(BEGIN);
        let found = message.add(sql!(
            "purge_scan",
            self.settings.prefix,
            queue = Name(queue),
            after = after,
            limit = CHUNK
        ));
        let answers = session.open(message).await?;

        let rows = &answers[found].rows;
        let last = match rows.last() {
            Some(row) => Some((row::get(row, "visible_after")?, row::get(row, "seq")?)),
            None => None,
        };

        let unpinned = self.unpinned(&mut session, rows).await?;
        let deleted = self
            .delete_and_commit(session, queue, unpinned, false)
            .await?;

        Ok(Purged {
            purged: deleted.count,
            last,
            is_last: rows.len() < CHUNK,
        })
    }

    /// Deletes jobs whose `rows` the open transaction has locked, frees their keys, and commits.
    pub(crate) async fn delete_and_commit(
        &self,
        mut session: Session<'_>,
        queue: &QueueName,
        rows: impl IntoIterator<Item = &MySqlRow>,
        keeps_holds: bool,
    ) -> Result<Deleted, Fault> {
        let (deleted, mut message) = self.delete(&mut session, queue, rows, keeps_holds).await?;
        message.add(COMMIT);
        session.finish(message).await?;
        Ok(deleted)
    }

    /// Like `delete_and_commit`, but does not commit. Also returns the statements that are left to
    /// send.
    pub(super) async fn delete(
        &self,
        session: &mut Session<'_>,
        queue: &QueueName,
        rows: impl IntoIterator<Item = &MySqlRow>,
        keeps_holds: bool,
    ) -> Result<(Deleted, Message), Fault> {
        let mut seqs = Vec::new();
        let mut keys = Vec::new();
        let mut ordered = Vec::new();

        for row in rows {
            let seq: u64 = row::get(row, "seq")?;
            let key: Option<Vec<u8>> = row::get(row, "unique_key")?;
            let key = match key {
                Some(key) => Some(Key {
                    queue: queue.clone(),
                    key,
                    id: row::id(row)?,
                }),
                None => None,
            };

            match ordering::ordering_key(row)? {
                Some(ordering_key) => {
                    let job = OrderedJob {
                        key: ordering_key,
                        seq,
                    };
                    ordered.push((job, key));
                }
                None => {
                    seqs.push(seq);
                    keys.extend(key);
                }
            }
        }

        let mut message = Message::new();
        let mut unblocked = BTreeSet::new();
        if !ordered.is_empty() {
            let keys_of: BTreeSet<OrderingKey> =
                ordered.iter().map(|(job, _)| job.key.clone()).collect();
            // Another transaction that has locked an ordering key may wait for one of our rows: do
            // not wait for it.
            let locked = ordering::lock_or_open(session, &self.settings.prefix, &keys_of).await?;

            let is_ours = |(job, _): &&(OrderedJob, _)| locked.contains_key(&job.key);
            let ours: Vec<_> = ordered.iter().filter(is_ours).cloned().collect();
            seqs.extend(ours.iter().map(|(job, _)| job.seq));
            keys.extend(ours.iter().filter_map(|(_, key)| key.clone()));
            let ours: Vec<OrderedJob> = ours.into_iter().map(|(job, _)| job).collect();

            if !ours.is_empty() {
                unblocked =
                    ordering::leave(session, &self.settings.prefix, &ours, &locked, &mut message)
                        .await?;
            }
        }

        if !keys.is_empty() {
            let prefix = &self.settings.prefix;
            let keys = unique::rows_of(&keys);
            message.add(if keeps_holds {
                sql!("free_keys", prefix, keys = keys)
            } else {
                sql!("drop_keys", prefix, keys = keys)
            });
        }

        if !seqs.is_empty() {
            let seqs = list(seqs.iter().copied());
            if self.leave_any_groups(session, &seqs, &mut message).await? {
                unblocked.insert(queue.clone());
            }
            message.add(sql!(
                "purge_jobs",
                self.settings.prefix,
                seqs = seqs,
                queue = Name(queue)
            ));
        }

        message.add(sql!(
            "remember_queue",
            self.settings.prefix,
            queue = Name(queue)
        ));

        let count = seqs.len() as u64;
        Ok((
            Deleted {
                count,
                seqs,
                unblocked,
            },
            message,
        ))
    }
}

struct Purged {
    purged: u64,
    last: Option<(i64, u64)>,
    is_last: bool,
}

pub(crate) struct Deleted {
    pub(crate) count: u64,
    /// The row numbers of the deleted jobs.
    pub(super) seqs: Vec<u64>,
    /// Queues with jobs that were blocked by a deleted one.
    unblocked: BTreeSet<QueueName>,
}

/// Adds up the rows of `stats.sql` or `limited_stats.sql`.
pub(super) fn stats_of(answers: &[Answer]) -> Result<QueueStats, Fault> {
    let mut stats = QueueStats::default();
    for row in answers.iter().flat_map(|answer| &answer.rows) {
        stats.ready += count(row, "ready")?;
        stats.scheduled += count(row, "scheduled")?;
        stats.running += count(row, "running")?;
        let waited: Option<i64> = row::get(row, "waited")?;
        stats.oldest_ready = stats.oldest_ready.max(waited.map(clock::duration));
        stats.dead += count(row, "dead")?;
    }

    Ok(stats)
}

fn count(row: &MySqlRow, column: &str) -> Result<u64, Fault> {
    Ok(u64::try_from(row::get::<i64>(row, column)?).unwrap_or_default())
}

pub(super) fn job_info(row: &MySqlRow, state: JobState) -> Result<JobInfo, Fault> {
    Ok(JobInfo {
        id: row::id(row)?,
        state,
        attempts: row::get(row, "attempt")?,
        due_in: clock::duration(row::get(row, "due_in")?),
        last_error: row::get(row, "last_error")?,
        body: body(row)?,
    })
}

/// Returns the state of a job that `find_job.sql` has found.
pub(super) fn state_of(row: &MySqlRow) -> Result<JobState, Fault> {
    Ok(if row::get::<i64>(row, "running")? != 0 {
        JobState::Running
    } else if row::get::<i64>(row, "due_in")? > 0 {
        JobState::Scheduled
    } else {
        JobState::Ready
    })
}
