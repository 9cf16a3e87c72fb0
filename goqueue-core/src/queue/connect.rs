//! The ways to create a queue. Each ends in `with_setup`, so that all apply the same settings.

use std::sync::Arc;

use super::{Hooks, Inner, Queue, finished::FinishedBackend};
use crate::{
    config::{Config, ConfigError},
    driver::{Driver, PageRequest, RecordKey, Setup, StateStore},
    error::Result,
    store::{OnMove, RecordKind},
};

impl Queue {
    /// Connects to the configured backend with one of the compiled-in drivers.
    ///
    /// # Errors
    /// [`Error::UnknownDriver`](crate::Error::UnknownDriver) or [`Error::DriverNotCompiled`](crate::Error::DriverNotCompiled) if there
    /// is no driver for the scheme, or the error of the driver.
    pub async fn connect(config: &Config) -> Result<Self> {
        let driver = config.driver.connect(config).await?;
        let setup = Setup::connect(&*driver, config).await?.keep_in(&*driver);
        Ok(Self::with_setup(driver, &setup))
    }

    /// Connects to a URL with default settings. It does not apply `goqueue.toml` or the `GOQUEUE_*` variables, and logs one warning
    /// if they have a setting. To apply them, pass `Config::load()?.with_driver(url)` to [`connect`](Queue::connect).
    ///
    /// # Errors
    /// As for [`connect`](Queue::connect).
    pub async fn connect_url(url: impl AsRef<str>) -> Result<Self> {
        Self::connect(&Config::for_connect_url(url.as_ref(), "Queue")).await
    }

    /// Creates a queue with any driver, including custom ones.
    ///
    /// The queue has the [`Config`] with which the driver was connected, as with `PostgresDriver::with_pool(pool, &config)`. If the
    /// driver has [kept](keep_config) none, it has the default settings.
    pub fn new(driver: impl Driver) -> Self {
        Self::from_shared(Arc::new(driver))
    }

    /// Like [`new`](Queue::new), for a shared driver.
    #[must_use]
    pub fn from_shared(driver: Arc<dyn Driver>) -> Self {
        let setup = Setup::of(&*driver);
        Self::with_setup(driver, &setup)
    }

    fn with_setup(driver: Arc<dyn Driver>, setup: &Setup) -> Self {
        Self::of(Arc::new(Inner {
            driver,
            state: setup.state.clone(),
            finished: Arc::new(FinishedBackend::new(setup)),
            config: setup.config.clone(),
            codecs: setup.config.encryption.codecs.clone(),
            hooks: Hooks::default(),
            combiners: Arc::default(),
            fires_schedules: true,
        }))
    }
}

/// Keeps the configuration with a driver that has just connected, so that [`Queue::new`] applies all of it. Connects to `state.url`
/// and `finished.url`. A driver calls this in each public constructor that takes a [`Config`].
///
/// # Errors
/// The error of connecting to one of those backends. A [`ConfigError`] if the driver's own backend has state records that
/// `state.url` lacks, since the queue would no longer find them.
pub async fn keep_config(driver: &dyn Driver, config: &Config) -> Result<()> {
    let setup = Setup::connect(driver, config).await?;
    if let Some(own) = driver.state()
        && let Some(other) = setup.state.as_ref().and_then(|state| state.state())
        && has_records_beyond(own, other).await?
    {
        let problem = "the backend of the jobs has state records that this one lacks, such as steps, results or pauses. Before \
                       0.1.6, `Queue::new` ignored this setting. Remove it to keep using those records, or call `Queue::connect` \
                       to do without them";
        return Err(config.located(ConfigError::new("state.url", problem).into()));
    }
    setup.keep_in(driver);
    Ok(())
}

/// Returns whether the first page of `own` has a record that jobs need and `other` lacks. The two may be the same store.
async fn has_records_beyond(own: &dyn StateStore, other: &dyn StateStore) -> Result<bool> {
    let page = match own.scan(PageRequest::first(1_000)).await {
        Ok(page) => page,
        Err(error) if error.is_transient() => return Err(error),
        // Not every store can scan, and a program needs no permission for it.
        Err(_) => return Ok(false),
    };
    let mut keys = Vec::from_iter(page.items.into_iter().map(|write| write.key));
    keys.retain(is_read_from_state_url);
    if keys.is_empty() {
        return Ok(false);
    }
    let mut in_other = other.read(keys.clone()).await?.into_iter();
    keys.retain(|_| in_other.next().flatten().is_none());
    // If the stores are the same, a missing record was deleted after the scan.
    Ok(!keys.is_empty() && own.read(keys).await?.iter().any(Option::is_some))
}

/// Returns whether a record outlives its worker, and is no longer found once `state.url` names another backend. The receipts of
/// `once_in` are also read from the backend of the jobs.
fn is_read_from_state_url(key: &RecordKey) -> bool {
    let is_lasting = |kind: RecordKind| !matches!(kind.on_move, OnMove::Stays);
    key.kind != "receipt" && RecordKind::named(key.kind).is_some_and(is_lasting)
}
