//! Removes jobs: one, many, or all of a queue.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use goqueue_core::{
    JobId, QueueName,
    driver::{JobState, Removal},
};
use sqlx::mysql::MySqlRow;
use tokio::time::{Instant, sleep};

use super::{CHUNK, body, jobs::state_of};
use crate::{
    driver::Shared,
    error::Fault,
    ordering::{self, OrderedJob, OrderingKey},
    position::{self, Position},
    row,
    session::Session,
    sql::{BEGIN, COMMIT, Message, Name, list, sql},
    unique::{self, Key},
};

/// The pause before jobs that were skipped are tried again.
const BETWEEN_TRIES: Duration = Duration::from_millis(10);
/// How often the removal of many jobs is tried while one of their ordering keys is locked.
const TRIES_OF_MANY: usize = 10;

impl Shared {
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

    /// Removes jobs in one transaction, and returns their ids. Leaves those that are running,
    /// locked or stored twice, and those whose keys stay locked.
    pub(super) async fn remove_many(
        &self,
        queue: &QueueName,
        ids: &[JobId],
    ) -> Result<Vec<JobId>, Fault> {
        let mut left = self.stored_once(queue, ids).await?;
        let mut removed = Vec::new();

        for tries in 0..TRIES_OF_MANY {
            if left.is_empty() {
                break;
            }
            if tries > 0 {
                sleep(BETWEEN_TRIES).await;
            }

            let seqs = list(left.keys().copied());
            let delete = || self.delete_waiting(queue, &seqs, "SKIP LOCKED");
            let (deleted, kept) = self.transact(delete).await?;
            self.scan_starts.reset(&deleted.unblocked);
            self.dispatcher.wake(&deleted.unblocked);

            removed.extend(deleted.seqs.iter().filter_map(|seq| left.remove(seq)));
            if !kept.has_locked_key {
                break;
            }
        }

        Ok(removed)
    }

    /// Returns those of these jobs that have exactly one row, by its number.
    async fn stored_once(
        &self,
        queue: &QueueName,
        ids: &[JobId],
    ) -> Result<BTreeMap<u64, JobId>, Fault> {
        let mut copies = BTreeMap::<JobId, Vec<u64>>::new();
        for ids in ids.chunks(CHUNK) {
            let find = self.find_seqs(queue, ids);
            for row in &self.ask(|| Message::of(&find)).await?[0].rows {
                let seqs = copies.entry(row::id(row)?).or_default();
                seqs.push(row::get(row, "seq")?);
            }
        }

        let single = copies.into_iter().filter(|(_, seqs)| seqs.len() == 1);
        Ok(single.map(|(id, seqs)| (seqs[0], id)).collect())
    }

    /// Deletes those of a list of rows that are not running, and commits. `skip` is `SKIP LOCKED`
    /// or nothing.
    pub(super) async fn delete_waiting(
        &self,
        queue: &QueueName,
        seqs: &str,
        skip: &str,
    ) -> Result<(Deleted, Kept), Fault> {
        let mut message = Message::new();
        message.add(BEGIN);
        let found = message.add(sql!(
            "export_lock",
            self.settings.prefix,
            seqs = seqs,
            skip = skip
        ));

        let mut session = self.pool.session().await?;
        let rows = &session.open(message).await?[found].rows;
        let free = self.unpinned(&mut session, rows).await?;
        let unpinned = free.len();

        let deleted = self.delete_and_commit(session, queue, free, false).await?;
        let kept = Kept {
            has_pinned: unpinned < rows.len(),
            has_locked_key: deleted.seqs.len() < unpinned,
        };
        Ok((deleted, kept))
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
        after: Option<Position>,
    ) -> Result<Purged, Fault> {
        let mut session = self.pool.session().await?;

        let mut message = Message::new();
        message.add(BEGIN);
        let found = message.add(sql!(
            "purge_scan",
            self.settings.prefix,
            queue = Name(queue),
            after = position::after(after),
            limit = CHUNK
        ));
        let answers = session.open(message).await?;

        let rows = &answers[found].rows;
        let last = rows.last().map(Position::of).transpose()?;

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
    last: Option<Position>,
    is_last: bool,
}

pub(crate) struct Deleted {
    pub(crate) count: u64,
    /// The row numbers of the deleted jobs.
    pub(super) seqs: Vec<u64>,
    /// Queues with jobs that were blocked by a deleted one.
    unblocked: BTreeSet<QueueName>,
}

/// Why some jobs were not deleted, although they are not running.
pub(super) struct Kept {
    /// An open transaction of the program relies on a job for its unique key.
    pub(super) has_pinned: bool,
    /// Another transaction has locked an ordering key, usually for a moment.
    has_locked_key: bool,
}
