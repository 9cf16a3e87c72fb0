//! Checks the server and migrates the tables.

use std::time::Duration;

use goqueue_core::{
    Config, Result,
    driver::{MigrateFuture, SchemaChange},
};
use sqlx::{AssertSqlSafe, Connection, PgConnection, Row};
use tokio::time::{sleep, timeout};

use crate::{
    config::{self, PostgresConfig},
    error::Fault,
    id_index, requirements,
    schema::{self, Location},
    sequences,
    session::{self, Scope},
};

/// Each migration sets `version` in `goqueue_schema`. It raises `compatible_with` only if older
/// programs cannot use the tables any more. From the third on, each must be safe to run twice: see
/// `restore_version.sql`.
const MIGRATIONS: [&str; 10] = [
    include_str!("../migrations/0001_jobs.sql"),
    include_str!("../migrations/0002_records.sql"),
    include_str!("../migrations/0003_unblock.sql"),
    include_str!("../migrations/0004_functions.sql"),
    include_str!("../migrations/0005_commits.sql"),
    include_str!("../migrations/0006_routes.sql"),
    include_str!("../migrations/0007_finished.sql"),
    include_str!("../migrations/0008_plans.sql"),
    include_str!("../migrations/0009_group_order.sql"),
    include_str!("../migrations/0010_tags.sql"),
];

/// The schema version of this release.
pub(crate) const VERSION: i32 = MIGRATIONS.len() as i32;

/// How often a migration tries to lock a table that is in use, and the pause between tries, in
/// which other statements can use the table.
const LOCK_TRIES: (u32, Duration) = (20, Duration::from_millis(1_500));

/// The end of the SQL condition under which a migration builds an optional index itself. That needs a
/// lock on the table, which overlapping transactions may never leave free. So all tries but the first
/// replace this text to make the condition false, and leave the index to `id_index`.
const IF_SMALL: &str = "') < 1000000 THEN";

/// Why existing tables have no version.
pub(crate) const NO_VERSION: &str =
    "the table `goqueue_schema` is empty, as after restoring a dump without data";

/// The oldest supported server, as major version and as `server_version_num`.
const OLDEST: (u32, i32) = (15, 150_000);

/// Migrates the tables to the current schema.
pub(crate) fn migrate_schema(config: Config) -> MigrateFuture {
    Box::pin(async move {
        let settings = PostgresConfig::of(&config)?;
        let options = config::connect_options(&config, &settings)?;

        let change = async {
            let mut connection = options.dial(settings.acquire_timeout).await?;
            check_server(&mut connection).await?;
            check_tables(&mut connection, &settings).await?;

            let from = migrate(&mut connection, &settings).await?;
            sequences::advance(&mut connection, settings.schema.as_deref()).await?;
            id_index::build(&mut connection, &options.effective(&settings)).await?;
            connection.close().await?;

            Ok(SchemaChange {
                from: from.unsigned_abs(),
                to: VERSION.max(from).unsigned_abs(),
            })
        };

        change.await.map_err(|fault: Fault| fault.during("migrate"))
    })
}

/// Returns the migrations after the version `from` as one statement, which is atomic whether or not
/// a tool opens a transaction.
pub(crate) fn migration_sql(config: &Config, from: u32) -> Result<String> {
    let mut sql = format!(
        "-- The tables of goqueue, at schema version {VERSION}.\n\
         DO $goqueue$\nDECLARE\n    callers_path text := current_setting('search_path');\n    \
         callers_timeout text := current_setting('lock_timeout');\nBEGIN\n"
    );

    if let Some(name) = PostgresConfig::of(config)?.schema {
        let quoted = schema::quoted(&name);
        let set = schema::set_local(Some(&name));
        sql += &format!(
            "IF to_regnamespace('{quoted}') IS NULL THEN CREATE SCHEMA {quoted}; END IF;\n{set}\n"
        );
    }

    for migration in MIGRATIONS.iter().skip(from as usize) {
        sql += &format!("\nEXECUTE $migration$\n{migration}$migration$;\n");
    }

    Ok(
        sql + "\nPERFORM set_config('search_path', callers_path, true), set_config('lock_timeout', callers_timeout, true);\nEND\n$goqueue$;\n"
    )
}

