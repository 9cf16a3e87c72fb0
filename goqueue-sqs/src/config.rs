//! The configuration table `[sqs]`, and the options of the URL.

use std::{fmt, sync::Arc, time::Duration};

use goqueue_core::{
    Config, Result,
    config::{ConfigError, deserialize_duration},
    driver::{ConnectFuture, Driver, DriverEntry, DriverUrl},
};
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use url::Url;

use crate::{
    SqsDriver,
    diagnose::diagnose,
    driver::NAME,
    limits::{MAX_DELAY, MAX_VISIBILITY, MIN_VISIBILITY, RETENTION},
    names::{Names, check_prefix},
};

/// The URL schemes of this driver.
pub const SCHEMES: &[&str] = &["sqs"];

/// The table `[sqs]` of the configuration. Options of the URL, `?KEY=VALUE`, take precedence.
/// Durations can only be set in the table.
#[derive(Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct SqsConfig {
    /// Uses FIFO queues, which have ordering keys and unique keys. Their names end in `.fifo`.
    /// Default: `false`.
    pub fifo: bool,
    /// Creates a missing queue when it is first used. Meant for development. Default: `false`.
    pub create_queues: bool,
    /// Another endpoint, such as `"http://127.0.0.1:4566"` for an emulator. Default: that of the
    /// region.
    pub endpoint: Option<String>,
    /// The profile in the configuration files of the AWS SDK. Default: chosen by the SDK.
    pub profile: Option<String>,
    /// The access key id of static credentials. It needs `sqs.secret_access_key`. Without static
    /// credentials, the SDK looks in the environment, the profile, and the instance metadata.
    /// Default: none.
    pub access_key_id: Option<String>,
    /// The secret access key of static credentials. Default: none.
    pub secret_access_key: Option<String>,
    /// The session token, if the static credentials are temporary. Default: none.
    pub session_token: Option<String>,
    /// A role to assume. Default: none.
    pub role_arn: Option<String>,
    /// The external id, if the role of `sqs.role_arn` requires one. Default: none.
    pub external_id: Option<String>,
    /// Another endpoint of STS, for assuming the role. Default: that of the region.
    pub sts_endpoint: Option<String>,
    /// How long a call waits for the response, in addition to the wait of a long poll. Default:
    /// `"5s"`.
    #[serde(deserialize_with = "deserialize_duration")]
    pub response_timeout: Duration,
    /// How long opening a connection may take. Default: `"3s"`.
    #[serde(deserialize_with = "deserialize_duration")]
    pub connect_timeout: Duration,
    /// The longest delay of a message. Lower it for an implementation of SQS that allows less.
    /// Default: `"15m"`.
    #[serde(deserialize_with = "deserialize_duration")]
    pub max_delay: Duration,
    /// The longest time for which a received message can be hidden. Lower it for an implementation
    /// of SQS that allows less. Default: `"12h"`.
    #[serde(deserialize_with = "deserialize_duration")]
    pub max_visibility: Duration,
}

impl Default for SqsConfig {
    fn default() -> Self {
        Self {
            fifo: false,
            create_queues: false,
            endpoint: None,
            profile: None,
            access_key_id: None,
            secret_access_key: None,
            session_token: None,
            role_arn: None,
            external_id: None,
            sts_endpoint: None,
            response_timeout: Duration::from_secs(5),
            connect_timeout: Duration::from_secs(3),
            max_delay: MAX_DELAY,
            max_visibility: MAX_VISIBILITY,
        }
    }
}

impl fmt::Debug for SqsConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SqsConfig")
            .field("fifo", &self.fifo)
            .field("create_queues", &self.create_queues)
            .field("has_static_credentials", &self.access_key_id.is_some())
            .field("has_role", &self.role_arn.is_some())
            .finish_non_exhaustive()
    }
}

/// The validated settings of a driver.
#[derive(Clone)]
pub(crate) struct Settings {
    pub(crate) table: SqsConfig,
    pub(crate) region: Option<String>,
    pub(crate) names: Names,
    pub(crate) dead_retention: Duration,
}

impl Settings {
    pub(crate) fn of(config: &Config) -> Result<Self> {
        let (region, prefix) = region_and_prefix(&config.driver)?;
        let mut table: SqsConfig = config.driver_table(NAME)?;
        for (key, value) in config.driver.options() {
            set(&mut table, key, decoded(value)?)?;
        }

        check_credentials(&table)?;
        check_values(&table)?;

        let dead_retention = config.dead_letter.retention;
        if !RETENTION.contains(&dead_retention) {
            let problem = format!("expected 1m to 14days on SQS, got {dead_retention:?}");
            return Err(ConfigError::new("dead_letter.retention", problem).into());
        }

        Ok(Self {
            region,
            names: Names {
                prefix,
                is_fifo: table.fifo,
            },
            table,
            dead_retention,
        })
    }
}

