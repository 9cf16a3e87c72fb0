//! The processes of the contenders: this program for goqueue, and those in `peers/` for other
//! queues.

use std::{
    env,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use tokio::{
    io::{AsyncBufReadExt, BufReader, Lines},
    process::{Child, ChildStdout, Command},
    time::timeout,
};

use super::{
    harness::{self, Answer, Task},
    ours, steps,
};
use crate::{report, sample::Failure, servers};

/// Names a directory with the programs of the peers, which are then not built.
const BUILT: &str = "GOQUEUE_BENCH_PEERS";
/// How long a contender may take for one answer.
const PATIENCE: Duration = Duration::from_secs(90);
/// The packages in `peers/` for the contests of the backends. The last two need versions of apalis
/// and SQLite that the first excludes.
pub(crate) const PACKAGES: [&str; 3] = ["common", "mysql", "effectum"];
/// The package in `peers/` for the contest of steps.
pub(crate) const STEPS_PACKAGE: &str = "dbos";

/// Returns the program that runs a queue, and builds it if necessary.
pub(super) async fn program(queue: &str) -> Result<PathBuf, Failure> {
    match queue {
        _ if queue.starts_with(ours::PLAIN) => Ok(env::current_exe()?),
        "apalis-mysql" => build("mysql").await,
        "effectum" => build("effectum").await,
        steps::DBOS => build(STEPS_PACKAGE).await,
        _ => build("common").await,
    }
}

/// Builds a package and returns its program.
pub(crate) async fn build(package: &str) -> Result<PathBuf, Failure> {
    let name = format!("goqueue-bench-peers-{package}");
    if let Some(directory) = env::var_os(BUILT) {
        return Ok(Path::new(&directory).join(name));
    }
    let home = Path::new(env!("CARGO_MANIFEST_DIR")).join("peers");
    let target = servers::target()?.join("bench-peers");
    let status = Command::new(env!("CARGO"))
        .args(["build", "--release", "--locked", "--manifest-path"])
        .arg(home.join(package).join("Cargo.toml"))
        .arg("--target-dir")
        .arg(&target)
        .status()
        .await?;
    if !status.success() {
        return Err(format!("failed to build {name}: {status}").into());
    }
    Ok(target.join("release").join(name))
}

/// A process that works on a task.
pub(super) struct Running {
    pub(super) child: Child,
    output: Lines<BufReader<ChildStdout>>,
}

impl Running {
    pub(super) fn start(program: &Path, task: &Task) -> Result<Self, Failure> {
        let mut child = Command::new(program)
            .args(["contend", &serde_json::to_string(task)?])
            // It exits when this pipe is closed, also if this process is killed.
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .map_err(|error| format!("failed to start its program: {error}"))?;
        let output = child.stdout.take().ok_or("no standard output")?;
        let output = BufReader::new(output).lines();
        Ok(Self { child, output })
    }

    /// Returns the first answer, and ends the process.
    pub(super) async fn only_answer(mut self) -> Result<f64, Failure> {
        let answer = self.answer().await?;
        self.child.kill().await?;
        Ok(answer)
    }

    pub(super) async fn answer(&mut self) -> Result<f64, Failure> {
        let line = timeout(PATIENCE, self.output.next_line()).await;
        let line = line.map_err(|_| format!("no result within {PATIENCE:?}"))??;
        let Answer { value, profile } = serde_json::from_str(&line.ok_or("it exited early")?)?;
        if profile != harness::profile() {
            report::note(&format!("Unlike goqueue, the peers are a {profile}."));
        }
        Ok(value)
    }
}
