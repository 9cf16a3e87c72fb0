//! Runs a command together with servers.

use std::collections::HashMap;
use std::env;
use std::error::Error;
use std::fs::{self, File, TryLockError};
use std::io;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;

use cargo_metadata::Metadata;
use nix::errno::Errno;
use nix::sys::signal::kill;
use nix::unistd::Pid;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::process::Child;
use tokio::time::{Instant, sleep, timeout};

use crate::group::{Group, code, until_interrupted};
use crate::services::{Service, cache, path};

const READY_WITHIN: Duration = Duration::from_secs(120);
const REPLY_WITHIN: Duration = Duration::from_secs(2);
const POLL_EVERY: Duration = Duration::from_millis(25);
/// The number of ports for each service.
const PORTS: u16 = 3;

/// What a command needs to use the servers.
#[derive(Debug)]
pub(crate) struct Session<'a> {
    /// The group for its processes.
    pub(crate) tasks: &'a mut Group,
    pub(crate) environment: HashMap<&'static str, String>,
    /// The directory for logs.
    pub(crate) dir: &'a Path,
}

/// Starts `services`, runs a command with their URLs in its environment, and ends everything that
/// was started, also when this process is interrupted. Returns the exit code of the command and a
/// summary.
///
/// The data and logs are in `TARGET/services/PID`; the logs stay there if the command fails.
pub(crate) async fn run(
    title: &str,
    mut services: Vec<Service>,
    workspace: &Metadata,
    command: impl AsyncFnOnce(Session<'_>) -> io::Result<ExitStatus>,
) -> io::Result<(u8, String)> {
    let started = Instant::now();
    let dir = create_dir(workspace.target_directory.join("services").as_std_path())?;
    let (mut servers, mut tasks) = (Group::new()?, Group::new()?);
    let mut notes = Vec::new();

    services.retain(|service| !is_given(service));
    let tools = Vec::from_iter(services.extract_if(.., |service| !service.is_server()));
    let result = until_interrupted(async {
        install(&[&services[..], &tools].concat(), &mut tasks, &dir).await?;
        let mut environment = start(&services, &mut servers, &dir).await?;
        environment.extend(tools.iter().flat_map(|tool| tool.environment(0)));
        let session = Session {
            tasks: &mut tasks,
            environment,
            dir: &dir,
        };
        let status = command(session).await?;
        for (Service { name, .. }, server) in services.iter().zip(&mut servers.children) {
            if let Some(status) = server.try_wait()? {
                notes.push(format!("`{name}` exited during the run ({status})"));
            }
        }
        Ok(status)
    })
    .await;
    tasks.stop().await;
    servers.stop().await;

    let took = started.elapsed().as_secs_f64();
    let (code, result) = match result {
        Ok(status) if status.success() => (0, format!("passed in {took:.1} s")),
        Ok(status) => (code(status), format!("FAILED after {took:.1} s ({status})")),
        Err(error) => (1, format!("DID NOT RUN: {error}")),
    };
    // The next run deletes what cannot be deleted now.
    if code == 0 || services.is_empty() {
        let _ = fs::remove_dir_all(&dir);
    } else {
        for service in &services {
            let _ = fs::remove_dir_all(dir.join(service.name));
        }
        notes.push(format!("logs of the servers: {}", dir.display()));
    }
    let notes: String = notes.iter().map(|note| format!("\n  {note}")).collect();
    Ok((code, format!("xtask: {title} {result}{notes}")))
}

/// Creates a directory for this run, and deletes those of runs that have ended.
fn create_dir(root: &Path) -> io::Result<PathBuf> {
    let own = std::process::id().to_string();
    fs::create_dir_all(root)?;
    for entry in fs::read_dir(root)? {
        let name = entry?.file_name().into_string().unwrap_or_default();
        let is_running = |pid| kill(Pid::from_raw(pid), None) != Err(Errno::ESRCH);
        if name != own && !name.parse().is_ok_and(is_running) {
            // Another run may be deleting it at the same time.
            let _ = fs::remove_dir_all(root.join(name));
        }
    }
    let mut dir = root.join(own);
    // A later pass keeps the logs of one that failed.
    while dir.exists() {
        dir.push("next");
    }
    fs::create_dir(&dir)?;
    Ok(dir)
}

/// Returns whether the user has set the URL of another server.
fn is_given(service: &Service) -> bool {
    let (variable, _) = service.variables[0];
    let is_given = env::var_os(variable).is_some_and(|url| !url.is_empty());
    if is_given {
        eprintln!("xtask: using the {} server in {variable}", service.name);
    }
    is_given
}

/// Installs the services that are missing. The error names all that cannot be installed.
async fn install(services: &[Service], tasks: &mut Group, dir: &Path) -> Result<(), String> {
    let mut missing = String::new();
    for service in services {
        if let Err(reason) = run_installer(service, tasks, &dir.join("install.log")).await {
            let (name, (variable, _)) = (service.name, service.variables[0]);
            missing += &format!("\n  `{name}` is missing: {reason}, or set {variable}");
        }
    }
    if missing.is_empty() {
        Ok(())
    } else {
        Err(missing)
    }
}

async fn run_installer(
    service: &Service,
    tasks: &mut Group,
    log: &Path,
) -> Result<(), Box<dyn Error>> {
    fs::create_dir_all(cache())?;
    let lock = File::create(cache().join(format!("{}.lock", service.install[0])))?;
    if let Err(TryLockError::WouldBlock) = lock.try_lock() {
        eprintln!("xtask: waiting for another run that installs servers");
    }
    while let Err(error) = lock.try_lock() {
        match error {
            TryLockError::WouldBlock => sleep(POLL_EVERY).await,
            TryLockError::Error(error) => return Err(error.into()),
        }
    }
    let mut installer = service.installer();
    installer.stdout(io::stderr()).stderr(File::create(log)?);
    if tasks.run(&mut installer).await?.success() {
        return Ok(());
    }
    let errors = fs::read_to_string(log)?;
    Err(errors.lines().last().unwrap_or("no error message").into())
}

/// Starts the services at the same time and waits until all are ready. Returns their variables.
async fn start(
    services: &[Service],
    servers: &mut Group,
    dir: &Path,
) -> Result<HashMap<&'static str, String>, Box<dyn Error>> {
    let (ports, _reserved): (Vec<u16>, Vec<UdpSocket>) = free_ports().take(services.len()).unzip();
    let with_ports = || services.iter().zip(ports.iter().copied());
    let environment: HashMap<_, _> = with_ports()
        .flat_map(|(service, port)| service.environment(port))
        .chain([("PATH", path())])
        .collect();
    for (service, port) in with_ports() {
        let data = dir.join(service.name);
        fs::create_dir(&data)?;
        let log = File::create(data.with_extension("log"))?;
        let mut starter = service.starter(port);
        starter.current_dir(&data).env("TMPDIR", &data);
        // A service may need the URL of another one.
        starter.envs(&environment);
        servers.spawn(starter.stdout(log.try_clone()?).stderr(log))?;
    }
    for ((service, port), server) in with_ports().zip(&mut servers.children) {
        if let Err(reason) = until_ready(service, port, server).await {
            let log = dir.join(service.name).with_extension("log");
            let text = String::from_utf8_lossy(&fs::read(log)?).into_owned();
            let lines: Vec<&str> = text.lines().collect();
            let end = lines[lines.len().saturating_sub(20)..].join("\n");
            return Err(format!("`{}` {reason}; its log ends with:\n{end}", service.name).into());
        }
    }
    Ok(environment)
}

