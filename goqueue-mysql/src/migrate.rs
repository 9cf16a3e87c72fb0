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
    config::MysqlConfig,
    dial::Target,
    error::Fault,
    id_index, log_index,
    requirements::{check_engines, check_server},
    row,
    session::{Answer, send},
    sql::{Message, sql},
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
    11 "0011_finished" understood_from 1
    12 "0012_log_pending" understood_from 1
};

/// The schema version of this program.
pub(crate) const OURS: u32 = STEPS[STEPS.len() - 1].version;
/// How long to wait for another program's migration, in seconds.
const LOCK_WAIT: u32 = 60;
/// How long altering a table waits for transactions that use it, in seconds. All other users of the
/// table queue behind it, so it gives up soon, lets them through, and retries.
const TABLE_WAIT: u32 = 1;
const NO_SUCH_TABLE: u16 = 1146;

/// Properties of the server that the driver needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Server {
    pub(crate) max_packet: usize,
    /// Whether the index `pending` existed when the driver connected.
    #[cfg_attr(
        not(feature = "log"),
        allow(dead_code, reason = "only the log reads it")
    )]
    pub(crate) has_log_index: bool,
}

/// Migrates the tables, whatever `mysql.auto_migrate` says. Safe to run from several programs at
/// once; does nothing if the tables are up to date.
///
/// # Errors
/// As for [`MysqlDriver::connect`](crate::MysqlDriver::connect). Needs the privileges to create and
/// alter tables.
pub async fn migrate(config: &Config) -> Result<SchemaChange> {
    let settings = MysqlConfig::of(config)?;
    let target = Target::of(config, &settings)?;

    let work = async {
        let mut connection = target.dial(settings.acquire_timeout).await?;
        check_server(&mut connection).await?;

        let migrated = bring_up(&mut connection, &settings.prefix).await?;
        id_index::build(&mut connection, &settings.prefix).await?;

        if log_index::is_missing(&mut connection, &settings.prefix).await? {
            let all = Vec::from_iter(
                STEPS
                    .iter()
                    .flat_map(|step| step.statements(&settings.prefix)),
            );
            if let Some(build) = all.iter().find(|text| log_index::is_built_by(text)) {
                change(&mut connection, build).await?;
            }
        }

        // A failure to close cleanly does no harm.
        let _ = connection.close().await;
        Ok(migrated)
    };

    let migrated: Result<SchemaChange, Fault> = work.await;
    migrated.map_err(|fault| fault.during("migrate"))
}

/// Runs [`migrate`] for a [`DriverEntry`](goqueue_core::driver::DriverEntry).
pub(crate) fn migrate_schema(config: Config) -> MigrateFuture {
    Box::pin(async move { migrate(&config).await })
}

