//! The connection of a call, and the messages sent on it.
//!
//! A call in the program's transaction may be dropped halfway. Nothing can be sent while a future
//! is dropped, and sqlx can only commit the whole transaction. So [`send_in_given`] makes the next
//! statement fail in that case.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU16, Ordering},
    },
    time::Duration,
};

use futures_util::TryStreamExt;
use goqueue_core::Error;
use goqueue_sql::{KeysHeld, Pooled};
use sqlx::{AssertSqlSafe, Either, MySqlConnection, mysql::MySqlRow};
use tokio::{runtime::Handle, sync::SemaphorePermit};

use crate::{
    driver::NAME,
    error::{Fault, number_of},
    pool::{Dialer, Pool},
    sql::Message,
};

/// How long to wait for an abandoned statement to finish. Statements mostly wait for locks, and the
/// driver's own sessions have a shorter timeout for those.
const GIVEN_UP: Duration = Duration::from_secs(10);

/// The result of one statement.
#[derive(Debug, Default)]
pub(crate) struct Answer {
    pub(crate) rows: Vec<MySqlRow>,
    /// Matched rows, changed or not.
    pub(crate) matched: u64,
    /// The value of `LAST_INSERT_ID`, if the statement has set it.
    pub(crate) last_id: u64,
}

/// Sends statements and returns their results, one per statement.
pub(crate) async fn send(
    connection: &mut MySqlConnection,
    message: Message,
) -> Result<Vec<Answer>, sqlx::Error> {
    let mut answers = Vec::new();
    for packet in message.into_packets() {
        collect(connection, packet, &mut answers).await?;
    }
    Ok(answers)
}

/// Like `send`, but in the program's own transaction, which may continue after a call is cancelled
/// halfway.
///
/// Every message ends with an error that is read and ignored here. If the call was cancelled,
/// nothing reads it, and the next statement in the transaction fails with it, even a commit. Each
/// message uses another error number, so that the error of an earlier call is not mistaken for its
/// own. Only text may be sent: sqlx loses track of the results if a prepared statement is
/// cancelled.
pub(crate) async fn send_in_given(
    connection: &mut MySqlConnection,
    message: Message,
) -> Result<Vec<Answer>, sqlx::Error> {
    let mut answers = Vec::new();
    for mut packet in message.into_packets() {
        let end = CANCELLED + ENDS.fetch_add(1, Ordering::Relaxed) % 10_000;
        packet.push_str(&format!(
            "SIGNAL SQLSTATE '45000' SET MYSQL_ERRNO = {end}, MESSAGE_TEXT = '{MESSAGE}'"
        ));

        match collect(connection, packet, &mut answers).await {
            Err(sqlx::Error::Database(error)) if number_of(&*error) == Some(end) => {}
            answer => answer?,
        }
    }

    Ok(answers)
}

/// The transaction's error after a call in it was cancelled.
const MESSAGE: &str = "a goqueue call in this transaction was cancelled: roll back";
/// The first of 10,000 error numbers that neither MySQL nor MariaDB uses.
const CANCELLED: u16 = 50_000;
static ENDS: AtomicU16 = AtomicU16::new(0);

async fn collect(
    connection: &mut MySqlConnection,
    packet: String,
    answers: &mut Vec<Answer>,
) -> Result<(), sqlx::Error> {
    let mut answer = Answer::default();
    let mut stream = sqlx::raw_sql(AssertSqlSafe(packet)).fetch_many(connection);

    while let Some(item) = stream.try_next().await? {
        match item {
            Either::Right(row) => answer.rows.push(row),
            Either::Left(done) => {
                answer.matched = done.rows_affected();
                answer.last_id = done.last_insert_id();
                answers.push(std::mem::take(&mut answer));
            }
        }
    }

    Ok(())
}

