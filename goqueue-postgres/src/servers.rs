//! The servers of a URL, and how to connect to the right one.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use goqueue_sql::tls;
use sqlx::{
    ConnectOptions, Connection, PgConnection, Row,
    postgres::{PgConnectOptions, PgSslMode},
};
use tokio::time::timeout;

use crate::error::Fault;

#[derive(Clone, Default)]
pub(crate) struct Servers {
    /// At least one. They differ only in their addresses.
    pub(crate) hosts: Vec<PgConnectOptions>,
    pub(crate) connect_timeout: Option<Duration>,
    /// Whether to refuse a read-only server when connecting.
    pub(crate) must_write: bool,
    /// The host to try first, so that a silent one does not delay every connection.
    first: Arc<AtomicUsize>,
}

impl Servers {
    pub(crate) fn map(mut self, change: impl Fn(PgConnectOptions) -> PgConnectOptions) -> Self {
        self.hosts = self.hosts.into_iter().map(change).collect();
        self
    }

    /// Returns whether certificates are verified, but not their names.
    pub(crate) fn verifies_only_ca(&self) -> bool {
        matches!(self.hosts[0].get_ssl_mode(), PgSslMode::VerifyCa)
    }

    /// Returns the hosts to connect to, without end.
    pub(crate) fn in_turn(&self) -> impl Iterator<Item = &PgConnectOptions> {
        if self.verifies_only_ca() {
            tls::ensure_provider();
        }
        self.hosts.iter().cycle()
    }

    /// Connects to the first suitable server. `wait` is the default limit for each.
    pub(crate) async fn dial(&self, wait: Duration) -> Result<PgConnection, Fault> {
        let count = self.hosts.len();
        let wait = match self.connect_timeout {
            // Callers would give up before the next host has its turn.
            Some(given) if count > 1 => given.min(wait),
            given => given.unwrap_or(wait),
        };
        let mut faults = Vec::new();
        for (at, host) in self
            .in_turn()
            .enumerate()
            .skip(self.first.load(Relaxed))
            .take(count)
        {
            let to = address(host);
            faults.push(match timeout(wait, self.connect(host)).await {
                Ok(Ok(Some(connection))) => return Ok(connection),
                Ok(Ok(None)) => Fault::ReadOnly(to),
                Ok(Err(error)) => Fault::Connect { to, error },
                Err(_) => Fault::ConnectTimeout { to, wait },
            });
            self.first.store((at + 1) % count, Relaxed);
        }
        // A wrong password says more than a host that is down.
        faults.sort_by_key(Fault::is_transient);
        Err(faults.remove(0))
    }

    /// Returns `None` if the server is read-only, and must not be.
    async fn connect(&self, host: &PgConnectOptions) -> sqlx::Result<Option<PgConnection>> {
        let mut connection = host.connect().await?;
        if self.must_write {
            let row = sqlx::raw_sql("SHOW transaction_read_only")
                .fetch_one(&mut connection)
                .await?;
            if row.try_get::<&str, _>(0)? == "on" {
                connection.close().await?;
                return Ok(None);
            }
        }
        Ok(Some(connection))
    }
}

fn address(host: &PgConnectOptions) -> String {
    match host.get_socket() {
        Some(socket) => socket.display().to_string(),
        None => format!("{}:{}", host.get_host(), host.get_port()),
    }
}

impl fmt::Debug for Servers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list()
            .entries(self.hosts.iter().map(address))
            .finish()
    }
}
