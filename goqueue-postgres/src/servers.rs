//! The servers of a URL, and how to connect to the right one.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use goqueue_core::{
    Config,
    config::{ConfigError, Password, is_this_machine},
    driver::{DriverUrl, Finding},
};
use goqueue_sql::{Credentials, tls};
use sqlx::{
    ConnectOptions, Connection, PgConnection, PgPool, Row,
    postgres::{PgConnectOptions, PgSslMode},
};
use tokio::time::timeout;

use crate::{
    config::PostgresConfig,
    driver::NAME,
    error::Fault,
    session::{self, Session},
    url::{self, Hosts},
};

#[derive(Clone)]
pub(crate) struct Servers(Arc<Inner>);

struct Inner {
    hosts: Hosts,
    credentials: Credentials,
    /// The program's pool, whose options replace those of the URL.
    pool: Option<PgPool>,
    session: Session,
    /// The host to try first, so that a silent one does not delay every connection.
    first: AtomicUsize,
    /// Whether a connection may lack the settings of `session`. Never reset.
    is_pooled: AtomicBool,
}

impl Servers {
    pub(crate) fn new(
        url: &DriverUrl,
        password: Option<Password>,
        settings: &PostgresConfig,
    ) -> Result<Self, String> {
        let credentials = Credentials::new(url.clone(), password);
        Ok(Self::of(url::parse(url)?, credentials, None, settings))
    }

    /// Returns the server of a pool.
    pub(crate) fn of_pool(
        pool: PgPool,
        config: &Config,
        settings: &PostgresConfig,
    ) -> Result<Self, ConfigError> {
        let is_own = [NAME, "postgresql", "memory"].contains(&&*config.driver.scheme());
        // If the configuration names another driver, its password callback belongs to another
        // server.
        let config = if is_own { config } else { &Config::default() };

        let password = config.password(NAME, settings.password_file.as_deref())?;
        let credentials = Credentials::new(config.driver.clone(), password);
        Ok(Self::of(hosts_of(&pool), credentials, Some(pool), settings))
    }

    fn of(
        hosts: Hosts,
        credentials: Credentials,
        pool: Option<PgPool>,
        settings: &PostgresConfig,
    ) -> Self {
        Self(Arc::new(Inner {
            session: Session::new(settings, &hosts.all[0]),
            hosts,
            credentials,
            pool,
            first: AtomicUsize::new(0),
            is_pooled: AtomicBool::new(settings.pooler),
        }))
    }

    /// Returns a warning if the mode of TLS does not verify the server.
    pub(crate) fn tls_warning(&self) -> Option<Finding> {
        let hosts = &self.0.hosts.all;
        let gap = match hosts[0].get_ssl_mode() {
            PgSslMode::Disable | PgSslMode::Allow | PgSslMode::Prefer => tls::Gap::Encryption,
            PgSslMode::Require => tls::Gap::Certificate,
            PgSslMode::VerifyCa => tls::Gap::Name,
            PgSslMode::VerifyFull => return None,
        };

        let is_remote = |host: &PgConnectOptions| {
            host.get_socket().is_none() && !is_this_machine(host.get_host())
        };
        gap.warning(hosts.iter().any(is_remote), "sslmode=verify-full")
    }

    /// Returns whether there is a pooler: by the settings, or because a connection has shown it.
    pub(crate) fn is_pooled(&self) -> bool {
        self.0.is_pooled.load(Relaxed)
    }

    /// Returns the settings, with `pooler` on if the connections so far have shown one.
    pub(crate) fn effective(&self, settings: &PostgresConfig) -> PostgresConfig {
        let mut settings = settings.clone();
        settings.pooler = self.is_pooled();
        settings
    }

    /// Returns whether a new connection may avoid this fault, because it may log in with other
    /// credentials.
    pub(crate) fn needs_new_login(&self, fault: &Fault) -> bool {
        fault.is_denial() && (self.0.pool.is_some() || self.0.credentials.password().is_some())
    }

    pub(crate) fn session(&self) -> &Session {
        &self.0.session
    }

    pub(crate) fn count(&self) -> usize {
        self.0.hosts.all.len()
    }

