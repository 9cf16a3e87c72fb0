//! The URL and the login of sentinels.

use std::fmt;

use goqueue_core::{
    config::{self, ConfigError},
    driver::DriverUrl,
};
use redis::ConnectionInfo;
use serde::Deserialize;

use crate::{RedisConfig, connector::Connector, url::Servers};

const DEFAULT_PORT: u16 = 26379;

/// A password that `Debug` does not show.
#[derive(Clone, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub(crate) struct Password(String);

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

/// Parses any URL of the driver. For a sentinel URL, also returns the name of the primary. The
/// servers then have the addresses of the sentinels with the login and the database of the primary.
pub(crate) fn parse_url(
    url: &DriverUrl,
    has_password: bool,
) -> Result<(Servers, Option<String>), ConfigError> {
    let scheme = url.scheme();
    let Some(scheme) = scheme.strip_suffix("-sentinel") else {
        return Ok((Servers::parse(url, has_password)?, None));
    };

    let invalid = |problem| ConfigError::new("driver", format!("invalid URL: {problem}"));
    let rest = url.expose().split_once("://").map_or("", |(_, rest)| rest);
    let (login, rest) = rest.split_at(rest.rfind('@').map_or(0, |at| at + 1));
    let (rest, options) = crate::url::split_options(rest);

    let (hosts, path) = rest.split_once('/').unwrap_or((rest, ""));
    let (name, database) = path.split_once('/').unwrap_or((path, ""));
    if name.is_empty() {
        return Err(invalid(
            "expected the name of the primary after the hosts, such as `/mymaster`",
        ));
    }

    let one = |host: &str| {
        let has_port = host.contains(':') && !host.ends_with(']');
        let port = if has_port {
            String::new()
        } else {
            format!(":{DEFAULT_PORT}")
        };
        Servers::parse(
            &DriverUrl::new(format!(
                "{scheme}://{login}{host}{port}/{database}{options}"
            )),
            has_password,
        )
    };

    let mut hosts = hosts.split(',').map(str::trim);
    let mut servers = one(hosts.next().unwrap_or_default())?;
    for host in hosts {
        servers.nodes.extend(one(host)?.nodes);
    }

    Ok((servers, Some(name.into())))
}

/// Returns the logins to try at a sentinel. Unless the `[redis]` table has a login for sentinels,
/// the first try has no login, and the second has the login of the URL.
pub(super) fn logins(
    node: &ConnectionInfo,
    table: &RedisConfig,
    of_primary: &Connector,
) -> Result<Vec<(Connector, ConnectionInfo)>, ConfigError> {
    let with = |user: Option<&str>, password: Option<&str>| {
        let mut settings =
            redis::RedisConnectionInfo::default().set_protocol(redis::ProtocolVersion::RESP3);
        if let Some(user) = user {
            settings = settings.set_username(user);
        }
        if let Some(password) = password {
            settings = settings.set_password(password);
        }
        node.clone().set_redis_settings(settings)
    };

    let of_url = node.redis_settings();
    let user = table.sentinel_username.as_deref();
    let fixed = Connector::new(table, None);

    match (&table.sentinel_password_file, &table.sentinel_password) {
        (Some(file), _) => {
            let password = config::Password::file("redis.sentinel_password_file", file)?;
            Ok(vec![(
                Connector::new(table, Some(password)),
                with(user, None),
            )])
        }
        (None, Some(password)) => Ok(vec![(fixed, with(user, Some(&password.0)))]),
        (None, None) if user.is_some() => Err(ConfigError::new(
            "redis.sentinel_password",
            "required when `redis.sentinel_username` is set",
        )),
        (None, None) => Ok(vec![
            (fixed, with(None, None)),
            (
                of_primary.clone(),
                with(of_url.username(), of_url.password()),
            ),
        ]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_name_login_and_database_are_parsed() {
        let url = DriverUrl::new("rediss-sentinel://me:p@w/,@a,b:1,[::1]/jobs/3");
        let (servers, name) = parse_url(&url, false).unwrap();

        assert_eq!(servers.to_string(), "a:26379,b:1,::1:26379");
        assert_eq!(name.as_deref(), Some("jobs"));
        let login = servers.nodes[0].redis_settings();
        assert_eq!(
            (login.username(), login.password(), login.db()),
            (Some("me"), Some("p@w/,"), 3)
        );
        assert!(servers.has_tls());
    }

    #[test]
    fn errors_name_the_problem_and_no_secret() {
        for (rest, expected) in [
            ("a,b", "name of the primary"),
            ("a//0", "name of the primary"),
            ("a,,b/jobs", "host"),
            ("a/jobs/x", "database"),
            ("a/jobs?password=hunter2", "unsupported option"),
        ] {
            let url = DriverUrl::new(format!("redis-sentinel://:hunter2@{rest}"));
            let error = parse_url(&url, false).err().unwrap().to_string();
            assert!(
                error.contains(expected) && !error.contains("hunter2"),
                "{error}"
            );
        }
    }
}
