//! The ways to create a queue. Each ends in `with_setup`, so that all apply the same settings.

use std::sync::Arc;

use super::{Hooks, Inner, Queue, encryption::learn_demand, finished::FinishedBackend};
use crate::{
    config::{Config, ConfigError},
    driver::{Driver, PageRequest, Setup, StateStore},
    error::Result,
    store::{OnMove, RecordKind, Setting},
};

impl Queue {
    /// Connects to the configured backend with one of the compiled-in drivers.
    ///
    /// # Errors
    /// A [`ConfigError`] if no URL is set.
    /// [`Error::UnknownDriver`](crate::Error::UnknownDriver) or
    /// [`Error::DriverNotCompiled`](crate::Error::DriverNotCompiled) if there is no driver for the
    /// scheme, or the error of the driver.
    pub async fn connect(config: &Config) -> Result<Self> {
        config.require_driver()?;
        crate::system::init::unless_stopped(async {
            let driver = config.driver.connect(config).await?;
            let setup = Setup::connect(&*driver, config).await?.keep_in(&*driver);
            learn_demand(&*driver, &setup).await?;
            Ok(Self::with_setup(driver, &setup))
        })
        .await
    }

    /// Connects to a URL with default settings. It does not apply `goqueue.toml` or the `GOQUEUE_*`
    /// variables, and logs one warning if they have a setting. If they ask for encryption, it refuses
    /// to enqueue without keys. To apply them, pass
    /// `Config::load()?.with_driver(url)` to [`connect`](Queue::connect).
    ///
    /// # Errors
    /// As for [`connect`](Queue::connect).
    pub async fn connect_url(url: impl AsRef<str>) -> Result<Self> {
        let config = Config::default().with_driver(url.as_ref());
        config.warn_of_unread("Queue::connect_url", "Queue::connect(&Config::load()?)");
        Self::connect(&config).await
    }

    /// Creates a queue with any driver, including custom ones.
    ///
    /// The queue has the [`Config`] with which the driver was connected, as with
    /// `PostgresDriver::with_pool(pool, &config)`. If the driver has [kept](keep_config) none, it
    /// has the default settings.
    pub fn new(driver: impl Driver) -> Self {
        Self::from_shared(Arc::new(driver))
    }

    /// Like [`new`](Queue::new), for a shared driver.
    #[doc(hidden)]
    #[must_use]
    pub fn from_shared(driver: Arc<dyn Driver>) -> Self {
        let setup = Setup::of(&*driver);
        Self::with_setup(driver, &setup)
    }

    fn with_setup(driver: Arc<dyn Driver>, setup: &Setup) -> Self {
        Self(Arc::new(Inner {
            driver,
            state: setup.state.clone(),
            finished: Arc::new(FinishedBackend::new(setup)),
            config: setup.config.clone(),
            codecs: setup.config.encryption.codecs.clone(),
            hooks: Hooks::default(),
            combiners: Arc::default(),
            fires_schedules: true,
            is_for_jobs: false,
        }))
    }
}

/// Keeps the configuration with a driver that has just connected, so that [`Queue::new`] applies
/// all of it. Connects to `state.url` and `finished.url`. A driver calls this in each public
/// constructor that takes a [`Config`].
///
/// # Errors
/// The error of connecting to one of those backends. A [`ConfigError`] if no program has used
/// `state.url` yet, while the driver's own backend has state records that the queue would no longer
/// find.
pub async fn keep_config(driver: &dyn Driver, config: &Config) -> Result<()> {
    let setup = Setup::connect(driver, config).await?;

    if let Some(own) = driver.state()
        && let Some(other) = setup.state.as_ref().and_then(|state| state.state())
        && has_record(other, |_| true).await? == Some(false)
        && has_record(own, is_needed_by_jobs).await? == Some(true)
    {
        let problem = "that backend is still unused, while the backend of the jobs has state records such as steps, results or \
                       pauses. Before 0.1.6, `Queue::new` ignored this setting. Remove it to keep using those records, or \
                       start a worker with `Queue::connect` to do without them";
        return Err(config.located(ConfigError::new("state.url", problem).into()));
    }

    learn_demand(driver, &setup.keep_in(driver)).await
}

/// Returns whether a store has a record whose kind matches `is_meant`. Returns `None` if the store
/// cannot be scanned, or if its first pages do not settle the question.
async fn has_record(
    store: &dyn StateStore,
    is_meant: fn(RecordKind) -> bool,
) -> Result<Option<bool>> {
    let mut request = PageRequest::first(1_000);
    for _ in 0..20 {
        let page = match store.scan(request.clone()).await {
            Ok(page) => page,
            Err(error) if error.is_transient() => return Err(error),
            // A program needs no permission to scan.
            Err(_) => return Ok(None),
        };

        let mut kinds = page
            .items
            .iter()
            .filter_map(|write| RecordKind::named(write.key.kind));
        let is_found = kinds.any(is_meant);
        if is_found || page.next.is_none() {
            return Ok(Some(is_found));
        }

        request.after = page.next;
    }

    Ok(None)
}

/// Returns whether jobs depend on records of this kind. They do not depend on statistics, on
/// records that workers recreate, or on the receipts of `once_in`, which are found in either
/// backend.
fn is_needed_by_jobs(kind: RecordKind) -> bool {
    let is_renewed = matches!(
        kind.on_move,
        OnMove::Stays | OnMove::Setting(Setting::DeclaredSchedule | Setting::LimitUsage)
    );
    !is_renewed && !["attempts", "grouprate", "history", "receipt"].contains(&kind.name)
}
