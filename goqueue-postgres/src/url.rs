//! Reads the URLs of libpq and sqlx.

use std::{env, path::Path, time::Duration};

use goqueue_core::driver::DriverUrl;
use goqueue_sql::{DatabaseUrl, UrlOption, tls};
use sqlx::{
    ConnectOptions,
    postgres::{PgConnectOptions, PgSslMode},
};

use crate::driver::NAME;

pub(crate) const SCHEMES: &[&str] = &[NAME, "postgresql"];

const URL_FORM: &str = "`postgres://[user[:password]@]host[:port]/database`";

/// The servers that a URL names.
#[derive(Default)]
pub(crate) struct Hosts {
    /// At least one. They differ only in their addresses.
    pub(crate) all: Vec<PgConnectOptions>,
    pub(crate) connect_timeout: Option<Duration>,
    /// Whether to refuse a read-only server when connecting.
    pub(crate) must_write: bool,
}

/// What has been read of a URL.
#[derive(Default)]
struct Parts {
    servers: Hosts,
    hosts: Vec<String>,
    ports: Vec<Option<u16>>,
    roots: Option<Roots>,
    /// Options for sqlx, which adds the `PG…` variables and the password file.
    passed: Vec<(String, String)>,
}

#[derive(Clone, Copy, PartialEq)]
enum Roots {
    System,
    File,
    /// A file in `PGSSLROOTCERT`, which alone does not require TLS.
    Variable,
}

/// Parses a URL. Errors never quote the URL, since any part may be a misplaced secret.
pub(crate) fn parse(url: &DriverUrl) -> Result<Hosts, String> {
    let scheme = url.scheme();
    if !SCHEMES.contains(&scheme.as_str()) {
        return Err(format!("expected {URL_FORM}, got scheme `{scheme}`"));
    }

    let url = DatabaseUrl::parse(url)?;
    let mut parts = Parts::default();
    parts.pass("application_name", "goqueue");
    parts.pass("user", &url.user);
    parts.pass("password", &url.password);
    parts.pass("dbname", &url.database);

    // With a socket as an option, this host still selects the line of the password file.
    if !url.hosts[0].0.starts_with('/') {
        parts.pass("host", &url.hosts[0].0);
    }
    (parts.hosts, parts.ports) = url.hosts.into_iter().unzip();

    parts.roots = match env::var("PGSSLROOTCERT").as_deref() {
        Ok("system") => Some(Roots::System),
        Ok("") | Err(_) => None,
        Ok(_) => Some(Roots::Variable),
    };

    for option in &url.options {
        parts.read(option)?;
    }

    let hosts = parts.hosts.len();
    let ports = parts.ports.len();
    if ports != 1 && ports != hosts {
        return Err(format!(
            "expected one port, or one for each host, got {ports} for {hosts}"
        ));
    }

    let all = parts.hosts.iter().zip(parts.ports.iter().cycle());
    parts.servers.all = all
        .map(|(host, port)| parts.server(host, *port))
        .collect::<Result<_, _>>()?;
    parts.servers.must_write |= hosts > 1;
    Ok(parts.servers)
}

impl Parts {
    fn pass(&mut self, name: &str, value: &str) {
        if !value.is_empty() {
            self.passed.push((name.into(), value.into()));
        }
    }

