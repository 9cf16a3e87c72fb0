//! The configuration table `[redis]`.

use std::{path::PathBuf, sync::Arc, time::Duration};

use goqueue_core::{
    Config, Result,
    config::{ConfigError, deserialize_duration},
    driver::{ConnectFuture, Driver, DriverEntry},
};
use redis::{ClientTlsConfig, TlsCertificates};
use serde::Deserialize;

use crate::{
    RedisDriver,
    connector::{Connector, client},
    diagnose::diagnose,
    driver::NAME,
    layout::migrate,
    sentinel::{Password, Sentinels, parse_url},
    url::Servers,
};

/// The URL schemes of this driver.
pub const SCHEMES: &[&str] = &[
    "redis",
    "rediss",
    "redis+unix",
    "redis-cluster",
    "rediss-cluster",
    "redis-sentinel",
    "rediss-sentinel",
];

/// The longest prefix, in bytes.
pub const MAX_PREFIX: usize = 64;

/// The table `[redis]` of the configuration.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct RedisConfig {
    /// The start of every key: 1 to 64 ASCII letters, digits, `_`, `-`, `.` or `:`. Programs with
    /// different prefixes share nothing. Default: `"goqueue"`.
    pub prefix: String,
    /// How long a call waits for the response. After that, the connection counts as broken.
    /// Default: `"5s"`.
    #[serde(deserialize_with = "deserialize_duration")]
    pub response_timeout: Duration,
    /// How long opening a connection may take. Default: `"3s"`.
    #[serde(deserialize_with = "deserialize_duration")]
    pub connect_timeout: Duration,
    /// How often an idle worker polls, in case a notification was lost. Default: `"5s"`.
    #[serde(deserialize_with = "deserialize_duration")]
    pub poll_interval: Duration,
    /// A file with the password, which replaces that of the URL. The URL may then be
    /// `redis://USER@HOST`. The file is read for each new connection, and so are the certificates.
    /// Default: none.
    pub password_file: Option<PathBuf>,
    /// Accepts a server that deletes jobs when it is full: one with an `allkeys-*` policy and a
    /// memory limit. Default: `false`.
    pub allow_eviction: bool,
    /// A PEM file with the authorities that verify the server's certificate. It needs a URL with
    /// TLS. Default: the system's roots.
    pub ca_file: Option<PathBuf>,
    /// A PEM file with a client certificate. It needs `redis.client_key_file`. Default: none.
    pub client_cert_file: Option<PathBuf>,
    /// A PEM file with the private key of the client certificate. Default: none.
    pub client_key_file: Option<PathBuf>,
    /// The user at the sentinels, if they have a login of their own. It needs their password.
    /// Default: none.
    pub sentinel_username: Option<String>,
    /// The password at the sentinels. If unset, sentinels that require a login get the URL's
    /// credentials. Default: none.
    pub(crate) sentinel_password: Option<Password>,
    /// A file with the password at the sentinels, which replaces `redis.sentinel_password`.
    /// Default: none.
    pub sentinel_password_file: Option<PathBuf>,
}

impl Default for RedisConfig {
    fn default() -> Self {
        Self {
            prefix: "goqueue".into(),
            response_timeout: Duration::from_secs(5),
            connect_timeout: Duration::from_secs(3),
            poll_interval: Duration::from_secs(5),
            password_file: None,
            allow_eviction: false,
            ca_file: None,
            client_cert_file: None,
            client_key_file: None,
            sentinel_username: None,
            sentinel_password: None,
            sentinel_password_file: None,
        }
    }
}

/// The validated settings of a driver.
#[derive(Clone)]
pub(crate) struct Settings {
    pub(crate) servers: Servers,
    pub(crate) connector: Connector,
    pub(crate) allows_eviction: bool,
    /// Set if the servers in the URL are sentinels.
    pub(crate) sentinels: Option<Arc<Sentinels>>,
    pub(crate) prefix: String,
    pub(crate) response_timeout: Duration,
    pub(crate) connect_timeout: Duration,
    pub(crate) poll_interval: Duration,
    /// Whether `worker.idle_poll` has raised the poll interval.
    pub(crate) has_idle_poll: bool,
    pub(crate) retention: Duration,
}

