//! The log in the memory of the process.

mod admin;
mod backend;
mod collect;
mod deliveries;
mod fetch;
mod groups;
mod listing;
mod members;
mod offsets;
mod partition;
mod publish;
mod reader;
mod settle;
mod state;
mod timeline;

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Weak},
};

use goqueue_core::{
    config::{Config, ConfigError},
    driver::DriverUrl,
    error::{Error, Result},
};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use self::state::State;
use crate::{
    connect::{LogConnectFuture, LogEntry},
    names::GroupName,
    store::LogBackend,
};

/// The driver's name.
const NAME: &str = "memory";

inventory::submit! {
    LogEntry::new(&[NAME], connect)
}

/// A log in the memory of this process.
///
/// Clones share one connection, and [`close`](LogBackend::close) closes it for all of them. The log
/// and its messages are dropped with the last connection. Time is tokio's, so tests can pause it.
#[derive(Clone)]
pub struct MemoryLog {
    state: Arc<Mutex<State>>,
    closed: CancellationToken,
    config: Option<Arc<Config>>,
}

impl MemoryLog {
    /// Creates an empty log.
    #[must_use]
    pub fn new() -> Self {
        Self::on(Arc::new(Mutex::new(State::new())))
    }

    /// Connects to the log that `config.driver` names: `memory://` creates a new one;
    /// `memory://NAME` is shared by all connections of this process with that name, as long as
    /// there is one. It is separate from the job store of the same name.
    ///
    /// # Errors
    /// [`Error::Config`] if the URL is invalid.
    pub fn connect(config: &Config) -> Result<Self> {
        let mut log = match name_in(&config.driver)? {
            "" => Self::new(),
            name => Self::on(shared(name)),
        };
        log.config = Some(Arc::new(config.clone()));
        Ok(log)
    }

    fn on(state: Arc<Mutex<State>>) -> Self {
        Self {
            state,
            closed: CancellationToken::new(),
            config: None,
        }
    }

    /// Runs a call on the log, unless the connection is closed.
    fn call<T>(&self, call: impl FnOnce(&mut State) -> T) -> Result<T> {
        // A panic does not poison this mutex. At most one message is then misplaced, which is
        // better than losing the log.
        let mut state = self.state.lock();
        if self.closed.is_cancelled() {
            return Err(Error::Closed { driver: NAME });
        }

        state.tick();
        Ok(call(&mut state))
    }
}

impl Default for MemoryLog {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for MemoryLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemoryLog")
            .field("closed", &self.closed.is_cancelled())
            .finish_non_exhaustive()
    }
}

fn connect(config: Config) -> LogConnectFuture {
    Box::pin(async move { Ok(Arc::new(MemoryLog::connect(&config)?) as Arc<dyn LogBackend>) })
}

/// Returns the name in `memory://NAME`, or an empty one for `memory://`.
fn name_in(url: &DriverUrl) -> Result<&str, ConfigError> {
    // Names of logs follow the same rule as those of groups.
    let is_allowed = |name: &str| name.is_empty() || GroupName::new(name).is_ok();
    match url.expose().split_once("://") {
        Some((_, name)) if url.scheme() == NAME && is_allowed(name) => Ok(name),
        _ => Err(ConfigError::new(
            "driver",
            format!(
                "expected `memory://` or `memory://NAME`, with a name of 1 to 64 ASCII letters, \
                 digits, `_`, `-` or `.`, got `{url}`"
            ),
        )),
    }
}

/// The named logs, as long as they have connections.
static NAMED: Mutex<BTreeMap<String, Weak<Mutex<State>>>> = Mutex::new(BTreeMap::new());

fn shared(name: &str) -> Arc<Mutex<State>> {
    let mut named = NAMED.lock();
    named.retain(|_, log| log.strong_count() > 0);
    if let Some(log) = named.get(name).and_then(Weak::upgrade) {
        return log;
    }

    let log = Arc::new(Mutex::new(State::new()));
    named.insert(name.to_owned(), Arc::downgrade(&log));
    log
}
