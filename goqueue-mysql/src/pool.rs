//! The driver's connections.

use std::{io, time::Duration};

use goqueue_core::{Error, retry::TransientBackoff};
use goqueue_sql::{Connector, tls};
use sqlx::{
    ConnectOptions, Connection, MySqlConnection,
    mysql::{MySqlConnectOptions, MySqlSslMode},
};
use tokio::time::{Instant, sleep, timeout};

use crate::{config::MysqlConfig, driver::NAME, error::Fault, session::Session};

pub(crate) struct Dialer {
    options: MySqlConnectOptions,
    limit: Duration,
    /// Statements that set the timeouts of a session.
    timeouts: String,
}

impl Connector for Dialer {
    type Connection = MySqlConnection;
    type Error = Fault;

    async fn connect(&self) -> Result<MySqlConnection, Fault> {
        set_up(&self.options, self.limit, &self.timeouts).await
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
    connections: goqueue_sql::Pool<Dialer>,
    max: u32,
    acquire_timeout: Duration,
}

impl Pool {
    pub(crate) fn new(options: MySqlConnectOptions, settings: &MysqlConfig) -> Self {
        // The server would keep the locks of a frozen or unreachable process for eight hours.
        let silence = settings
            .idle_timeout
            .saturating_add(settings.answer_timeout);
        let silence = silence.as_secs().min(24 * 3_600) + 10;
        let dialer = Dialer {
            options,
            limit: settings.acquire_timeout,
            timeouts: format!("{SHORT_WAITS}, wait_timeout = {silence}"),
        };
        Self {
            connections: goqueue_sql::Pool::new(dialer, settings.pool_limits()),
            max: settings.max_connections,
            acquire_timeout: settings.acquire_timeout,
        }
    }

    /// Acquires a connection for exclusive use.
    pub(crate) async fn session(&self) -> Result<Session<'_>, Fault> {
        match self.connections.acquire(self.acquire_timeout).await? {
            Some(connection) => Ok(Session::new(connection, &self.connections)),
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
        Some(Session::new(connection, &self.connections))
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

/// Session settings, whatever the server's defaults: autocommit,
/// and locks on only the rows that statements name.
///
/// MariaDB would turn a list of 1,000 values or more into a join. It may then scan the table for that statement, and wait
/// for the uncommitted job of an open transaction.
const SESSION: &str = "SET SESSION autocommit = 1 /*M! , in_predicate_conversion_threshold = 0 */; \
                       SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED";

/// How long a statement waits for locks. A call that times out is retried while its caller waits;
/// after the caller has given up, it occupies the server no longer than this.
const SHORT_WAITS: &str = "; SET SESSION innodb_lock_wait_timeout = 2, lock_wait_timeout = 5";

/// Opens a single connection, for migrations and diagnosis.
pub(crate) async fn dial(
    options: &MySqlConnectOptions,
    limit: Duration,
) -> Result<MySqlConnection, Fault> {
    set_up(options, limit, "").await
}

async fn set_up(
    options: &MySqlConnectOptions,
    limit: Duration,
    more: &str,
) -> Result<MySqlConnection, Fault> {
    if matches!(options.get_ssl_mode(), MySqlSslMode::VerifyCa) {
        tls::ensure_provider();
    }
    let connecting = async {
        let connected = options.connect().await;
        let mut connection = connected.map_err(|error| named(error, options))?;
        let session = sqlx::AssertSqlSafe(format!("{SESSION}{more}"));
        sqlx::raw_sql(session).execute(&mut connection).await?;
        Ok(connection)
    };
    timeout(limit, connecting).await.unwrap_or_else(|_| {
        Err(Fault::ConnectTimeout {
            to: address(options),
            waited: limit,
        })
    })
}

/// Adds the address to a connection error, which sqlx leaves out, or says what to do.
fn named(error: sqlx::Error, options: &MySqlConnectOptions) -> sqlx::Error {
    match error {
        sqlx::Error::Io(error) => {
            let said = format!("{}: {error}", address(options));
            sqlx::Error::Io(io::Error::new(error.kind(), said))
        }
        // The `rsa` crate is left out. sqlx has no type for this error.
        sqlx::Error::Configuration(cause) if cause.to_string().contains("RSA auth") => {
            let advice = "the server needs TLS to check this user's password; remove \
                          `ssl-mode=disabled` from the URL, and enable TLS on the server";
            sqlx::Error::Configuration(advice.into())
        }
        error => error,
    }
}

fn address(options: &MySqlConnectOptions) -> String {
    match options.get_socket() {
        Some(socket) => socket.display().to_string(),
        None => format!("{}:{}", options.get_host(), options.get_port()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn connection_errors_contain_the_address() {
        let limit = Duration::from_secs(60);
        let options = MySqlConnectOptions::new().host("127.0.0.1").port(1);
        let fault = dial(&options, limit).await.unwrap_err();
        assert!(fault.is_unconnected() && fault.is_transient(), "{fault}");
        assert!(fault.to_string().contains(": 127.0.0.1:1: "), "{fault}");

        let options = options.socket("/no/such/mysqld.sock");
        let fault = dial(&options, limit).await.unwrap_err();
        assert!(
            fault.to_string().contains(": /no/such/mysqld.sock: "),
            "{fault}"
        );

        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = silent.local_addr().unwrap().port();
        let options = MySqlConnectOptions::new().host("127.0.0.1").port(port);
        let fault = dial(&options, Duration::from_millis(50)).await.unwrap_err();
        assert_eq!(
            fault.to_string(),
            format!("timed out connecting to 127.0.0.1:{port} after 50ms")
        );
    }
}
