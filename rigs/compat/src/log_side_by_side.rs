//! Publishers and subscribers of the last release and of this version on the same topic, at the
//! same time.

use std::{
    collections::{BTreeMap, BTreeSet},
    env, fs,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

use goqueue::{
    JobId,
    driver::PageRequest,
    log::{Log, TopicName},
};
use tokio::{sync::oneshot, task::spawn_blocking, time::Instant};

use crate::scenario::{
    PATIENCE, Result, config,
    mixed_log::{Arrival, TOPIC, messages, publish, subscribe},
    until,
};

const OLD: bool = true;
const NEW: bool = false;

struct Run<'a> {
    settings: &'a str,
    program: &'a str,
    log: Log,
    ledger: PathBuf,
    rounds: usize,
}

/// Lets `program`, the scenario as compiled with a release, publish and subscribe beside this
/// version.
///
/// # Errors
/// If a call fails, or a message is never acked and collected.
///
/// # Panics
/// If a message is lost, or the offsets of a key go backwards.
pub async fn log_side_by_side(settings: &str, program: &str) -> Result {
    let mut run = Run {
        settings,
        program,
        log: Log::connect(&config(settings)?).await?,
        ledger: env::temp_dir().join(format!("goqueue-ledger-{}", JobId::new())),
        rounds: 0,
    };
    fs::write(&run.ledger, "")?;
    // A round ends when the topic is empty.
    let (admin, topic) = (run.log.admin(), TopicName::new(TOPIC)?);
    admin.set_keep_acked(&topic, Duration::ZERO).await?;
    // Also alone, since a subscriber would hide that the other one misses a partition.
    for subscribers in [&[OLD][..], &[NEW], &[OLD], &[OLD, NEW], &[NEW]] {
        run.with(subscribers).await?;
    }
    check(&read(&run.ledger)?, run.rounds);
    fs::remove_file(run.ledger)?;
    Ok(run.log.close().await?)
}

impl Run<'_> {
    fn release(&self, step: &str, argument: &str) -> Result<Child> {
        let mut command = Command::new(self.program);
        command.args([step, self.settings, argument]);
        Ok(command.stdin(Stdio::piped()).spawn()?)
    }

    /// Runs these subscribers for at least two rounds, and until each of them has had a message.
    async fn with(&mut self, subscribers: &[bool]) -> Result {
        let (settings, ledger) = (self.settings, &self.ledger.clone());
        let start = || self.release("subscribe", &ledger.to_string_lossy());
        let old = subscribers.contains(&OLD).then(start).transpose()?;
        let (stop, stopped) = oneshot::channel::<()>();
        let new = async {
            if subscribers.contains(&NEW) {
                subscribe(settings, ledger, NEW, async { stopped.await.unwrap_or(()) }).await?;
            }
            Result::Ok(())
        };
        let rounds = async {
            let (earlier, since) = (read(ledger)?.len(), Instant::now());
            let mut idle = subscribers.to_vec();
            self.round().await?;
            while !idle.is_empty() {
                assert!(since.elapsed() < PATIENCE, "a subscriber gets no partition");
                self.round().await?;
                for arrival in &read(ledger)?[earlier..] {
                    idle.retain(|one| *one != arrival.is_old_subscriber);
                }
            }
            drop(stop);
            Ok(())
        };
        tokio::try_join!(new, rounds)?;
        if let Some(old) = old {
            wait(old).await?;
        }
        Ok(())
    }

    /// Lets both versions publish, and waits until the topic is empty again.
    async fn round(&mut self) -> Result {
        let (round, topic) = (self.rounds, TopicName::new(TOPIC)?);
        self.rounds += 1;
        let old = self.release("publish", &round.to_string())?;
        tokio::try_join!(wait(old), publish(self.settings, round, NEW))?;
        let admin = self.log.admin();
        let is_empty = || async {
            let left = admin.messages(&topic, None, PageRequest::first(1)).await?;
            Ok(left.items.is_empty())
        };
        let what = format!(
            "round {round} to be acked and collected; see {}",
            self.ledger.display()
        );
        until(&what, is_empty).await
    }
}

/// Closes the input of the release, which stops a subscriber, and waits for its end.
async fn wait(mut release: Child) -> Result {
    let status = spawn_blocking(move || release.wait()).await??;
    assert!(status.success(), "the release exited with {status}");
    Ok(())
}

fn read(ledger: &Path) -> Result<Vec<Arrival>> {
    let text = fs::read_to_string(ledger)?;
    text.lines()
        .map(|line| Ok(serde_json::from_str(line)?))
        .collect()
}

fn check(arrivals: &[Arrival], rounds: usize) {
    let published = (0..rounds).flat_map(|round| [messages(round, OLD), messages(round, NEW)]);
    let (mut missing, mut latest) = (BTreeSet::from_iter(published.flatten()), BTreeMap::new());
    for next in arrivals {
        missing.remove(&(next.key.clone(), next.id.clone()));
        if let Some(last) = latest.insert(&next.key, next) {
            let is_redelivery = (next.offset, &next.id) == (last.offset, &last.id);
            assert!(
                next.offset > last.offset || is_redelivery,
                "{next:?} after {last:?}"
            );
        }
    }
    assert!(missing.is_empty(), "never delivered: {missing:?}");
}
