//! Reads the URLs of sqlx.

use goqueue_core::driver::DriverUrl;
use goqueue_sql::{DatabaseUrl, UrlOption, tls};
use sqlx::{
    ConnectOptions,
    mysql::{
        MySqlConnectOptions,
        MySqlSslMode::{Disabled, Preferred, Required, VerifyCa, VerifyIdentity},
    },
};

use crate::driver::NAME;

const URL_FORM: &str = "`mysql://[user[:password]@]host[:port]/database`";

pub(crate) fn parse(url: &DriverUrl) -> Result<MySqlConnectOptions, String> {
    let scheme = url.scheme();
    if scheme != NAME {
        return Err(format!("expected {URL_FORM}, got scheme `{scheme}`"));
    }

    let url = DatabaseUrl::parse(url)?;
    let [(host, port)] = &*url.hosts else {
        return Err(format!("the URL has several hosts; expected {URL_FORM}"));
    };

    let mut options = MySqlConnectOptions::new()
        .port(port.unwrap_or(3306))
        .database(&url.database)
        .disable_statement_logging();
    if !url.user.is_empty() {
        options = options.username(&url.user);
    }
    if !url.password.is_empty() {
        options = options.password(&url.password);
    }
    options = url.options.iter().try_fold(options, with_option)?;

    if !host.is_empty() {
        options = options.host(host);
    } else if options.get_socket().is_none() {
        return Err(format!("the URL has no host; expected {URL_FORM}"));
    }
    if url.database.is_empty() {
        return Err(format!("the URL has no database name; expected {URL_FORM}"));
    }

    let ca = url.options.iter().rfind(|option| is_ca(option));
    // sqlx ignores the roots unless the mode asks to verify.
    Ok(match (ca, options.get_ssl_mode()) {
        (_, Disabled) | (None, Preferred | Required) => options,
        (None, _) => options.ssl_ca_from_pem(tls::system_roots()),
        // Anyone can get a certificate from a public authority, so the host name has to be verified
        // too.
        (Some(ca), _) if ca.is_system() => options
            .ssl_mode(VerifyIdentity)
            .ssl_ca_from_pem(tls::system_roots()),
        (Some(ca), Preferred | Required) => options.ssl_mode(VerifyCa).ssl_ca(ca.file()?),
        (Some(ca), _) => options.ssl_ca(ca.file()?),
    })
}

fn is_ca(option: &UrlOption) -> bool {
    matches!(&*option.key(), "sslca" | "sslrootcert")
}

fn with_option(
    options: MySqlConnectOptions,
    option: &UrlOption,
) -> Result<MySqlConnectOptions, String> {
    let name = &option.name;
    let value = &option.value;

    Ok(match &*option.key() {
        "sslmode" => options.ssl_mode(value.replace('-', "_").parse().map_err(|_| {
            format!(
                "option `{name}`: expected `disabled`, `preferred`, `required`, `verify_ca` or \
                 `verify_identity`, got `{value}`"
            )
        })?),
        "sslcert" => options.ssl_client_cert(option.file()?),
        "sslkey" => options.ssl_client_key(option.file()?),
        "tlssniservername" => options.tls_sni_servername(value),
        "socket" | "unixsocket" => options.socket(option.file()?),
        "user" => options.username(value),
        "password" => options.password(value),
        // These options describe the program's sessions. The driver's own sessions always use
        // utf8mb4 and UTC.
        "charset" | "collation" | "timezone" | "statementcachecapacity" => options,
        _ if is_ca(option) => options,
        _ => {
            option.skip(NAME, "ssl-mode=verify_identity")?;
            options
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(url: &str) -> String {
        format!("{:?}", parse(&url.into()).unwrap())
    }

    #[test]
    fn other_spellings_give_the_same_options() {
        for (given, clean) in [
            ("charset=utf8mb4&collation=utf8mb4_unicode_ci", ""),
            (
                "charset=latin1&timezone=%2B02:00&statement-cache-capacity=0",
                "",
            ),
            ("parseTime=true&useSSL=false", ""),
            ("sslMode=REQUIRED", "ssl-mode=required"),
            ("ssl_ca=Cargo.toml", "ssl-mode=verify-ca&ssl-ca=Cargo.toml"),
            ("ssl-ca=system", "ssl-mode=verify_identity"),
        ] {
            assert!(
                read(&format!("mariadb://h/d?{given}")) == read(&format!("mysql://h/d?{clean}")),
                "{given}"
            );
        }

        assert_eq!(
            read("mysql:///d?socket=.&user=u&password=p"),
            read("mysql://u:p@localhost/d?socket=.")
        );
        assert!(
            parse(&"mysql://h/d?prefix=shop".into())
                .unwrap_err()
                .contains("`[mysql]` table")
        );
    }
}
