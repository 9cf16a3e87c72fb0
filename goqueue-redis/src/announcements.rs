//! Announcements about records, with pub/sub. A subscription has a connection of its own.

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use futures_util::StreamExt;
use goqueue_core::{BoxError, Error, Result, driver::Announcements};
use redis::{ConnectionInfo, aio::PubSubStream, cmd};
use tokio::time::timeout;

use crate::{
    config::Settings, connection::Connection, connector::Connector, driver::NAME,
    sentinel::Sentinels,
};

pub(crate) struct Channel {
    name: String,
    /// The nodes to subscribe at, in turn. A cluster forwards each text to all of them.
    nodes: Vec<ConnectionInfo>,
    connector: Connector,
    /// If set, the subscription goes to the primary that the sentinels name, instead of `nodes`.
    sentinels: Option<Arc<Sentinels>>,
    response_timeout: Duration,
}

impl Channel {
    pub(crate) fn new(settings: &Settings) -> Self {
        Self {
            name: format!("{}:records", settings.prefix),
            nodes: settings.servers.nodes.clone(),
            connector: settings.connector.clone(),
            sentinels: settings.sentinels.clone(),
            response_timeout: settings.response_timeout,
        }
    }

    pub(crate) async fn send(&self, connection: &Connection, text: &str) -> Result<()> {
        let mut publish = cmd("PUBLISH");
        connection
            .send("notify", publish.arg(&self.name).arg(text))
            .await
    }

    pub(crate) async fn subscribe(&self) -> Result<Box<dyn Announcements>> {
        self.at_any_node().await.map_err(|source| Error::Backend {
            driver: NAME,
            operation: "listen",
            transient: true,
            source,
        })
    }

    async fn at_any_node(&self) -> Result<Box<dyn Announcements>, BoxError> {
        if let Some(sentinels) = &self.sentinels {
            return self.at(&sentinels.primary().await?.0).await;
        }

        let mut failure = "no server is known".into();
        for node in &self.nodes {
            match self.at(node).await {
                Ok(subscription) => return Ok(subscription),
                Err(error) => failure = error,
            }
        }

        Err(failure)
    }

    async fn at(&self, node: &ConnectionInfo) -> Result<Box<dyn Announcements>, BoxError> {
        let client = self.connector.client(node).await?;
        let mut pubsub = timeout(self.response_timeout, client.get_async_pubsub()).await??;
        timeout(self.response_timeout, pubsub.subscribe(&self.name)).await??;
        Ok(Box::new(Subscription(pubsub.into_on_message())))
    }
}

struct Subscription(PubSubStream);

#[async_trait]
impl Announcements for Subscription {
    async fn next(&mut self) -> Option<String> {
        Some(self.0.next().await?.get_payload().unwrap_or_default())
    }
}
