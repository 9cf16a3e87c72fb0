//! `Log`, the handle through which a program publishes and subscribes.

use std::{sync::Arc, time::Duration};

use super::{
    admin::LogAdmin,
    backend::Backend,
    config::SubscriptionConfig,
    connect,
    message::{NewMessage, Published},
    observe::{LogObserver, Observers},
    publisher::{PublishHook, Publisher},
    store::{LogBackend, LogCapabilities},
    subscription::{Subscriber, Subscription},
};
use goqueue_core::{
    Queue,
    config::{Config, Setting},
    error::{Error, Result},
};

/// A handle to a log. Cheap to clone and share.
///
/// ```
/// # use futures_util::StreamExt;
/// # use goqueue_log::{Log, NewMessage, SubscriptionConfig};
/// # async fn example(log: Log) -> goqueue_core::Result<()> {
/// log.publish("orders", [NewMessage::new("17/paid", "{}", "customer-3")]).await?;
///
/// let config = SubscriptionConfig::new("worker-1", "billing");
/// let mut deliveries = log.subscribe("orders", config).await?;
/// while let Some(delivery) = deliveries.next().await {
///     println!("{:?}", delivery.message().payload);
///     delivery.ack().await?;
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct Log(Arc<Inner>);

#[derive(Clone, Debug)]
pub(crate) struct Inner {
    pub(crate) backend: Backend,
    pub(crate) config: Config,
    pub(crate) hooks: Vec<Arc<dyn PublishHook>>,
    /// Whether `config` asks for encryption.
    encrypts: bool,
}

impl Inner {
    pub(crate) fn driver(&self) -> &'static str {
        self.backend.inner.capabilities().driver
    }

    /// Refuses to publish for a program that encrypts, since the log cannot do that.
    pub(crate) fn check_encryption(&self) -> Result<()> {
        if !self.encrypts {
            return Ok(());
        }
        Err(Error::InvalidSetting {
            setting: "encryption.write",
            given: "a key".into(),
            allowed: "none for the message log, which stores messages as they are published; if \
                      that is what you want, publish through `log.unencrypted()`",
        })
    }
}

fn encrypts(config: &Config) -> bool {
    let is_key = |setting: &Setting| setting.key == "encryption.write" && setting.value != "none";
    config.settings().iter().any(is_key)
}

impl Log {
    /// Connects to the backend that the configuration names, if it is compiled in.
    ///
    /// # Errors
    /// [`Error::Config`] if no URL is set.
    /// [`Error::UnknownDriver`] and [`Error::DriverNotCompiled`] name the scheme and the remedy;
    /// [`Error::Unsupported`] means that the driver has no log. Otherwise the backend's error.
    pub async fn connect(config: &Config) -> Result<Self> {
        config.require_driver()?;
        let backend = goqueue_core::system::init::unless_stopped(connect::connect(config)).await?;
        Ok(Self::on(backend, config.clone()))
    }

    /// Connects to a URL with default settings. It does not apply `goqueue.toml` or the `GOQUEUE_*`
    /// variables, and logs one warning if they have a setting. To apply them, pass
    /// `Config::load()?.with_driver(url)` to [`connect`](Log::connect).
    ///
    /// # Errors
    /// As for [`connect`](Log::connect).
    pub async fn connect_url(url: impl AsRef<str>) -> Result<Self> {
        let config = Config::default().with_driver(url.as_ref());
        config.warn_of_unread("Log::connect_url", "Log::connect(&Config::load()?)");
        Self::connect(&config).await
    }

    /// Returns the log on the backend of a queue, for reading. For the dashboard; not part of the
    /// public API.
    ///
    /// # Errors
    /// As for [`connect`](Log::connect).
    #[doc(hidden)]
    pub async fn of_queue(queue: &Queue) -> Result<Self> {
        Ok(Self::on(
            connect::of_queue(queue).await?,
            queue.config().clone(),
        ))
    }

    /// Creates a log on any backend, goqueue's or your own, with the
    /// [configuration](LogBackend::config) of that backend.
    pub fn new(backend: impl LogBackend) -> Self {
        Self::from_shared(Arc::new(backend))
    }

    /// Like [`new`](Log::new), for a shared backend.
    #[must_use]
    pub fn from_shared(backend: Arc<dyn LogBackend>) -> Self {
        let config = backend.config().unwrap_or_default();
        Self::on(backend, config)
    }

    fn on(backend: Arc<dyn LogBackend>, config: Config) -> Self {
        let backend = Backend {
            inner: backend,
            observers: Observers::default(),
        };

        Self(Arc::new(Inner {
            backend,
            encrypts: encrypts(&config),
            config,
            hooks: Vec::new(),
        }))
    }