    /// Returns the options for a new connection to each host, with the current password and
    /// certificates.
    pub(crate) async fn current(&self, wait: Duration) -> Result<Vec<PgConnectOptions>, Fault> {
        if matches!(self.0.hosts.all[0].get_ssl_mode(), PgSslMode::VerifyCa) {
            tls::ensure_provider();
        }

        let credentials = &self.0.credentials;
        let login = credentials.login(wait).await.map_err(Fault::NoLogin)?;
        let hosts = match &self.0.pool {
            Some(pool) => Ok(hosts_of(pool)),
            None => credentials.options(url::parse).await,
        };

        let with_login = |options: PgConnectOptions| {
            // Poolers refuse `extra_float_digits` as a startup parameter. `Session` sets it
            // instead.
            let options = options.extra_float_digits(None);
            match &login {
                None => options,
                Some(login) => match login.user() {
                    Some(user) => options.username(user).password(login.expose()),
                    None => options.password(login.expose()),
                },
            }
        };

        let hosts = hosts.map_err(Fault::NoLogin)?.all;
        Ok(hosts.into_iter().map(with_login).collect())
    }

    /// Connects to the first suitable server. `wait` is the default limit for each.
    pub(crate) async fn dial(&self, wait: Duration) -> Result<PgConnection, Fault> {
        let hosts = self.current(wait).await?;
        let count = hosts.len();
        let wait = match self.0.hosts.connect_timeout {
            // With a longer timeout, callers would give up before the next host is tried.
            Some(given) if count > 1 => given.min(wait),
            given => given.unwrap_or(wait),
        };

        let mut faults = Vec::new();
        let in_turn = hosts.iter().enumerate().cycle();
        for (at, host) in in_turn.skip(self.0.first.load(Relaxed)).take(count) {
            let to = address(host);
            faults.push(match timeout(wait, self.connect(host)).await {
                Ok(Ok(connection)) => return Ok(connection),
                Ok(Err(Fault::Sql(error))) => Fault::connecting(to, error, &self.0.credentials),
                Ok(Err(fault)) => fault,
                Err(_) => Fault::ConnectTimeout { to, wait },
            });
            self.0.first.store((at + 1) % count, Relaxed);
        }

        // Prefer a permanent fault: a wrong password says more than a host that is down.
        faults.sort_by_key(Fault::is_transient);
        Err(faults.remove(0))
    }

    async fn connect(&self, host: &PgConnectOptions) -> Result<PgConnection, Fault> {
        let mut connection = self.open(host).await?;
        self.0.credentials.note_success();

        if self.0.hosts.must_write {
            let row = sqlx::raw_sql("SHOW transaction_read_only")
                .fetch_one(&mut connection)
                .await?;
            if row.try_get::<&str, _>(0)? == "on" {
                connection.close().await?;
                return Err(Fault::ReadOnly(address(host)));
            }
        }

        if self.is_pooled() {
            self.session().check_url(&mut connection).await?;
        }

        Ok(connection)
    }

    /// Opens a connection that has the settings of the session, or else notes that there is a
    /// pooler.
    async fn open(&self, host: &PgConnectOptions) -> sqlx::Result<PgConnection> {
        if self.is_pooled() {
            return host.connect().await;
        }

        let connection = match self.session().added_to(host.clone()).connect().await {
            Ok(mut connection) => {
                if self.session().is_set(&mut connection).await? {
                    return Ok(connection);
                } else {
                    connection
                }
            }
            Err(error) if refuses_options(&error) => host.connect().await?,
            Err(error) => return Err(error),
        };

        if !self.0.is_pooled.swap(true, Relaxed) {
            tracing::warn!("{}; {}", session::DROPPED, session::FIX);
        }
        Ok(connection)
    }
}

fn hosts_of(pool: &PgPool) -> Hosts {
    Hosts {
        all: vec![PgConnectOptions::clone(&pool.connect_options())],
        ..Hosts::default()
    }
}

/// Returns whether a login may succeed without `options`. Poolers report a protocol violation, an
/// unsupported feature or an internal error, and other servers an unknown setting.
fn refuses_options(error: &sqlx::Error) -> bool {
    let code = error.as_database_error().and_then(|error| error.code());
    matches!(code.as_deref(), Some("08P01" | "0A000" | "XX000" | "42704"))
}

fn address(host: &PgConnectOptions) -> String {
    match host.get_socket() {
        Some(socket) => socket.display().to_string(),
        None => format!("{}:{}", host.get_host(), host.get_port()),
    }
}

impl fmt::Debug for Hosts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list()
            .entries(self.all.iter().map(address))
            .finish()
    }
}

impl fmt::Debug for Servers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.hosts.fmt(f)
    }
}
