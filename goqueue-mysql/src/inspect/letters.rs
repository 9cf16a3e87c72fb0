//! Lists, deletes and requeues dead letters.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write,
};

use goqueue_core::{
    JobId, QueueName,
    driver::{DeadLetterInfo, Page, PageRequest, Selection},
};
use sqlx::mysql::MySqlRow;

use super::{CHUNK, MAX_PAGE, body};
use crate::{
    clock::NEVER,
    driver::Shared,
    error::Fault,
    ordering::{self, OrderingKey},
    row,
    session::Session,
    sql::{BEGIN, COMMIT, Hex, Message, Name, by_key, joined, sql},
    unique,
};

impl Shared {
    /// Returns dead letters by the age of the job.
    pub(super) async fn letters(
        &self,
        queue: &QueueName,
        page: &PageRequest,
        is_newest_first: bool,
    ) -> Result<Page<DeadLetterInfo>, Fault> {
        let limit = page.limit.clamp(1, MAX_PAGE);
        let after = page
            .after
            .as_ref()
            .map(|after| after.parse::<JobId>())
            .transpose()?;
        let (which, order) = if is_newest_first {
            (condition("<", after), "DESC")
        } else {
            (condition(">", after), "ASC")
        };

        let items = self.some_letters(queue, &which, order, limit).await?;
        let next = (items.len() == limit)
            .then(|| items.last().map(|l| l.id.to_string()))
            .flatten();
        Ok(Page { items, next })
    }

    pub(super) async fn letter(
        &self,
        queue: &QueueName,
        id: JobId,
    ) -> Result<Option<DeadLetterInfo>, Fault> {
        let which = format!("AND id IN ({})", ids(&[id]));
        Ok(self.some_letters(queue, &which, "ASC", 1).await?.pop())
    }

    async fn some_letters(
        &self,
        queue: &QueueName,
        which: &str,
        order: &str,
        limit: usize,
    ) -> Result<Vec<DeadLetterInfo>, Fault> {
        let answers = self
            .ask(|| {
                let mut message = Message::new();
                message.add(sql!(
                    "dead_letters",
                    self.settings.prefix,
                    queue = Name(queue),
                    which = which,
                    order = order,
                    limit = limit
                ));
                message
            })
            .await?;

        let letter = |row: &MySqlRow| {
            Ok(DeadLetterInfo {
                id: row::id(row)?,
                queue: row::queue(row)?,
                reason: row::reason(row)?,
                error: row::get(row, "error")?,
                attempts: row::get(row, "attempts")?,
                died_at: u64::try_from(row::get::<i64>(row, "died_at")?).unwrap_or_default(),
                body: body(row)?,
            })
        };
        answers
            .iter()
            .flat_map(|answer| &answer.rows)
            .map(letter)
            .collect()
    }

    pub(super) async fn delete_letters(
        &self,
        queue: &QueueName,
        which: &Selection,
    ) -> Result<u64, Fault> {
        let mut deleted = 0;
        for which in chunks(which) {
            loop {
                let answers = self
                    .ask(|| {
                        let mut message = Message::new();
                        message.add(sql!(
                            "delete_letters",
                            self.settings.prefix,
                            queue = Name(queue),
                            which = which,
                            limit = CHUNK
                        ));
                        message
                    })
                    .await?;

                let matched = answers
                    .first()
                    .map(|answer| answer.matched)
                    .unwrap_or_default();
                deleted += matched;
                if matched < CHUNK as u64 {
                    break;
                }
            }
        }

        Ok(deleted)
    }

    pub(super) async fn requeue(&self, queue: &QueueName, which: &Selection) -> Result<u64, Fault> {
        let mut moved = 0;
        for which in chunks(which) {
            // A dead letter stays if its unique key is taken, so each chunk has to start after the
            // previous chunk.
            let mut after = None;
            loop {
                let which = format!("{which} {}", condition(">", after));
                let some = self.transact(|| self.requeue_some(queue, &which)).await?;
                moved += some.moved;
                after = some.last;
                if some.is_last {
                    break;
                }
            }
        }

        if moved > 0 {
            self.dispatcher.wake([queue]);
        }
        Ok(moved)
    }