    /// Returns a handle to the same backend with other settings. It keeps its connections, so it
    /// does not apply `driver` and the driver's table, and logs a warning if they differ from those
    /// of this handle.
    #[must_use]
    pub fn with_config(&self, config: Config) -> Self {
        config.warn_of_connection_settings(&self.0.config, self.0.driver(), &[]);
        self.changed(|log| {
            log.encrypts = encrypts(&config);
            log.config = config;
        })
    }

    /// Returns a handle that publishes in plain text although its configuration encrypts the jobs.
    /// The log cannot encrypt, so any other handle with such a configuration refuses to publish.
    #[must_use]
    pub fn unencrypted(&self) -> Self {
        self.changed(|log| log.encrypts = false)
    }

    /// Returns a handle to the same backend with one more observer. The observer sees only calls
    /// made through that handle and everything created from it.
    #[must_use]
    pub fn with_observer(&self, observer: impl LogObserver) -> Self {
        self.changed(|log| log.backend.observers = log.backend.observers.with(observer))
    }

    /// Returns a handle to the same backend with one more hook. The hook sees only the messages
    /// that are published through that handle and everything created from it.
    #[must_use]
    pub fn with_hook(&self, hook: impl PublishHook) -> Self {
        self.changed(|log| log.hooks.push(Arc::new(hook)))
    }

    pub(crate) fn observers(&self) -> &Observers {
        &self.0.backend.observers
    }

    fn changed(&self, change: impl FnOnce(&mut Inner)) -> Self {
        let mut log = Inner::clone(&self.0);
        change(&mut log);
        Self(Arc::new(log))
    }

    /// Publishes messages. See [`Publisher::publish`].
    ///
    /// # Errors
    /// As for [`Publisher::publish_after`].
    pub async fn publish(
        &self,
        topic: impl AsRef<str>,
        messages: impl IntoIterator<Item = NewMessage>,
    ) -> Result<Vec<Published>> {
        self.publisher().publish(topic, messages).await
    }

    /// Publishes messages that become visible after `delay`. See [`Publisher::publish_after`].
    ///
    /// # Errors
    /// As for [`Publisher::publish_after`].
    pub async fn publish_after(
        &self,
        topic: impl AsRef<str>,
        messages: impl IntoIterator<Item = NewMessage>,
        delay: Duration,
    ) -> Result<Vec<Published>> {
        self.publisher().publish_after(topic, messages, delay).await
    }

    /// Subscribes to a topic as a member of a consumer group. See [`Subscriber::subscribe`].
    ///
    /// # Errors
    /// As for [`Subscriber::subscribe`].
    pub async fn subscribe(
        &self,
        topic: impl AsRef<str>,
        config: SubscriptionConfig,
    ) -> Result<Subscription> {
        self.subscriber().subscribe(topic, config).await
    }

    /// Returns the publisher.
    #[must_use]
    pub fn publisher(&self) -> Publisher {
        Publisher(Arc::clone(&self.0))
    }

    /// Returns the subscriber.
    #[must_use]
    pub fn subscriber(&self) -> Subscriber {
        Subscriber(Arc::clone(&self.0))
    }

    /// Returns the administrative calls.
    #[must_use]
    pub fn admin(&self) -> LogAdmin {
        LogAdmin(self.0.backend.clone())
    }

    /// Returns the backend.
    #[must_use]
    pub fn backend(&self) -> &Arc<dyn LogBackend> {
        &self.0.backend.inner
    }

    /// Returns the backend's capabilities.
    #[must_use]
    pub fn capabilities(&self) -> &LogCapabilities {
        self.0.backend.inner.capabilities()
    }

    /// Returns the settings of this handle.
    #[must_use]
    pub fn config(&self) -> &Config {
        &self.0.config
    }

    /// Checks that the backend is reachable, with the timeout of a publish.
    ///
    /// # Errors
    /// The reason why it is not.
    pub async fn ping(&self) -> Result<()> {
        let after = self.0.config.enqueue_timeout;
        let silent = |_| {
            Err(Error::Timeout {
                driver: self.0.driver(),
                operation: "ping",
                after,
            })
        };

        let answer = tokio::time::timeout(after, self.0.backend.inner.ping()).await;
        answer.unwrap_or_else(silent)
    }

    /// Rejects new calls on every handle of this backend and waits for those in flight.
    ///
    /// # Errors
    /// Fails if the connection cannot be closed cleanly.
    pub async fn close(&self) -> Result<()> {
        self.0.backend.inner.close().await
    }
}
