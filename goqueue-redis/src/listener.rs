//! Notifications of jobs that other processes push.

use std::{collections::HashMap, mem, sync::Arc, time::Duration};

use futures_util::StreamExt;
use goqueue_core::{BoxError, QueueName, driver::Dispatcher, retry::TransientBackoff};
use parking_lot::Mutex;
use redis::{ConnectionInfo, Msg, cmd};
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};

use crate::{config::Settings, connector::Connector, sentinel::Sentinels, task::Task};

/// How long the subscription may be silent before a ping checks it: one poll interval, within these
/// bounds.
const SILENCE: (Duration, Duration) = (Duration::from_secs(15), Duration::from_secs(60));

/// Subscribes to the channels of queues that reservations wait for, and wakes the reservations.
/// Starts with the first reservation, since a producer needs no subscription.
pub(crate) struct Listener {
    settings: Settings,
    announcements: String,
    /// Each task has a state of its own, since the previous task may still run for a moment.
    current: Mutex<(Task, Arc<Shared>)>,
}

struct Shared {
    dispatcher: Arc<Dispatcher>,
    /// The nodes to subscribe at, in turn. A cluster forwards notifications to all of them.
    nodes: Vec<ConnectionInfo>,
    connector: Connector,
    /// If set, the subscription goes to the primary that the sentinels name, instead of `nodes`.
    sentinels: Option<Arc<Sentinels>>,
    response_timeout: Duration,
    silence: Duration,
    has_idle_poll: bool,
    channels: Mutex<HashMap<String, Channel>>,
    has_new: Notify,
    /// The channel for what workers announce to each other.
    announcements: String,
}

struct Channel {
    queue: QueueName,
    is_subscribed: bool,
}

impl Listener {
    pub(crate) fn new(dispatcher: Arc<Dispatcher>, settings: &Settings) -> Self {
        let shared = Shared::new(dispatcher, settings);
        Self {
            settings: settings.clone(),
            announcements: shared.announcements.clone(),
            current: Mutex::new((Task::default(), shared)),
        }
    }

    /// Returns whether notifications for a queue arrive at the moment. If not, subscribes to its
    /// channel and wakes its reservations when that has succeeded.
    pub(crate) fn hears(&self, channel: String, queue: &QueueName) -> bool {
        let (task, shared) = &mut *self.current.lock();
        task.ensure(|| {
            shared.lost();
            *shared = Shared::new(Arc::clone(&shared.dispatcher), &self.settings);
            Arc::clone(shared).run()
        });

        let mut channels = shared.channels.lock();
        let channel = channels.entry(channel).or_insert_with(|| {
            shared.has_new.notify_one();
            Channel {
                queue: queue.clone(),
                is_subscribed: false,
            }
        });
        channel.is_subscribed
    }

    pub(crate) fn announcements(&self) -> &str {
        &self.announcements
    }

    pub(crate) fn stop(&self) {
        self.current.lock().0.stop();
    }
}

impl Shared {
    fn new(dispatcher: Arc<Dispatcher>, settings: &Settings) -> Arc<Self> {
        Arc::new(Self {
            dispatcher,
            nodes: settings.servers.nodes.clone(),
            connector: settings.connector.clone(),
            sentinels: settings.sentinels.clone(),
            response_timeout: settings.response_timeout,
            silence: settings.poll_interval.clamp(SILENCE.0, SILENCE.1),
            has_idle_poll: settings.has_idle_poll,
            channels: Mutex::default(),
            has_new: Notify::new(),
            // All databases of a server share its channels.
            announcements: format!("{}:empty:{}", settings.prefix, settings.database()),
        })
    }

    async fn run(self: Arc<Self>) {
        let mut backoff = TransientBackoff::new();
        let mut is_first = true;

        for node in self.nodes.iter().cycle() {
            let result = match &self.sentinels {
                Some(sentinels) => self.listen_at_primary(sentinels, &mut backoff).await,
                None => self.listen(node, &mut backoff).await,
            };
            if let Err(error) = result
                && (self.lost() || is_first)
            {
                tracing::warn!(%error, "pub/sub connection lost; falling back to polling");
            }

            is_first = false;
            sleep(backoff.next_pause()).await;
        }
    }

    async fn listen_at_primary(
        &self,
        sentinels: &Sentinels,
        backoff: &mut TransientBackoff,
    ) -> Result<(), BoxError> {
        let (primary, failover) = sentinels.primary().await?;
        tokio::select! {
            lost = self.listen(&primary, backoff) => lost,
            () = failover.wait() => Err("the primary was replaced".into()),
        }
    }

    /// Wakes reservations until the connection is lost.
    async fn listen(
        &self,
        node: &ConnectionInfo,
        backoff: &mut TransientBackoff,
    ) -> Result<(), BoxError> {
        let client = self.connector.client(node).await?;
        let connecting = timeout(self.response_timeout, client.get_async_pubsub());
        let (mut commands, mut messages) = connecting.await??.split();

        timeout(
            self.response_timeout,
            commands.subscribe(&self.announcements),
        )
        .await??;

        if self.has_idle_poll {
            // Check that notifications arrive. A push ignores a missing permission to publish, so
            // its job would wait for the long `idle_poll`.
            let mut other = self
                .connector
                .open(node, &self.connector.timeouts())
                .await?;
            cmd("PUBLISH")
                .arg(&self.announcements)
                .arg("")
                .exec_async(&mut other)
                .await?;
            timeout(self.response_timeout, messages.next()).await?;
        }

        loop {
            let new = self.not_subscribed();
            if !new.is_empty() {
                timeout(self.response_timeout, commands.subscribe(&new)).await??;
                self.subscribed(&new);
                backoff.reset();
            }

            tokio::select! {
                message = messages.next() => match message {
                    Some(message) => self.forward(&message),
                    None => return Err("connection closed".into()),
                },
                () = self.has_new.notified() => {}
                () = sleep(self.silence) => {
                    timeout(self.response_timeout, commands.ping::<()>()).await??;
                }
            }
        }
    }

    fn not_subscribed(&self) -> Vec<String> {
        let channels = self.channels.lock();
        let new = channels
            .iter()
            .filter(|(_, channel)| !channel.is_subscribed);
        new.map(|(name, _)| name.clone()).collect()
    }

    /// Wakes the reservations, since notifications may have been missed so far.
    fn subscribed(&self, names: &[String]) {
        let mut channels = self.channels.lock();
        for name in names {
            if let Some(channel) = channels.get_mut(name) {
                channel.is_subscribed = true;
                self.dispatcher.wake([&channel.queue]);
            }
        }
    }

    /// Wakes the reservations that relied on notifications, so that they start polling. Returns
    /// whether there were any subscriptions.
    fn lost(&self) -> bool {
        let mut any = false;
        for channel in self.channels.lock().values_mut() {
            if mem::take(&mut channel.is_subscribed) {
                self.dispatcher.wake([&channel.queue]);
                any = true;
            }
        }

        any
    }

    fn forward(&self, message: &Msg) {
        let name = message.get_channel_name();
        if name == self.announcements {
            let text = String::from_utf8_lossy(message.get_payload_bytes());
            self.dispatcher.receive(&text);
        } else if let Some(channel) = self.channels.lock().get(name) {
            self.dispatcher.notify(&channel.queue);
        }
    }
}