    async fn requeue_some(&self, queue: &QueueName, which: &str) -> Result<Requeued, Fault> {
        let mut session = self.pool.session().await?;
        let mut message = Message::new();
        message.add(BEGIN);
        let found = message.add(sql!(
            "lock_letters",
            self.settings.prefix,
            queue = Name(queue),
            which = which,
            limit = CHUNK
        ));
        let answers = session.open(message).await?;

        let letters: Vec<Letter> = answers[found]
            .rows
            .iter()
            .map(Letter::read)
            .collect::<Result<_, Fault>>()?;

        let kept_back = self.retake_keys(&mut session, queue, &letters).await?;
        let moving: Vec<&Letter> = letters
            .iter()
            .filter(|letter| !kept_back.contains(&letter.id))
            .collect();

        let mut message = Message::new();
        // Some servers do not number copied rows consecutively, so rows that need their number for
        // an ordering key are copied one by one.
        for run in moving.chunk_by(|a, b| a.ordering_key.is_none() && b.ordering_key.is_none()) {
            let run_ids: Vec<JobId> = run.iter().map(|letter| letter.id).collect();
            message.add(sql!(
                "revive",
                self.settings.prefix,
                queue = Name(queue),
                ids = ids(&run_ids)
            ));

            let first = run.first().and_then(|letter| letter.ordering_key.as_ref());
            if let Some(OrderingKey { key, .. }) = first {
                let row = format!("({}, {}, LAST_INSERT_ID())", Name(queue), Hex(key));
                message.add(sql!("insert_lane_jobs", self.settings.prefix, rows = row));
            }
        }

        if !moving.is_empty() {
            let moved: Vec<JobId> = moving.iter().map(|letter| letter.id).collect();
            let which = format!("AND id IN ({})", ids(&moved));
            message.add(sql!(
                "delete_letters",
                self.settings.prefix,
                queue = Name(queue),
                which = which,
                limit = CHUNK
            ));
        }

        message.add(COMMIT);
        session.finish(message).await?;

        Ok(Requeued {
            moved: moving.len() as u64,
            last: letters.last().map(|letter| letter.id),
            is_last: letters.len() < CHUNK,
        })
    }

    /// Takes the letters' unique keys again. Returns the letters whose keys belong to live jobs.
    async fn retake_keys(
        &self,
        session: &mut Session<'_>,
        queue: &QueueName,
        letters: &[Letter],
    ) -> Result<BTreeSet<JobId>, Fault> {
        // The keys are always locked in sorted order, to avoid deadlocks. Of two letters with one
        // key, the older is requeued.
        let mut keys: BTreeMap<&[u8], JobId> = BTreeMap::new();
        let mut kept_back = BTreeSet::new();
        for letter in letters {
            if let Some(key) = &letter.key {
                if keys.contains_key(&key[..]) {
                    kept_back.insert(letter.id);
                } else {
                    keys.insert(key, letter.id);
                }
            }
        }
        if keys.is_empty() {
            return Ok(kept_back);
        }

        let rows = joined(&keys, ",", |text, (key, id)| {
            let id = id.as_uuid();
            write!(
                text,
                "({}, {}, {}, 0, {NEVER})",
                Name(queue),
                Hex(key),
                Hex(id.as_bytes())
            )
        });
        let where_keys = by_key("unique_key", keys.keys().map(|key| (queue, *key)));

        let mut message = Message::new();
        message.add(sql!(
            "retake_keys",
            self.settings.prefix,
            rows = rows,
            never = NEVER
        ));
        let found = message.add(sql!("key_holders", self.settings.prefix, keys = where_keys));
        let answers = session.open(message).await?;

        let mut message = Message::new();
        let holders = unique::holders(&answers[found].rows, &self.settings.prefix, &mut message)?;
        if !message.is_empty() {
            session.open(message).await?;
        }

        for (key, id) in keys {
            let holder = holders.get(&(queue.clone(), key.to_vec()));
            if !holder.is_some_and(|holder| holder.is_new(id)) {
                kept_back.insert(id);
            }
        }

        Ok(kept_back)
    }
}

struct Requeued {
    moved: u64,
    last: Option<JobId>,
    is_last: bool,
}

/// A dead letter to requeue.
struct Letter {
    id: JobId,
    ordering_key: Option<OrderingKey>,
    key: Option<Vec<u8>>,
}

impl Letter {
    fn read(row: &MySqlRow) -> Result<Self, Fault> {
        Ok(Self {
            id: row::id(row)?,
            ordering_key: ordering::ordering_key(row)?,
            key: row::get(row, "unique_key")?,
        })
    }
}

fn ids(ids: &[JobId]) -> String {
    joined(ids, ",", |text, id| {
        write!(text, "{}", Hex(id.as_uuid().as_bytes()))
    })
}

/// Returns a condition such as `AND id > x'…'`, or an empty one without an id.
fn condition(comparison: &str, id: Option<JobId>) -> String {
    id.map_or_else(String::new, |id| {
        format!("AND id {comparison} {}", Hex(id.as_uuid().as_bytes()))
    })
}

/// Converts a selection to conditions that each fit into a statement.
fn chunks(which: &Selection) -> Vec<String> {
    match which {
        Selection::All => vec![String::new()],
        Selection::Ids(all) => {
            let mut all = all.clone();
            all.sort_unstable();
            all.dedup();
            all.chunks(CHUNK)
                .map(|some| format!("AND id IN ({})", ids(some)))
                .collect()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_selection_is_cut_to_size_and_repeats_nothing() {
        let one = JobId::new();
        assert_eq!(chunks(&Selection::Ids(vec![one, one])).len(), 1);
        assert!(chunks(&Selection::Ids(Vec::new())).is_empty());

        let many = (0..CHUNK + 1).map(|_| JobId::new()).collect();
        assert_eq!(chunks(&Selection::Ids(many)).len(), 2);
        assert_eq!(chunks(&Selection::All), [""]);
    }
}
