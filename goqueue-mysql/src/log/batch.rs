//! The messages of one publish call, and their offsets.

use std::{
    collections::{BTreeMap, HashMap},
    fmt::{Display, Write},
    time::Duration,
};

use goqueue_log::{MessageId, Outgoing, PartitionKey, Published, TopicName, store::PublishRequest};
use sqlx::{MySql, mysql::MySqlArguments, query::Query};

use super::sql::{self, Word, key};
use crate::{
    clock,
    error::Fault,
    row,
    session::Answer,
    sql::{Hex, joined},
};

/// What identifies a message in a topic.
pub(super) type Identity<'a> = (&'a PartitionKey, &'a MessageId);
/// Offsets of existing messages.
pub(super) type Known<'a> = HashMap<Identity<'a>, u64>;

/// Size of a row's columns other than partition, id, metadata and payload.
const AROUND: usize = 64;
/// The placeholders of one row.
pub(super) const BOUND: &str = "(?, ?, ?, ?, ?, ?, ?, ?)";

/// The messages of a call, without duplicates.
pub(super) struct Batch<'a> {
    pub(super) topic: &'a TopicName,
    delay: Duration,
    /// The partitions by key, each with the most messages it may get.
    pub(super) partitions: Vec<(&'a PartitionKey, u64)>,
    /// The first message with each id, and the index of its partition.
    unique: Vec<(&'a Outgoing, usize)>,
    /// For each message of the call, its index in `unique`.
    which: Vec<usize>,
}

/// The last offset that each partition of a batch has assigned, and the time.
pub(super) struct Heads {
    last: Vec<u64>,
    pub(super) now: u64,
}

/// A message with its offset, as stored.
pub(super) struct Row<'a> {
    message: &'a Outgoing,
    offset: u64,
    metadata: Option<Vec<u8>>,
}

impl Heads {
    /// The heads of new partitions, given the number of messages for each.
    pub(super) fn first(batch: &Batch<'_>) -> Self {
        let last = batch.partitions.iter().map(|(_, count)| *count).collect();
        Self { last, now: 0 }
    }
}

impl<'a> Batch<'a> {
    pub(super) fn new(request: &'a PublishRequest) -> Self {
        let mut seen = HashMap::with_capacity(request.messages.len());
        let mut counts = BTreeMap::<_, u64>::new();
        let mut first = Vec::with_capacity(request.messages.len());
        let mut which = Vec::with_capacity(request.messages.len());

        for message in &request.messages {
            let place = *seen
                .entry((&message.partition, &message.id))
                .or_insert_with(|| {
                    *counts.entry(&message.partition).or_default() += 1;
                    first.push(message);
                    first.len() - 1
                });
            which.push(place);
        }

        let partitions: Vec<_> = counts.into_iter().collect();
        let place = |message: &&Outgoing| {
            let found = partitions.binary_search_by_key(&&message.partition, |(of, _)| *of);
            // The list contains the partition of every message.
            found.unwrap_or_default()
        };
        let unique = first.iter().map(|message| (*message, place(message)));

        Self {
            topic: &request.topic,
            delay: request.delay,
            unique: unique.collect(),
            partitions,
            which,
        }
    }

