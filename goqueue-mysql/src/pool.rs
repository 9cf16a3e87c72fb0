//! The driver's connections.

use std::time::Duration;

use goqueue_core::{Error, retry::TransientBackoff};
use goqueue_sql::Connector;
use sqlx::{Connection, MySqlConnection};
use tokio::time::{Instant, sleep};

use crate::{config::MysqlConfig, dial::Target, driver::NAME, error::Fault, session::Session};

pub(crate) struct Dialer {
    target: Target,
    limit: Duration,
    /// Statements that set the timeouts of a session.
    timeouts: String,
}

impl Connector for Dialer {
    type Connection = MySqlConnection;
    type Error = Fault;

    async fn connect(&self) -> Result<MySqlConnection, Fault> {
        self.target.dial_with(self.limit, &self.timeouts).await
    }

    fn is_full(fault: &Fault) -> bool {
        fault.is_full()
    }

    async fn ping(connection: &mut MySqlConnection) -> bool {
        connection.ping().await.is_ok()
    }

    async fn close(connection: MySqlConnection) {
        let _ = connection.close().await;
    }
}

#[derive(Debug)]
pub(crate) struct Pool {
    pub(crate) connections: goqueue_sql::Pool<Dialer>,
    login_may_change: bool,
    max: u32,
    acquire_timeout: Duration,
}

impl Pool {
    pub(crate) fn new(target: Target, settings: &MysqlConfig) -> Self {
        // With its default `wait_timeout`, the server would keep the locks of a frozen or
        // unreachable process for eight hours.
        let silence = settings
            .idle_timeout
            .saturating_add(settings.answer_timeout);
        let silence = silence.as_secs().min(24 * 3_600) + 10;

        let dialer = Dialer {
            target,
            limit: settings.acquire_timeout,
            timeouts: format!("{SHORT_WAITS}, wait_timeout = {silence}"),
        };
        Self {
            login_may_change: dialer.target.login_may_change(),
            connections: goqueue_sql::Pool::new(dialer, settings.pool_limits()),
            max: settings.max_connections,
            acquire_timeout: settings.acquire_timeout,
        }
    }

    /// Acquires a connection for exclusive use.
    pub(crate) async fn session(&self) -> Result<Session<'_>, Fault> {
        match self.connections.acquire(self.acquire_timeout).await? {
            Some(connection) => Ok(Session::new(connection, self)),
            None if self.connections.is_closed() => Err(Error::Closed { driver: NAME }.into()),
            None => Err(Fault::PoolExhausted {
                max: self.max,
                waited: self.acquire_timeout,
            }),
        }
    }

    /// Acquires a connection. Retries for `patience` while the server is unreachable.
    pub(crate) async fn patient_session(&self, patience: Duration) -> Result<Session<'_>, Fault> {
        let give_up = Instant::now() + patience;
        let mut backoff = TransientBackoff::new();

        loop {
            match self.session().await {
                Err(fault) if fault.is_unconnected() => {
                    let pause = backoff.next_pause();
                    if Instant::now() + pause >= give_up {
                        return Err(fault);
                    }
                    sleep(pause).await;
                }
                connected => return connected,
            }
        }
    }

    /// Acquires a connection if one is available without waiting.
    pub(crate) async fn spare_session(&self) -> Option<Session<'_>> {
        let connection = self.connections.acquire(Duration::ZERO).await.ok()??;
        Some(Session::new(connection, self))
    }

    /// Returns whether `fault` is a denial that a new connection may avoid, because the credentials
    /// can change.
    pub(crate) fn needs_new_login(&self, fault: &Fault) -> bool {
        self.login_may_change && fault.is_denial()
    }

    /// Makes the next calls connect again.
    pub(crate) fn discard_all(&self) {
        self.connections.discard_all();
    }

    /// Closes the idle connections, once none is in use.
    pub(crate) async fn close(&self) {
        self.connections.close().await;
    }
}

/// How long a statement waits for locks. A call that times out is retried while its caller waits;
/// after the caller has given up, it occupies the server no longer than this.
const SHORT_WAITS: &str = "; SET SESSION innodb_lock_wait_timeout = 2, lock_wait_timeout = 5";
