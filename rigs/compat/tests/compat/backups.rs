//! The commands of the guide on backups: what they have dumped and restored runs.

use std::{env, fs, path::Path, process::Command, time::Duration};

use goqueue_compat::{
    Backend, Store,
    scenario::{self, Result},
};
use goqueue_conformance::server::PrivateServer;
use url::Url;

const GUIDE: &str = include_str!("../../../../docs/src/backups.md");
const HANG: Duration = Duration::from_secs(120);

/// Returns the line of the guide that begins like this.
fn line(start: &str) -> Result<&'static str> {
    let line = GUIDE.lines().find(|line| line.starts_with(start));
    Ok(line.ok_or_else(|| format!("the guide has no command `{start}`"))?)
}

fn shell(dir: &Path, script: &str) -> Result {
    let output = Command::new("sh")
        .args(["-euc", script])
        .current_dir(dir)
        .output()?;
    assert!(output.status.success(), "{script}\n{output:?}");
    Ok(())
}

/// Runs a command of the guide, with the database of a store in place of `shop`.
fn run_on(store: &Store, dir: &Path, start: &str) -> Result {
    let url: Url = scenario::config(&store.settings())?
        .driver
        .expose()
        .parse()?;
    let host = url.host_str().ok_or("the URL has no host")?;
    let port = url.port().ok_or("the URL has no port")?;
    let user = url.username();
    let clients = env::var("GOQUEUE_TEST_MYSQL_CLIENTS")?;
    let mut script =
        format!("export PATH='{clients}':$PATH PGHOST={host} PGPORT={port} PGUSER={user}\n");
    for client in ["mysql", "mysqldump", "mariadb", "mariadb-dump"] {
        script +=
            &format!("alias {client}='{client} --no-defaults -h {host} -P {port} -u {user}'\n");
    }
    script += &line(start)?
        .replace("shop.", "backup.")
        .replace("shop", &url.path()[1..]);
    shell(dir, &script)
}

async fn sql(backend: Backend, dump: &str, restores: &[&str]) -> Result {
    let files = PrivateServer::new("backup");
    let original = Store::new(backend).await?;
    scenario::write(&original.settings()).await?;
    // A table of the application, which comes last in the dump.
    original
        .execute("CREATE TABLE users (id INT PRIMARY KEY)".into())
        .await?;
    run_on(&original, files.dir(), dump)?;
    for restore in restores {
        let restored = Store::new(backend).await?;
        run_on(&restored, files.dir(), restore)?;
        restored.execute("SELECT id FROM users".into()).await?;
        scenario::read(&restored.settings(), true).await?;
    }
    Ok(())
}

#[tokio::test]
async fn postgres_is_restored() -> Result {
    sql(Backend::Postgres, "pg_dump ", &["pg_restore "]).await
}

#[tokio::test]
async fn mariadb_is_restored() -> Result {
    sql(Backend::Mysql, "mariadb-dump ", &["mariadb "]).await
}

#[tokio::test]
async fn mysql9_is_restored_from_its_own_client() -> Result {
    sql(Backend::Mysql, "mysqldump ", &["mysql ", "sed "]).await
}

#[tokio::test]
async fn mysql9_is_restored_from_the_client_of_mariadb() -> Result {
    sql(Backend::Mysql, "mariadb-dump ", &["sed "]).await
}

#[tokio::test]
async fn sqlite_is_restored() -> Result {
    let files = PrivateServer::new("backup");
    let settings = format!("driver = 'sqlite://{}/jobs.db'", files.dir().display());
    // While a program is connected, the latest jobs are only in the write-ahead log.
    let running = goqueue::Queue::connect(&scenario::config(&settings)?).await?;
    scenario::write(&settings).await?;
    shell(files.dir(), line("sqlite3 ")?)?;
    running.close().await?;
    fs::remove_file(files.dir().join("jobs.db"))?;
    shell(files.dir(), line("rm -f ")?)?;
    scenario::read(&settings, true).await
}

/// Starts Redis with this command, and waits until it has loaded its data.
async fn start_redis(server: &mut PrivateServer, command: &str) -> Result {
    let port = server.port();
    let script =
        format!("exec {command} --bind 127.0.0.1 --port {port} --repl-diskless-sync-delay 0");
    server.launch(
        Command::new("sh")
            .args(["-c", &script])
            .current_dir(server.dir()),
    );
    let client = redis::Client::open(("127.0.0.1", port))?;
    let has_loaded = || async { redis::cmd("DBSIZE").exec(&mut client.clone()).is_ok() };
    server.until(HANG, has_loaded).await;
    Ok(())
}

#[tokio::test]
async fn redis_is_restored() -> Result {
    let mut server = PrivateServer::new("backup");
    let port = server.port();
    let dir = server.dir().to_owned();
    let run = |start| {
        shell(
            &dir,
            &format!("alias redis-cli='redis-cli -p {port}'\n{}", line(start)?),
        )
    };
    let settings = format!(
        "driver = 'redis://127.0.0.1:{port}'\n[redis]\nresponse_timeout = '2m'\nconnect_timeout = '2m'"
    );
    start_redis(&mut server, "redis-server --appendonly yes").await?;
    scenario::write(&settings).await?;
    run("redis-cli --rdb ")?;
    server.kill();

    run("mkdir ")?;
    start_redis(&mut server, line("redis-server ")?.trim_end_matches('&')).await?;
    run("redis-cli config ")?;
    scenario::read(&settings, true).await
}