impl Settings {
    pub(crate) fn of(config: &Config) -> Result<Self> {
        let table: RedisConfig = config.driver_table(NAME)?;
        check_prefix(&table.prefix)?;

        let idle_poll = config.worker.idle_poll.unwrap_or_default();
        for (key, given) in [
            ("redis.response_timeout", table.response_timeout),
            ("redis.connect_timeout", table.connect_timeout),
            ("redis.poll_interval", table.poll_interval),
        ] {
            if given < Duration::from_millis(1) {
                let problem = format!("expected at least 1ms, got {given:?}");
                return Err(ConfigError::new(key, problem).into());
            }
        }

        let password = config.password(NAME, table.password_file.as_deref())?;
        let (servers, primary) = parse_url(&config.driver, password.is_some())?;
        check_certificates(&table, &servers)?;

        let connector = Connector::new(&table, password);
        let sentinels = |name| Sentinels::new(name, &servers, &table, &connector);
        Ok(Self {
            sentinels: primary.as_deref().map(sentinels).transpose()?,
            connector,
            allows_eviction: table.allow_eviction || config.is_for_diagnosis,
            servers,
            prefix: table.prefix,
            response_timeout: table.response_timeout,
            connect_timeout: table.connect_timeout,
            poll_interval: table.poll_interval.max(idle_poll),
            has_idle_poll: idle_poll > table.poll_interval,
            retention: config.dead_letter.retention,
        })
    }

    /// Returns the number of the database.
    pub(crate) fn database(&self) -> i64 {
        let node = self.servers.nodes.first();
        node.map_or(0, |node| node.redis_settings().db())
    }
}

/// Checks the URL and the table `[redis]` without connecting, for its [`DriverEntry`].
///
/// # Errors
/// The configuration errors of [`RedisDriver::connect`].
pub fn check(config: &Config) -> Result<()> {
    Settings::of(config).map(drop)
}

/// Connects with a configuration, for its [`DriverEntry`].
#[must_use = "a driver connects when this is awaited"]
pub fn connect(config: Config) -> ConnectFuture {
    Box::pin(async move { Ok(Arc::new(RedisDriver::connect(&config).await?) as Arc<dyn Driver>) })
}

inventory::submit! {
    DriverEntry::new(SCHEMES, connect).with_check(check).with_diagnose(diagnose).with_migrate(migrate)
}

/// Checks the prefix. Braces are excluded because they would change the hash tag of a key.
fn check_prefix(prefix: &str) -> Result<(), ConfigError> {
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.:".contains(&byte);
    if (1..=MAX_PREFIX).contains(&prefix.len()) && prefix.bytes().all(fits) {
        return Ok(());
    }

    let problem = format!(
        "expected 1 to {MAX_PREFIX} ASCII letters, digits, `_`, `-`, `.` or `:`, got `{prefix}`"
    );
    Err(ConfigError::new("redis.prefix", problem))
}

