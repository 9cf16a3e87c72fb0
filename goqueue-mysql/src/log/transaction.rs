//! Publishes messages in the caller's own transaction.

use std::{fmt::Write, sync::Arc, time::Duration};

use async_trait::async_trait;
use goqueue_core::{Error, Result};
use goqueue_log::{Log, NewMessage, Published, store::PublishRequest};
use sqlx::{MySql, Transaction as SqlTransaction};

use super::{
    Inner, MysqlLog,
    batch::Batch,
    publish::Transaction,
    sql::{Word, key},
};
use crate::{
    error::Fault,
    given::uncommitted,
    sql::{MARK, Message as Text, joined, sql},
};

/// Publishes in the caller's own transaction, on a [`Log`] of this driver.
///
/// The messages are stored if and only if the transaction commits, and no group sees them before.
/// Until it ends, other publishers to the same partitions wait: this keeps a partition in order,
/// and keeps readers from skipping a message that is committed late. So keep such transactions
/// short, and publish at their end.
///
/// ```no_run
/// # use goqueue_log::{Log, NewMessage};
/// # use goqueue_mysql::sqlx;
/// use goqueue_mysql::log::PublishIn;
///
/// # async fn example(pool: sqlx::MySqlPool, log: Log) -> Result<(), Box<dyn std::error::Error>> {
/// let mut tx = pool.begin().await?;
/// sqlx::query("INSERT INTO orders (id) VALUES (?)").bind(7).execute(&mut *tx).await?;
/// let paid = NewMessage::new("order-7/paid", "{}", "customer-3");
/// log.publish_in(&mut tx, "orders", [paid]).await?;
/// tx.commit().await?;
/// # Ok(()) }
/// ```
#[async_trait]
pub trait PublishIn {
    /// Publishes messages in `tx`, which must use the log's database.
    ///
    /// # Errors
    /// As for [`Log::publish`], and [`Error::Unsupported`] if the log is not on MySQL. After a
    /// server error, roll the transaction back; if [`Error::is_transient`] returns true, the whole
    /// transaction may be retried. This includes deadlocks between transactions that publish to the
    /// same partitions in separate calls and different order; within one call the order is fixed.
    ///
    /// # Cancellation
    /// If the future is dropped before it completes, for example by a timeout, roll `tx` back. A
    /// part of the messages is never committed: if the server has already started, the next
    /// statement in `tx` fails, even a commit or rollback, and dropping `tx` then rolls it back.
    async fn publish_in<M>(
        &self,
        tx: &mut SqlTransaction<'_, MySql>,
        topic: &str,
        messages: M,
    ) -> Result<Vec<Published>>
    where
        M: IntoIterator<Item = NewMessage> + Send;

    /// Publishes messages that become visible after `delay`, counted from the call.
    ///
    /// # Errors
    /// As for [`publish_in`](PublishIn::publish_in).
    async fn publish_after_in<M>(
        &self,
        tx: &mut SqlTransaction<'_, MySql>,
        topic: &str,
        messages: M,
        delay: Duration,
    ) -> Result<Vec<Published>>
    where
        M: IntoIterator<Item = NewMessage> + Send;
}

#[async_trait]
impl PublishIn for Log {
    async fn publish_in<M>(
        &self,
        tx: &mut SqlTransaction<'_, MySql>,
        topic: &str,
        messages: M,
    ) -> Result<Vec<Published>>
    where
        M: IntoIterator<Item = NewMessage> + Send,
    {
        let messages: Vec<_> = messages.into_iter().collect();
        self.publish_after_in(tx, topic, messages, Duration::ZERO)
            .await
    }

    async fn publish_after_in<M>(
        &self,
        tx: &mut SqlTransaction<'_, MySql>,
        topic: &str,
        messages: M,
        delay: Duration,
    ) -> Result<Vec<Published>>
    where
        M: IntoIterator<Item = NewMessage> + Send,
    {
        let messages: Vec<_> = messages.into_iter().collect();
        let Some(MysqlLog(log)) = self.backend().downcast_ref::<MysqlLog>() else {
            return Err(Error::Unsupported {
                driver: self.capabilities().driver,
                capability: "publish_in",
            });
        };

        let request = self.publisher().prepare(topic, messages, delay)?;
        let publish = log.publish_inside(tx, request);
        log.call("publish in a transaction", publish).await
    }
}

impl Inner {
    async fn publish_inside(
        self: &Arc<Self>,
        tx: &mut SqlTransaction<'_, MySql>,
        request: PublishRequest,
    ) -> Result<Vec<Published>, Fault> {
        let mut mark = Text::new();
        mark.add(MARK);
        let most = self.capabilities.max_messages;
        let bytes = self.capabilities.max_bytes;

        // Locks all partitions in a fixed order, so that no other transaction has uncommitted
        // messages in them.
        let topic = Word::from(&request.topic);
        for partitions in Batch::new(&request).partitions.chunks(most) {
            let rows = joined(partitions, ", ", |text, (partition, _)| {
                write!(text, "({topic}, '', {}, 0, 0)", key(partition))
            });
            mark.add(sql!("log/across/raise_heads", self.prefix(), rows = rows));
        }

        let lock = async { Ok(self.shared.send_in(tx, mark).await?) };
        self.shared
            .with_timeout(lock)
            .await
            .map_err(Fault::in_given)?;

        let mut batches = Vec::new();
        let mut published = Vec::with_capacity(request.messages.len());
        let mut left = request.messages.into_iter().peekable();
        while left.peek().is_some() {
            let mut batch = Vec::new();
            let mut size = 0;
            while let Some(message) = left.peek() {
                size += message.size();
                if !batch.is_empty() && (batch.len() >= most || size > bytes) {
                    break;
                }
                batch.extend(left.next());
            }

            let batch = PublishRequest {
                topic: request.topic.clone(),
                messages: batch,
                delay: request.delay,
            };

            // Finds duplicates first, because an insert that meets one locks a gap in the index of
            // ids, which all partitions share. All reads come before the first insert. The caller
            // can still commit if the call is dropped during a read on another connection, and must
            // not commit a part of the messages.
            let find = uncommitted(&[self.find_ids(&Batch::new(&batch), "")]);
            let found = self
                .shared
                .beside(find)
                .await
                .map(|mut answers| answers.swap_remove(2));
            batches.push((batch, found.unwrap_or_default()));
        }

        for (batch, found) in &batches {
            let append = self.append_except(tx, batch, found, Transaction::Given);
            let answers = self.shared.with_timeout(append).await;
            published.extend(answers.map_err(Fault::in_given)?);
        }

        Ok(published)
    }
}
