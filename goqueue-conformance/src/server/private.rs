//! Starts, freezes and kills a server process that belongs to one test.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use nix::sys::signal::Signal;
use tokio::time::{Instant, sleep};

use super::free_port;
use crate::signals;

const PROBE_EVERY: Duration = Duration::from_millis(25);

/// A server for one test, with its own port and directory. On drop it is killed and its directory
/// is deleted.
///
/// The tests of the driver define how it is started and when it is ready:
///
/// ```no_run
/// # use std::{process::Command, time::Duration};
/// use goqueue_conformance::server::PrivateServer;
///
/// # async fn example() {
/// let mut server = PrivateServer::new("redis");
/// let mut command = Command::new("redis-server");
/// command.args(["--port", &server.port().to_string()]);
/// server.launch(&mut command);
/// let address = ("127.0.0.1", server.port());
/// let is_up = || async move { tokio::net::TcpStream::connect(address).await.is_ok() };
/// server.until(Duration::from_secs(20), is_up).await;
/// # }
/// ```
#[derive(Debug)]
pub struct PrivateServer {
    child: Option<Child>,
    port: u16,
    dir: PathBuf,
}

impl PrivateServer {
    /// Reserves a port and creates an empty directory, without starting a server. `name` becomes
    /// part of the name of the directory.
    ///
    /// # Panics
    /// When the directory cannot be created.
    #[must_use]
    pub fn new(name: &str) -> Self {
        static COUNT: AtomicUsize = AtomicUsize::new(0);
        let pid = std::process::id();
        let count = COUNT.fetch_add(1, Ordering::Relaxed);

        // A short name, because the path of a Unix socket is limited to about 100 bytes.
        let dir = std::env::temp_dir().join(format!("gq-{name}-{pid}-{count}"));
        let _ = fs::remove_dir_all(&dir);
        fs::create_dir_all(&dir).expect("the directory can be created");

        Self {
            child: None,
            port: free_port(),
            dir,
        }
    }

    /// Returns the port of the server.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the directory of the server.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Starts the server, with its output in a log file in the directory.
    ///
    /// # Panics
    /// When the server is already running or cannot be started.
    pub fn launch(&mut self, command: &mut Command) {
        assert!(self.child.is_none(), "the server is already running");

        let log = File::create(self.log()).expect("the log file can be created");
        let also_log = log.try_clone().expect("the log file can be shared");
        let started = command
            .stdin(Stdio::null())
            .stdout(log)
            .stderr(also_log)
            .spawn();

        let program = command.get_program().display();
        match started {
            Ok(child) => self.child = Some(child),
            Err(error) => panic!("failed to start `{program}`: {error}"),
        }
    }

    /// Waits until the server is ready.
    ///
    /// # Panics
    /// When the server exits or is not ready after `patience`. The message contains its log.
    pub async fn until<F>(&mut self, patience: Duration, serves: impl Fn() -> F)
    where
        F: Future<Output = bool>,
    {
        let since = Instant::now();
        while !serves().await {
            let ended = self.child.as_mut().map(Child::try_wait);
            let is_over = since.elapsed() > patience || !matches!(ended, Some(Ok(None)));
            let log = || fs::read_to_string(self.log()).unwrap_or_default();
            assert!(
                !is_over,
                "the server is not ready (exit status: {ended:?}):\n{}",
                log()
            );

            sleep(PROBE_EVERY).await;
        }
    }

    /// Kills the server with SIGKILL, like a crash, and waits until it has ended. Its data is kept.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            // An error means that the process has already ended.
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Freezes the server with SIGSTOP, and waits until it has stopped. It keeps its connections but
    /// does not reply. Call [`thaw`](Self::thaw) before you freeze it again, or that wait never ends.
    ///
    /// # Panics
    /// When the server is not running.
    pub fn freeze(&self) {
        signals::freeze(self.process());
    }

    /// Continues a frozen server with SIGCONT.
    ///
    /// # Panics
    /// When the server is not running.
    pub fn thaw(&self) {
        signals::send(self.process(), Signal::SIGCONT);
    }

    fn process(&self) -> &Child {
        self.child.as_ref().expect("the server is running")
    }

    fn log(&self) -> PathBuf {
        self.dir.join("log")
    }
}

impl Drop for PrivateServer {
    fn drop(&mut self) {
        self.kill();
        let _ = fs::remove_dir_all(&self.dir);
    }
}
