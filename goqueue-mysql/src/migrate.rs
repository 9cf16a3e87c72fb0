//! Schema migrations.

use std::time::Duration;

use goqueue_core::{
    Config, Error, Result,
    config::ConfigError,
    driver::{MigrateFuture, SchemaChange},
};
use sqlx::{Connection, MySqlConnection};
use tokio::time::{Instant, sleep};

use crate::{
    config::{self, MysqlConfig},
    error::Fault,
    id_index,
    pool::dial,
    row,
    session::{Answer, send},
    sql::Message,
};

/// A migration. Migrations are only ever added, and older programs must keep working after a newer
/// one has migrated; `understood_from` marks the exceptions.
struct Step {
    version: u32,
    text: &'static str,
    /// The oldest schema version that a program must support to use these tables.
    understood_from: u32,
}

macro_rules! steps {
    ($($version:literal $file:literal understood_from $understood_from:literal)+) => {
        &[$(Step {
            version: $version,
            text: include_str!(concat!("../migrations/", $file, ".sql")),
            understood_from: $understood_from,
        }),+]
    };
}

/// There is no migration 9: some databases have recorded migration 8 under that number.
const STEPS: &[Step] = steps! {
    1 "0001_jobs" understood_from 1
    2 "0002_queue_messages" understood_from 1
    3 "0003_queue_delivery_state" understood_from 1
    4 "0004_queue_offsets" understood_from 1
    5 "0005_queue_partition_leases" understood_from 1
    6 "0006_queue_subscriber_heartbeats" understood_from 1
    7 "0007_lost_deliveries" understood_from 1
    8 "0008_records" understood_from 1
    10 "0010_groups" understood_from 1
};

/// The schema version of this program.
pub(crate) const OURS: u32 = STEPS[STEPS.len() - 1].version;
/// How long to wait for another program's migration, in seconds.
const LOCK_WAIT: u32 = 60;
/// How long altering a table waits for transactions that use it, in seconds. All other users of the
/// table queue behind it, so it gives up soon, lets them through, and retries.
pub(crate) const TABLE_WAIT: u32 = 1;

/// The server's version and settings.
const SERVER: &str = "SELECT VERSION() AS version, @@max_allowed_packet AS max_packet, \
                      DATABASE() AS db";

const OLDEST_MARIADB: (u32, u32) = (10, 6);
const OLDEST_MYSQL: (u32, u32) = (8, 0);

/// The result of [`migrate`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Migrated {
    /// The previous schema version; 0 if there were no tables.
    pub from: u32,
    /// The current schema version.
    pub to: u32,
}

/// Properties of the server that the driver needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Server {
    pub(crate) max_packet: usize,
    /// Whether INSERT supports RETURNING.
    pub(crate) has_returning: bool,
}

/// Migrates the tables, whatever `mysql.auto_migrate` says. Safe to run from several programs at
/// once; does nothing if the tables are up to date.
///
/// # Errors
/// As for [`MysqlDriver::connect`](crate::MysqlDriver::connect). Needs the privileges to create and
/// alter tables.
pub async fn migrate(config: &Config) -> Result<Migrated> {
    let settings = MysqlConfig::of(config)?;
    let options = config::connect_options(&config.driver)?;
    let work = async {
        let mut connection = dial(&options, settings.acquire_timeout).await?;
        check_server(&mut connection).await?;
        let migrated = bring_up(&mut connection, &settings.prefix).await?;
        id_index::build(&mut connection, &settings.prefix).await?;
        // A failure to close cleanly does no harm.
        let _ = connection.close().await;
        Ok(migrated)
    };
    let migrated: Result<Migrated, Fault> = work.await;
    migrated.map_err(|fault| fault.during("migrate"))
}

/// Runs [`migrate`] for a [`DriverEntry`](goqueue_core::driver::DriverEntry).
#[must_use = "the tables are migrated when this is awaited"]
pub fn migrate_schema(config: Config) -> MigrateFuture {
    Box::pin(async move {
        let Migrated { from, to } = migrate(&config).await?;
        Ok(SchemaChange { from, to })
    })
}

