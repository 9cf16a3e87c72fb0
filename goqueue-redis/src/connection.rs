//! The connection to a server or a cluster.
//!
//! A connection only works while the runtime that has opened it runs, so each runtime has its own.
//! A connection on a background runtime would add two thread switches to every call.

use std::{collections::HashMap, mem, sync::Arc, time::Duration};

use futures_util::FutureExt;
use goqueue_core::{
    Config, Error, Result,
    config::ConfigError,
    driver::Gate,
    system::{INSTALL_ROOTS, NO_ROOTS},
};
use parking_lot::RwLock;
use redis::{Cmd, ConnectionInfo, FromRedisValue, RedisError, RedisResult, Value, cmd};
use tokio::{
    runtime::{self, Handle},
    sync::Notify,
    time::{Instant, sleep},
};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    cluster::{Cluster, Nodes},
    config::Settings,
    connector::Connector,
    driver::NAME,
    error::{
        IS_REPLICA, IS_SENTINEL, NO_RESP3, is_forbidden, is_rejected, is_temporary, is_wrong_login,
        lacks_resp3, needs_new_connection, to_error,
    },
    scripts::Script,
    sentinel::{Failover, Sentinels},
    server::Server,
    tls::lacks_roots,
    url::form_encoded,
};

/// The pauses between retries while the server is temporarily unavailable, such as during a
/// failover. Short in total, so that workers stop in time.
const RETRY_PAUSES: [u64; 5] = [50, 100, 200, 300, 350];

/// The minimum time between two checks of a connection.
const CHECK_PAUSE: Duration = Duration::from_secs(1);

/// Sends commands until it is closed. Reconnects when necessary, and retries commands that the
/// server has certainly not run.
pub(crate) struct Connection {
    client: AnyClient,
    open: RwLock<HashMap<runtime::Id, Arc<Open>>>,
    response_timeout: Duration,
    /// Whether the password comes from a file or a callback, so that a rejected login may soon work
    /// again.
    password_changes: bool,
    pub(crate) gate: Gate,
}

#[expect(clippy::large_enum_variant, reason = "a driver has only one")]
enum AnyClient {
    /// The last field is set if a read-only replica is accepted. It names an unused key, for
    /// testing that the replica refuses writes.
    Server(ConnectionInfo, Connector, Option<String>),
    Sentinels(Arc<Sentinels>, Connector),
    Cluster(Arc<Nodes>),
}

/// An open connection.
struct Open {
    to: AnyConnection,
    /// Notified when a caller has stopped waiting for a reply.
    abandoned: Arc<Notify>,
    /// Ends when the connection will never respond: its server is silent, or its runtime has ended.
    watcher: AbortOnDropHandle<()>,
    failover: Failover,
}

/// Reports a call that is dropped. Callers with a short timeout of their own would otherwise never
/// find out that the server is silent.
struct Pending<'a>(&'a Notify);

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        self.0.notify_one();
    }
}

#[derive(Clone)]
enum AnyConnection {
    Server(Server),
    Cluster(Arc<Cluster>),
}

impl Connection {
    /// Connects. If a login with a `+` is rejected, tries it with a space, and changes the
    /// settings.
    pub(crate) async fn log_in(config: &Config, settings: &mut Settings) -> Result<Self> {
        match (Self::open(settings).await, form_encoded(&config.driver)) {
            (Err(error), Some(url)) if error.to_string().contains("WRONGPASS") => {
                *settings = Settings::of(&config.clone().with_driver(url.as_str()))?;
                Self::open(settings).await
            }
            (opened, _) => opened,
        }
    }

    /// Connects without retries.
    async fn open(settings: &Settings) -> Result<Self> {
        if settings.servers.has_tls() {
            crate::tls::ensure_provider();
        }

        let mut client = AnyClient::new(settings);
        let mut open = client.connect(false).await;

        // Accept a replica only at the start: a program that has had a primary must not read older
        // data after a failover.
        if let (Err(error), AnyClient::Server(_, _, unused_key)) = (&open, &mut client)
            && error.detail() == Some(IS_REPLICA)
        {
            *unused_key = Some(format!("{}:probe", settings.prefix));
            open = Box::pin(client.connect(false)).await;
            if open.is_ok() {
                tracing::warn!("connected to a read-only replica: only calls that read will work");
            }
        }

        let open = open.map_err(|error| connect_error(settings, &error))?;
        Ok(Self {
            client,
            open: RwLock::new([(Handle::current().id(), open)].into()),
            response_timeout: settings.response_timeout,
            password_changes: settings.connector.password().is_some(),
            gate: Gate::new(NAME),
        })
    }

