//! Private servers for the benchmarks, started by `cargo xtask with`.

use std::{env, os::unix::process::CommandExt, path::PathBuf, process::Command};

use sqlx::{Connection, Executor, MySqlConnection, PgConnection};

use crate::sample::Failure;

/// Set when this program was started with its servers.
pub(crate) const STARTED: &str = "GOQUEUE_BENCH_HAS_SERVERS";
const REDIS_URL: &str = "GOQUEUE_TEST_REDIS_URL";
const POSTGRES_URL: &str = "GOQUEUE_TEST_POSTGRES_URL";

/// The server for the MySQL driver.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(crate) enum ServerKind {
    /// MariaDB from Debian stable
    Mariadb,
    /// MySQL 9
    Mysql,
}

impl ServerKind {
    /// Returns the name of the service.
    pub(crate) fn service(self) -> &'static str {
        match self {
            Self::Mariadb => "mariadb",
            Self::Mysql => "mysql",
        }
    }

    fn variable(self) -> &'static str {
        match self {
            Self::Mariadb => "GOQUEUE_TEST_MYSQL_URL",
            Self::Mysql => "GOQUEUE_TEST_MYSQL9_URL",
        }
    }
}

/// Replaces this process with `cargo xtask with SERVICES`, which runs it again, unless that has
/// happened.
pub(crate) fn start(services: &[&str]) -> Result<(), Failure> {
    if services.is_empty() || env::var_os(STARTED).is_some() {
        return Ok(());
    }
    let mut command = Command::new("cargo");
    command.args(["xtask", "with"]).args(services).arg("--");
    command
        .arg(env::current_exe()?)
        .args(env::args_os().skip(1));
    command.env(STARTED, "1");
    // Never use a server of the user, because the benchmarks delete everything on it.
    for variable in [
        REDIS_URL,
        POSTGRES_URL,
        ServerKind::Mariadb.variable(),
        ServerKind::Mysql.variable(),
    ] {
        command.env_remove(variable);
    }
    Err(command.exec().into())
}

/// Returns the URL of an empty Redis server and its process id. Turns its persistence off, so that
/// the disk does not affect the results.
pub(crate) async fn redis() -> Result<(String, u32), Failure> {
    let url = env::var(REDIS_URL)?;
    let client = redis::Client::open(&*url)?;
    // Deleting a million jobs takes longer than the default timeout.
    let patient = redis::AsyncConnectionConfig::new().set_response_timeout(None);
    let connection = client.get_multiplexed_async_connection_with_config(&patient);
    let mut connection = connection.await?;
    let mut off = redis::cmd("CONFIG");
    off.arg(&["SET", "appendonly", "no"]);
    off.exec_async(&mut connection).await?;
    redis::cmd("FLUSHALL").exec_async(&mut connection).await?;
    let info: redis::InfoDict = redis::cmd("INFO").query_async(&mut connection).await?;
    let id = info
        .get("process_id")
        .ok_or("the server has no process id")?;
    Ok((url, id))
}

/// Returns the URL of one of the databases of the Redis server, and empties only that one.
pub(crate) async fn redis_numbered(number: u8) -> Result<String, Failure> {
    let url = env::var(REDIS_URL)?;
    let url = format!("{}/{number}", url.trim_end_matches("/0"));

    let client = redis::Client::open(&*url)?;
    let mut connection = client.get_multiplexed_async_connection().await?;
    let mut flush = redis::cmd("FLUSHDB");
    flush.arg("ASYNC").exec_async(&mut connection).await?;
    Ok(url)
}

/// Returns the URL of an empty database. Its server flushes the log at every commit, which is the
/// default, and its tables fit into memory.
pub(crate) async fn mysql(kind: ServerKind) -> Result<String, Failure> {
    mysql_named(kind, "bench").await
}

/// Does the same for a database with this name.
pub(crate) async fn mysql_named(kind: ServerKind, name: &str) -> Result<String, Failure> {
    let server = env::var(kind.variable())?;
    let server = server.trim_end_matches("/test");
    let mut connection = MySqlConnection::connect(server).await?;
    for statement in [
        "SET GLOBAL innodb_flush_log_at_trx_commit = 1",
        "SET GLOBAL innodb_buffer_pool_size = 1073741824",
        &format!("DROP DATABASE IF EXISTS {name}"),
        &format!("CREATE DATABASE {name}"),
    ] {
        connection.execute(sqlx::AssertSqlSafe(statement)).await?;
    }
    Ok(format!("{server}/{name}"))
}

/// Returns the URL of an empty PostgreSQL database. Each commit is on the disk when it returns,
/// which is the default.
pub(crate) async fn postgres() -> Result<String, Failure> {
    postgres_named("bench").await
}

/// Does the same for a database with this name.
pub(crate) async fn postgres_named(name: &str) -> Result<String, Failure> {
    let url = env::var(POSTGRES_URL)?;
    let mut connection = PgConnection::connect(&url).await?;
    for statement in [
        "ALTER SYSTEM SET fsync = on",
        "ALTER SYSTEM SET synchronous_commit = on",
        "ALTER SYSTEM SET full_page_writes = on",
        "SELECT pg_reload_conf()",
        &format!("DROP DATABASE IF EXISTS {name}"),
        &format!("CREATE DATABASE {name}"),
    ] {
        connection.execute(sqlx::AssertSqlSafe(statement)).await?;
    }
    let server = url.trim_end_matches("/test");
    Ok(format!("{server}/{name}"))
}

/// Returns the target directory that contains this program.
pub(crate) fn target() -> Result<PathBuf, Failure> {
    let program = env::current_exe()?;
    let target = program.ancestors().nth(2);
    Ok(target
        .ok_or("the program is not in a target directory")?
        .to_owned())
}
