//! Finds the primary through Redis Sentinel, and follows failovers.
//!
//! Each sentinel is polled all the time, and not only after an error: a former primary may be
//! silent, or accept writes that it loses when it is demoted.

mod diagnose;
mod url;
mod views;

use std::{collections::HashMap, future::pending, io, sync::Arc, time::Duration};

use futures_util::future::join_all;
use goqueue_core::config::ConfigError;
use parking_lot::Mutex;
use redis::{
    ConnectionAddr, ConnectionInfo, RedisError, RedisResult, aio::MultiplexedConnection, cmd,
};
use tokio::{sync::watch, time::sleep};

use crate::{
    RedisConfig,
    connector::Connector,
    error::{NO_RESP3, is_rejected, lacks_resp3},
    task::Task,
    url::Servers,
};

pub(crate) use self::url::{Password, parse_url};
use views::{Address, View};

pub(crate) const DISAGREE: &str = "no majority of the sentinels names the same primary";

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The sentinels of a URL. Polls them from the first use on.
pub(crate) struct Sentinels {
    all: Arc<[Sentinel]>,
    /// The settings for the primary, with another address.
    template: ConnectionInfo,
    views: watch::Sender<Vec<View>>,
    task: Mutex<Task>,
}

struct Sentinel {
    address: String,
    /// The name of the primary.
    name: String,
    /// The logins to try.
    logins: Vec<(Connector, ConnectionInfo)>,
    timeout: Duration,
}

/// Reports when a server is no longer the primary. The default value never reports a failover.
#[derive(Default)]
pub(crate) struct Failover(Option<(watch::Receiver<Vec<View>>, Address)>);

impl Failover {
    pub(crate) fn has_happened(&self) -> bool {
        self.0
            .as_ref()
            .is_some_and(|(views, address)| views::is_replaced(&views.borrow(), address))
    }

    pub(crate) async fn wait(self) {
        let Some((mut views, address)) = self.0 else {
            return pending().await;
        };

        // An error means that the driver is gone.
        let _ = views
            .wait_for(|views| views::is_replaced(views, &address))
            .await;
    }
}

impl Sentinels {
    pub(crate) fn new(
        name: &str,
        servers: &Servers,
        table: &RedisConfig,
        connector: &Connector,
    ) -> Result<Arc<Self>, ConfigError> {
        let sentinel = |node: &ConnectionInfo| {
            Ok(Sentinel {
                address: node.addr().to_string(),
                name: name.into(),
                logins: url::logins(node, table, connector)?,
                timeout: table.connect_timeout,
            })
        };

        Ok(Arc::new(Self {
            all: servers
                .nodes
                .iter()
                .map(sentinel)
                .collect::<Result<_, ConfigError>>()?,
            template: servers.nodes[0].clone(),
            views: watch::Sender::default(),
            task: Mutex::default(),
        }))
    }