/// Checks the URL and the table `[sqs]` without connecting, for its [`DriverEntry`].
///
/// # Errors
/// The configuration errors of [`SqsDriver::connect`].
pub fn check(config: &Config) -> Result<()> {
    Settings::of(config).map(drop)
}

/// Connects with a configuration, for its [`DriverEntry`].
#[must_use = "a driver connects when this is awaited"]
pub fn connect(config: Config) -> ConnectFuture {
    Box::pin(async move { Ok(Arc::new(SqsDriver::connect(&config).await?) as Arc<dyn Driver>) })
}

inventory::submit! {
    DriverEntry::new(SCHEMES, connect).with_check(check).with_diagnose(diagnose)
}

fn invalid(problem: impl fmt::Display) -> ConfigError {
    ConfigError::new("driver", format!("invalid SQS URL: {problem}"))
}

fn decoded(text: &str) -> Result<String, ConfigError> {
    let decoded = percent_decode_str(text).decode_utf8();
    Ok(decoded.map_err(|_| invalid("expected UTF-8"))?.into_owned())
}

/// Parses `sqs://[REGION]/[PREFIX]`. Without a region, the SDK looks for one.
fn region_and_prefix(url: &DriverUrl) -> Result<(Option<String>, String), ConfigError> {
    let rest = url.expose().split_once("://").map_or("", |(_, rest)| rest);
    let place = rest.split(['?', '#']).next().unwrap_or_default();
    if place.contains('@') {
        return Err(invalid(
            "expected no user: set credentials in the environment, a profile or the table `[sqs]`",
        ));
    }

    let (region, prefix) = place.split_once('/').unwrap_or((place, ""));
    let is_valid = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    if !region.bytes().all(is_valid) {
        let problem = format!("expected a region such as `eu-west-1`, got `{region}`");
        return Err(invalid(problem));
    }

    let prefix = decoded(prefix)?;
    check_prefix(&prefix).map_err(invalid)?;
    Ok(((!region.is_empty()).then(|| region.to_owned()), prefix))
}

fn set(table: &mut SqsConfig, key: &str, value: String) -> Result<(), ConfigError> {
    let flag = || match goqueue_core::config::parse_flag(&value) {
        Some(flag) => Ok(flag),
        None => Err(invalid(format!(
            "option `{key}`: expected `true` or `false`, got `{value}`"
        ))),
    };

    let text = match key {
        "fifo" => {
            table.fifo = flag()?;
            return Ok(());
        }
        "create_queues" => {
            table.create_queues = flag()?;
            return Ok(());
        }
        "endpoint" => &mut table.endpoint,
        "profile" => &mut table.profile,
        "access_key_id" => &mut table.access_key_id,
        "secret_access_key" => &mut table.secret_access_key,
        "session_token" => &mut table.session_token,
        "role_arn" => &mut table.role_arn,
        "external_id" => &mut table.external_id,
        "sts_endpoint" => &mut table.sts_endpoint,
        _ => {
            return Err(invalid(format!(
                "unknown option `{key}`: expected `fifo`, `create_queues`, `endpoint`, `profile`, \
                 `access_key_id`, `secret_access_key`, `session_token`, `role_arn`, `external_id` \
                 or `sts_endpoint`"
            )));
        }
    };

    *text = Some(value);
    Ok(())
}

/// Checks that no setting is missing that another one requires.
fn check_credentials(table: &SqsConfig) -> Result<(), ConfigError> {
    let id = ("access_key_id", &table.access_key_id);
    let role = ("role_arn", &table.role_arn);
    let secret = ("secret_access_key", &table.secret_access_key);

    for ((key, value), required) in [
        (id, secret),
        (secret, id),
        (("session_token", &table.session_token), id),
        (("external_id", &table.external_id), role),
        (("sts_endpoint", &table.sts_endpoint), role),
    ] {
        if value.is_some() && required.1.is_none() {
            let problem = format!("required when `sqs.{key}` is set");
            return Err(ConfigError::new(format!("sqs.{}", required.0), problem));
        }
    }

    Ok(())
}