fn certificate_files(table: &RedisConfig) -> [(&'static str, &Option<PathBuf>); 3] {
    [
        ("redis.ca_file", &table.ca_file),
        ("redis.client_cert_file", &table.client_cert_file),
        ("redis.client_key_file", &table.client_key_file),
    ]
}

fn check_certificates(table: &RedisConfig, servers: &Servers) -> Result<(), ConfigError> {
    let files = certificate_files(table);
    let given = files.iter().find(|(_, file)| file.is_some());
    if let (Some((key, _)), false) = (given, servers.has_tls()) {
        let problem =
            "requires a URL with TLS: `rediss://`, `rediss-cluster://` or `rediss-sentinel://`";
        return Err(ConfigError::new(*key, problem));
    }

    if table.ca_file.is_some() && servers.skips_verification() {
        let problem = "has no effect, since the URL accepts any certificate: remove its option";
        return Err(ConfigError::new("redis.ca_file", problem));
    }

    match client(servers.nodes[0].clone(), certificates(table)?) {
        Ok(_) => Ok(()),
        Err(error) => Err(ConfigError::new("redis", error.to_string())),
    }
}

pub(crate) fn certificates(table: &RedisConfig) -> Result<Option<TlsCertificates>, ConfigError> {
    let [ca, cert, client_key] =
        certificate_files(table).map(|(key, file)| read(key, file.as_ref()));

    let client_tls = match (cert?, client_key?) {
        (None, None) => None,
        (Some(client_cert), Some(client_key)) => Some(ClientTlsConfig {
            client_cert,
            client_key,
        }),
        (Some(_), None) => {
            let problem = "required when `redis.client_cert_file` is set";
            return Err(ConfigError::new("redis.client_key_file", problem));
        }
        (None, Some(_)) => {
            let problem = "required when `redis.client_key_file` is set";
            return Err(ConfigError::new("redis.client_cert_file", problem));
        }
    };

    let root_cert = ca?;
    let is_any = root_cert.is_some() || client_tls.is_some();
    Ok(is_any.then_some(TlsCertificates {
        client_tls,
        root_cert,
    }))
}

fn read(key: &str, file: Option<&PathBuf>) -> Result<Option<Vec<u8>>, ConfigError> {
    let Some(file) = file else { return Ok(None) };
    let read = std::fs::read(file).map_err(|error| {
        ConfigError::new(key, format!("failed to read `{}`: {error}", file.display()))
    })?;

    if !read.windows(11).any(|window| window == b"-----BEGIN ") {
        return Err(ConfigError::new(
            key,
            format!("`{}` is not a PEM file", file.display()),
        ));
    }

    Ok(Some(read))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(toml: &str) -> Result<Settings, String> {
        Settings::of(&Config::from_toml(toml).unwrap()).map_err(|error| error.to_string())
    }

    const URL: &str = "driver = \"redis://127.0.0.1\"\n";

    #[test]
    fn an_absent_table_is_the_default() {
        let settings = settings(URL).unwrap();
        assert_eq!(settings.prefix, "goqueue");
        assert_eq!(settings.response_timeout, Duration::from_secs(5));
        assert!(settings.connector.certificates().unwrap().is_none());
    }

    #[test]
    fn wrong_values_are_named_with_what_is_allowed() {
        let cases = [
            (
                "prefix = \"a{b}\"",
                "config key `redis.prefix`: expected 1 to 64 ASCII letters, digits, `_`, `-`, `.` \
                 or `:`, got `a{b}`",
            ),
            (
                "prefix = \"\"",
                "config key `redis.prefix`: expected 1 to 64 ASCII letters",
            ),
            (
                "response_timeout = \"0s\"",
                "config key `redis.response_timeout`: expected at least 1ms, got 0ns",
            ),
            (
                "response_timeout = 5",
                "config key `redis.response_timeout`: invalid type",
            ),
            (
                "prefiks = \"x\"",
                "config key `redis.prefiks`: unknown field `prefiks`",
            ),
            (
                "ca_file = \"/nowhere/ca.pem\"",
                "config key `redis.ca_file`: requires a URL with TLS",
            ),
        ];

        for (line, expected) in cases {
            let error = settings(&format!("{URL}[redis]\n{line}\n")).err().unwrap();
            assert!(error.starts_with(expected), "{error}");
        }
    }

    #[test]
    fn certificate_files_are_read_and_come_in_pairs() {
        let cases = [
            (
                "ca_file = \"/nowhere/ca.pem\"",
                "`redis.ca_file`: failed to read `/nowhere/ca.pem`",
            ),
            (
                "ca_file = \"/dev/null\"",
                "`redis.ca_file`: `/dev/null` is not a PEM file",
            ),
        ];

        for (line, expected) in cases {
            let toml = format!("driver = \"rediss://127.0.0.1\"\n[redis]\n{line}\n");
            let error = settings(&toml).err().unwrap();
            assert!(error.contains(expected), "{error}");
        }
    }
}
