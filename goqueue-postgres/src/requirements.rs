//! Set-ups in which the driver's statements would succeed, and still lose or block jobs.

use sqlx::{AssertSqlSafe, PgConnection, Row};

use crate::{config::PostgresConfig, error::Fault, schema};

/// Servers with the protocol of PostgreSQL on which jobs are unsafe: a part of their `version()`,
/// their name, and why.
const IMITATIONS: [(&str, &str, &str); 3] = [
    (
        "CockroachDB",
        "CockroachDB",
        "its SKIP LOCKED skips rows that are not locked, so jobs would be left behind",
    ),
    (
        "-YB-",
        "YugabyteDB",
        "each connection caches numbers of a sequence, so ordering keys would stay blocked",
    ),
    (
        "Redshift",
        "Redshift",
        "it does not enforce unique constraints, which the keys of jobs rely on",
    ),
];
/// Other servers with the protocol of PostgreSQL. They are untested, but not known to be unsafe.
const UNTESTED: [&str; 7] = [
    "Greenplum",
    "Cloudberry",
    "Materialize",
    "RisingWave",
    "CrateDB",
    "QuestDB",
    "openGauss",
];

/// Returns why a server with this `version()` is refused, if jobs are unsafe on it.
pub(crate) fn imitation(version: &str) -> Option<String> {
    let (_, name, why) = IMITATIONS
        .iter()
        .find(|(part, ..)| version.contains(part))?;
    Some(format!("{name} is not supported: {why}"))
}

/// Returns a warning if a server with this `version()` is not PostgreSQL.
pub(crate) fn untested(version: &str) -> Option<String> {
    let name = UNTESTED.iter().find(|name| version.contains(*name))?;
    Some(format!(
        "{name} is untested: goqueue relies on the row locks, sequences and triggers of PostgreSQL itself"
    ))
}

/// Returns a problem of the session or the tables, and its fix.
pub(crate) async fn problem(
    connection: &mut PgConnection,
    settings: &PostgresConfig,
) -> Result<Option<(String, String)>, Fault> {
    let query = schema::set_local(settings.schema.as_deref()) + sql!("requirements");
    let row = sqlx::raw_sql(AssertSqlSafe(query))
        .fetch_one(connection)
        .await?;

    let name = |column| row.try_get::<Option<String>, _>(column);
    Ok(if row.try_get("skips_triggers")? {
        Some((
            "`session_replication_role` is `replica`, which turns off the triggers that unblock jobs".into(),
            "reset it for this role and database: `ALTER ROLE … RESET session_replication_role`".into(),
        ))
    } else if let Some(trigger) = name("disabled_trigger")? {
        Some((
            format!("the trigger `{trigger}` is disabled, so blocked jobs would never run"),
            format!("run `ALTER TABLE goqueue_jobs ENABLE TRIGGER {trigger}`"),
        ))
    } else {
        name("hidden_table")?.map(|table| {
            (
                format!("row-level security hides all rows of `{table}` from this user"),
                format!(
                    "connect as the owner, or run `CREATE POLICY goqueue ON {table} TO … USING (true)`"
                ),
            )
        })
    })
}
