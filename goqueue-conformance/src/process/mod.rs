//! Child processes that can be killed. They run the test binary again.
//!
//! [`suite!`](crate::suite) generates the additional test `child_entry`. In a child process it runs
//! the program named in the environment. As a test it checks that child processes work.

mod entry;
mod programs;

use std::{
    collections::BTreeMap,
    io::{self, BufRead, BufReader, Write},
    process::{Child as Process, ChildStdin, Command, ExitStatus, Stdio},
    time::Duration,
};

use nix::sys::signal::Signal;
use tokio::{sync::mpsc, time::timeout};

use crate::signals;
pub use entry::child_entry;
pub(crate) use programs::Program;

/// The environment variable with the suite and the [`Program`].
const CHILD: &str = "GOQUEUE_TEST_CHILD";
/// The environment variable with the arguments of the program, a JSON object of strings.
const ARGUMENTS: &str = "GOQUEUE_TEST_CHILD_ARGUMENTS";
/// The prefix of the lines from the program. Other output comes from the test framework.
const MARK: &str = "goqueue-child: ";

/// A child process. It is killed and reaped when it is dropped. If this process is killed, the
/// child exits at the end of its standard input.
#[derive(Debug)]
pub(crate) struct Child {
    process: Process,
    input: ChildStdin,
    lines: mpsc::UnboundedReceiver<String>,
    heard: Vec<String>,
}

/// The arguments of a child.
#[derive(Clone, Debug, Default)]
pub(crate) struct Arguments(BTreeMap<String, String>);

impl Arguments {
    pub(crate) fn with(mut self, name: &str, value: &impl ToString) -> Self {
        self.0.insert(name.into(), value.to_string());
        self
    }

    fn get(&self, name: &str) -> &str {
        self.0
            .get(name)
            .unwrap_or_else(|| panic!("the child process has no argument `{name}`"))
    }
}

impl Child {
    /// Starts `program` in the suite of harness `suite`.
    pub(crate) fn start(suite: &str, program: Program, arguments: &Arguments) -> Self {
        let binary = std::env::current_exe().expect("the test binary knows its path");
        let arguments = serde_json::to_string(&arguments.0).expect("texts encode");
        let mut process = Command::new(binary)
            .args(["child_entry", "--nocapture", "--test-threads=1"])
            .env(CHILD, format!("{suite}:{}", program.as_str()))
            .env(ARGUMENTS, arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::inherit())
            .spawn()
            .expect("the test binary starts again");

        let input = process.stdin.take().expect("its input is a pipe");
        let output = process.stdout.take().expect("its output is a pipe");
        let (sender, lines) = mpsc::unbounded_channel();
        std::thread::spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                if let Some(said) = line.strip_prefix(MARK) {
                    let _ = sender.send(said.to_owned());
                }
            }
        });

        Self {
            process,
            input,
            lines,
            heard: Vec::new(),
        }
    }

    /// Waits for a line that begins with `start`, and returns the rest of the line.
    ///
    /// Needs a runtime whose clock is not paused.
    pub(crate) async fn hear(&mut self, start: &str, within: Duration) -> String {
        match self.listen(start, within).await {
            Some(rest) => rest,
            None => panic!(
                "expected: the child process prints `{start}…` within {within:?}\nhappened: it printed {:?}",
                self.heard
            ),
        }
    }

    /// Waits for a line as [`hear`](Self::hear) does, and returns `None` after `within`.
    pub(crate) async fn listen(&mut self, start: &str, within: Duration) -> Option<String> {
        let heard = &mut self.heard;
        let lines = &mut self.lines;
        let search = async {
            while let Some(line) = lines.recv().await {
                heard.push(line.clone());
                if let Some(rest) = line.strip_prefix(start) {
                    return Some(rest.trim().to_owned());
                }
            }
            None
        };

        timeout(within, search).await.ok().flatten()
    }

    /// Writes a line to the standard input of the child.
    pub(crate) fn tell(&mut self, line: &str) {
        let _ = writeln!(self.input, "{line}").and_then(|()| self.input.flush());
    }

    /// Sends SIGKILL and waits until the process has ended.
    pub(crate) fn kill(&mut self) -> ExitStatus {
        // An error means that the process has already ended.
        let _ = self.process.kill();
        self.process
            .wait()
            .expect("a killed child can be waited for")
    }

    /// Sends SIGSTOP and waits until the process has stopped.
    pub(crate) fn freeze(&self) {
        signals::freeze(&self.process);
    }

    /// Sends SIGCONT.
    pub(crate) fn thaw(&self) {
        signals::send(&self.process, Signal::SIGCONT);
    }

    /// Sends SIGTERM.
    pub(crate) fn terminate(&self) {
        signals::send(&self.process, Signal::SIGTERM);
    }

    fn exists(&self) -> bool {
        signals::exists(&self.process)
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Prints a line for the parent.
pub(crate) fn say(line: &str) {
    // The test framework may have printed an unfinished line.
    let mut output = io::stdout().lock();
    let _ = write!(output, "\n{MARK}{line}\n").and_then(|()| output.flush());
}
