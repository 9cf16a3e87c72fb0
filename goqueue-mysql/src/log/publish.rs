//! Appends messages.
//!
//! A partition's row is locked from assigning offsets until the commit. So offsets are committed in
//! order, and a reader never encounters a new message below one it has seen.
//!
//! Long batches are stored in chunks, with prepared statements of a few fixed sizes. If a later
//! chunk has an id that exists already, the call starts over, or returns to a savepoint if it is in
//! the program's transaction. Otherwise its own earlier chunks would count as duplicates.

use std::{
    collections::{BTreeMap, HashMap},
    fmt::Write,
    time::Duration,
};

use goqueue_log::{Outgoing, PartitionKey, Published, store::PublishRequest};
use sqlx::{AssertSqlSafe, MySqlConnection};

use super::{
    Inner,
    batch::{BOUND, Batch, Heads, Known, Row},
    portions::portion,
    sql::{self, Word, key, keys},
};
use crate::{
    clock,
    error::Fault,
    row,
    session::{Answer, send},
    sql::{BEGIN, COMMIT, Message as Text, joined, sql},
};

/// How long a publish retries connecting. Nothing has been sent yet.
const PATIENCE: Duration = Duration::from_secs(5);
/// The most messages per prepared statement.
const MOST_ROWS: usize = 128;

/// Rows up to this size are sent as text together with the commit: parsing them takes the server
/// less time than another round trip.
const SHORT: usize = 2 * 1024;

/// The transaction in which messages are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Transaction {
    /// The call's own, which ends with the call.
    Own,
    /// One that is already open and stays open.
    Open,
    /// The program's own: the program may cancel the call and continue.
    Given,
}

impl Inner {
    async fn send_as(
        &self,
        transaction: Transaction,
        connection: &mut MySqlConnection,
        text: Text,
    ) -> Result<Vec<Answer>, sqlx::Error> {
        match transaction {
            Transaction::Own | Transaction::Open => send(connection, text).await,
            Transaction::Given => self.shared.send_in(connection, text).await,
        }
    }

    pub(super) async fn publish(&self, request: &PublishRequest) -> Result<Vec<Published>, Fault> {
        let partition = |message: &Outgoing| {
            let key = message.partition.as_str().as_bytes().to_vec();
            ("queue_offsets", request.topic.as_str().to_owned(), key)
        };
        let partitions = request.messages.iter().map(partition).collect();
        let held = self.shared.acquire_keys(partitions).await?;

        let try_lock = || {
            sql!(
                "log/across/try_heads",
                self.prefix(),
                topic = Word::from(&request.topic),
                partitions = keys(request.messages.iter().map(|message| &message.partition))
            )
        };

        self.shared
            .transact(|| async {
                let mut session = self.shared.pool.patient_session(PATIENCE).await?;
                session.keep_keys(&held, try_lock).await?;
                let connection = session.connection()?;
                let published = self.append(connection, request, Transaction::Own).await;
                session.end(published).await
            })
            .await
    }

    /// Stores messages. After an error, the transaction must be rolled back.
    pub(super) async fn append(
        &self,
        connection: &mut MySqlConnection,
        request: &PublishRequest,
        transaction: Transaction,
    ) -> Result<Vec<Published>, Fault> {
        self.append_except(connection, request, &Answer::default(), transaction)
            .await
    }

