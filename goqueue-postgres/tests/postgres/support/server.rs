use std::{path::PathBuf, process::Command, time::Duration};

use goqueue_conformance::server::PrivateServer;
use goqueue_postgres::sqlx::{ConnectOptions, postgres::PgConnectOptions};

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
        let create = program("initdb")
            .args([
                "--no-sync",
                "-U",
                "postgres",
                "-A",
                "trust",
                "-E",
                "UTF8",
                "--no-locale",
                "-D",
            ])
            .arg(server.data())
            .output()
            .unwrap();
        assert!(
            create.status.success(),
            "{}",
            String::from_utf8_lossy(&create.stderr)
        );
        server.resume().await;
        server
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
            .args(["-c", "fsync=off"])
            .args(&self.args);
        self.process.launch(&mut command);
        let options: PgConnectOptions = format!("{}/postgres", self.url()).parse().unwrap();
        let serves = || {
            let options = options.clone();
            async move { options.connect().await.is_ok() }
        };
        self.process.until(Duration::from_secs(60), serves).await;
    }

    /// Kills the server, like a crash.
    pub fn kill(&mut self) {
        self.process.kill();
    }
}

fn program(name: &str) -> Command {
    let dir = std::env::var_os("GOQUEUE_TEST_POSTGRES_BIN").map(PathBuf::from);
    let dir = dir.expect("`cargo xtask test` sets GOQUEUE_TEST_POSTGRES_BIN");
    Command::new(dir.join(name))
}
