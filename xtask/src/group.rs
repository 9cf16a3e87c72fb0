//! Child processes that end with this one.

use std::error::Error;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::timeout;

const GRACE: Duration = Duration::from_secs(10);

/// A process group that never outlives this process.
///
/// Its leader is a shell that waits until its standard input is closed, and then ends the group.
/// The operating system closes it however this process ends.
#[derive(Debug)]
pub(crate) struct Group {
    leader: Child,
    id: Pid,
    /// The processes that were started, in this order.
    pub(crate) children: Vec<Child>,
}

impl Group {
    pub(crate) fn new() -> io::Result<Self> {
        let leader = Command::new("sh")
            .args(["-c", include_str!("group.sh")])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn()?;
        let id = leader.id().and_then(|id| i32::try_from(id).ok());
        Ok(Self {
            id: Pid::from_raw(id.ok_or_else(|| io::Error::other("the shell exited"))?),
            leader,
            children: Vec::new(),
        })
    }

    /// Makes a command start in this group, without standard input.
    pub(crate) fn include(&self, command: &mut Command) {
        command.stdin(Stdio::null()).process_group(self.id.as_raw());
    }

    /// Starts a process without standard input.
    pub(crate) fn spawn(&mut self, command: &mut Command) -> io::Result<&mut Child> {
        self.include(command);
        let at = self.children.len();
        self.children.push(command.spawn()?);
        Ok(&mut self.children[at])
    }

    /// Starts a process and waits until it has ended.
    pub(crate) async fn run(&mut self, command: &mut Command) -> io::Result<ExitStatus> {
        self.spawn(command)?.wait().await
    }

    /// Sends SIGTERM to all processes, waits for the children, and kills all that are left after
    /// that.
    pub(crate) async fn stop(mut self) {
        // Errors mean that the processes have already ended.
        let _ = killpg(self.id, Signal::SIGTERM);
        let _ = timeout(GRACE, wait_for(&mut self.children)).await;
        let _ = killpg(self.id, Signal::SIGKILL);
        wait_for(&mut self.children).await;
        let _ = self.leader.wait().await;
    }
}

async fn wait_for(children: &mut [Child]) {
    for child in children {
        let _ = child.wait().await;
    }
}

/// Runs `work` until it ends or this process gets SIGINT (Ctrl-C), SIGTERM or SIGHUP. Then the
/// result is that of a process ended by this signal.
pub(crate) async fn until_interrupted(
    work: impl Future<Output = Result<ExitStatus, Box<dyn Error>>>,
) -> Result<ExitStatus, Box<dyn Error>> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;
    let signal = tokio::select! {
        result = work => return result,
        _ = interrupt.recv() => Signal::SIGINT,
        _ = terminate.recv() => Signal::SIGTERM,
        _ = hangup.recv() => Signal::SIGHUP,
    };
    Ok(ExitStatus::from_raw(signal as i32))
}

/// Returns the exit code as a shell shows it: 128 + n after signal n.
pub(crate) fn code(status: ExitStatus) -> u8 {
    let code = status.code().or(status.signal().map(|signal| 128 + signal));
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1)
}