    /// Like `append`, for a call in which [`find_ids`](Self::find_ids) has already `found` some
    /// duplicates.
    pub(super) async fn append_except(
        &self,
        connection: &mut MySqlConnection,
        request: &PublishRequest,
        found: &Answer,
        transaction: Transaction,
    ) -> Result<Vec<Published>, Fault> {
        if request.messages.is_empty() {
            return Ok(Vec::new());
        }

        let batch = Batch::new(request);
        if let [(partition, count)] = batch.partitions[..]
            && transaction == Transaction::Own
            && batch.payload() <= SHORT
        {
            let mut rows = batch.rows(&Heads::first(&batch), &Known::new())?;
            if is_short(&rows) {
                let stored = self.append_at_once(connection, &batch, partition, &rows);
                return match stored.await {
                    Ok(last) => {
                        rows.iter_mut().for_each(|row| row.count_from(last - count));
                        Ok(batch.outcomes(&rows, &Known::new()))
                    }
                    Err(fault) if fault.is_duplicate() => {
                        self.append_unknown(connection, &batch, None, transaction)
                            .await
                    }
                    Err(fault) => Err(fault),
                };
            }
        }

        let mut text = Text::new();
        if transaction == Transaction::Own {
            text.add(BEGIN);
        }
        let heads = self
            .raise_heads(connection, &batch, text, transaction)
            .await?;

        let known = known(&batch, found)?;
        match self
            .store_unknown(connection, &batch, &heads, &known, transaction)
            .await
        {
            Ok(published) => Ok(published),
            Err(fault) if fault.is_duplicate() => {
                let heads = (transaction != Transaction::Own).then_some(heads);
                self.append_unknown(connection, &batch, heads, transaction)
                    .await
            }
            Err(fault) => Err(fault),
        }
    }

