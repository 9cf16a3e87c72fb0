//! Finds settings that are missing, or that a call does not apply.

use std::sync::atomic::{AtomicBool, Ordering};

use super::{BY_PROGRAM, Config, ConfigError, Setting};
use crate::error::Error;

impl Config {
    /// Refuses a configuration without a URL, whose jobs would be lost at the exit. For the log; not
    /// part of the public API.
    #[doc(hidden)]
    pub fn require_driver(&self) -> Result<(), Error> {
        if self.sources.has("driver") || self.driver != Self::default().driver {
            return Ok(());
        }

        let folder = std::env::current_dir().unwrap_or_default();
        let problem = format!(
            "no backend is set: put its URL into `driver` in `{}`, or into the variable \
             GOQUEUE_DRIVER; `memory://` keeps jobs only until the program ends",
            folder.join("goqueue.toml").display()
        );
        Err(ConfigError::new("driver", problem).into())
    }

    /// Warns once in a process if the program has not loaded this configuration, and
    /// [`load`](Self::load) would return other settings. `call` names the function that received
    /// this configuration, and `cure` the call that would apply those settings. For the log and the
    /// drivers; not part of the public API.
    #[doc(hidden)]
    pub fn warn_of_unread(&self, call: &str, cure: &str) {
        static HAS_WARNED: AtomicBool = AtomicBool::new(false);

        if self.is_loaded() {
            return;
        }

        let unread = match Self::load() {
            Ok(loaded) => {
                let mut settings = loaded.settings_beyond(self);
                // A pool takes the place of the URL.
                settings.retain(|setting| {
                    setting.key != "driver" || self.sources.of("driver").is_some()
                });
                listed(&settings)
            }
            Err(error) => format!("the file and the environment ({error})"),
        };

        if !unread.is_empty() && !HAS_WARNED.swap(true, Ordering::Relaxed) {
            tracing::warn!("`{call}` does not read {unread}; `{cure}` does");
        }
    }

    /// Returns whether `goqueue.toml` or the environment asks for encryption, while this
    /// configuration was built without reading them.
    pub(crate) fn misses_encryption(&self) -> bool {
        !self.is_loaded()
            && match Self::load() {
                Ok(loaded) => loaded.encryption.codecs.encrypts(),
                // The program lacks the Cargo feature or the file of a key.
                Err(Error::Config(error)) => error.key.starts_with("encryption"),
                Err(_) => false,
            }
    }

    fn is_loaded(&self) -> bool {
        let mut sources = self.settings().into_iter().filter_map(|one| one.source);
        sources.any(|source| source != BY_PROGRAM)
    }

    /// Warns if this configuration differs from `used` in the URL, the driver's table or these
    /// further keys, which only apply when a driver connects. For the log; not part of the public
    /// API.
    #[doc(hidden)]
    pub fn warn_of_connection_settings(&self, used: &Self, driver: &str, keys: &[&str]) {
        let mut unapplied = self.settings_beyond(used);
        unapplied.retain(|Setting { key, .. }| {
            key == "driver" || keys.contains(&key.as_str()) || key.split('.').next() == Some(driver)
        });

        if !unapplied.is_empty() {
            tracing::warn!(
                "`with_config` does not apply {}; pass the configuration to the call that connects",
                listed(&unapplied)
            );
        }
    }

    /// Returns the settings that have neither their default nor their value in `other`.
    fn settings_beyond(&self, other: &Self) -> Vec<Setting> {
        let known = [other.settings(), Self::default().settings()].concat();
        let is_known = |own: &Setting| {
            let mut known = known.iter();
            known.any(|other| other.key == own.key && other.value == own.value)
        };

        let mut settings = self.settings();
        settings.retain(|setting| !is_known(setting));
        settings
    }
}

/// Names each setting and where it was set, without its value.
fn listed(settings: &[Setting]) -> String {
    let named = settings.iter().map(|setting| match &setting.source {
        Some(source) => format!("`{}` (set by {source})", setting.key),
        None => format!("`{}`", setting.key),
    });
    Vec::from_iter(named).join(", ")
}
