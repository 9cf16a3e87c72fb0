//! The queues that no worker serves: warns of their jobs, and maintains them so that their dead
//! letters and held keys expire too.
//!
//! Services with different retentions may share a backend, and the workers of one may be away for
//! days. Nothing tells which service a queue without a worker belongs to, so the longest retention
//! applies. One record stores that retention, and expires with the last dead letter that may need
//! it. A *sweep* maintains all unserved queues. Only a worker with the longest retention sweeps,
//! and the same record makes these workers take turns.

use std::{collections::BTreeSet, time::Duration};

use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::{Mode, Shared, hooks::Background};
use crate::{
    driver::Driver,
    error::Result,
    job::QueueName,
    store::{Entry, Store, UNTIL_DELETED, WORKER, millis},
    telemetry::warn_once,
};

/// The delay before a worker's first sweep. A worker that ends sooner would probably not finish
/// one.
const FIRST_AFTER: Duration = Duration::from_secs(600);
/// The pauses between a new worker's checks for queues without a worker. Such a mistake mostly
/// comes with a deploy; later, only the sweeps check. The first pause lets other new workers report
/// themselves.
const FIRST_CHECKS: [Duration; 3] = [
    Duration::from_secs(10),
    Duration::from_secs(50),
    Duration::from_secs(240),
];
/// The most queues whose jobs one check counts.
const MAX_COUNTED: usize = 100;
/// The time between two sweeps of a backend, and the most that one may take.
const INTERVAL: Duration = Duration::from_secs(3600);
/// How long a queue has to be without a worker. This leaves the queues of workers that restart to
/// those workers.
const RESTART: Duration = Duration::from_secs(300);
/// The most queues in one pass of the driver.
const QUEUES_PER_PASS: usize = 100;
/// Leaves the backend to the jobs between two passes.
const PAUSE: Duration = Duration::from_millis(10);

/// The record of the sweeps. Times are in milliseconds.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Sweeps {
    /// The longest `dead_letter.retention` of any worker. Workers only raise it.
    retention: u64,
    /// When the next sweep is due, by the clock of the store. Set by the worker that takes a turn.
    due_at: u64,
}

/// Sweeps the queues that no worker serves.
pub(crate) struct UnservedQueues;

impl Background for UnservedQueues {
    fn run<'a>(&'a self, shared: &'a Shared, mode: Mode) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            // SQS expires messages by itself, and bills each request.
            let store = shared.patient.optional_store();
            let Some(store) = store.filter(|_| shared.queue.can_look_up()) else {
                return;
            };
            let retention = shared.queue.config().dead_letter.retention;

            let mut is_recorded = false;
            let rounds = async {
                tokio::join!(sleep(FIRST_AFTER), check_after_start(shared, mode));
                loop {
                    let turn = take_turn(store, retention).await;
                    is_recorded |= turn.is_ok();

                    let swept = match turn {
                        // The next sweep does what this one has no time for.
                        Ok(true) => timeout(INTERVAL, sweep(shared)).await.unwrap_or(Ok(())),
                        other => other.map(drop),
                    };
                    if let Err(error) = swept {
                        tracing::debug!(%error, "failed to maintain the queues without a worker");
                    }

                    shared.rest(INTERVAL).await;
                }
            };
            shared.until_settled(rounds).await;

            // A worker that cron starts may never live until its first round.
            if !is_recorded && shared.stats.read(0).dead > 0 {
                shared.unless_aborted(record(store, retention)).await;
            }
        })
    }

    fn before_drain<'a>(&'a self, shared: &'a Shared) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            // Outside a `TestQueue`, other programs may drain the other queues.
            if shared.settings.has_test_clock {
                check(shared).await;
            }
            Ok(())
        })
    }
}