    fn read(&mut self, option: &UrlOption) -> Result<(), String> {
        let name = &option.name;
        let value = option.value.as_str();
        let expected = |what| format!("option `{name}`: expected {what}, got `{value}`");
        let instead = |advice| Err(format!("unsupported option `{name}`: {advice}"));
        match (&*option.key(), value) {
            ("host", _) => self.hosts = value.split(',').map(String::from).collect(),
            ("port", _) => {
                self.ports = value
                    .split(',')
                    .map(DatabaseUrl::port)
                    .collect::<Result<_, _>>()?;
            }
            ("hostaddr", _) if value.parse::<std::net::IpAddr>().is_err() => {
                return Err(expected("one IP address"));
            }
            (key @ ("user" | "password" | "dbname" | "hostaddr" | "options"), _) => {
                self.pass(key, value);
            }
            _ if name.starts_with("options[") => self.pass(name, value),
            ("applicationname", _) => self.pass("application_name", value),
            ("connecttimeout", _) => {
                let seconds: i32 = value.parse().map_err(|_| expected("a number of seconds"))?;
                let seconds = u64::try_from(seconds).ok().filter(|seconds| *seconds > 0);
                self.servers.connect_timeout = seconds.map(Duration::from_secs);
            }
            ("targetsessionattrs", "any" | "prefer-standby") => {}
            ("targetsessionattrs", "read-write" | "primary") => self.servers.must_write = true,
            ("targetsessionattrs", _) => {
                return Err(expected(
                    "`read-write`, `primary` or `any`, since a queue writes",
                ));
            }
            ("sslmode", _) if value.parse::<PgSslMode>().is_ok() => self.pass("sslmode", value),
            ("sslmode", _) => {
                return Err(expected(
                    "`disable`, `allow`, `prefer`, `require`, `verify-ca` or `verify-full`",
                ));
            }
            // Inserted first, so that an explicit `sslmode` overrides it and is never weakened.
            ("ssl", "true") | ("requiressl", "1") => {
                self.passed.insert(0, ("sslmode".into(), "require".into()));
            }
            ("sslrootcert" | "sslca", _) if option.is_system() => self.roots = Some(Roots::System),
            ("sslrootcert" | "sslca", _) => {
                self.pass("sslrootcert", option.file()?);
                self.roots = Some(Roots::File);
            }
            (key @ ("sslcert" | "sslkey"), _) => self.pass(key, option.file()?),
            // The driver satisfies these options anyway.
            ("channelbinding" | "gssencmode", "prefer" | "disable")
            | ("sslminprotocolversion", "TLSv1" | "TLSv1.1" | "TLSv1.2")
            | ("sslmaxprotocolversion", "TLSv1.3")
            | ("sslcertmode", "allow")
            | ("sslsni", "1") => {}
            // These options tune a client. The driver ignores them, and uses its own settings.
            (
                "clientencoding"
                | "fallbackapplicationname"
                | "loadbalancehosts"
                | "sslcompression"
                | "sslnegotiation"
                | "statementcachecapacity"
                | "tcpusertimeout",
                _,
            ) => {}
            (key, _) if key.starts_with("keepalives") => {}
            ("passfile", _) => return instead("set the variable `PGPASSFILE`"),
            ("service", _) => return instead("write the host, user and database into the URL"),
            ("sslpassword", _) => return instead("use an `sslkey` that is not encrypted"),
            ("sslminprotocolversion", _) => return instead("set it on the server"),
            _ => option.skip(NAME, "sslmode=verify-full")?,
        }

        Ok(())
    }

    fn server(&self, host: &str, port: Option<u16>) -> Result<PgConnectOptions, String> {
        let mut query = form_urlencoded::Serializer::new(String::new());
        query.extend_pairs(&self.passed);
        query.extend_pairs((!host.is_empty()).then_some(("host", host)));
        query.extend_pairs(port.map(|port| ("port", port.to_string())));

        let mut options: PgConnectOptions = format!("postgres://?{}", query.finish())
            .parse()
            .map_err(|_| format!("invalid URL; expected {URL_FORM}"))?;

        // The directory of a socket may be relative.
        let socket = Path::new(host).join(format!(".s.PGSQL.{}", options.get_port()));
        if host.contains('/') || (!host.is_empty() && socket.exists()) {
            options = options.socket(host);
        }

        Ok(self.with_roots(options.disable_statement_logging()))
    }