/// Checks the server and the tables, and migrates them if enabled.
pub(crate) async fn prepare(
    connection: &mut MySqlConnection,
    settings: &MysqlConfig,
) -> Result<Server, Fault> {
    let server = check_server(connection).await?;
    let state = state(connection, &settings.prefix).await?;
    refuse_newer(&state, &settings.prefix)?;
    if state.version < OURS {
        if !settings.auto_migrate {
            return Err(Error::from(ConfigError::new(
                "mysql.auto_migrate",
                format!(
                    "the tables `{}_*` have version {}, this program needs {OURS}: run `goqueue \
                     migrate` or turn on `auto_migrate`",
                    settings.prefix, state.version
                ),
            ))
            .into());
        }
        bring_up(connection, &settings.prefix).await?;
    }
    Ok(server)
}

fn refuse_newer(state: &State, prefix: &str) -> Result<(), Fault> {
    if state.understood_from > OURS {
        return Err(Error::from(ConfigError::new(
            "mysql.prefix",
            format!(
                "the tables `{}_*` have version {}, which only programs for version {} or later \
                 support; this one supports up to {OURS}: upgrade it",
                prefix, state.version, state.understood_from
            ),
        ))
        .into());
    }
    Ok(())
}

async fn check_server(connection: &mut MySqlConnection) -> Result<Server, Fault> {
    let answers = ask(connection, SERVER).await?;
    let Some(answer) = answers.first().and_then(|answer| answer.rows.first()) else {
        return Err(Fault::Unusable(
            "the server did not report its version".into(),
        ));
    };
    let version: String = row::get(answer, "version")?;
    check_version(&version)?;
    let database: Option<String> = row::get(answer, "db")?;
    if database.is_none() {
        return Err(Fault::Unusable("no database selected".into()));
    }
    let max_packet: u64 = row::get(answer, "max_packet")?;
    let max_packet = usize::try_from(max_packet).unwrap_or(usize::MAX);
    Ok(Server {
        max_packet,
        has_returning: is_mariadb(&version),
    })
}

fn is_mariadb(version: &str) -> bool {
    version.to_ascii_lowercase().contains("mariadb")
}

/// Parses the result of `SELECT VERSION()`: `10.11.6-MariaDB-…`, `8.4.0`, `9.1.0-…`.
pub(crate) fn check_version(version: &str) -> Result<(), Fault> {
    let mut numbers = version
        .split(|c: char| !c.is_ascii_digit())
        .map_while(|n| n.parse().ok());
    let found: (u32, u32) = (
        numbers.next().unwrap_or_default(),
        numbers.next().unwrap_or_default(),
    );
    let (name, oldest) = if is_mariadb(version) {
        ("MariaDB", OLDEST_MARIADB)
    } else {
        ("MySQL", OLDEST_MYSQL)
    };
    if found >= oldest {
        return Ok(());
    }
    Err(Fault::Unusable(format!(
        "expected {name} {}.{} or later, which has SKIP LOCKED; got `{version}`",
        oldest.0, oldest.1
    )))
}

pub(crate) struct State {
    pub(crate) version: u32,
    pub(crate) understood_from: u32,
}

pub(crate) async fn state(connection: &mut MySqlConnection, prefix: &str) -> Result<State, Fault> {
    const NO_SUCH_TABLE: u16 = 1146;
    let text = format!(
        "SELECT COALESCE(MAX(version), 0) AS version, \
         COALESCE(MAX(understood_from), 0) AS understood_from FROM {prefix}_migrations"
    );
    let answers = match ask(connection, &text).await {
        Ok(answers) => answers,
        Err(fault) if fault.number() == Some(NO_SUCH_TABLE) => {
            return Ok(State {
                version: 0,
                understood_from: 0,
            });
        }
        Err(fault) => return Err(fault),
    };
    match answers.first().and_then(|answer| answer.rows.first()) {
        Some(answer) => Ok(State {
            version: row::get(answer, "version")?,
            understood_from: row::get(answer, "understood_from")?,
        }),
        None => Ok(State {
            version: 0,
            understood_from: 0,
        }),
    }
}

