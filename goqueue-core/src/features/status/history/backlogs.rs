//! Records the number of ready jobs once a minute, so that a single reading of the history shows
//! whether a backlog grows.
//!
//! Only a worker that is behind does this, and only if no other worker has done so in that minute.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Period,
    record::{RunReport, Step},
};
use crate::{error::Result, job::QueueName, queue::Queue, store::Store};

/// The most queues whose counts one record holds.
pub(super) const MAX_QUEUES: usize = 200;

pub(super) async fn record(
    backend: &Queue,
    store: Store<'_>,
    queues: BTreeSet<QueueName>,
) -> Result<()> {
    let inspect = backend.inspect()?;
    let at = store.now().await?;
    let key = Period::Hour.key(at);
    let known = store.get::<Step>(&key).await?.unwrap_or_default().ready;

    let mut ready = BTreeMap::new();
    for queue in queues.iter().take(MAX_QUEUES) {
        if !known.contains_key(queue.as_str()) {
            let counts = inspect.quick_stats(queue).await?;
            ready.insert(queue.to_string(), counts.stats.ready);
        }
    }

    if ready.is_empty() {
        return Ok(());
    }

    let report = RunReport {
        ready,
        ..RunReport::new(at)
    };
    report.send(store, &mut vec![Period::Hour]).await
}
