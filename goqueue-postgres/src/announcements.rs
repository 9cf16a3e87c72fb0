//! Announcements about records, with NOTIFY. A subscription has a connection of its own.

use async_trait::async_trait;
use goqueue_core::{Result, driver::Announcements};
use sqlx::postgres::PgListener;

use crate::{PostgresDriver, notifications::subscribe, servers::Servers};

/// All schemas of a database can share this channel, since announcements refer to random ids.
const CHANNEL: &str = "goqueue_records";

impl PostgresDriver {
    pub(crate) async fn send_announcement(&self, text: &str) -> Result<()> {
        let notify = || {
            sqlx::query(sql!("announce_changes"))
                .bind(CHANNEL)
                .bind(text)
        };
        self.connections().rows("notify", notify).await.map(drop)
    }
}

/// Subscribes at the first server that accepts it. A replica refuses to listen.
pub(crate) async fn listen(servers: &Servers) -> Result<Option<Box<dyn Announcements>>> {
    let mut failure = Ok(None);
    for turn in 0..servers.count() {
        match subscribe(servers, turn, vec![CHANNEL]).await {
            Ok(listener) => return Ok(Some(Box::new(Subscription(listener)))),
            Err(fault) => failure = Err(fault.during("listen")),
        }
    }

    failure
}

struct Subscription(PgListener);

#[async_trait]
impl Announcements for Subscription {
    async fn next(&mut self) -> Option<String> {
        Some(self.0.try_recv().await.ok()??.payload().into())
    }
}
