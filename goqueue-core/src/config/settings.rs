//! The effective settings as text, with their sources.

use std::{collections::BTreeMap, fmt, time::Duration};

use serde_json::Value;

use super::{
    Config, Limit, Password,
    secrets::{is_secret, redact},
};

/// An effective setting.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Setting {
    /// The key as written in the file, such as `worker.lease`.
    pub key: String,
    /// The value as written in the file, without quotes. `***` for a secret.
    pub value: String,
    /// The file or the variable that set it; `None` for a default.
    pub source: Option<String>,
}

/// The file or variable that set each key.
#[derive(Clone, Default)]
pub(super) struct Sources(BTreeMap<String, Option<String>>);

/// Lists only the keys whose source has a name.
impl std::fmt::Debug for Sources {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_map().entries(self.named()).finish()
    }
}

impl Sources {
    pub(super) fn add(&mut self, key: impl Into<String>, source: impl Into<String>) {
        self.0.insert(key.into(), Some(source.into()));
    }

    /// Returns the file or the variable that set `key`.
    pub(super) fn of(&self, key: &str) -> Option<String> {
        self.0.get(key).cloned().flatten()
    }

    /// Returns whether `key` is set, even if its source is TOML text and so has no name.
    pub(super) fn has(&self, key: &str) -> bool {
        self.0.contains_key(key)
    }

    fn named(&self) -> impl Iterator<Item = (&String, &String)> {
        self.0
            .iter()
            .filter_map(|(key, source)| Some((key, source.as_ref()?)))
    }

    /// Adds every key below `value`.
    pub(super) fn add_all(&mut self, value: &Value, origin: &dyn Fn(&str) -> Option<String>) {
        leaves("", value, &mut |key, _| {
            self.0.insert(key.into(), origin(key));
        });
    }
}

impl Config {
    /// Returns all effective settings, including defaults, in the order of the documentation.
    /// Driver-specific tables contain only keys that were set. Secrets are redacted.
    #[must_use]
    pub fn settings(&self) -> Vec<Setting> {
        let mut list = List {
            sources: &self.sources,
            settings: Vec::new(),
        };

        list.put("driver", &self.driver);
        list.put("enqueue_timeout", &written(self.enqueue_timeout));
        self.put_worker(&mut list);
        self.put_retry(&mut list);
        list.put("dead_letter.mode", &mode(self));
        list.put(
            "dead_letter.retention",
            &written(self.dead_letter.retention),
        );

        if let Some(url) = &self.state {
            list.put("state.url", url);
            if self.passwords.of(url).is_some_and(Password::is_file) {
                list.put("state.password_file", &"***");
            }
        }
        self.put_finished(&mut list);
        self.put_limits(&mut list);

        for (key, value) in &self.encryption.settings {
            list.put(key, value);
        }
        for (name, table) in &self.tables.0 {
            leaves(name, table, &mut |key, value| match value {
                _ if is_secret(key) => list.put(key, &"***"),
                Value::String(text) => list.put(key, text),
                other => list.put(key, other),
            });
        }

        list.settings
    }

    /// Returns the environment variable that has set a key, or any key inside the table of that
    /// name.
    pub(crate) fn variable_of(&self, key: &str) -> Option<&str> {
        let is_meant = |other: &str| {
            other
                .strip_prefix(key)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        };

        let mut sources = self.sources.named();
        let (_, variable) = sources
            .find(|(other, source)| is_meant(other) && source.starts_with(super::load::PREFIX))?;
        Some(variable)
    }

