//! The settings that the driver's statements need, whatever the defaults of the server, the
//! database and the role.
//!
//! They are sent as `options` when a connection opens, and then checked, since poolers drop or
//! refuse them. A `SET` is no substitute: behind a pooler in transaction mode, it would change the
//! sessions of other clients. So each transaction then has its own settings.

use std::fmt::Write;

use sqlx::{PgConnection, Row, postgres::PgConnectOptions};

use crate::{config::PostgresConfig, error::Fault, schema};

pub(crate) const DROPPED: &str = "a pooler or a proxy does not pass on the driver's session settings, so each \
     statement runs in a transaction that sets them";
pub(crate) const FIX: &str = "set `postgres.pooler = true`, and `postgres.listen_url` for notifications; or connect \
     to the server itself, which saves three round trips per statement";

/// The settings that only apply to whole sessions.
///
/// `enable_seqscan` is off, since a plan that was made while a table was empty would scan the whole
/// table later. `idle_session_timeout` is off, since the pool closes idle connections by itself.
const OF_SESSIONS: [(&str, &str); 4] = [
    ("default_transaction_isolation", "read committed"),
    ("enable_seqscan", "off"),
    ("extra_float_digits", "2"),
    ("idle_session_timeout", "0"),
];

/// Ends the time limits of a role, for statements that may take long. `transaction_timeout` is new
/// in version 17.
pub(crate) fn no_time_limits(scope: Scope) -> String {
    let is_local = matches!(scope, Scope::Transaction);
    format!(
        "SELECT set_config(name, '0', {is_local}) FROM pg_settings WHERE name IN ('lock_timeout', \
         'statement_timeout', 'idle_in_transaction_session_timeout', 'transaction_timeout');"
    )
}

/// How long a setting lasts.
#[derive(Clone, Copy)]
pub(crate) enum Scope {
    Session,
    Transaction,
}

/// Names and values of settings.
#[derive(Clone, Debug, Default)]
pub(crate) struct Session {
    settings: Vec<(&'static str, String)>,
    /// The options of the URL that decide which tables are used.
    of_url: Vec<(&'static str, String)>,
}

impl Session {
    pub(crate) fn new(config: &PostgresConfig, url: &PgConnectOptions) -> Self {
        let given = |name| value_in(url.get_options().unwrap_or_default(), name);
        let mut settings = vec![
            // Compiling a plan takes longer than running it.
            ("jit", "off".into()),
            // Until the statistics know of a backlog, each claim would otherwise read and sort all
            // of it.
            ("enable_bitmapscan", "off".into()),
            ("goqueue.notify", "off".into()),
            ("lock_timeout", config.lock_timeout().to_string()),
        ];

        // The limit is long enough that the driver times out first. A shorter limit of the role
        // would fail every large call.
        let limit = config.answer_timeout.as_millis() * 2 + config.lock_timeout();
        for name in ["statement_timeout", "idle_in_transaction_session_timeout"] {
            let limit = limit.min(i32::MAX as u128).to_string();
            settings.extend(given(name).is_none().then_some((name, limit)));
        }

        let mut of_url = Vec::from_iter(given("role").map(|role| ("role", role)));
        match &config.schema {
            Some(name) => settings.push(("search_path", schema::quoted(name))),
            None => of_url.extend(given("search_path").map(|path| ("search_path", path))),
        }

        Self { settings, of_url }
    }

    /// Adds the settings to the options of a connection.
    pub(crate) fn added_to(&self, options: PgConnectOptions) -> PgConnectOptions {
        let settings = self.settings.iter().map(|(name, value)| (name, value));
        options.options(OF_SESSIONS).options(settings)
    }

    /// Returns the statements that begin a transaction with the settings.
    pub(crate) fn begin(&self) -> String {
        let mut begin = String::from("BEGIN ISOLATION LEVEL READ COMMITTED");
        for (name, value) in &self.settings {
            let _ = write!(begin, "; SET LOCAL {name} = {value}");
        }
        begin
    }

    /// Returns whether a connection has the settings.
    pub(crate) async fn is_set(&self, connection: &mut PgConnection) -> sqlx::Result<bool> {
        let row = match sqlx::raw_sql(sql!("session")).fetch_one(connection).await {
            // A server that fails this query is refused later, with an error that names it.
            Err(sqlx::Error::Database(_)) => return Ok(false),
            row => row?,
        };

        let own = self.settings.iter().map(|(name, value)| (*name, &**value));
        Ok(OF_SESSIONS.into_iter().chain(own).all(|(name, value)| {
            let found = row.try_get::<Option<&str>, _>(name);
            found.ok().is_none_or(|found| found == Some(value))
        }))
    }

    /// Refuses a connection that lacks an option of the URL, and so may lead to the jobs of another
    /// program.
    pub(crate) async fn check_url(&self, connection: &mut PgConnection) -> Result<(), Fault> {
        for (name, value) in &self.of_url {
            let show = sqlx::AssertSqlSafe(format!("SHOW {name}"));
            let row = sqlx::raw_sql(show).fetch_one(&mut *connection).await?;

            // A pooler that tracks a setting may write it in another way.
            let bare = |text: &str| text.replace([' ', '"'], "");
            if bare(row.try_get(0)?) != bare(value) {
                return Err(Fault::Unusable(format!(
                    "a pooler or a proxy has dropped the URL's option `{name}`, so other tables would be used; \
                     remove it, and set `postgres.schema` or the default of the role (`ALTER ROLE … SET {name}`)"
                )));
            }
        }

        Ok(())
    }
}

/// Returns the last value of a setting in `options`, such as `-c name=value` or `--name=value`.
fn value_in(options: &str, name: &str) -> Option<String> {
    // A backslash escapes a space. No option contains NUL.
    let options = options.replace("\\ ", "\0");
    options.split_whitespace().rev().find_map(|word| {
        let word = word.trim_start_matches("--").trim_start_matches("-c");
        let (key, value) = word.split_once('=')?;
        let is_wanted = key.replace('-', "_").eq_ignore_ascii_case(name);
        is_wanted.then(|| value.replace('\0', " ").replace('\\', ""))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_spelling_of_an_option_is_found() {
        for options in [
            r"-c search_path=a,\ b",
            r"-csearch_path=old -cSEARCH_PATH=a,\ b -c jit=on",
            r"endpoint=x --search-path=a,\ b",
        ] {
            assert_eq!(value_in(options, "search_path").unwrap(), "a, b");
            assert_eq!(value_in(options, "role"), None);
        }
    }
}
