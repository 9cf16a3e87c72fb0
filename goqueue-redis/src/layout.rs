//! Data that other versions of goqueue have stored. A *layout* is a version of the keys and their
//! format. This module moves data from layout 1, and recognizes newer data.

use goqueue_core::{
    Config, QueueName, Result,
    config::ConfigError,
    driver::{Finding, Inspect, MigrateFuture, SchemaChange},
};
use redis::cmd;

use crate::{
    RedisDriver,
    connection::Connection,
    driver::Inner,
    scripts::{FORMATS, MIGRATE},
};

/// The version of the layout of the keys, which is part of their names.
pub(crate) const LAYOUT: u32 = 2;
/// The maximum number of items that one call moves.
pub(crate) const STEP: usize = 200;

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

/// Moves the data of all queues from layout 1 to the present one, for the driver's
/// [`DriverEntry`](goqueue_core::driver::DriverEntry). Workers do the same for their queues.
///
/// It may be interrupted and repeated. Jobs under a valid lease stay, with the jobs that they
/// block, and a warning names their queue. Also protects the records of earlier versions from a
/// `volatile-*` policy.
#[must_use = "the migration runs when this is awaited"]
pub fn migrate(config: Config) -> MigrateFuture {
    Box::pin(async move {
        let driver = RedisDriver::connect(&config.without_other_backends()).await?;

        let mut from = LAYOUT;
        for queue in driver.queues().await? {
            if !driver.0.formats(&queue).await?.has_old() {
                continue;
            }

            from = 1;
            driver.0.move_all(&queue).await?;

            let left = driver.0.formats(&queue).await?;
            if left.has_old() {
                tracing::warn!(
                    %queue, running = left.running, waiting = left.waiting,
                    "jobs in use by an older goqueue stay in layout 1; workers move them later"
                );
            }
        }

        driver.0.protect_records().await?;
        Ok(SchemaChange { from, to: LAYOUT })
    })
}

/// Refuses data that a later version has marked as unreadable for this one.
pub(crate) async fn check_readable(connection: &Connection, prefix: &str) -> Result<()> {
    let key = format!("{prefix}:min_layout");
    let mut get = cmd("GET");
    get.arg(&key);

    // An error is no reason to refuse: the node with this key may be down while others work.
    match connection
        .send::<Option<u32>>("read the layout", &get)
        .await
    {
        Ok(Some(needed)) if needed > LAYOUT => {
            let problem = format!(
                "the data was stored by a newer goqueue: expected at most layout {LAYOUT}, got \
                 {needed} in `{key}`; upgrade this program"
            );
            Err(ConfigError::new("driver", problem).into())
        }
        _ => Ok(()),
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
    /// Moves a bounded part of a queue from layout 1, atomically. Returns whether there may be
    /// more.
    pub(crate) async fn move_some(&self, queue: &QueueName) -> Result<bool> {
        let mut command = MIGRATE.command(&self.prefix, queue);
        command.arg(STEP);
        self.connection.run("migrate", &MIGRATE, &command).await
    }

    /// Moves all of a queue from layout 1, except for running jobs and those that they block.
    pub(crate) async fn move_all(&self, queue: &QueueName) -> Result<()> {
        while self.move_some(queue).await? {}
        Ok(())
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

/// Reports each queue with data in another format. Changes nothing.
pub(crate) async fn diagnose(driver: &RedisDriver) -> Vec<Finding> {
    const UPGRADE: &str = "upgrade goqueue; this version leaves the data unchanged";

    let unknown = |found| Finding::unknown(CHECK, found, "fix the cause, and check again");
    if let Err(error) = check_readable(&driver.0.connection, &driver.0.prefix).await {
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
            let fix = "start a worker for the queue or run `goqueue migrate`, and upgrade the \
                       programs that still write layout 1";
            findings.push(Finding::warning(CHECK, found, fix));
        }
    }

    if findings.is_empty() {
        findings.push(Finding::good(CHECK, format!("layout {LAYOUT}")));
    }
    findings
}