    /// Returns whether the server was a read-only replica at the start.
    pub(crate) fn is_to_replica(&self) -> bool {
        matches!(self.client, AnyClient::Server(_, _, Some(_)))
    }

    /// Rejects new calls, and waits for those in flight.
    pub(crate) async fn close(&self) {
        self.gate.close().await;
        if let AnyClient::Sentinels(sentinels, _) = &self.client {
            sentinels.stop();
        }
    }

    /// Runs a script. `operation` is a verb for errors.
    pub(crate) async fn run<T: FromRedisValue>(
        &self,
        operation: &'static str,
        script: &Script,
        command: &Cmd,
    ) -> Result<T> {
        let _pass = self.gate.enter()?;
        let mut reply = self.send_with_retries(command).await;
        if reply.as_ref().err().and_then(RedisError::code) == Some("NOSCRIPT") {
            reply = self.send_with_retries(&script.with_source(command)).await;
        }

        self.convert(operation, reply)
    }

    /// Sends a command.
    pub(crate) async fn send<T: FromRedisValue>(
        &self,
        operation: &'static str,
        command: &Cmd,
    ) -> Result<T> {
        let _pass = self.gate.enter()?;
        let reply = self.send_with_retries(command).await;
        self.convert(operation, reply)
    }

    /// Sends a command to the master with this number. Returns `None` if there is no such master.
    pub(crate) async fn send_to<T: FromRedisValue>(
        &self,
        operation: &'static str,
        master: usize,
        command: &Cmd,
    ) -> Result<Option<T>> {
        let _pass = self.gate.enter()?;
        let reply = async {
            match &self.current().await?.to {
                AnyConnection::Cluster(cluster) => cluster.send_to(master, command).await,
                AnyConnection::Server(_) if master == 0 => self.send_with_retries(command).await,
                AnyConnection::Server(_) => Ok(Value::Nil),
            }
        };

        self.convert(operation, reply.await)
    }

    fn convert<T: FromRedisValue>(
        &self,
        operation: &'static str,
        reply: RedisResult<Value>,
    ) -> Result<T> {
        reply
            .and_then(|value| Ok(T::from_redis_value(value)?))
            .map_err(|error| {
                let may_pass = self.password_changes && is_wrong_login(&error);
                let mut error = to_error(operation, error, self.response_timeout);
                if let Error::Backend { transient, .. } = &mut error {
                    *transient |= may_pass;
                }
                error
            })
    }

    async fn send_with_retries(&self, command: &Cmd) -> RedisResult<Value> {
        let began = Instant::now();
        let mut may_renew = self.password_changes;

        for pause in RETRY_PAUSES {
            match self.send_once(command).await {
                Err(error) if is_temporary(&error) && began.elapsed() < self.response_timeout => {
                    tracing::debug!(%error, "server temporarily unavailable; retrying");
                    sleep(Duration::from_millis(pause)).await;
                }
                // Retry once, since the new connection may log in as another user. This is safe: a
                // script that was stopped halfway fails with another code.
                Err(error) if may_renew && error.code() == Some("NOPERM") => may_renew = false,
                reply => return reply,
            }
        }

        self.send_once(command).await
    }

    async fn send_once(&self, command: &Cmd) -> RedisResult<Value> {
        let open = self.current().await?;

        // The guard only fires if this future is dropped before the reply arrives.
        let pending = Pending(&open.abandoned);
        let reply = open.to.send(command).await;
        mem::forget(pending);

        // After other errors, a cluster replaces its connection by itself.
        if let Err(error) = &reply
            && ((self.password_changes && is_forbidden(error))
                || (needs_new_connection(error) && matches!(open.to, AnyConnection::Server(_))))
        {
            self.replace(Some(&open)).await?;
        }

        reply
    }

    /// Returns the connection of the caller's runtime. Opens one if there is none that works.
    async fn current(&self) -> RedisResult<Arc<Open>> {
        let open = self.open.read().get(&Handle::current().id()).cloned();
        match open {
            Some(open) if open.is_usable() => Ok(open),
            old => self.replace(old.as_ref()).await,
        }
    }

    /// Replaces the connection of the caller's runtime, unless another call has done so. Returns
    /// the current one.
    async fn replace(&self, old: Option<&Arc<Open>>) -> RedisResult<Arc<Open>> {
        // Boxed, since this future would otherwise enlarge the future of every call. Its type is
        // erased too, or the futures of some calls nest too deeply for the compiler on Windows.
        let new = self.client.connect(true).boxed().await?;

        let is_old = |open: &Arc<Open>| old.is_some_and(|old| Arc::ptr_eq(open, old));
        let mut all = self.open.write();
        // Also forgets the runtimes that have ended.
        all.retain(|_, open| !is_old(open) && !open.watcher.is_finished());
        Ok(Arc::clone(all.entry(Handle::current().id()).or_insert(new)))
    }
}

