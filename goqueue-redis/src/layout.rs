//! Data that other versions of goqueue have stored. A *layout* is a version of the keys and their
//! format. This module converts data from layout 1, and recognizes newer data.
//!
//! No other code reads layout 1, so a driver converts all queues before it is used. Each step is
//! one call of `migrate.lua`, and all progress is in the keys themselves. So a killed process
//! leaves nothing half done, and any number of processes can convert at once without a lock.
//!
//! The key `min_layout` is the *marker*: once it exists, connecting does not search the queues
//! anymore. Only a search that finds nothing sets it, and not the conversion itself. In a cluster
//! the marker may be on another node than a queue, and a failover could keep it while losing the
//! last steps. `goqueue doctor` and `goqueue migrate` ignore the marker.
//!
//! The search takes the names from the set of all queues. `SCAN` would make the first start as slow
//! as the server is large, even if none of its keys are ours.

use std::{fmt::Display, sync::atomic::Ordering};

use futures_util::future::try_join_all;
use goqueue_core::{
    Config, Error, QueueName, Result,
    config::ConfigError,
    driver::{Finding, Inspect, MigrateFuture, SchemaChange},
};
use redis::cmd;
use tokio::time::timeout;

use crate::{
    RedisDriver,
    driver::{Inner, NAME},
    scripts::{FORMATS, MIGRATE, keys_of},
};

/// The version of the layout of the keys, which is part of their names.
const LAYOUT: u32 = 2;
/// The maximum number of items that one call moves.
const STEP: usize = 200;
/// How many queues are searched at the same time.
const AT_ONCE: usize = 100;
/// A queue needs a conversion as long as one of these keys exists.
const OLD_KEYS: &str =
    "old_ready, old_scheduled, old_leases, old_unique_held, old_dead_times, moving";
/// The commands that only `migrate.lua` needs, in the form of `commands.rs`.
const CALLS: [&str; 2] = ["LMOVE K K LEFT LEFT", "LPOP K"];

const CHECK: &str = "stored format";

/// Returns the key of layout 1 that has the purpose of the present key `name`.
pub(crate) fn old_key(prefix: &str, queue: &QueueName, name: &str) -> String {
    let name = match name {
        "ordering" => "lanes",
        "blocked" => "parked",
        "blocked_due" => "parked:due",
        "unique_held" => "unique:holds",
        "dead_ids" => "dead:order",
        "dead_times" => "dead:age",
        same => same,
    };
    format!("{prefix}:{{{queue}}}:{name}")
}

/// Converts the data of all queues from layout 1 to the present one, for the driver's
/// [`DriverEntry`](goqueue_core::driver::DriverEntry). Connecting does the same, but only until it
/// has once found nothing to convert.
///
/// It may be interrupted and repeated. Also moves the expiries of records into their values, if a
/// `volatile-*` policy could evict them.
#[must_use = "the migration runs when this is awaited"]
pub fn migrate(config: Config) -> MigrateFuture {
    Box::pin(async move {
        let driver = RedisDriver::open(&config).await?;
        driver.0.check_readable(driver.0.read_marker().await?)?;

        let old = driver.0.old_queues(&driver.queues().await?).await?;
        for queue in &old {
            driver.0.convert_queue(queue).await?;
        }

        driver.0.protect_records().await?;
        let from = if old.is_empty() { LAYOUT } else { 1 };
        Ok(SchemaChange { from, to: LAYOUT })
    })
}