    fn put_worker(&self, list: &mut List<'_>) {
        let worker = &self.worker;
        list.put("worker.concurrency", &worker.concurrency);
        list.put("worker.lease", &written(worker.lease));
        list.put("worker.shutdown_grace", &written(worker.shutdown_grace));
        match worker.timeout {
            Some(timeout) => list.put("worker.timeout", &written(timeout)),
            None => list.put("worker.timeout", &"30m without progress"),
        }

        list.put("worker.max_lost_workers", &worker.max_lost_workers);
        list.put(
            "worker.unknown_job_timeout",
            &written(worker.unknown_job_timeout),
        );

        if worker.queues.is_empty() {
            list.put("worker.queues", &"those of the job types, and default");
        }
        for (name, weight) in &worker.queues {
            list.put(&format!("worker.queues.{name}"), weight);
        }
        for (name, jobs) in &worker.queue_concurrency {
            list.put(&format!("worker.queue_concurrency.{name}"), jobs);
        }

        list.put("worker.strict", &worker.strict);
        list.put("worker.reserve_ahead", &worker.reserve_ahead);
        list.put("worker.prefetch", &worker.prefetch);
        list.put("worker.strict_priorities", &worker.strict_priorities);
        match worker.idle_poll {
            Some(time) => list.put("worker.idle_poll", &written(time)),
            None => list.put("worker.idle_poll", &"off"),
        }
    }

    fn put_finished(&self, list: &mut List<'_>) {
        if let Some(keep) = self.finished.keep {
            list.put("finished.keep", &written(keep));
        }
        if self.finished.keep.is_some() {
            list.put("finished.max_payload", &self.finished.max_payload);
        }
        if let Some(most) = self.finished.max_jobs {
            list.put("finished.max_jobs", &most);
        }
        if let Some(url) = &self.finished.url {
            list.put("finished.url", url);
            if self.passwords.of(url).is_some_and(Password::is_file) {
                list.put("finished.password_file", &"***");
            }
        }
    }

    fn put_limits(&self, list: &mut List<'_>) {
        for (name, limit) in &self.limits {
            // Destructured, so that a new field cannot be forgotten here.
            let Limit {
                queues,
                concurrency,
                rate,
                units,
                budget,
            } = limit;

            list.put(&format!("limits.{name}.queues"), &queues.join(", "));
            if let Some(concurrency) = concurrency {
                list.put(&format!("limits.{name}.concurrency"), &concurrency);
            }
            if let Some(rate) = rate {
                list.put(&format!("limits.{name}.rate"), &rate);
            }
            if let Some(units) = units {
                list.put(&format!("limits.{name}.units"), units);
            }
            if let Some(budget) = budget {
                list.put(&format!("limits.{name}.budget"), budget);
            }
        }
    }

    fn put_retry(&self, list: &mut List<'_>) {
        // Serialized as it is stored with a job: durations in whole milliseconds.
        let retry = serde_json::to_value(self.retry).unwrap_or_default();

        for key in [
            "max_attempts",
            "initial_delay",
            "multiplier",
            "max_delay",
            "jitter",
        ] {
            let name = format!("retry.{key}");
            match (&retry[key], key) {
                (Value::Number(millis), "initial_delay" | "max_delay") => {
                    let millis = Duration::from_millis(millis.as_u64().unwrap_or_default());
                    list.put(&name, &written(millis));
                }
                (value, _) => list.put(&name, value),
            }
        }
    }
}

struct List<'a> {
    sources: &'a Sources,
    settings: Vec<Setting>,
}

impl List<'_> {
    fn put(&mut self, key: &str, value: &dyn fmt::Display) {
        self.settings.push(Setting {
            key: key.into(),
            value: redact(&value.to_string()).into_owned(),
            source: self.sources.of(key),
        });
    }
}

fn mode(config: &Config) -> String {
    let mode = serde_json::to_value(config.dead_letter.mode).unwrap_or_default();
    mode.as_str().unwrap_or_default().into()
}

fn written(duration: Duration) -> humantime::FormattedDuration {
    humantime::format_duration(duration)
}

/// Calls `visit` with the key and value of every leaf of `value`.
pub(super) fn leaves(key: &str, value: &Value, visit: &mut dyn FnMut(&str, &Value)) {
    let Value::Object(entries) = value else {
        return visit(key, value);
    };

    for (name, value) in entries {
        let key = if key.is_empty() {
            name.clone()
        } else {
            format!("{key}.{name}")
        };
        leaves(&key, value, visit);
    }
}
