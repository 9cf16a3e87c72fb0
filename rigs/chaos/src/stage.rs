//! The server and the connections of a run, and their faults.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use goqueue::BoxError;
use goqueue_conformance::server::Proxy;
use goqueue_sim::{MOST_REAL_WORKERS, Scenario, ServerFault};
use tokio::sync::{mpsc, oneshot};

use crate::{
    backend::{Backend, password, with_timeouts, write_password},
    host::{Configs, Server},
};

/// The timeouts of the observer's calls.
const DIRECT_TIMEOUT: Duration = Duration::from_secs(60);
/// The delay of each reply of a slow backend: longer than the interval at which workers read
/// pauses.
const SLOW: Duration = Duration::from_millis(1_100);
/// The number of calls that a fault of a connection loses.
const LOST: usize = 3;

/// A fault that begins or ends, and where to report that it has.
pub(crate) type Change = (ServerFault, bool, oneshot::Sender<()>);

pub(crate) struct Stage {
    backend: Box<dyn Backend>,
    /// The connections of each worker, and last those of the producers.
    lines: Vec<Proxy>,
    configs: Configs,
    changes: mpsc::UnboundedReceiver<Change>,
    /// The fault of each line, and of the server as `None`. Each has one at a time.
    faults: BTreeMap<Option<usize>, ServerFault>,
    /// How often the password has changed.
    passwords: u32,
}

impl Stage {
    pub(crate) async fn open(mut backend: Box<dyn Backend>, scenario: Scenario) -> (Self, Server) {
        let (port, mut lines, mut configs) = (backend.port(), Vec::new(), Vec::new());
        // The observer has a line too, which leads it to the new primary after a failover.
        for number in 0..MOST_REAL_WORKERS + 2 {
            let line = Proxy::to(format!("127.0.0.1:{port}"), backend.call()).await;
            let config = match scenario {
                Scenario::Password => backend.config_with_password(line.port()),
                _ => backend.config(line.port()),
            };
            configs.push(match scenario {
                Scenario::Mixed if number > MOST_REAL_WORKERS => {
                    with_timeouts(&config, Some(DIRECT_TIMEOUT))
                }
                Scenario::Mixed => config,
                _ => with_timeouts(&config, None),
            });
            lines.push(line);
        }
        let (sender, changes) = mpsc::unbounded_channel();
        let configs = Configs::new(configs.into());
        let stage = Self {
            configs: Arc::clone(&configs),
            backend,
            lines,
            changes,
            faults: BTreeMap::new(),
            passwords: 0,
        };
        (stage, Server::new(configs, sender))
    }

    /// Begins and ends faults, until one cannot be made.
    pub(crate) async fn serve(&mut self) -> BoxError {
        while let Some((fault, is_on, done)) = self.changes.recv().await {
            let line = line_of(fault);
            let applies = match self.faults.get(&line) {
                None => is_on && self.faults.insert(line, fault).is_none(),
                Some(current) => !is_on && *current == fault && self.faults.remove(&line).is_some(),
            };
            if applies && let Err(error) = self.set(fault, is_on).await {
                return error;
            }
            let _ = done.send(());
        }
        std::future::pending().await
    }

    async fn set(&mut self, fault: ServerFault, is_on: bool) -> Result<(), BoxError> {
        let line = &self.lines[line_of(fault).unwrap_or(0)];
        let (calls, delay) = if is_on {
            (LOST, SLOW)
        } else {
            (0, Duration::ZERO)
        };
        match fault {
            // A server that keeps its data in memory is frozen instead.
            ServerFault::Kill if self.backend.outlives_kill() && is_on => {
                self.backend.server().kill();
            }
            ServerFault::Kill if self.backend.outlives_kill() => self.backend.resume().await,
            ServerFault::Kill | ServerFault::Freeze if is_on => self.backend.server().freeze(),
            ServerFault::Kill | ServerFault::Freeze => self.backend.server().thaw(),
            ServerFault::FailOver if is_on => {
                self.backend.fail_over().await?;
                let primary = format!("127.0.0.1:{}", self.backend.port());
                self.lines.iter().for_each(|line| line.lead_to(&primary));
                // A process that starts now needs a URL with more than the node that has failed.
                let config = |line: &Proxy| with_timeouts(&self.backend.config(line.port()), None);
                *self.configs.lock() = Vec::from_iter(self.lines.iter().map(config));
            }
            ServerFault::Full => self.backend.set_full(is_on).await?,
            ServerFault::NewPassword if is_on => {
                self.passwords += 1;
                self.backend.set_password(&password(self.passwords)).await?;
            }
            ServerFault::NewPassword => write_password(self.backend.server(), self.passwords)?,
            ServerFault::FailOver | ServerFault::FreezeWorker(_) => {}
            ServerFault::SlowForAll => self.lines[..=MOST_REAL_WORKERS]
                .iter()
                .for_each(|line| line.slow_down(delay)),
            ServerFault::Cut(_) if is_on => line.cut(),
            ServerFault::Cut(_) => line.restore(),
            ServerFault::LoseCalls(_) => line.fail_next(calls),
            ServerFault::LoseReplies(_) => line.lose_replies(calls),
            ServerFault::Tear(_) => line.tear_next(calls),
            ServerFault::Slow(_) => line.slow_down(delay / 8),
        }
        Ok(())
    }
}

/// Returns the line that a fault affects, or `None` for the server.
fn line_of(fault: ServerFault) -> Option<usize> {
    use ServerFault::{Cut, LoseCalls, LoseReplies, Slow, Tear};
    match fault {
        Cut(who) | LoseCalls(who) | LoseReplies(who) | Tear(who) | Slow(who) => {
            Some(who.unwrap_or(MOST_REAL_WORKERS))
        }
        _ => None,
    }
}