/// Records the retention of this worker, and returns whether it has to sweep now.
async fn take_turn(store: Store<'_>, retention: Duration) -> Result<bool> {
    let now = store.clock().estimate(store).await?;
    update(store, retention, |sweeps| {
        let is_due = sweeps.due_at <= now || sweeps.retention < millis(retention);
        is_due.then_some(now + millis(INTERVAL))
    })
    .await
}

/// Records the retention of this worker, and leaves the next sweep to others.
async fn record(store: Store<'_>, retention: Duration) -> Result<bool> {
    update(store, retention, |sweeps| Some(sweeps.due_at)).await
}

/// Stores the retention with the time of the next sweep, unless `due_at` returns none or the record
/// has a longer retention. Returns whether it has done so.
async fn update(
    store: Store<'_>,
    retention: Duration,
    due_at: impl Fn(&Sweeps) -> Option<u64>,
) -> Result<bool> {
    // Jobs also die between two writes, which are up to two intervals apart.
    let keep = retention.min(UNTIL_DELETED) + 2 * INTERVAL;
    let retention = millis(retention);
    let due_at = &due_at;

    let change = |mut entry: Entry<Sweeps>| async move {
        let is_longest = entry.value.retention <= retention;
        let Some(due_at) = due_at(&entry.value).filter(|_| is_longest) else {
            return Ok((None, false));
        };

        entry.value = Sweeps { retention, due_at };
        Ok((Some(entry.write().expires_in(keep)), true))
    };
    store.update(WORKER.key("sweeps"), change).await
}

async fn check_after_start(shared: &Shared, mode: Mode) {
    for pause in FIRST_CHECKS {
        sleep(pause).await;
        if mode == Mode::Serve && !shared.is_dormant() {
            check(shared).await;
        }
    }
}

/// Warns of each queue that has jobs and no worker.
async fn check(shared: &Shared) {
    let check = async {
        let inspect = shared.queue.inspect()?;

        for queue in unserved(shared).await?.iter().take(MAX_COUNTED) {
            let stats = inspect.quick_stats(queue).await?.stats;

            // A running job shows a worker that has not reported itself.
            if stats.ready + stats.scheduled > 0 && stats.running == 0 {
                let message = format!(
                    "queue `{queue}` has jobs, but no running worker serves it: name it in \
                     `worker.queues` or `WorkerBuilder::queue`, together with the other queues"
                );
                warn_once(&["unserved", queue.as_str()], &message);
            }
        }
        Result::<()>::Ok(())
    };

    if let Err(error) = check.await {
        tracing::debug!(%error, "failed to check for queues without a worker");
    }
}

async fn unserved(shared: &Shared) -> Result<Vec<QueueName>> {
    let own = BTreeSet::from_iter(shared.settings.queue_names());
    let mut queues = shared.queue.inspect()?.queues().await?;
    queues.retain(|queue| !own.contains(queue));

    drop_served(shared, &mut queues).await?;
    Ok(queues)
}

async fn sweep(shared: &Shared) -> Result<()> {
    let mut queues = unserved(shared).await?;
    if queues.is_empty() {
        return Ok(());
    }

    sleep(RESTART).await;
    drop_served(shared, &mut queues).await?;
    check(shared).await;

    for queues in queues.chunks(QUEUES_PER_PASS) {
        maintain(shared.driver(), queues).await?;
    }
    Ok(())
}

/// Removes the queues that a running worker has reported.
async fn drop_served(shared: &Shared, queues: &mut Vec<QueueName>) -> Result<()> {
    if !queues.is_empty() {
        let workers = shared.patient.fleet().await?.workers;
        let served = BTreeSet::from_iter(workers.iter().flat_map(|worker| &worker.queues));
        queues.retain(|queue| !served.contains(queue));
    }
    Ok(())
}

/// Makes passes until the driver has no work left.
async fn maintain(driver: &dyn Driver, queues: &[QueueName]) -> Result<()> {
    loop {
        let done = driver.maintain(queues).await?;
        sleep(PAUSE).await;
        if !done.next.is_zero() {
            return Ok(());
        }
    }
}