/// Returns the first ports of groups of [`PORTS`] free ports.
///
/// They are below those of outgoing connections, one of which could otherwise take the port before
/// the server does, and apart from those of the tests' private servers. A run reserves a group by
/// holding the UDP port with its first number.
fn free_ports() -> impl Iterator<Item = (u16, UdpSocket)> {
    let is_free = |port: u16| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
    (13_000..20_000)
        .step_by(PORTS.into())
        .filter_map(|first| Some((first, UdpSocket::bind((Ipv4Addr::LOCALHOST, first)).ok()?)))
        .filter(move |(first, _)| (*first..first + PORTS).all(is_free))
}

async fn until_ready(service: &Service, port: u16, server: &mut Child) -> Result<(), String> {
    let deadline = Instant::now() + READY_WITHIN;
    loop {
        let reply = timeout(REPLY_WITHIN, ask(port, service.ready)).await;
        // Checked after the reply, which may come from another process on the same port.
        match server.try_wait() {
            Ok(None) => {}
            Ok(Some(status)) => return Err(format!("exited before it was ready ({status})")),
            Err(error) => return Err(error.to_string()),
        }
        match reply {
            Ok(Ok(())) => return Ok(()),
            _ if Instant::now() > deadline => {
                return Err(format!("was not ready after {READY_WITHIN:?}"));
            }
            _ => sleep(POLL_EVERY).await,
        }
    }
}

/// Sends a request and reads until the reply contains the expected text.
async fn ask(port: u16, (request, expected): (&str, &str)) -> io::Result<()> {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
    stream.write_all(request.as_bytes()).await?;
    let mut reply = Vec::new();
    while !String::from_utf8_lossy(&reply).contains(expected) {
        if stream.read_buf(&mut reply).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(())
}
