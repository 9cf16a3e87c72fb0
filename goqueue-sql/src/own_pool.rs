//! The configuration of a driver that connects like the program's own pool.

use goqueue_core::{Config, driver::DriverUrl};
use percent_encoding::percent_decode_str;

/// Returns the configuration that the queues on a pool get. Warns if it lacks the settings of the
/// file and the environment, since programs often pass `Config::default()` with a pool.
///
/// If `config.driver` names another database than the pool, this logs a warning and resets the
/// setting. Otherwise the dashboard would show and diagnose that database. Hosts are not compared,
/// since one of the two may be a pooler.
#[must_use]
pub fn config_of_pool(config: &Config, driver: &str, database: Option<&str>) -> Config {
    config.warn_of_unread("with_pool", "with_pool(pool, &Config::load()?)");

    let url = &config.driver;
    let unset = Config::default().driver;
    let is_same = url.scheme().starts_with(driver)
        && Option::zip(database_in(url), database).is_none_or(|(named, own)| named == own);
    if is_same || *url == unset {
        return config.clone();
    }

    tracing::warn!(
        "`with_pool` does not apply `driver` ({url}): it uses the database of the pool, which is another one"
    );
    config.clone().with_driver(unset)
}

/// Returns the path of a URL, unless it is empty.
fn database_in(url: &DriverUrl) -> Option<String> {
    let (_, rest) = url.expose().split_once("://")?;
    let (_, path) = rest.split('?').next()?.split_once('/')?;
    (!path.is_empty()).then(|| percent_decode_str(path).decode_utf8_lossy().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_url_of_the_same_database_stays() {
        for (url, stays) in [
            ("postgres://app:secret@db/shop?sslmode=require", true),
            ("postgresql://pooler:6432/%73hop", true),
            ("postgres://?host=/run/postgresql", true),
            ("postgres://db/other", false),
            ("redis://db/shop", false),
        ] {
            let config = Config::default().with_driver(url);
            let own = config_of_pool(&config, "postgres", Some("shop"));
            assert_eq!(own.driver == config.driver, stays, "{url}");
        }
    }
}