    /// Stores a few messages of one partition in their own transaction, with a single round trip.
    /// Returns the last offset.
    async fn append_at_once(
        &self,
        connection: &mut MySqlConnection,
        batch: &Batch<'_>,
        partition: &PartitionKey,
        rows: &[Row<'_>],
    ) -> Result<u64, Fault> {
        let base = format!("LAST_INSERT_ID() - {} + ", rows.len());
        let mut text = Text::new();
        text.add(BEGIN);
        let raised = text.add(sql!(
            "log/across/raise_head",
            self.prefix(),
            topic = Word::from(batch.topic),
            partition = key(partition),
            count = rows.len()
        ));
        text.add(sql!(
            "log/across/append",
            self.prefix(),
            rows = batch.text(rows, &base, clock::NOW)
        ));
        text.add(COMMIT);

        Ok(send(connection, text).await?[raised].last_id)
    }

    /// Stores the new messages after an insert has met a duplicate. A transaction that stays open
    /// passes its `heads`, and returns to its savepoint. The call's own transaction starts over.
    async fn append_unknown(
        &self,
        connection: &mut MySqlConnection,
        batch: &Batch<'_>,
        heads: Option<Heads>,
        transaction: Transaction,
    ) -> Result<Vec<Published>, Fault> {
        // Undo the earlier inserts of this call, so that their rows do not count as duplicates.
        let mut text = Text::new();
        let heads = match heads {
            Some(heads) => {
                text.add(sql!("log/across/back_to_mark", self.prefix()));
                heads
            }
            None => {
                let mut again = Text::of("ROLLBACK;\n");
                again.add(BEGIN);
                self.raise_heads(connection, batch, again, transaction)
                    .await?
            }
        };

        let found = text.add(self.find_ids(batch, "LOCK IN SHARE MODE"));
        let known = known(
            batch,
            &self.send_as(transaction, connection, text).await?[found],
        )?;

        self.store_unknown(connection, batch, &heads, &known, transaction)
            .await
    }

    /// Stores the messages that are not `known`, and releases the offsets of the others.
    async fn store_unknown(
        &self,
        connection: &mut MySqlConnection,
        batch: &Batch<'_>,
        heads: &Heads,
        known: &Known<'_>,
        transaction: Transaction,
    ) -> Result<Vec<Published>, Fault> {
        let rows = batch.rows(heads, known)?;
        let mut first = Text::new();
        if !known.is_empty() {
            first.add(sql!(
                "log/across/set_heads",
                self.prefix(),
                rows = batch.heads_without(heads, known)
            ));
        }

        self.store(connection, batch, &rows, heads.now, first, transaction)
            .await?;
        Ok(batch.outcomes(&rows, known))
    }

    /// Sends `first`, stores rows, and ends the transaction if it is the call's own. Parsing a long
    /// text takes the server longer than storing its rows, so long batches use prepared statements;
    /// the rest is sent with the commit.
    async fn store(
        &self,
        connection: &mut MySqlConnection,
        batch: &Batch<'_>,
        rows: &[Row<'_>],
        now: u64,
        first: Text,
        transaction: Transaction,
    ) -> Result<(), Fault> {
        let is_usual = self.usual.is(rows.len());
        let mut text = first;
        let mut left = rows;

        while !is_short(left) {
            if transaction == Transaction::Given {
                // Prepared statements cannot be cancelled safely.
                let (some, rest) =
                    left.split_at(portion(left.iter().map(Row::size), MOST_ROWS, true));
                text.add(sql!(
                    "log/across/append",
                    self.prefix(),
                    rows = batch.text(some, "", now)
                ));
                left = rest;
                continue;
            }

            if !text.is_empty() {
                send(connection, std::mem::take(&mut text)).await?;
            }

            let (some, rest) =
                left.split_at(portion(left.iter().map(Row::size), MOST_ROWS, is_usual));
            let values = joined(some, ", ", |text, _| text.write_str(BOUND));
            let insert = sql!("log/across/append", self.prefix(), rows = values);
            let query = batch.bind(sqlx::query(AssertSqlSafe(insert)), some, now);
            query.execute(&mut *connection).await?;
            left = rest;
        }

        if !left.is_empty() {
            text.add(sql!(
                "log/across/append",
                self.prefix(),
                rows = batch.text(left, "", now)
            ));
        }
        if transaction == Transaction::Own {
            text.add(COMMIT);
        }

        if !text.is_empty() {
            self.send_as(transaction, connection, text).await?;
        }
        Ok(())
    }

    /// Sends `text` and assigns offsets in each partition for the most messages it may get.
    async fn raise_heads(
        &self,
        connection: &mut MySqlConnection,
        batch: &Batch<'_>,
        mut text: Text,
        transaction: Transaction,
    ) -> Result<Heads, Fault> {
        let topic = Word::from(batch.topic);
        let rows = joined(&batch.partitions, ", ", |text, (partition, count)| {
            write!(text, "({topic}, '', {}, {count}, 0)", key(partition))
        });
        let partitions = keys(batch.partitions.iter().map(|(partition, _)| *partition));

        text.add(sql!("log/across/raise_heads", self.prefix(), rows = rows));
        // A statement of its own reads the time after the wait for the locks, so that times rise
        // with the offsets.
        let found = text.add(sql!(
            "log/across/heads",
            self.prefix(),
            topic = topic,
            partitions = partitions
        ));
        if transaction != Transaction::Own {
            text.add(sql!("log/across/mark", self.prefix()));
        }

        let answers = self.send_as(transaction, connection, text).await?;
        batch.heads(&answers[found])
    }

    /// Returns the query for messages whose ids already exist. None are added in the meantime,
    /// because the partitions are locked.
    pub(super) fn find_ids(&self, batch: &Batch<'_>, lock: &str) -> String {
        // One list per partition: the server takes quadratic time for pairs joined by OR.
        let mut partitions: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for message in batch.unique() {
            let ids = partitions.entry(&message.partition).or_default();
            ids.push(sql::id(&message.id));
        }

        let ids = joined(partitions, " OR ", |text, (partition, ids)| {
            let ids = joined(ids, ",", |text, id| write!(text, "{id}"));
            write!(
                text,
                "(partition_key = {} AND id IN ({ids}))",
                key(partition)
            )
        });

        sql!(
            "log/across/offsets_of_ids",
            self.prefix(),
            topic = Word::from(batch.topic),
            ids = ids,
            lock = lock
        )
    }
}

/// Reads the offsets of the messages that exist.
fn known<'a>(batch: &Batch<'a>, answer: &Answer) -> Result<Known<'a>, Fault> {
    let mut found = HashMap::new();
    for row in &answer.rows {
        let identity: (&[u8], &[u8]) = (row::get(row, "partition_key")?, row::get(row, "id")?);
        found.insert(identity, row::get::<u64>(row, "offset")?);
    }

    let place = |message: &'a Outgoing| {
        let partition = &message.partition;
        let id = &message.id;
        let offset = found.get(&(partition.as_str().as_bytes(), id.as_str().as_bytes()))?;
        Some(((partition, id), *offset))
    };
    Ok(batch.unique().filter_map(place).collect())
}

/// Returns whether the rows are small enough to be sent as text.
fn is_short(rows: &[Row<'_>]) -> bool {
    rows.iter().map(Row::size).sum::<usize>() <= SHORT
}
