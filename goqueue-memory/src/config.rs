//! The URL, the `[memory]` table, and the registry of named stores.

use std::{
    collections::BTreeMap,
    fmt::Debug,
    sync::{Arc, Weak},
    time::Duration,
};

use goqueue_core::{
    Config, QueueName, Result,
    config::ConfigError,
    driver::{ConnectFuture, Driver, DriverEntry, DriverUrl},
};
use parking_lot::Mutex;
use serde::Deserialize;

use crate::{
    MemoryDriver,
    driver::{NAME, Shared},
};

/// The default capacity of a store.
pub const DEFAULT_CAPACITY: usize = 1_000_000;
/// The largest capacity of a store.
pub const MAX_CAPACITY: usize = 1 << 31;

const ALLOWED_URL: &str = "`memory://` or `memory://NAME`, with a name of 1 to 64 ASCII letters, \
                           digits, `_`, `-` or `.` and nothing after it";

/// The table `[memory]` of the configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct MemoryConfig {
    /// How many jobs and dead letters all queues together may hold: 1 to 2,147,483,648. Beyond
    /// that, enqueueing fails with a transient error. Default: `1000000`.
    pub capacity: usize,
}

impl Default for MemoryConfig {
    fn default() -> Self {
        Self {
            capacity: DEFAULT_CAPACITY,
        }
    }
}

/// The settings of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Settings {
    pub(crate) capacity: usize,
    /// How long dead letters are kept.
    pub(crate) retention: Duration,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            capacity: DEFAULT_CAPACITY,
            retention: Config::default().dead_letter.retention,
        }
    }
}

impl Settings {
    fn of(config: &Config) -> Result<Self> {
        let MemoryConfig { capacity } = config.driver_table(NAME)?;
        if !(1..=MAX_CAPACITY).contains(&capacity) {
            let problem = format!("expected 1 to {MAX_CAPACITY}, got {capacity}");
            return Err(ConfigError::new("memory.capacity", problem).into());
        }

        Ok(Self {
            capacity,
            retention: config.dead_letter.retention,
        })
    }
}

/// Checks the URL and the table `[memory]`, for its [`DriverEntry`].
///
/// # Errors
/// Returns the same configuration errors as [`connect`].
pub fn check(config: &Config) -> Result<()> {
    Settings::of(config)?;
    name_in(&config.driver)?;
    Ok(())
}

/// Connects to the configured store, for its [`DriverEntry`].
#[must_use = "a driver connects when this is awaited"]
pub fn connect(config: Config) -> ConnectFuture {
    Box::pin(
        async move { Ok(Arc::new(MemoryDriver::connect_all(&config).await?) as Arc<dyn Driver>) },
    )
}

pub(crate) fn name_in(url: &DriverUrl) -> Result<Option<QueueName>, ConfigError> {
    // The message names the given URL first, since redaction would otherwise hide the text between
    // the first `://` and the `@`.
    let refused = || ConfigError::new("driver", format!("got `{url}`, expected {ALLOWED_URL}"));
    if url.scheme() != NAME {
        return Err(refused());
    }

    match url.expose().split_once("://") {
        Some((_, "")) => Ok(None),
        // Names of stores follow the same rule as those of queues.
        Some((_, name)) => QueueName::new(name).map(Some).map_err(|_| refused()),
        None => Err(refused()),
    }
}

/// The named stores. Each exists as long as it has a connection.
static NAMED: Mutex<BTreeMap<QueueName, Weak<Shared>>> = Mutex::new(BTreeMap::new());

/// Opens the configured store.
pub(crate) fn open(config: &Config) -> Result<Arc<Shared>> {
    let settings = Settings::of(config)?;
    let Some(name) = name_in(&config.driver)? else {
        return Ok(Arc::new(Shared::new(settings)));
    };

    let mut named = NAMED.lock();
    named.retain(|_, store| store.strong_count() > 0);

    if let Some(store) = named.get(&name).and_then(Weak::upgrade) {
        let first = store.lock().settings;
        let differs = |key, first: &dyn Debug, given: &dyn Debug| {
            let open = format!("with which `memory://{name}` is already open");
            Err(ConfigError::new(key, format!("expected {first:?}, {open}, got {given:?}")).into())
        };

        if settings.capacity != first.capacity {
            return differs("memory.capacity", &first.capacity, &settings.capacity);
        }
        if settings.retention != first.retention {
            return differs(
                "dead_letter.retention",
                &first.retention,
                &settings.retention,
            );
        }

        return Ok(store);
    }

    let store = Arc::new(Shared::new(settings));
    named.insert(name, Arc::downgrade(&store));
    Ok(store)
}

inventory::submit! { DriverEntry::new(&[NAME], connect).with_check(check) }