    /// Returns the messages without duplicates.
    pub(super) fn unique(&self) -> impl Iterator<Item = &'a Outgoing> {
        self.unique.iter().map(|(message, _)| *message)
    }

    /// Returns the total size of the messages. Their rows are larger.
    pub(super) fn payload(&self) -> usize {
        self.unique().map(|message| message.payload.len()).sum()
    }

    /// Reads the heads from the result of assigning offsets.
    pub(super) fn heads(&self, answer: &Answer) -> Result<Heads, Fault> {
        let mut last = vec![None; self.partitions.len()];
        let mut now = 0;

        for row in &answer.rows {
            let partition: &[u8] = row::get(row, "partition_key")?;
            let place = self
                .partitions
                .binary_search_by(|(of, _)| of.as_str().as_bytes().cmp(partition));
            if let Ok(place) = place {
                last[place] = Some(row::get(row, "last_offset")?);
            }
            now = row::get(row, "now_ms")?;
        }

        let last: Option<_> = last.into_iter().collect();
        let last = last.ok_or_else(|| Fault::Unusable("a partition assigned no offset".into()))?;
        Ok(Heads { last, now })
    }

    /// Returns the messages that do not exist yet, with offsets in the order of the call.
    pub(super) fn rows(&self, heads: &Heads, known: &Known<'_>) -> Result<Vec<Row<'a>>, Fault> {
        let counts = self.partitions.iter().map(|(_, count)| count);
        let mut next: Vec<u64> = heads
            .last
            .iter()
            .zip(counts)
            .map(|(last, count)| last + 1 - count)
            .collect();

        let mut rows = Vec::with_capacity(self.unique.len());
        for (message, partition) in &self.unique {
            if known.contains_key(&(&message.partition, &message.id)) {
                continue;
            }

            rows.push(Row {
                message,
                offset: next[*partition],
                metadata: sql::metadata_bytes(&message.metadata)?,
            });
            next[*partition] += 1;
        }

        Ok(rows)
    }

    /// Returns the heads without the offsets of existing messages, as rows for a statement.
    pub(super) fn heads_without(&self, heads: &Heads, known: &Known<'_>) -> String {
        let topic = Word::from(self.topic);
        let partitions = self.partitions.iter().zip(&heads.last);
        joined(partitions, ", ", |text, ((partition, _), last)| {
            let unused = known.keys().filter(|(of, _)| of == partition).count() as u64;
            let key = key(partition);
            let last = last - unused;
            write!(text, "({topic}, '', {key}, {last}, 0)")
        })
    }

    /// Returns the result for each message of the call. Repeated ids are duplicates of the first.
    pub(super) fn outcomes(&self, rows: &[Row<'_>], known: &Known<'_>) -> Vec<Published> {
        let mut rows = rows.iter();
        let outcomes: Vec<_> = self
            .unique()
            .map(|message| {
                let known = known.get(&(&message.partition, &message.id)).copied();
                let stored = |row: &Row<'_>| Published::Stored { offset: row.offset };
                match known {
                    Some(offset) => Some(Published::Duplicate { offset }),
                    None => rows.next().map(stored),
                }
            })
            .collect();

        // Indexes into `unique` first appear in ascending order, so `told` is the index of the next
        // new id.
        let mut told = 0;
        let outcome = |place: &usize| {
            let outcome = outcomes.get(*place).copied().flatten()?;
            let is_first = *place == told;
            told += usize::from(is_first);
            Some(match outcome {
                Published::Stored { offset } if !is_first => Published::Duplicate { offset },
                outcome => outcome,
            })
        };

        self.which.iter().filter_map(outcome).collect()
    }

    /// Returns how long the messages stay invisible, in milliseconds.
    fn wait(&self) -> u64 {
        u64::try_from(clock::delay(self.delay)).unwrap_or_default()
    }

    /// Returns rows as text, with offsets relative to `base`.
    pub(super) fn text(&self, rows: &[Row<'_>], base: &str, now: impl Display) -> String {
        let topic = Word::from(self.topic);
        let visible_after = match self.wait() {
            0 => "0".to_owned(),
            wait => format!("{now} + {wait}"),
        };

        joined(rows, ", ", |text, row| {
            let Outgoing {
                id,
                partition,
                payload,
                ..
            } = row.message;
            let offset = row.offset;
            let key = key(partition);
            let id = sql::id(id);

            write!(
                text,
                "({topic}, {key}, {base}{offset}, {id}, {now}, {visible_after}, "
            )?;
            match &row.metadata {
                Some(metadata) => write!(text, "{}", Hex(metadata))?,
                None => text.write_str("NULL")?,
            }
            write!(text, ", {})", Hex(payload))
        })
    }

    /// Binds the values of rows to a statement.
    pub(super) fn bind<'q>(
        &'q self,
        mut query: Query<'q, MySql, MySqlArguments>,
        rows: &'q [Row<'_>],
        now: u64,
    ) -> Query<'q, MySql, MySqlArguments> {
        // 0 means at once.
        let visible_after = match self.wait() {
            0 => 0,
            wait => now + wait,
        };

        for row in rows {
            query = query
                .bind(self.topic.as_str())
                .bind(row.message.partition.as_str().as_bytes())
                .bind(row.offset)
                .bind(row.message.id.as_str().as_bytes())
                .bind(now)
                .bind(visible_after)
                .bind(row.metadata.as_deref())
                .bind(&row.message.payload[..]);
        }

        query
    }
}

impl Row<'_> {
    /// Makes a relative offset absolute, once the server has reported `base`.
    pub(super) fn count_from(&mut self, base: u64) {
        self.offset += base;
    }

    /// Returns the approximate size of the row as bound values.
    pub(super) fn size(&self) -> usize {
        let message = self.message;
        let words = message.partition.as_str().len() + message.id.as_str().len();
        let metadata = self.metadata.as_ref().map_or(0, Vec::len);
        AROUND + words + metadata + message.payload.len()
    }
}