/// Checks the server and the tables, and migrates them if enabled.
pub(crate) async fn prepare(
    connection: &mut MySqlConnection,
    settings: &MysqlConfig,
) -> Result<Server, Fault> {
    let mut server = check_server(connection).await?;
    check_engines(connection, &settings.prefix).await?;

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

    if log_index::is_missing(connection, &settings.prefix).await? {
        tracing::warn!(
            "{}; run `goqueue migrate` at a quiet time",
            log_index::MISSING
        );
        server.has_log_index = false;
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

pub(crate) struct State {
    pub(crate) version: u32,
    pub(crate) understood_from: u32,
}

pub(crate) async fn state(connection: &mut MySqlConnection, prefix: &str) -> Result<State, Fault> {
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

/// Waits up to this many seconds for a named lock, and returns whether this connection may alter
/// tables.
///
/// Percona XtraDB Cluster and some versions of Galera refuse named locks. There each program goes
/// ahead: the cluster runs one change of a table at a time, and each statement is safe to run
/// twice.
pub(crate) async fn take_turn(
    connection: &mut MySqlConnection,
    lock: &str,
    wait: u32,
) -> Result<bool, Fault> {
    const PROHIBITED: u16 = 1105;
    const NOT_SUPPORTED: u16 = 1235;

    ask(
        connection,
        &format!("SET SESSION lock_wait_timeout = {TABLE_WAIT}"),
    )
    .await?;

    match ask(
        connection,
        &format!("SELECT 1 FROM DUAL WHERE GET_LOCK({lock}, {wait})"),
    )
    .await
    {
        Err(fault) if matches!(fault.number(), Some(PROHIBITED | NOT_SUPPORTED)) => Ok(true),
        answers => Ok(answers?.iter().any(|answer| !answer.rows.is_empty())),
    }
}

/// Applies the missing migrations, one program at a time.
async fn bring_up(connection: &mut MySqlConnection, prefix: &str) -> Result<SchemaChange, Fault> {
    // Named locks are global to the server and have at most 64 characters.
    let lock =
        format!("LEFT(CONCAT('goqueue-migrate-', SHA2(CONCAT(DATABASE(), '/{prefix}'), 256)), 64)");
    if !take_turn(connection, &lock, LOCK_WAIT).await? {
        return Err(Fault::Unusable(format!(
            "timed out after {LOCK_WAIT} s: another program is migrating the tables `{prefix}_*`"
        )));
    }

    let migrated = apply(connection, prefix).await;
    let _ = ask(connection, "SET SESSION lock_wait_timeout = DEFAULT").await;
    // The lock is released with the connection at the latest.
    let _ = ask(connection, &format!("SELECT RELEASE_LOCK({lock})")).await;
    migrated
}

/// Returns what [`migrate`] runs on tables of the version `from`.
pub(crate) fn migration_sql(config: &Config, from: u32) -> Result<String> {
    let prefix = &MysqlConfig::of(config)?.prefix;
    let mut statements = vec![table_of_versions(prefix)];
    for step in STEPS.iter().filter(|step| step.version > from) {
        statements.extend(step.statements(prefix));
        statements.push(step.note(prefix));
    }

    let index = if from == 0 {
        sql!("add_index", prefix)
    } else {
        String::new()
    };
    Ok(format!(
        "-- The tables of goqueue, at schema version {OURS}.\n\n{};\n\n{index}",
        statements.join(";\n\n")
    ))
}

fn table_of_versions(prefix: &str) -> String {
    format!(
        "CREATE TABLE IF NOT EXISTS {prefix}_migrations (\
         version INT UNSIGNED NOT NULL PRIMARY KEY, understood_from INT UNSIGNED NOT NULL, \
         applied_at TIMESTAMP NOT NULL DEFAULT CURRENT_TIMESTAMP) ENGINE=InnoDB"
    )
}

impl Step {
    fn statements(&self, prefix: &str) -> Vec<String> {
        let lines = self.text.lines().filter(|line| !line.starts_with("--"));
        let text = Vec::from_iter(lines).join("\n").replace("{prefix}", prefix);
        let statements = text
            .split(';')
            .map(str::trim)
            .filter(|text| !text.is_empty());
        statements.map(Into::into).collect()
    }

    /// Returns the statement that records this step.
    fn note(&self, prefix: &str) -> String {
        format!(
            "INSERT IGNORE INTO {prefix}_migrations (version, understood_from) VALUES ({}, {})",
            self.version, self.understood_from
        )
    }
}

async fn apply(connection: &mut MySqlConnection, prefix: &str) -> Result<SchemaChange, Fault> {
    change(connection, &table_of_versions(prefix)).await?;
    let state = state(connection, prefix).await?;
    refuse_newer(&state, prefix)?;

    let from = state.version;
    for step in STEPS.iter().filter(|step| step.version > from) {
        // Tables cannot be created in a transaction. An interrupted migration starts over, so each
        // of its statements must be safe to run twice.
        for statement in &step.statements(prefix) {
            if log_index::is_built_by(statement)
                && log_index::would_stop_writes(connection, prefix).await?
            {
                continue;
            }

            let is_of_log = statement.contains(&format!("{prefix}_queue_"));
            match change(connection, statement).await {
                // A program that does not use the log may have dropped its tables.
                Err(fault) if is_of_log && fault.number() == Some(NO_SUCH_TABLE) => {}
                changed => changed?,
            }
        }

        change(connection, &step.note(prefix)).await?;
        tracing::info!(version = step.version, prefix, "migration applied");
    }

    Ok(SchemaChange {
        from,
        to: from.max(OURS),
    })
}

/// Runs a statement that creates or alters a table.
pub(crate) async fn change(connection: &mut MySqlConnection, statement: &str) -> Result<(), Fault> {
    const COLUMN_EXISTS: u16 = 1060;
    const INDEX_EXISTS: u16 = 1061;
    const TABLE_IN_USE: u16 = 1205;
    // In a cluster, another program's change of a table aborts the statements that use it.
    const DEADLOCK: u16 = 1213;

    let until = Instant::now() + Duration::from_secs(LOCK_WAIT.into());
    loop {
        match ask(connection, statement).await {
            Err(fault) if matches!(fault.number(), Some(COLUMN_EXISTS | INDEX_EXISTS)) => {
                return Ok(());
            }
            Err(fault)
                if matches!(fault.number(), Some(TABLE_IN_USE | DEADLOCK))
                    && Instant::now() < until =>
            {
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
    fn steps_are_numbered_in_order_and_skip_nine() {
        for (step, version) in STEPS.iter().zip((1..9).chain(10..)) {
            assert_eq!(step.version, version);
            assert!((1..=step.version).contains(&step.understood_from));
        }
    }
}