    /// Applies the root certificates and a matching `sslmode`. sqlx ignores the roots unless the
    /// mode asks to verify.
    fn with_roots(&self, options: PgConnectOptions) -> PgConnectOptions {
        use PgSslMode::{Allow, Disable, Prefer, Require, VerifyCa, VerifyFull};

        match (self.roots, options.get_ssl_mode()) {
            (_, Disable) => options,
            // Anyone can get a certificate from a public authority, so only its name proves
            // something.
            (Some(Roots::System), _) => options
                .ssl_mode(VerifyFull)
                .ssl_root_cert_from_pem(tls::system_roots()),
            (Some(_), Require) | (Some(Roots::File), Allow | Prefer) => options.ssl_mode(VerifyCa),
            (None, VerifyCa | VerifyFull) => {
                let own = env::home_dir().map(|home| home.join(".postgresql/root.crt"));
                let mut roots = tls::system_roots();
                roots.extend(
                    own.and_then(|file| std::fs::read(file).ok())
                        .unwrap_or_default(),
                );
                options.ssl_root_cert_from_pem(roots)
            }
            _ => options,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(rest: &str) -> Result<Hosts, String> {
        parse(&DriverUrl::new(format!("postgresql://{rest}")))
    }

    #[test]
    fn each_form_names_its_servers() {
        for (url, hosts) in [
            (
                "app:p%40ss@db.example:5433/shop?sslmode=require",
                &["db.example:5433"][..],
            ),
            ("app@/shop?host=/run/postgresql", &["/run/postgresql"]),
            ("app@%2Frun%2Fpostgresql/shop", &["/run/postgresql"]),
            ("app@localhost/shop?host=./run", &["./run"]),
            ("?host=src&port=1&user=app&dbname=shop", &["src:1"]),
            ("app@[::1]:1,b:2/shop", &["[::1]:1", "b:2"]),
            ("app@/shop?host=a,b&port=1", &["a:1", "b:1"]),
        ] {
            let servers = read(url).unwrap();
            assert_eq!(format!("{servers:?}"), format!("{hosts:?}"));
            assert_eq!(servers.all[0].get_username(), "app");
            assert_eq!(servers.all[0].get_database(), Some("shop"));
        }

        let url = read("app:a+b&c@d%23@h/shop").unwrap().all[0].to_url_lossy();
        assert_eq!(url.password(), Some("a%2Bb%26c%40d%23"));
    }

    #[test]
    fn tls_options_are_never_weakened() {
        for (options, mode) in [
            ("ssl=true", "Require"),
            ("ssl-mode=verify-full&ssl=true", "VerifyFull"),
            ("sslrootcert=system", "VerifyFull"),
            ("sslrootcert=system&sslmode=require", "VerifyFull"),
            ("ssl-ca=Cargo.toml", "VerifyCa"),
        ] {
            let servers = read(&format!("h/d?{options}")).unwrap();
            assert_eq!(format!("{:?}", servers.all[0].get_ssl_mode()), mode);
        }
    }

    #[test]
    fn a_refusal_names_the_cause_and_no_secret() {
        for (url, expected) in [
            ("h/d?channel_binding=require", "use `sslmode=verify-full`"),
            (
                "h/d?require_auth=scram-sha-256",
                "security option `require_auth`",
            ),
            ("h/d?sslcrl=revoked.pem", "security option `sslcrl`"),
            ("h/d?slmode=require", "security option `slmode`"),
            ("h/d?sslpassword=hunter2", "not encrypted"),
            ("h/d?sslrootcert=~/ca.pem", "only a shell expands `~`"),
            ("h/d?target_session_attrs=standby", "a queue writes"),
            ("h/d?connect_timeout=soon", "a number of seconds"),
            ("h/d?port=1,2", "one for each host"),
            ("?service=shop", "write the host"),
            ("u:a#hunter2@h/d", "`%23`"),
            ("u:hunter2/a@h/d", "`%2F`"),
            ("u:1?hunter2@h/d", "`%3F`"),
            ("u:1?hunter2=a@h/d", "`%3F`"),
            ("u:hunter2%ff@h/d", "`%25`"),
        ] {
            let problem = read(url).unwrap_err();
            assert!(
                problem.contains(expected) && !problem.contains("hunter2"),
                "{url}: {problem}"
            );
        }
    }
}