impl RedisDriver {
    /// Refuses data of a newer layout, and converts that of layout 1.
    pub(crate) async fn check_layout(&self) -> Result<()> {
        let inner = &self.0;
        let old = match inner.in_time(inner.read_marker()).await {
            Ok(marker @ Some(_)) => {
                inner.check_readable(marker)?;
                Ok(Vec::new())
            }
            Err(error) if error.is_transient() => Err(error),
            // A user whose permissions name single keys may not read the marker.
            Ok(None) | Err(_) => self.search().await,
        };

        // A failed search is no reason to refuse. One node may be down while others work, and then
        // maintenance tries again. Or the user may only enqueue, and then a worker converts.
        let is_unknown = old.as_ref().is_err_and(Error::is_transient);
        match old {
            Ok(queues) => {
                for queue in &queues {
                    inner.convert_queue(queue).await?;
                }
            }
            Err(error) => tracing::debug!(%error, "failed to check the layout of the keys"),
        }

        inner.is_layout_unknown.store(is_unknown, Ordering::Relaxed);
        Ok(())
    }

    /// Returns the queues with data in layout 1, and sets the marker if there are none.
    async fn search(&self) -> Result<Vec<QueueName>> {
        let inner = &self.0;
        let queues = inner.in_time(self.queues()).await?;
        let old = inner.old_queues(&queues).await?;

        // Without queues the search costs nothing, and a backup may still be restored here.
        if old.is_empty() && !queues.is_empty() && !inner.connection.is_to_replica() {
            // `NX`, since a newer version may have raised the marker meanwhile.
            let mut set = cmd("SET");
            set.arg(inner.marker_key()).arg(LAYOUT).arg("NX");
            let set = inner.connection.send::<()>("mark the layout", &set);

            // A full server or a user who only reads leaves it to a later connection.
            if let Err(error) = inner.in_time(set).await {
                tracing::debug!(%error, "failed to mark the layout of the keys");
            }
        }

        Ok(old)
    }
}

/// What a queue has in other formats. The counts refer to the data in layout 1.
struct Formats {
    waiting: u64,
    running: u64,
    dead: u64,
    held_keys: u64,
    has_newer: bool,
}

impl Formats {
    fn has_old(&self) -> bool {
        self.waiting + self.running + self.dead + self.held_keys > 0
    }
}

impl Inner {
    fn marker_key(&self) -> String {
        format!("{}:min_layout", self.prefix)
    }

    async fn read_marker(&self) -> Result<Option<u32>> {
        let mut get = cmd("GET");
        get.arg(self.marker_key());
        self.connection.send("read the layout", &get).await
    }

    /// Refuses data that a later version has marked as unreadable for this one.
    fn check_readable(&self, marker: Option<u32>) -> Result<()> {
        let needed = marker.unwrap_or(LAYOUT);
        if needed <= LAYOUT {
            return Ok(());
        }

        let problem = format!(
            "the data was stored by a newer goqueue: expected at most layout {LAYOUT}, got \
             {needed} in `{}`; upgrade this program",
            self.marker_key()
        );
        Err(ConfigError::new("driver", problem).into())
    }

    /// Limits a call to `connect_timeout`, so that one silent node does not keep a program from
    /// starting.
    async fn in_time<T>(&self, call: impl Future<Output = Result<T>>) -> Result<T> {
        match timeout(self.connect_timeout, call).await {
            Ok(result) => result,
            Err(elapsed) => Err(Error::Backend {
                driver: NAME,
                operation: "read the layout",
                transient: true,
                source: elapsed.into(),
            }),
        }
    }

    /// Returns those of the queues that have data in layout 1.
    async fn old_queues(&self, queues: &[QueueName]) -> Result<Vec<QueueName>> {
        let mut old = Vec::new();
        for queues in queues.chunks(AT_ONCE) {
            let calls = Vec::from_iter(queues.iter().map(|queue| self.has_old_keys(queue)));
            let found = self.in_time(try_join_all(calls)).await?;
            for (queue, has_old_keys) in queues.iter().zip(found) {
                if has_old_keys {
                    old.push(queue.clone());
                }
            }
        }

        Ok(old)
    }

    async fn has_old_keys(&self, queue: &QueueName) -> Result<bool> {
        let mut exists = cmd("EXISTS");
        exists.arg(Vec::from_iter(keys_of(OLD_KEYS, &self.prefix, queue)));
        let keys: u32 = self.connection.send("read the layout", &exists).await?;
        Ok(keys > 0)
    }

