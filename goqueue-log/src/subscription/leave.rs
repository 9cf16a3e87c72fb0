//! Releases partitions, and shuts a subscription down.

use std::{sync::Arc, time::Duration};

use tokio::{task::JoinHandle, time::timeout};

use super::shared::Shared;
use crate::telemetry::target::SUBSCRIBER;
use crate::{names::PartitionKey, observe::StoreKind};
use goqueue_core::error::Result;

/// How long to wait for a stopped worker before logging a warning.
const STOP_WAIT: Duration = Duration::from_secs(30);
/// How long to wait for the backend during shutdown.
const FAREWELL: Duration = Duration::from_secs(5);
/// The most leases to acquire, renew or release per call.
pub(super) const LEASES_AT_ONCE: usize = 1_000;

/// Waits for a stopped worker, up to a limit.
pub(super) async fn exit(
    shared: Arc<Shared>,
    partition: PartitionKey,
    task: JoinHandle<()>,
) -> PartitionKey {
    if timeout(STOP_WAIT, task).await.is_err() {
        tracing::warn!(
            target: SUBSCRIBER,
            topic = %shared.checked.topic, consumer_group = %shared.checked.group,
            subscriber_name = %shared.me.name, %partition,
            "partition worker did not stop in time"
        );
    }
    partition
}

pub(super) async fn release(shared: &Shared, partitions: &[PartitionKey]) -> Result<()> {
    let (topic, group) = (&shared.checked.topic, &shared.checked.group);
    let backend = &shared.backend;
    for partitions in partitions.chunks(LEASES_AT_ONCE) {
        let store = backend.inner.leases();
        let call = store.release(topic, group, &shared.me, partitions);
        backend
            .timed(StoreKind::PartitionLeases, "release", call)
            .await?;
    }
    Ok(())
}

pub(super) async fn forget(shared: &Shared) -> Result<()> {
    let (topic, group) = (&shared.checked.topic, &shared.checked.group);
    let store = shared.backend.inner.heartbeats();
    let call = store.remove(topic, group, &shared.me);
    shared
        .backend
        .timed(StoreKind::SubscriberHeartbeats, "remove", call)
        .await
}

/// Runs cleanup that may fail, since leases and heartbeats expire anyway.
pub(super) async fn farewell(
    shared: &Shared,
    doing: &'static str,
    call: impl Future<Output = Result<()>>,
) {
    match timeout(FAREWELL, call).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => shared.warn_last(doing, &error),
        Err(_) => shared.warn_last(doing, &"timed out"),
    }
}
