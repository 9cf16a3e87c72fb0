//! Runs a build of the program `goqueue`.

use std::{
    fs,
    net::{SocketAddr, TcpListener},
    path::PathBuf,
    process::Stdio,
    time::Duration,
};

use tokio::{
    io::AsyncWriteExt,
    net::TcpStream,
    process::{Child, Command},
    time::sleep,
};

use super::{super::PAYLOAD, http::PASSWORD};
use crate::{sample::Failure, servers, work::Noop};

/// A build, and the database that only it uses.
pub(super) struct Program {
    path: PathBuf,
    url: String,
}

/// A process of `goqueue serve`, which is killed when this is dropped.
pub(super) struct Server {
    pub(super) address: SocketAddr,
    _process: Child,
}

pub(super) fn payload() -> String {
    serde_json::json!(Noop::of(PAYLOAD)).to_string()
}

async fn succeeds(process: Child) -> Result<(), Failure> {
    let output = process.wait_with_output().await?;
    if output.status.success() {
        Ok(())
    } else {
        Err(String::from_utf8_lossy(&output.stderr).into())
    }
}

impl Program {
    pub(super) async fn new(path: PathBuf, url: String) -> Result<Self, Failure> {
        if !path.exists() {
            let path = path.display();
            return Err(
                format!("no program `{path}`; run `cargo build --release -p goqueue-cli`").into(),
            );
        }

        let program = Self { path, url };
        program.run(&["migrate"]).await?;
        Ok(program)
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.path);
        // The program would take the benchmark's variables for settings.
        command.env_clear().env("GOQUEUE_DRIVER", &self.url);
        command.args(arguments);
        command.stdout(Stdio::null()).stderr(Stdio::piped());
        command.kill_on_drop(true);
        command
    }

    pub(super) async fn run(&self, arguments: &[&str]) -> Result<(), Failure> {
        succeeds(self.command(arguments).spawn()?).await
    }

    /// Enqueues jobs with these further options of the command.
    pub(super) async fn fill(
        &self,
        queue: &str,
        jobs: usize,
        options: &[&str],
    ) -> Result<(), Failure> {
        let mut command = self.command(&["enqueue", "bench.noop", "--lines", "--queue", queue]);
        let mut process = command.args(options).stdin(Stdio::piped()).spawn()?;

        let lines = (payload() + "\n").repeat(jobs);
        let mut input = process.stdin.take().ok_or("the command has no input")?;
        input.write_all(lines.as_bytes()).await?;
        drop(input);
        succeeds(process).await
    }

    /// Starts `goqueue serve` with these settings, and returns when it listens.
    pub(super) async fn serve(&self, settings: &str) -> Result<Server, Failure> {
        let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
        let file = servers::target()?.join("bench-interfaces.toml");
        fs::write(&file, settings)?;

        let mut command = self.command(&["serve", "--listen", &address.to_string()]);
        command.arg("--config").arg(file).stderr(Stdio::null());
        let mut process = command.env("GOQUEUE_WEB_PASSWORD", PASSWORD).spawn()?;

        while TcpStream::connect(address).await.is_err() {
            if let Some(status) = process.try_wait()? {
                return Err(format!("`goqueue serve` has ended with {status}").into());
            }
            sleep(Duration::from_millis(10)).await;
        }
        Ok(Server {
            address,
            _process: process,
        })
    }
}