    /// Moves all of a queue from layout 1, in bounded steps.
    ///
    /// A program that cannot do so is refused, since it would take the queue for empty.
    async fn convert_queue(&self, queue: &QueueName) -> Result<()> {
        if self.connection.is_to_replica() {
            return Err(unconverted(queue, "this server is a replica"));
        }

        // A script that meets a denied command keeps its earlier writes, and would copy jobs.
        let missing = match self.missing_commands(queue, &CALLS).await {
            Err(error) if !error.is_transient() => return Err(unconverted(queue, error)),
            missing => missing?,
        };
        if !missing.is_empty() {
            let reason = format!("the user may not run `{}`", missing.join("`, `"));
            return Err(unconverted(queue, reason));
        }

        tracing::info!(%queue, "converting the queue from layout 1");
        let mut step = MIGRATE.command(&self.prefix, queue);
        step.arg(STEP);
        loop {
            match self.connection.run("migrate", &MIGRATE, &step).await {
                Ok(true) => {}
                Ok(false) => return Ok(()),
                Err(error) if error.is_transient() => return Err(error),
                Err(error) => return Err(unconverted(queue, error)),
            }
        }
    }

    async fn formats(&self, queue: &QueueName) -> Result<Formats> {
        let command = FORMATS.command(&self.prefix, queue);
        let reply = self.connection.run("read formats", &FORMATS, &command);
        let (waiting, running, dead, held_keys, has_newer) = reply.await?;

        Ok(Formats {
            waiting,
            running,
            dead,
            held_keys,
            has_newer,
        })
    }
}

fn unconverted(queue: &QueueName, reason: impl Display) -> Error {
    let problem = format!(
        "failed to convert queue `{queue}` from layout 1: {reason}; run `goqueue migrate` on the \
         primary, as a user with the permissions of a worker"
    );
    ConfigError::new("driver", problem).into()
}

/// Reports each queue with data in another format. Changes nothing.
pub(crate) async fn diagnose(driver: &RedisDriver) -> Vec<Finding> {
    const UPGRADE: &str = "upgrade goqueue; this version leaves the data unchanged";

    let unknown = |found| Finding::unknown(CHECK, found, "fix the cause, and check again");
    // The node with the marker may be down while others work.
    let marker = driver.0.read_marker().await.unwrap_or_default();
    if let Err(error) = driver.0.check_readable(marker) {
        return vec![Finding::problem(CHECK, error.to_string(), UPGRADE)];
    }

    let queues = match driver.queues().await {
        Ok(queues) => queues,
        Err(error) => return vec![unknown(error.to_string())],
    };

    let mut findings = Vec::new();
    for queue in queues {
        let formats = match driver.0.formats(&queue).await {
            Ok(formats) => formats,
            Err(error) => {
                findings.push(unknown(format!("queue `{queue}`: {error}")));
                // Each further queue could take as long to fail.
                if error.is_transient() {
                    break;
                }
                continue;
            }
        };

        if formats.has_newer {
            let found = format!("queue `{queue}` has jobs that a newer goqueue stored");
            findings.push(Finding::warning(CHECK, found, UPGRADE));
        }

        if formats.has_old() {
            let found = format!(
                "queue `{queue}` has data in layout 1: {} waiting, {} running, {} dead, {} held by \
                 `unique_for`",
                formats.waiting, formats.running, formats.dead, formats.held_keys
            );
            let fix = "stop the programs that write layout 1, and run `goqueue migrate`";
            // Further checks would connect, and so convert the data under those programs.
            findings.push(Finding::warning(CHECK, found, fix).before_migration());
        }
    }

    if findings.is_empty() {
        findings.push(Finding::good(CHECK, format!("layout {LAYOUT}")));
    }
    findings
}
