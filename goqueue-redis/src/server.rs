//! One connection to one server. It never reconnects: a new `Server` replaces it, and reads the
//! current credentials.

use std::{
    collections::HashMap,
    convert::Infallible,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use futures_util::future::{BoxFuture, FutureExt, Shared};
use redis::{
    Cmd, ConnectionInfo, FromRedisValue, PushInfo, PushKind, RedisResult, Value,
    aio::MultiplexedConnection, cmd, make_extension_error,
};

use crate::{connector::Connector, error::IS_REPLICA};

/// The maximum number of commands that wait to be written.
const WRITE_BUFFER: usize = 1024;

#[derive(Clone)]
pub(crate) struct Server {
    connection: Shared<BoxFuture<'static, RedisResult<MultiplexedConnection>>>,
    is_lost: Arc<AtomicBool>,
}

impl Server {
    /// The first command connects, so that concurrent calls share one try. With `unused_key`, it
    /// accepts a read-only replica.
    pub(crate) fn new(
        connector: Connector,
        node: ConnectionInfo,
        unused_key: Option<String>,
    ) -> Self {
        let is_lost = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&is_lost);
        let notice_loss = move |push: PushInfo| {
            flag.fetch_or(push.kind == PushKind::Disconnection, Ordering::Relaxed);
            Ok::<_, Infallible>(())
        };

        let connect = async move {
            let config = connector
                .timeouts()
                .set_pipeline_buffer_size(WRITE_BUFFER)
                .set_push_sender(notice_loss);
            let mut connection = connector.open(&node, &config).await?;
            check_role(&mut connection, unused_key).await?;
            Ok(connection)
        };

        Self {
            connection: connect.boxed().shared(),
            is_lost,
        }
    }

    pub(crate) async fn connected(&self) -> RedisResult<MultiplexedConnection> {
        let connection = self.connection.clone().await;
        connection.inspect_err(|_| self.is_lost.store(true, Ordering::Relaxed))
    }

    pub(crate) async fn send(&self, command: &Cmd) -> RedisResult<Value> {
        match self.connected().await?.send_packed_command(command).await {
            Ok(reply) => reply.extract_error(),
            Err(error) => {
                self.is_lost
                    .fetch_or(error.is_unrecoverable_error(), Ordering::Relaxed);
                Err(error)
            }
        }
    }

    pub(crate) fn is_lost(&self) -> bool {
        self.is_lost.load(Ordering::Relaxed)
    }
}

/// Refuses a replica: it may accept jobs, and lose them when it next copies its primary. `HELLO`
/// reports the role as `ROLE` does, but needs no permission.
async fn check_role(
    connection: &mut MultiplexedConnection,
    unused_key: Option<String>,
) -> RedisResult<()> {
    let reply = connection.send_packed_command(cmd("HELLO").arg(3)).await?;
    let mut fields = HashMap::<String, Value>::from_redis_value(reply).unwrap_or_default();
    let role = fields.remove("role").map(String::from_redis_value);
    if !matches!(
        role.and_then(Result::ok).as_deref(),
        Some("replica" | "slave")
    ) {
        return Ok(());
    }

    if let Some(key) = unused_key {
        // A write that changes nothing. `INFO` and `CONFIG` need permissions that a reader may
        // lack.
        let reply = connection.send_packed_command(cmd("DEL").arg(key)).await?;
        if reply
            .extract_error()
            .is_err_and(|error| matches!(error.code(), Some("READONLY" | "NOPERM")))
        {
            return Ok(());
        }
    }

    Err(make_extension_error(
        "READONLY".into(),
        Some(IS_REPLICA.into()),
    ))
}