/// Applies the missing migrations, one program at a time.
async fn bring_up(connection: &mut MySqlConnection, prefix: &str) -> Result<Migrated, Fault> {
    // Named locks are global to the server and have at most 64 characters.
    let lock =
        format!("LEFT(CONCAT('goqueue-migrate-', SHA2(CONCAT(DATABASE(), '/{prefix}'), 256)), 64)");
    let text = format!("SELECT GET_LOCK({lock}, {LOCK_WAIT}) AS got");
    let answers = ask(connection, &text).await?;
    let got: Option<i64> = match answers.first().and_then(|answer| answer.rows.first()) {
        Some(answer) => row::get(answer, "got")?,
        None => None,
    };
    if got != Some(1) {
        return Err(Fault::Unusable(format!(
            "timed out after {LOCK_WAIT} s: another program is migrating the tables `{prefix}_*`"
        )));
    }
    ask(
        connection,
        &format!("SET SESSION lock_wait_timeout = {TABLE_WAIT}"),
    )
    .await?;
    let migrated = apply(connection, prefix).await;
    let _ = ask(connection, "SET SESSION lock_wait_timeout = DEFAULT").await;
    // The lock is released with the connection at the latest.
    let _ = ask(connection, &format!("SELECT RELEASE_LOCK({lock})")).await;
    migrated
}

async fn apply(connection: &mut MySqlConnection, prefix: &str) -> Result<Migrated, Fault> {
    let table = format!(
        "CREATE TABLE IF NOT EXISTS {prefix}_migrations (\
         version INT UNSIGNED NOT NULL PRIMARY KEY, understood_from INT UNSIGNED NOT NULL, \
         applied_at TIMESTAMP NOT NULL DEFAULT CURRENT_TIMESTAMP) ENGINE=InnoDB"
    );
    ask(connection, &table).await?;
    let state = state(connection, prefix).await?;
    refuse_newer(&state, prefix)?;
    let from = state.version;
    for step in STEPS.iter().filter(|step| step.version > from) {
        // Tables cannot be created in a transaction. An interrupted migration starts over, so each
        // of its statements must tolerate its own result.
        let lines = step.text.lines().filter(|line| !line.starts_with("--"));
        let text = lines
            .collect::<Vec<_>>()
            .join("\n")
            .replace("{prefix}", prefix);
        for statement in text
            .split(';')
            .map(str::trim)
            .filter(|text| !text.is_empty())
        {
            change(connection, statement).await?;
        }
        let note = format!(
            "INSERT IGNORE INTO {prefix}_migrations (version, understood_from) VALUES ({}, {})",
            step.version, step.understood_from
        );
        ask(connection, &note).await?;
        tracing::info!(version = step.version, prefix, "migration applied");
    }
    Ok(Migrated {
        from,
        to: from.max(OURS),
    })
}

/// Runs a statement that creates or alters a table.
pub(crate) async fn change(connection: &mut MySqlConnection, statement: &str) -> Result<(), Fault> {
    const COLUMN_EXISTS: u16 = 1060;
    const INDEX_EXISTS: u16 = 1061;
    const TABLE_IN_USE: u16 = 1205;
    let until = Instant::now() + Duration::from_secs(LOCK_WAIT.into());
    loop {
        match ask(connection, statement).await {
            Err(fault) if matches!(fault.number(), Some(COLUMN_EXISTS | INDEX_EXISTS)) => {
                return Ok(());
            }
            Err(fault) if fault.number() == Some(TABLE_IN_USE) && Instant::now() < until => {
                sleep(Duration::from_secs(TABLE_WAIT.into())).await;
            }
            done => return done.map(drop),
        }
    }
}

pub(crate) async fn ask(
    connection: &mut MySqlConnection,
    text: &str,
) -> Result<Vec<Answer>, Fault> {
    Ok(send(connection, Message::of(text)).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_servers_are_refused_by_name() {
        for version in [
            "10.6.0-MariaDB",
            "10.11.19-MariaDB-0+deb12u1",
            "11.4.2-MariaDB",
            "8.0.36",
            "9.7.4",
        ] {
            assert!(check_version(version).is_ok(), "{version}");
        }
        for (version, name) in [
            ("10.5.9-MariaDB", "MariaDB 10.6"),
            ("5.7.44-log", "MySQL 8.0"),
            ("what", "MySQL 8.0"),
        ] {
            let problem = check_version(version).unwrap_err().to_string();
            assert!(
                problem.contains(name) && problem.contains(version),
                "{problem}"
            );
        }
    }

    #[test]
    fn steps_are_numbered_in_order_and_skip_nine() {
        for (step, version) in STEPS.iter().zip((1..9).chain(10..)) {
            assert_eq!(step.version, version);
            assert!((1..=step.version).contains(&step.understood_from));
        }
    }
}