    /// Returns the primary. Only the first call waits for the sentinels.
    pub(crate) async fn primary(&self) -> RedisResult<(ConnectionInfo, Failover)> {
        let mut receiver = self.follow();
        let decided = receiver.wait_for(|views| views::is_decided(views)).await;
        let views = decided.map_err(io::Error::other)?.clone();
        let address = views::primary(&views).ok_or_else(|| self.no_answer(&views))?;

        let mut to = self.template.addr().clone();
        if let ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. } = &mut to
        {
            (*host, *port) = address.clone();
        }
        let primary = self.template.clone().set_addr(to);
        Ok((primary, Failover(Some((receiver, address.clone())))))
    }

    /// Returns the address of the primary, if it is known.
    pub(crate) fn address(&self) -> Option<String> {
        views::primary(&self.views.borrow()).map(|(host, port)| format!("{host}:{port}"))
    }

    pub(crate) fn stop(&self) {
        self.task.lock().stop();
    }

    fn follow(&self) -> watch::Receiver<Vec<View>> {
        self.task.lock().ensure(|| {
            self.views
                .send_replace(vec![View::default(); self.all.len()]);
            let all = Arc::clone(&self.all);
            let views = self.views.clone();
            async move {
                join_all((0..all.len()).map(|at| all[at].poll(at, &views))).await;
            }
        });

        self.views.subscribe()
    }

    /// Returns why there is no primary: a tie, or the error of one sentinel. Prefers an error that
    /// the configuration has caused.
    fn no_answer(&self, views: &[View]) -> RedisError {
        let answers = Vec::from_iter(self.all.iter().zip(views).filter_map(|(sentinel, view)| {
            let (_, (host, port)) = view.answer.as_ref()?;
            Some(format!("{} names {host}:{port}", sentinel.address))
        }));
        if !answers.is_empty() {
            return io::Error::other(format!("{DISAGREE}: {}", answers.join(", "))).into();
        }

        let errors = self
            .all
            .iter()
            .zip(views)
            .filter_map(|(sentinel, view)| Some((sentinel, view.error.as_ref()?)));
        let worst = errors.max_by_key(|(_, error)| is_rejected(error));
        let text = worst.map(|(sentinel, error)| sentinel.explain(error));
        io::Error::other(text.unwrap_or_default()).into()
    }
}

impl Sentinel {
    async fn poll(&self, at: usize, views: &watch::Sender<Vec<View>>) {
        let mut connection = None;
        loop {
            let answer = self.ask(&mut connection).await;
            views.send_modify(|views| {
                let before = views::primary(views).cloned();
                views[at].error = answer.map(|new| views[at].answer = Some(new)).err();
                let after = views::primary(views);
                if before.is_some()
                    && before.as_ref() != after
                    && let Some((host, port)) = after
                {
                    tracing::info!(host, port, "the sentinels have named a new primary");
                }
            });

            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the epoch and the primary. Keeps the connection only if it has worked.
    async fn ask(&self, kept: &mut Option<MultiplexedConnection>) -> RedisResult<(u64, Address)> {
        let mut connection = match kept.take() {
            Some(connection) => connection,
            None => self.connect().await?,
        };

        let state: HashMap<String, String> = self.query(&mut connection, "MASTER").await?;
        let epoch = state.get("config-epoch").and_then(|text| text.parse().ok());

        // Ask for the address separately: during a failover, `state` has the new epoch and still
        // the former address.
        let address = self
            .query(&mut connection, "GET-MASTER-ADDR-BY-NAME")
            .await?;

        *kept = Some(connection);
        Ok((epoch.unwrap_or_default(), address))
    }

    async fn query<T: redis::FromRedisValue>(
        &self,
        connection: &mut MultiplexedConnection,
        subcommand: &str,
    ) -> RedisResult<T> {
        cmd("SENTINEL")
            .arg(subcommand)
            .arg(&self.name)
            .query_async(connection)
            .await
    }

    async fn connect(&self) -> RedisResult<MultiplexedConnection> {
        let (connector, node) = &self.logins[0];
        let config = connector
            .timeouts()
            .set_response_timeout(Some(self.timeout));

        match (connector.open(node, &config).await, self.logins.get(1)) {
            (Err(error), Some((connector, node))) if error.to_string().contains("NOAUTH") => {
                connector.open(node, &config).await
            }
            (connected, _) => connected,
        }
    }

    fn explain(&self, error: &RedisError) -> String {
        let text = if lacks_resp3(error) {
            NO_RESP3.into()
        } else {
            error.to_string()
        };

        let advice = if text.contains("NOAUTH") || text.contains("WRONGPASS") {
            "; check `redis.sentinel_username` and `redis.sentinel_password`".into()
        } else if text.contains("No such master") {
            format!(
                "; expected a name from `SENTINEL MASTERS` in the URL, got `{}`",
                self.name
            )
        } else if text.contains("unknown command") {
            "; expected a sentinel, got another server: use `redis://`".into()
        } else {
            String::new()
        };

        format!("sentinel {}: {text}{advice}", self.address)
    }
}