fn check_values(table: &SqsConfig) -> Result<(), ConfigError> {
    for (key, value) in [
        ("endpoint", &table.endpoint),
        ("sts_endpoint", &table.sts_endpoint),
    ] {
        let is_valid = |url: Url| {
            matches!(url.scheme(), "http" | "https") && url.has_host() && url.password().is_none()
        };
        if value
            .as_ref()
            .is_some_and(|url| !Url::parse(url).is_ok_and(is_valid))
        {
            let problem =
                "expected an `http://` or `https://` URL with a host and without a password";
            return Err(ConfigError::new(format!("sqs.{key}"), problem));
        }
    }

    let millisecond = Duration::from_millis(1);
    let second = Duration::from_secs(1);
    for (key, value, allowed) in [
        (
            "response_timeout",
            table.response_timeout,
            millisecond..=Duration::MAX,
        ),
        (
            "connect_timeout",
            table.connect_timeout,
            millisecond..=Duration::MAX,
        ),
        ("max_delay", table.max_delay, second..=MAX_DELAY),
        (
            "max_visibility",
            table.max_visibility,
            MIN_VISIBILITY..=MAX_VISIBILITY,
        ),
    ] {
        if !allowed.contains(&value) {
            let range = match allowed.end() {
                &Duration::MAX => format!("at least {:?}", allowed.start()),
                end => format!("{:?} to {end:?}", allowed.start()),
            };
            let problem = format!("expected {range}, got {value:?}");
            return Err(ConfigError::new(format!("sqs.{key}"), problem));
        }
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(url: &str, table: &str) -> Result<Settings, String> {
        let text = format!("driver = \"{url}\"\n[sqs]\n{table}");
        Settings::of(&Config::from_toml(&text).unwrap()).map_err(|error| error.to_string())
    }

    #[test]
    fn options_of_the_url_take_precedence_over_the_table() {
        let settings = settings(
            "sqs://eu-west-1/p-?fifo=true&endpoint=http%3A%2F%2F127.0.0.1:1",
            "fifo = false\ncreate_queues = true",
        )
        .unwrap();

        assert!(settings.table.fifo && settings.names.is_fifo && settings.table.create_queues);
        assert_eq!(
            settings.table.endpoint.as_deref(),
            Some("http://127.0.0.1:1")
        );
    }

    #[test]
    fn the_region_and_the_prefix_may_be_missing() {
        for (url, region, prefix) in [
            ("sqs://eu-west-1/shop-", Some("eu-west-1"), "shop-"),
            ("sqs://eu-west-1", Some("eu-west-1"), ""),
            ("sqs:///shop_", None, "shop_"),
            ("SQS://?fifo=true", None, ""),
        ] {
            let settings = settings(url, "").unwrap();
            assert_eq!(
                (settings.region.as_deref(), &*settings.names.prefix),
                (region, prefix)
            );
        }
    }

    #[test]
    fn invalid_values_are_named_with_what_is_expected() {
        for (url, table, part) in [
            ("sqs://AKIA:hunter2@eu-west-1/", "", "expected no user"),
            ("sqs://Ireland/", "", "got `Ireland`"),
            ("sqs://localhost:4566/", "", "got `localhost:4566`"),
            ("sqs://eu-west-1/a/b", "", "got `a/b`"),
            ("sqs://eu-west-1/a.b", "", "got `a.b`"),
            ("sqs://eu-west-1/%ff", "", "expected UTF-8"),
            (
                "sqs://r/?nonsense=1",
                "",
                "unknown option `nonsense`: expected `fifo`",
            ),
            (
                "sqs://r/?fifo=maybe",
                "",
                "option `fifo`: expected `true` or `false`, got `maybe`",
            ),
            (
                "sqs://r/?access_key_id=a",
                "",
                "`sqs.secret_access_key`: required when `sqs.access_key_id` is set",
            ),
            (
                "sqs://r/",
                "secret_access_key = \"hunter2\"",
                "`sqs.access_key_id`: required when",
            ),
            (
                "sqs://r/",
                "session_token = \"hunter2\"",
                "`sqs.access_key_id`: required when",
            ),
            (
                "sqs://r/",
                "external_id = \"hunter2\"",
                "`sqs.role_arn`: required when `sqs.external_id` is set",
            ),
            (
                "sqs://r/",
                "endpoint = \"localhost:4566\"",
                "`sqs.endpoint`: expected an `http://`",
            ),
            (
                "sqs://r/",
                "endpoint = \"http://u:hunter2@h\"",
                "`sqs.endpoint`: expected an",
            ),
            (
                "sqs://r/",
                "max_delay = \"16m\"",
                "`sqs.max_delay`: expected 1s to 900s, got 960s",
            ),
            (
                "sqs://r/",
                "max_visibility = \"13h\"",
                "`sqs.max_visibility`: expected",
            ),
            (
                "sqs://r/",
                "response_timeout = \"0s\"",
                "`sqs.response_timeout`: expected at least 1ms, got 0ns",
            ),
            ("sqs://r/", "nonsense = 1", "nonsense"),
            (
                "sqs://r/",
                "[dead_letter]\nretention = \"15days\"",
                "expected 1m to 14days on SQS",
            ),
        ] {
            let Err(error) = settings(url, table) else {
                panic!("{url} {table}")
            };

            assert!(error.contains(part), "{error}");
            assert!(!error.contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn no_secret_is_shown() {
        let settings = settings(
            "sqs://r/?secret_access_key=hunter2&access_key_id=AKIA22",
            "session_token = \"tok-44\"",
        )
        .unwrap();

        let shown = format!("{:?}", settings.table);
        assert!(
            !["hunter2", "AKIA22", "tok-44"]
                .iter()
                .any(|secret| shown.contains(secret))
        );
    }
}
