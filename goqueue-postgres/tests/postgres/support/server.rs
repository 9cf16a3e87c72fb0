use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use goqueue_conformance::databases::from_template;
use goqueue_conformance::server::PrivateServer;
use goqueue_postgres::sqlx::{ConnectOptions, Executor, postgres::PgConnectOptions};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use super::HANG;

/// A private server. Killed and deleted on drop.
pub struct Server {
    process: PrivateServer,
    args: Vec<String>,
}

impl Server {
    pub async fn start() -> Self {
        Self::with(&[]).await
    }

    /// Starts a server with additional arguments.
    pub async fn with(args: &[&str]) -> Self {
        let mut server = Self {
            process: PrivateServer::new("pg"),
            args: args.iter().map(|arg| (*arg).to_owned()).collect(),
        };
        from_template(
            Path::new(env!("CARGO_TARGET_TMPDIR")),
            program("postgres"),
            &server.data(),
            || server.create(),
        );
        server.resume().await;
        server
    }

    fn create(&self) {
        let create = program("initdb")
            .args([
                "--no-sync",
                "--wal-segsize=1",
                "-U",
                "postgres",
                "-A",
                "trust",
                "-E",
                "UTF8",
                "--no-locale",
                "-D",
            ])
            .arg(self.data())
            .output()
            .unwrap();
        assert!(
            create.status.success(),
            "{}",
            String::from_utf8_lossy(&create.stderr)
        );
    }

    pub fn data(&self) -> PathBuf {
        self.process.dir().join("data")
    }

    /// Returns the URL without a database.
    pub fn url(&self) -> String {
        format!("postgres://postgres@127.0.0.1:{}", self.process.port())
    }

    /// Starts the server with its existing data, and waits until it is ready.
    pub async fn resume(&mut self) {
        let mut command = program("postgres");
        command
            .arg("-D")
            .arg(self.data())
            .args(["-p", &self.process.port().to_string()])
            .args([
                "-c",
                "listen_addresses=127.0.0.1",
                "-c",
                "unix_socket_directories=",
            ])
            .args(["-c", "fsync=off", "-c", "shared_buffers=8MB"])
            .args(&self.args);
        self.process.launch(&mut command);
        let options: PgConnectOptions = format!("{}/postgres", self.url()).parse().unwrap();
        let serves = || {
            let options = options.clone();
            async move { options.connect().await.is_ok() }
        };
        self.process.until(HANG, serves).await;
    }

    /// Stops the server without a checkpoint, like a crash. After SIGKILL its other processes would
    /// live on for a while, and keep it from starting again.
    #[allow(clippy::disallowed_methods, reason = "it also runs on drop")]
    pub fn kill(&mut self) {
        let file = self.data().join("postmaster.pid");
        let text = fs::read_to_string(&file).unwrap_or_default();
        if let Some(Ok(pid @ 1..)) = text.lines().next().map(str::parse)
            && kill(Pid::from_raw(pid), Signal::SIGQUIT).is_ok()
        {
            let since = Instant::now();
            while file.exists() && since.elapsed() < HANG {
                std::thread::sleep(Duration::from_millis(10));
            }
        }
        self.process.kill();
    }

    /// Replaces `pg_hba.conf` by a rule that asks for passwords, and waits until it applies.
    pub async fn require_passwords(&self, kind: &str) {
        let options: PgConnectOptions = format!("{}/postgres", self.url()).parse().unwrap();
        let mut connection = options.connect().await.unwrap();
        fs::write(
            self.data().join("pg_hba.conf"),
            format!("{kind} all all all scram-sha-256"),
        )
        .unwrap();
        connection.execute("SELECT pg_reload_conf()").await.unwrap();
        super::until("the rule applies", async || {
            options.connect().await.is_err()
        })
        .await;
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
    }
}

fn program(name: &str) -> Command {
    let dir = std::env::var_os("GOQUEUE_TEST_POSTGRES_BIN").map(PathBuf::from);
    let dir = dir.expect("`cargo xtask test` sets GOQUEUE_TEST_POSTGRES_BIN");
    Command::new(dir.join(name))
}
