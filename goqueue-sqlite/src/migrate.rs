//! Opens the file and migrates its tables.
//!
//! The version of the schema is stored as a view, so that it survives a dump without data.

use std::path::Path;

use goqueue_core::{
    Config, Result,
    config::ConfigError,
    driver::{MigrateFuture, SchemaChange},
};
use rusqlite::{Connection, TransactionBehavior};

use crate::{
    config::{SqliteConfig, Synchronous, path_of},
    driver::blocking,
    error::connecting,
    file, folder,
};

const MIGRATIONS: [&str; 6] = [
    include_str!("../migrations/0001_jobs.sql"),
    include_str!("../migrations/0002_records.sql"),
    include_str!("../migrations/0003_format.sql"),
    include_str!("../migrations/0004_ids.sql"),
    include_str!("../migrations/0005_routes.sql"),
    include_str!("../migrations/0006_finished.sql"),
];

/// The schema version of this release.
pub(crate) const VERSION: u32 = MIGRATIONS.len() as u32;

/// Opens the file with the current schema. Creates both if necessary.
pub(crate) fn open(path: &Path, synchronous: Synchronous) -> Result<Connection> {
    open_and_migrate(path, synchronous).map(|(connection, _)| connection)
}

/// Migrates the file to the current schema. Connecting does the same.
pub(crate) fn migrate_schema(config: Config) -> MigrateFuture {
    Box::pin(async move {
        let settings = SqliteConfig::of(&config)?;
        let path = path_of(&config.driver)?;

        let migrate = move || open_and_migrate(&path, settings.synchronous);
        let (_, change) = blocking(migrate).await??;
        Ok(change)
    })
}

pub(crate) fn migration_sql(from: u32) -> String {
    let missing = MIGRATIONS.get(from as usize..).unwrap_or_default();
    format!(
        "-- The tables of goqueue, at schema version {VERSION}.\n\n{}",
        missing.join("\n")
    )
}

fn open_and_migrate(path: &Path, synchronous: Synchronous) -> Result<(Connection, SchemaChange)> {
    folder::check(path)
        .map_err(|(problem, fix)| ConfigError::new("driver", format!("{problem}; {fix}")))?;

    file::create_private(path);
    let connected = file::open(path, synchronous).and_then(|mut connection| {
        let from = migrate(&mut connection)?;
        Ok((connection, from))
    });
    let (connection, from) = connected.map_err(|error| connecting(path, error))?;

    if from.is_too_new() {
        let problem = format!(
            "`{}` was written by a newer version of goqueue: it needs a program that knows schema \
             {}, and this one knows schema {VERSION}",
            path.display(),
            from.oldest_reader
        );
        return Err(ConfigError::new("driver", problem).into());
    }

    let (from, to) = (from.version, from.version.max(VERSION));
    Ok((connection, SchemaChange { from, to }))
}

/// Applies missing migrations, and returns the schema before.
pub(crate) fn migrate(connection: &mut Connection) -> rusqlite::Result<Schema> {
    let from = Schema::read(&*connection.transaction()?)?;
    if !from.needs_migration() {
        return Ok(from);
    }

    let transaction = connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
    // Read again under the write lock, since another process may have migrated meanwhile.
    let from = Schema::read(&transaction)?;
    if from.lacks_row {
        let restore = "INSERT INTO goqueue_schema (version) VALUES (?1)";
        transaction.execute(restore, [from.oldest_reader])?;
    }

    for migration in MIGRATIONS.iter().skip(from.version as usize) {
        transaction.execute_batch(migration)?;
    }

    transaction.commit()?;
    Ok(from)
}

/// What a file says about its tables.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Schema {
    /// The number of applied migrations; 0 if there are no tables of goqueue.
    pub(crate) version: u32,
    /// The oldest version whose programs can use the tables.
    oldest_reader: u32,
    /// Whether `goqueue_schema` is empty, as after restoring a dump without data.
    lacks_row: bool,
}

impl Schema {
    pub(crate) fn read(connection: &Connection) -> rusqlite::Result<Self> {
        // Not `Connection::table_exists`, which does not notice new tables of other connections.
        let exists = |name: &str| {
            let exists = "SELECT EXISTS (SELECT 1 FROM sqlite_schema WHERE name = ?1)";
            connection.query_row(exists, [name], |row| row.get::<_, bool>(0))
        };
        if !exists("goqueue_schema")? {
            return Ok(Self::default());
        }

        let stored = "SELECT max(version) FROM goqueue_schema";
        let stored: Option<u32> = connection.query_row(stored, [], |row| row.get(0))?;

        // The view `goqueue_format` exists from version 3 on. Earlier versions are recognized by
        // their tables.
        let (version, oldest_reader): (u32, u32) = if exists("goqueue_format")? {
            let format = "SELECT version, oldest_reader FROM goqueue_format";
            connection.query_row(format, [], |row| row.try_into())?
        } else if exists("goqueue_records")? {
            (2, 2)
        } else {
            (1, 1)
        };

        Ok(Self {
            version: version.max(stored.unwrap_or_default()),
            oldest_reader: oldest_reader.max(stored.unwrap_or_default()),
            lacks_row: stored.is_none(),
        })
    }

    pub(crate) fn is_too_new(self) -> bool {
        self.oldest_reader > VERSION
    }

    pub(crate) fn needs_migration(self) -> bool {
        !self.is_too_new() && (self.version < VERSION || self.lacks_row)
    }
}