/// Checks the server, and migrates the tables if the settings allow it.
pub(crate) async fn prepare(
    connection: &mut PgConnection,
    settings: &PostgresConfig,
) -> Result<()> {
    let wait = settings.answer_timeout;
    let prepare = async {
        let check = timeout(wait, async {
            check_server(connection).await?;
            check_tables(connection, settings).await?;

            let location = Location::read(connection, settings).await?;
            if let Some((warning, fix)) = location.warning() {
                tracing::warn!("{warning}; {fix}");
            }

            let version = version(connection, &location).await?;
            if version == 0 && location.found.is_some() && !settings.auto_migrate {
                return Err(Fault::Unusable(format!(
                    "{NO_VERSION}; run `goqueue migrate`"
                )));
            }
            Ok(version)
        });
        let from = check.await.map_err(|_| Fault::Silent(wait))??;

        if from < VERSION && settings.auto_migrate {
            migrate(connection, settings).await?;
        } else if from < VERSION {
            return Err(Fault::Unusable(format!(
                "the tables have schema {from}, and this program needs schema {VERSION}; run \
                 `goqueue migrate`, or set `postgres.auto_migrate = true`"
            )));
        }
        Ok(())
    };

    prepare.await.map_err(|fault| fault.during("connect"))
}

/// Refuses servers on which the driver does not work. Otherwise returns the server's name, with a
/// warning if the server is untested.
pub(crate) async fn check_server(
    connection: &mut PgConnection,
) -> Result<(String, Option<String>), Fault> {
    // Statements without parameters are not prepared, which not all poolers would allow. The name
    // comes first, since other servers may lack the settings.
    let row = sqlx::raw_sql("SELECT version()").fetch_one(&mut *connection);
    let name: String = row.await?.try_get(0)?;
    let short = name.split(" on ").next().unwrap_or_default().to_owned();

    let refuse = |problem| Fault::Unusable(format!("{short}: {problem}"));
    if let Some(problem) = requirements::imitation(&name) {
        return Err(refuse(problem));
    }
    let warning = requirements::untested(&name).inspect(|warning| tracing::warn!("{warning}"));

    let query = "SELECT current_setting('server_version_num'), current_setting('server_encoding')";
    let row = sqlx::raw_sql(query).fetch_one(connection).await?;
    let number: &str = row.try_get(0)?;
    let encoding: &str = row.try_get(1)?;

    match refusal(number.parse().unwrap_or_default(), encoding) {
        Some(problem) => Err(refuse(problem)),
        None => Ok((short, warning)),
    }
}

async fn check_tables(
    connection: &mut PgConnection,
    settings: &PostgresConfig,
) -> Result<(), Fault> {
    match requirements::problem(connection, settings).await? {
        Some((problem, fix)) => Err(Fault::Unusable(format!("{problem}; {fix}"))),
        None => Ok(()),
    }
}

fn refusal(number: i32, encoding: &str) -> Option<String> {
    let (major, oldest) = OLDEST;
    if number < oldest {
        return Some(format!(
            "expected PostgreSQL {major} or later; upgrade the server"
        ));
    }

    // Other encodings cannot store every error text.
    (!matches!(encoding, "UTF8" | "SQL_ASCII")).then(|| {
        format!(
            "the database has the encoding {encoding}; create one with `createdb --encoding UTF8 --template template0`"
        )
    })
}

