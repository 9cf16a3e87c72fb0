//! Runs statements in the caller's transaction, whose isolation level the driver does not know.
//! Names in this crate call it the *given* transaction.

use std::{collections::BTreeSet, fmt::Write, sync::Arc, time::Duration};

use goqueue_core::{
    driver::NewJob,
    transaction::{Connection, Statement},
};
use sqlx::MySqlConnection;
use tokio::time::{Instant, timeout};

use crate::{
    client::{fixed, with_placeholders},
    driver::{NAME, Shared},
    error::Fault,
    session::{Answer, send, send_in_given},
    sql::{BEGIN, COMMIT, Message, joined, sql},
    transaction::{Key, parse, values},
};

/// The settings of MariaDB for the driver's statements. The caller's own statements keep theirs.
const SETTINGS: [(&str, &str); 3] = [
    // With snapshot isolation, the server rolls a transaction back if it locks a row that has
    // changed since its first read. Workers change keys and partitions all the time, and the driver
    // wants their latest state.
    ("innodb_snapshot_isolation", "OFF"),
    // As in `session.sql`, these keep a long list of keys from becoming a scan. That would lock
    // other keys and the gaps between them.
    ("in_predicate_conversion_threshold", "0"),
    ("optimizer_scan_setup_cost", "100000000"),
];
/// How long the caller's transaction waits for a statement on a connection of the driver.
const PATIENCE: Duration = Duration::from_secs(5);
/// Replaces `PATIENCE` once that has run out, for `STARVED_FOR` or until the next answer. A pooler
/// whose connections are all in open transactions would otherwise stall each of their calls.
const PATIENCE_IF_STARVED: Duration = Duration::from_millis(200);
const STARVED_FOR: Duration = Duration::from_secs(30);

/// Creates the rows that [`Shared::busy_keys`] locks, and returns the start of a statement with
/// those [`SETTINGS`] that the server has.
pub(crate) async fn prepare(
    connection: &mut MySqlConnection,
    prefix: &str,
) -> Result<String, Fault> {
    let mut show = Message::new();
    for (name, _) in SETTINGS {
        show.add(format!("SHOW VARIABLES LIKE '{name}';\n"));
    }

    let mut settings = Vec::new();
    for (answer, (name, value)) in send(connection, show).await?.iter().zip(SETTINGS) {
        if !answer.rows.is_empty() {
            settings.push(format!("{name} = {value}"));
        }
    }

    match make_key_locks(connection, prefix).await {
        // A replica, or a user that may only read.
        Err(error) if error.is_answer() => {
            tracing::debug!(%error, "failed to create the locks of unique keys");
        }
        made => made?,
    }

    if settings.is_empty() {
        return Ok(String::new());
    }
    Ok(format!("SET STATEMENT {} FOR ", settings.join(", ")))
}

async fn make_key_locks(connection: &mut MySqlConnection, prefix: &str) -> Result<(), Fault> {
    if send(connection, Message::of(&sql!("last_key_lock", prefix))).await?[0]
        .rows
        .is_empty()
    {
        let rows = joined(0..=u8::MAX, ",", |text, bucket| {
            write!(text, "('*', {bucket})")
        });
        send(
            connection,
            Message::of(&sql!("lock_groups", prefix, rows = rows)),
        )
        .await?;
    }

    Ok(())
}

/// Returns the number of the lock row for a job with `unique_until_started`. All releases have to
/// choose the same row.
///
/// The last row is never chosen. Skipping a locked row locks the gap after it, and the locks of
/// groups go into the gap after the last row.
fn lock_of(job: &NewJob) -> Option<u8> {
    let key = &job
        .unique
        .as_ref()
        .filter(|_| job.is_unique_until_started())?
        .key;

    let bytes = job.queue.as_str().bytes().chain(key.bytes());
    let hash = bytes.fold(0, |hash: u8, byte| hash.wrapping_mul(37).wrapping_add(byte));
    Some(hash % u8::MAX)
}

