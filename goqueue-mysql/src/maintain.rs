//! Maintenance: retention. Expired leases and due jobs need none, because they become visible by
//! themselves.

use std::{fmt::Write, time::Duration};

use goqueue_core::{QueueName, driver::Maintenance};
use sqlx::mysql::MySqlRow;

use crate::{
    clock,
    driver::Shared,
    error::Fault,
    row,
    session::Session,
    sql::{BEGIN, COMMIT, Hex, Message, Name, joined, sql},
};

/// The most rows of each table that one pass removes, per queue where the table has queues.
const MOST: u64 = 500;
/// The interval of maintenance.
const INTERVAL: Duration = Duration::from_secs(30);

/// A table, the two columns of its primary key, and the column with the time at which a row
/// expires.
type Expiring = [&'static str; 4];
const RECORDS: Expiring = ["records", "kind", "id", "expires_at"];
const KEYS: Expiring = ["unique_keys", "queue", "unique_key", "taken_until"];

impl Shared {
    pub(crate) async fn maintain(&self, queues: &[QueueName]) -> Result<Maintenance, Fault> {
        let prefix = &self.settings.prefix;
        let retention = clock::millis(self.retention);
        let query = |queue: &QueueName| {
            sql!(
                "needs_pass",
                prefix,
                queue = Name(queue),
                retention = retention
            )
        };

        let each = queues.iter().zip(self.ask_each(queues, query).await?);
        let needed = each.filter_map(|(queue, needs)| (needs == Some(1)).then_some(queue));
        let queues: Vec<QueueName> = needed.cloned().collect();

        self.transact(|| self.maintain_once(&queues)).await
    }

    async fn maintain_once(&self, queues: &[QueueName]) -> Result<Maintenance, Fault> {
        let mut done = Maintenance {
            next: INTERVAL,
            ..Maintenance::default()
        };
        let retention = clock::millis(self.retention);
        let mut session = self.pool.session().await?;

        let mut message = Message::new();
        message.add(sql!("expired_records", self.settings.prefix, limit = MOST));
        let records = &session.finish(message).await?[0].rows;
        if self.drop_expired(&mut session, RECORDS, records).await? == MOST {
            done.next = Duration::ZERO;
        }

        for queue in queues {
            if self.free_lost_places(&mut session, queue).await? {
                done.promoted += 1;
                done.next = Duration::ZERO;
            }

            let queue = Name(queue);
            let mut message = Message::new();
            let letters = message.add(sql!(
                "drop_letters",
                self.settings.prefix,
                queue = queue,
                retention = retention,
                limit = MOST
            ));
            let keys = message.add(sql!(
                "expired_keys",
                self.settings.prefix,
                queue = queue,
                limit = MOST
            ));
            let answers = session.finish(message).await?;

            done.purged += answers[letters].matched;
            let freed = self
                .drop_expired(&mut session, KEYS, &answers[keys].rows)
                .await?;
            if answers[letters].matched == MOST || freed == MOST {
                done.next = Duration::ZERO;
            }
        }

        Ok(done)
    }

    /// Deletes expired rows, and returns how many. It skips those that an open transaction uses
    /// again: a `DELETE` would wait for that transaction, and keep the other keys locked meanwhile.
    async fn drop_expired(
        &self,
        session: &mut Session<'_>,
        [table, scope, name, time]: Expiring,
        found: &[MySqlRow],
    ) -> Result<u64, Fault> {
        if found.is_empty() {
            return Ok(0);
        }

        let prefix = &self.settings.prefix;
        let mut message = Message::of(BEGIN);
        let locked = message.add(sql!(
            "lock_expired",
            prefix,
            rows = listed(found)?,
            table = table,
            scope = scope,
            name = name,
            time = time
        ));
        let locked = &session.open(message).await?[locked].rows;

        let mut message = Message::new();
        if !locked.is_empty() {
            message.add(sql!(
                "drop_expired",
                prefix,
                rows = listed(locked)?,
                table = table,
                scope = scope,
                name = name
            ));
        }
        message.add(COMMIT);
        session.finish(message).await?;

        Ok(locked.len() as u64)
    }
}

fn listed(rows: &[MySqlRow]) -> Result<String, Fault> {
    let key = |row| Ok((Hex(row::get(row, "scope")?), Hex(row::get(row, "name")?)));
    let keys = rows.iter().map(key).collect::<Result<Vec<_>, Fault>>()?;
    Ok(joined(keys, " UNION ALL ", |text, (scope, name)| {
        write!(text, "SELECT {scope} AS scope, {name} AS name")
    }))
}