/// Returns the schema version of the tables; 0 if there are none, or if it is not recorded.
pub(crate) async fn version(
    connection: &mut PgConnection,
    location: &Location,
) -> Result<i32, Fault> {
    let Some(found) = &location.found else {
        return Ok(0);
    };

    let version = "SELECT coalesce(max(version), 0) AS version, \
                   coalesce(max(compatible_with), 0) AS compatible_with FROM goqueue_schema";
    let version = AssertSqlSafe(schema::qualified(version, found));
    let row = sqlx::raw_sql(version).fetch_one(connection).await?;

    let version: i32 = row.try_get("version")?;
    let oldest: i32 = row.try_get("compatible_with")?;
    if oldest > VERSION {
        return Err(Fault::Unusable(format!(
            "the tables have schema {version} of a newer goqueue, and this program knows schema \
             {VERSION}; upgrade this program"
        )));
    }

    Ok(version)
}

/// Applies missing migrations, and returns the version before.
async fn migrate(connection: &mut PgConnection, settings: &PostgresConfig) -> Result<i32, Fault> {
    let (tries, pause) = LOCK_TRIES;
    for number in 1..tries {
        match migrate_once(connection, settings, number == 1).await {
            Err(fault) if matches!(fault.code(), Some("55P03" | "40P01")) => {
                tracing::warn!(
                    "the migration waits for an open transaction that uses the tables of goqueue"
                );
                // sqlx sends the rollback of the dropped transaction only at the next use of the
                // connection.
                connection.ping().await?;
                sleep(pause).await;
            }
            done => return done,
        }
    }

    migrate_once(connection, settings, false).await
}

async fn migrate_once(
    connection: &mut PgConnection,
    settings: &PostgresConfig,
    is_first_try: bool,
) -> Result<i32, Fault> {
    // A stricter default isolation level could hide what another program created while this one
    // waited for the lock. Poolers do not accept the driver's session settings.
    let begin = "BEGIN ISOLATION LEVEL READ COMMITTED";
    let mut tx = connection.begin_with(begin).await?;

    // One program at a time, however long that takes. The number is arbitrary.
    let lock = "SET LOCAL statement_timeout = 0;".to_owned()
        + &session::no_time_limits(Scope::Transaction)
        + "SELECT pg_advisory_xact_lock(7163384699739890)";
    sqlx::raw_sql(AssertSqlSafe(lock)).execute(&mut *tx).await?;

    let location = Location::read(&mut tx, settings).await?;
    if let (Some(name), None) = (&settings.schema, &location.first) {
        let create = format!("CREATE SCHEMA IF NOT EXISTS {}", schema::quoted(name));
        sqlx::raw_sql(AssertSqlSafe(create))
            .execute(&mut *tx)
            .await?;
    }

    if let Some(found) = &location.found {
        // What a migration adds belongs beside the tables, which may not be in the first schema.
        let beside = AssertSqlSafe(schema::set_local(Some(found)));
        sqlx::raw_sql(beside).execute(&mut *tx).await?;
    }

    let mut from = version(&mut tx, &location).await?;
    if from == 0 && location.found.is_some() {
        tracing::warn!("{NO_VERSION}; restoring its row");
        sqlx::raw_sql(sql!("restore_version"))
            .execute(&mut *tx)
            .await?;
        from = version(&mut tx, &location).await?;
    }

    for migration in MIGRATIONS.iter().skip(from.unsigned_abs() as usize) {
        let migration = if is_first_try {
            (*migration).to_owned()
        } else {
            migration.replace(IF_SMALL, "') < 0 THEN")
        };
        sqlx::raw_sql(AssertSqlSafe(migration))
            .execute(&mut *tx)
            .await?;
    }

    tx.commit().await?;
    Ok(from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsupported_servers_are_refused_by_name() {
        assert_eq!(refusal(150_018, "UTF8"), None);
        assert_eq!(refusal(180_001, "UTF8"), None);

        let latin = refusal(180_001, "LATIN1");
        assert!(latin.unwrap().contains("encoding LATIN1"));

        let old = refusal(130_009, "UTF8").unwrap();
        assert!(old.contains("expected PostgreSQL 15 or later"), "{old}");
    }
}