/// Returns a message with queries that also see the uncommitted rows of the caller's transaction.
/// The answers to the queries begin at index 2.
pub(crate) fn uncommitted(queries: &[String]) -> Message {
    let mut message = Message::of("SET TRANSACTION ISOLATION LEVEL READ UNCOMMITTED;\n");
    message.add(BEGIN);
    for query in queries {
        message.add(query);
    }
    message.add(COMMIT);
    message
}

impl Shared {
    /// Returns for each job whether it has `unique_until_started`, and taking its key might wait
    /// for another transaction.
    ///
    /// No statement can skip an uncommitted key without locking the gap around it. So a transaction
    /// announces its key by locking one of 255 rows that exist beforehand. If the table was
    /// emptied, no key is busy until the driver has created those rows again.
    pub(crate) async fn busy_keys(
        self: &Arc<Self>,
        connection: &mut Connection<'_>,
        jobs: &[NewJob],
    ) -> Result<Vec<bool>, Fault> {
        let locks = Vec::from_iter(jobs.iter().map(lock_of));
        let buckets = BTreeSet::from_iter(locks.iter().flatten().copied());
        if buckets.is_empty() {
            return Ok(vec![false; jobs.len()]);
        }

        let prefix = &self.settings.prefix;
        // Check the last row first, so that a row that is still being created does not count as
        // locked by another transaction.
        let mut message = Message::of(&sql!("share_last_key_lock", prefix));
        for bucket in buckets {
            message.add(sql!("try_key_lock", prefix, bucket = bucket));
        }

        let taken = match self.run_in(connection, message).await {
            // The caller's user may lack access to this table. Each key then counts as busy. A
            // `SqlClient` reports no error codes.
            Err(error) if error.is_denial() || error.to_string().contains("command denied") => {
                tracing::debug!(%error, "failed to take the locks of unique keys");
                Vec::new()
            }
            Ok(rows) if !rows.contains(&u8::MAX.to_string()) && self.restore_key_locks() => {
                return Ok(vec![false; jobs.len()]);
            }
            taken => taken?,
        };

        let is_busy =
            |lock: Option<u8>| lock.is_some_and(|lock| !taken.contains(&lock.to_string()));
        Ok(locks.into_iter().map(is_busy).collect())
    }

    /// Creates the missing rows of the locks in a task, since the caller's transaction may have
    /// locked the gap in which they belong. Returns false if the driver's user may not create them.
    fn restore_key_locks(self: &Arc<Self>) -> bool {
        if let Ok(permit) = Arc::clone(&self.key_lock_repair).try_acquire_owned() {
            let shared = Arc::clone(self);
            tokio::spawn(async move {
                let _permit = permit;
                if let Err(error) = shared.with_timeout(shared.make_key_locks()).await {
                    tracing::debug!(%error, "failed to create the locks of unique keys");
                    if error.is_denial() {
                        shared.key_lock_repair.close();
                    }
                }
            });
        }

        !self.key_lock_repair.is_closed()
    }

    async fn make_key_locks(&self) -> Result<(), Fault> {
        let mut session = self.pool.session().await?;
        let made = make_key_locks(session.connection()?, &self.settings.prefix).await;
        session.end(made).await
    }

    /// Runs statements with any client, and returns the column `value` of all rows.
    pub(crate) async fn run_in(
        &self,
        connection: &mut Connection<'_>,
        message: Message,
    ) -> Result<Vec<String>, Fault> {
        if message.is_empty() {
            return Ok(Vec::new());
        }

        let Connection::Client(client) = connection else {
            return values(&self.send_in(connection.native(NAME)?, message).await?);
        };

        let mut values = Vec::new();
        for packet in message.into_packets() {
            for text in packet.split_terminator(";\n") {
                let mut statement = with_placeholders(text);
                statement.sql.insert_str(0, self.before(text));
                values.extend(statement.run(*client, NAME).await?);
            }
        }

        Ok(values)
    }

