//! The processes and connections of a run, and their faults.

use std::{
    fs::File,
    io,
    process::{ExitStatus, Stdio},
    time::Duration,
};

use goqueue::BoxError;
use goqueue_conformance::server::Proxy;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tokio::{
    process::{Child, Command},
    time::timeout,
};

use crate::{
    actor::{Part, Role},
    backend::{Backend, with_timeouts},
    faults::Fault,
    ledger::{Event, Ledger},
    run::Plan,
    scenario::Scenario,
};

/// How long an actor may take to stop.
const FAREWELL: Duration = Duration::from_secs(120);
/// The timeouts of calls that no fault affects.
const DIRECT_TIMEOUT: Duration = Duration::from_secs(60);

/// The server, the processes and their connections.
#[derive(Debug)]
pub struct Stage {
    plan: Plan,
    ledger: Ledger,
    backend: Box<dyn Backend>,
    actors: Vec<Actor>,
}

/// A process with its connection. When it is killed, a process with a new name replaces it.
#[derive(Debug)]
struct Actor {
    part: Part,
    life: u32,
    line: Proxy,
    process: Option<Child>,
}

impl Actor {
    fn signal(&self, signal: Signal) {
        let id = self.process.as_ref().and_then(Child::id);
        if let Some(id) = id.and_then(|id| i32::try_from(id).ok()) {
            // A process that has ended by itself is reported by `dismiss`.
            let _ = kill(Pid::from_raw(id), signal);
        }
    }
}

impl Stage {
    /// Starts all processes.
    ///
    /// # Errors
    /// When a process cannot be started.
    ///
    /// # Panics
    /// When no port is free.
    pub async fn open(plan: Plan, backend: Box<dyn Backend>, ledger: Ledger) -> io::Result<Self> {
        let mut stage = Self {
            plan,
            ledger,
            backend,
            actors: Vec::new(),
        };
        let server = format!("127.0.0.1:{}", stage.backend.port());
        for number in 0..stage.plan.cast.len() {
            let line = Proxy::to(&server, stage.backend.call()).await;
            let mut config = stage.backend.config(line.port());
            if stage.plan.scenario != Scenario::Mixed {
                config = with_timeouts(&config, None);
            }
            stage.actors.push(Actor {
                part: stage.plan.part(number, 0, config),
                life: 0,
                line,
                process: None,
            });
            stage.start(number)?;
        }
        Ok(stage)
    }

    fn start(&mut self, number: usize) -> io::Result<()> {
        let actor = &mut self.actors[number];
        actor.life += 1;
        actor.part = self
            .plan
            .part(number, actor.life, actor.part.config.clone());
        let log = File::create(self.plan.folder.join(format!("{}.log", actor.part.name)))?;
        // The process stops at the end of its standard input, also when this process is killed.
        let process = Command::new(&self.plan.program)
            .args(["play", &serde_json::to_string(&actor.part)?])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(log)
            .kill_on_drop(true)
            .spawn()?;
        actor.process = Some(process);
        Ok(())
    }

    /// Starts a fault.
    ///
    /// # Errors
    /// When a process that was killed cannot be waited for.
    pub async fn breaks(&mut self, fault: Fault) -> io::Result<()> {
        self.ledger.note(Event::Broken {
            target: self.target(fault),
            fault: format!("{fault:?}"),
        });
        match fault {
            Fault::Kill(who) => {
                if let Some(mut process) = self.actors[who].process.take() {
                    process.kill().await?;
                }
            }
            Fault::Stop(who) => self.actors[who].signal(Signal::SIGSTOP),
            Fault::KillServer => self.backend.server().kill(),
            Fault::StopServer => self.backend.server().freeze(),
            Fault::Cut(who) => self.actors[who].line.cut(),
            Fault::LoseCalls(who, calls) => self.actors[who].line.fail_next(calls),
            Fault::LoseReplies(who, calls) => self.actors[who].line.lose_replies(calls),
            Fault::Tear(who, calls) => self.actors[who].line.tear_next(calls),
            Fault::Slow(who, millis) => {
                self.actors[who]
                    .line
                    .slow_down(Duration::from_millis(millis));
            }
        }
        Ok(())
    }

    /// Ends a fault.
    ///
    /// # Errors
    /// When a process cannot be started.
    pub async fn restores(&mut self, fault: Fault) -> io::Result<()> {
        let target = self.target(fault);
        match fault {
            Fault::Kill(who) => self.start(who)?,
            Fault::Stop(who) => self.actors[who].signal(Signal::SIGCONT),
            Fault::KillServer => self.backend.resume().await,
            Fault::StopServer => self.backend.server().thaw(),
            Fault::Cut(who) => self.actors[who].line.restore(),
            Fault::LoseCalls(who, _) => self.actors[who].line.fail_next(0),
            Fault::LoseReplies(who, _) => self.actors[who].line.lose_replies(0),
            Fault::Tear(who, _) => self.actors[who].line.tear_next(0),
            Fault::Slow(who, _) => self.actors[who].line.slow_down(Duration::ZERO),
        }
        self.ledger.note(Event::Restored { target });
        Ok(())
    }

    /// Makes the primary silent, and leads new connections to the replica when that has taken over.
    ///
    /// # Errors
    /// When the backend has no replica, or it does not take over.
    pub async fn fail_over(&mut self) -> Result<(), BoxError> {
        let target = "server".to_owned();
        self.ledger.note(Event::Broken {
            target: target.clone(),
            fault: "Failover".into(),
        });
        self.backend.fail_over().await?;
        for actor in &self.actors {
            actor
                .line
                .lead_to(format!("127.0.0.1:{}", self.backend.port()));
        }
        self.ledger.note(Event::Restored { target });
        Ok(())
    }

    fn target(&self, fault: Fault) -> String {
        let target = fault.target();
        target.map_or_else(|| "server".into(), |who| self.actors[who].part.name.clone())
    }

    /// Returns the configuration of a queue that connects to the server directly.
    pub fn config(&mut self) -> String {
        let port = self.backend.port();
        with_timeouts(&self.backend.config(port), Some(DIRECT_TIMEOUT))
    }

    /// Stops all processes of a role.
    ///
    /// # Errors
    /// When a process failed or did not stop.
    pub async fn dismiss(&mut self, role: Role) -> io::Result<()> {
        for actor in self
            .actors
            .iter_mut()
            .filter(|actor| actor.part.role == role)
        {
            let name = &actor.part.name;
            let Some(mut process) = actor.process.take() else {
                continue;
            };
            drop(process.stdin.take());
            let status = match timeout(FAREWELL, process.wait()).await {
                Ok(status) => status?,
                Err(_) => {
                    return Err(io::Error::other(format!(
                        "{name} did not stop within {FAREWELL:?}"
                    )));
                }
            };
            failed(name, status)?;
        }
        Ok(())
    }
}

fn failed(name: &str, status: ExitStatus) -> io::Result<()> {
    if status.success() {
        return Ok(());
    }
    Err(io::Error::other(format!("{name} failed: {status}")))
}
