//! Warns of settings that a call does not apply.

use std::sync::atomic::{AtomicBool, Ordering};

use super::{Config, Setting};
use crate::driver::DriverUrl;

impl Config {
    /// Returns the default settings for `TYPE::connect_url`. Warns once in a process if [`load`](Self::load) would return others.
    /// For the log; not part of the public API.
    #[doc(hidden)]
    #[must_use]
    pub fn for_connect_url(url: &str, type_name: &str) -> Self {
        static HAS_WARNED: AtomicBool = AtomicBool::new(false);
        let config = Self::default().with_driver(DriverUrl::new(url));
        let unapplied = match Self::load() {
            Ok(loaded) => listed(&loaded.settings_beyond(&config)),
            Err(error) => format!("the file and the environment ({error})"),
        };
        if !unapplied.is_empty() && !HAS_WARNED.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                "`{type_name}::connect_url` does not read {unapplied}; `{type_name}::connect(&Config::load()?)` does"
            );
        }
        config
    }

    /// Warns of the settings in which this configuration differs from `used`, and which only apply when a driver connects.
    pub(crate) fn warn_of_connection_settings(&self, used: &Self, driver: &str) {
        let mut unapplied = self.settings_beyond(used);
        unapplied.retain(|Setting { key, .. }| {
            ["state.url", "finished.url", "dead_letter.retention"].contains(&key.as_str())
                || key.split('.').next() == Some(driver)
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