    /// Runs statements on a connection of sqlx.
    pub(crate) async fn send_in(
        &self,
        connection: &mut MySqlConnection,
        mut message: Message,
    ) -> Result<Vec<Answer>, sqlx::Error> {
        if !self.set_statement.is_empty() {
            for packet in std::mem::take(&mut message).into_packets() {
                for text in packet.split_inclusive(";\n") {
                    message.add([self.before(text), text].concat());
                }
            }
        }

        send_in_given(connection, message).await
    }

    fn before(&self, statement: &str) -> &str {
        let locks = ["DELETE", "INSERT", "SELECT", "UPDATE"]
            .iter()
            .any(|verb| statement.starts_with(verb));
        if locks { &self.set_statement } else { "" }
    }

    /// Runs statements on a connection of the driver if one is free, and never fails the caller.
    ///
    /// Above READ COMMITTED, a transaction can only read the latest state of a row by locking it,
    /// or the gap in which it would be. A read on another connection saves such locks. Each caller
    /// also has to work without its result.
    pub(crate) async fn beside(&self, message: Message) -> Option<Vec<Answer>> {
        let run = async {
            let answers = self.pool.spare_session().await?.finish(message).await;
            answers.inspect_err(|error| tracing::debug!(%error, "failed to run a statement beside a transaction")).ok()
        };
        self.within_patience(run).await.ok()?
    }

    /// Awaits a call on a connection of the driver, without which `cancel_in` cannot go on.
    pub(crate) async fn needed_beside<T>(
        &self,
        call: impl Future<Output = Result<T, Fault>>,
    ) -> Result<T, Fault> {
        match self.within_patience(call).await {
            Ok(Err(fault)) if fault.is_unconnected() => {
                Err(Fault::NoSecondConnection(fault.to_string()))
            }
            Ok(answer) => answer,
            Err(waited) => Err(Fault::NoSecondConnection(format!(
                "no answer in {waited:?}"
            ))),
        }
    }

    /// Returns the time that it has waited as the error.
    async fn within_patience<T>(&self, call: impl Future<Output = T>) -> Result<T, Duration> {
        let is_starved = self
            .starved_at
            .lock()
            .is_some_and(|at| at.elapsed() < STARVED_FOR);
        let patience = if is_starved {
            PATIENCE_IF_STARVED
        } else {
            PATIENCE
        };

        let answer = timeout(patience, call).await;
        // A short wait in vain proves nothing, since a distant server takes longer than that.
        if answer.is_ok() || !is_starved {
            *self.starved_at.lock() = answer.is_err().then(Instant::now);
        }
        answer.map_err(|_| patience)
    }

    /// Returns whether each of these unique keys is taken. The snapshot of the caller's transaction
    /// may be old, so it is only asked if the driver has no connection.
    pub(crate) async fn keys_taken_in(
        &self,
        connection: &mut Connection<'_>,
        keys: &[Key],
    ) -> Result<Vec<bool>, Fault> {
        let sorted = Vec::from_iter(BTreeSet::from_iter(keys));
        let is_prepared = !matches!(connection, Connection::Native(_));
        let mut read = Message::new();
        for of_queue in sorted.chunk_by(|a, b| a.0 == b.0) {
            for some in fixed(of_queue, is_prepared) {
                read.add(self.known_keys(some, ""));
            }
        }

        let rows = match self.beside(read.clone()).await {
            Some(answers) => values(&answers)?,
            None => self.with_timeout(self.run_in(connection, read)).await?,
        };
        let holders =
            parse(&rows).ok_or_else(|| Statement::unexpected(NAME, "unique keys", &rows))?;
        let is_taken = |key| holders.get(key).is_some_and(Option::is_some);
        Ok(keys.iter().map(is_taken).collect())
    }
}