/// A connection for one call. It is reused only if its last transaction ended cleanly.
pub(crate) struct Session<'a> {
    /// `None` only while it is dropped.
    connection: Option<Pooled<Dialer>>,
    pool: &'a Pool,
    is_clean: bool,
    /// The keys that the call works on, held until the server has finished.
    keys: Option<Arc<KeysHeld>>,
    permit_to_wait: Option<SemaphorePermit<'a>>,
}

impl<'a> Session<'a> {
    pub(crate) fn new(connection: Pooled<Dialer>, pool: &'a Pool) -> Self {
        Self {
            connection: Some(connection),
            pool,
            is_clean: true,
            keys: None,
            permit_to_wait: None,
        }
    }

    /// Returns whether this session may wait for rows that the program's own transactions have
    /// locked.
    pub(crate) fn may_wait(&mut self) -> bool {
        self.permit_to_wait = self.pool.connections.permit_to_wait();
        self.permit_to_wait.is_some()
    }

    /// Holds keys until the server has finished the statements of this session. If it may not wait
    /// for their rows, runs `try_lock`, which fails at once if one of them is locked.
    pub(crate) async fn keep_keys(
        &mut self,
        keys: &Arc<KeysHeld>,
        try_lock: impl FnOnce() -> String,
    ) -> Result<(), Fault> {
        self.keys = Some(Arc::clone(keys));
        if !keys.is_empty() && !self.may_wait() {
            self.finish(Message::of(&try_lock())).await?;
        }
        Ok(())
    }

    /// Sends statements that leave a transaction open.
    pub(crate) async fn open(&mut self, message: Message) -> Result<Vec<Answer>, Fault> {
        self.is_clean = false;
        match send(self.connection()?, message).await {
            Ok(answers) => Ok(answers),
            Err(error) => Err(self.failed(error.into()).await),
        }
    }

    /// Sends statements that leave no transaction open.
    pub(crate) async fn finish(&mut self, message: Message) -> Result<Vec<Answer>, Fault> {
        let answers = self.open(message).await?;
        self.is_clean = true;
        Ok(answers)
    }

    /// Returns the raw connection, for prepared statements. Pass the result to
    /// [`end`](Session::end) when no transaction is open any more.
    pub(crate) fn connection(&mut self) -> Result<&mut MySqlConnection, Fault> {
        self.is_clean = false;
        let closed = Error::Closed { driver: NAME };
        self.connection
            .as_mut()
            .map(Pooled::connection)
            .ok_or_else(|| closed.into())
    }

    /// Ends the use of the raw connection. Rolls back after an error.
    pub(crate) async fn end<T>(&mut self, result: Result<T, Fault>) -> Result<T, Fault> {
        match result {
            Ok(done) => {
                self.is_clean = true;
                Ok(done)
            }
            Err(fault) => Err(self.failed(fault).await),
        }
    }

    /// Rolls back if the connection can be used again.
    async fn failed(&mut self, fault: Fault) -> Fault {
        if fault.is_answer() && !fault.is_read_only() {
            self.roll_back().await;
        }

        if self.pool.needs_new_login(&fault)
            && let Some(connection) = &mut self.connection
        {
            self.pool.connections.renew(connection);
        }

        if !self.is_clean && matches!(fault, Fault::Sql(_)) {
            self.pool.discard_all();
        }
        fault
    }

    /// Rolls back.
    pub(crate) async fn roll_back(&mut self) {
        if let Some(connection) = &mut self.connection {
            let rolled_back = sqlx::raw_sql("ROLLBACK")
                .execute(connection.connection())
                .await;
            self.is_clean = rolled_back.is_ok();
        }
    }
}

impl Drop for Session<'_> {
    fn drop(&mut self) {
        let held = self.keys.take();
        let Some(connection) = self.connection.take() else {
            return;
        };

        if self.is_clean {
            self.pool.connections.release(connection);
            return;
        }

        // The call was cancelled or failed. The server first finishes its statement, and only then
        // the permits are released.
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn(async move {
                connection.abandon(GIVEN_UP).await;
                drop(held);
            });
        }
    }
}