impl Open {
    fn new(to: AnyConnection, failover: Failover) -> Arc<Self> {
        let abandoned = Arc::new(Notify::new());
        let watching = to.clone().watch(Arc::clone(&abandoned));
        let watcher = AbortOnDropHandle::new(tokio::spawn(watching));

        Arc::new(Self {
            to,
            abandoned,
            watcher,
            failover,
        })
    }

    fn is_usable(&self) -> bool {
        !(self.watcher.is_finished() || self.to.is_lost() || self.failover.has_happened())
    }
}

impl AnyConnection {
    fn is_lost(&self) -> bool {
        matches!(self, Self::Server(server) if server.is_lost())
    }

    async fn send(&self, command: &Cmd) -> RedisResult<Value> {
        match self {
            Self::Server(server) => server.send(command).await,
            Self::Cluster(cluster) => cluster.send(command).await,
        }
    }

    /// Checks the connection after calls were abandoned. Returns if a single server is silent.
    async fn watch(self, abandoned: Arc<Notify>) {
        let check = async {
            loop {
                abandoned.notified().await;
                let reply = self.send(&cmd("PING")).await;
                if matches!((&self, reply), (Self::Server(_), Err(error)) if error.is_timeout()) {
                    return;
                }
                sleep(CHECK_PAUSE).await;
            }
        };

        match &self {
            Self::Server(_) => check.await,
            Self::Cluster(cluster) => tokio::join!(check, cluster.follow()).0,
        }
    }
}

impl AnyClient {
    fn new(settings: &Settings) -> Self {
        if !settings.servers.is_cluster {
            let connector = settings.connector.clone();
            return match &settings.sentinels {
                Some(sentinels) => Self::Sentinels(Arc::clone(sentinels), connector),
                None => Self::Server(settings.servers.nodes[0].clone(), connector, None),
            };
        }

        Self::Cluster(Arc::new(Nodes::new(settings)))
    }

    /// Connects. If `is_lazy`, a single server is only reached by the first command, so that
    /// concurrent calls share one try.
    async fn connect(&self, is_lazy: bool) -> RedisResult<Arc<Open>> {
        let ((node, failover), connector, unused_key) = match self {
            Self::Server(node, connector, key) => {
                ((node.clone(), Failover::default()), connector, key.clone())
            }
            Self::Sentinels(sentinels, connector) => (sentinels.primary().await?, connector, None),
            Self::Cluster(nodes) => {
                let cluster = Arc::new(Box::pin(Cluster::connect(Arc::clone(nodes))).await?);
                return Ok(Open::new(
                    AnyConnection::Cluster(cluster),
                    Failover::default(),
                ));
            }
        };

        let server = Server::new(connector.clone(), node, unused_key);
        if !is_lazy {
            server.connected().await?;
        }

        Ok(Open::new(AnyConnection::Server(server), failover))
    }
}

fn connect_error(settings: &Settings, error: &RedisError) -> Error {
    let mut text = error.to_string();
    if settings.connector.uses_system_roots() && lacks_roots(&text) {
        text += &format!("; {NO_ROOTS}: {INSTALL_ROOTS}");
    } else if ["UnknownIssuer", "CaUsedAsEndEntity"]
        .iter()
        .any(|name| text.contains(name))
    {
        text += "; set `redis.ca_file`, or end the URL with `#insecure` to accept any certificate";
    } else if error.is_connection_dropped()
        && !error.is_connection_refusal()
        && !settings.servers.has_tls()
    {
        text += "; if the server expects TLS, begin the URL with `rediss`";
    }

    if text.contains("cluster support disabled") {
        let problem = "expected a cluster node, got a single server: use `redis://`";
        return ConfigError::new("driver", problem).into();
    }
    if lacks_resp3(error) {
        return ConfigError::new("driver", NO_RESP3).into();
    }

    // A sentinel has no databases.
    if text.contains("unknown command") && text.contains("SELECT") {
        return ConfigError::new("driver", IS_SENTINEL).into();
    }

    let primary = settings.sentinels.as_ref().and_then(|all| all.address());
    if error.is_timeout() && primary.is_none() {
        return to_error("connect", error.clone(), settings.connect_timeout);
    }

    let servers = match primary {
        Some(address) => format!("primary {address}"),
        None => settings.servers.to_string(),
    };
    Error::Backend {
        driver: NAME,
        operation: "connect",
        transient: !is_rejected(error),
        source: format!("{servers}: {text}").into(),
    }
}
