//! Tasks for all partitions of a subscription: polling for messages to fetch and for changes by
//! operators, and extending buffered messages.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio::time::{Instant, sleep};

use super::shared::Shared;
use crate::{observe::StoreKind, store::ReadyRequest};
use goqueue_core::{error::Result, retry::TransientBackoff};

/// The pause after a poll is at least this many times its duration, so that many partitions or a
/// busy server are polled less often.
const REST: u32 = 4;
/// The most messages to extend per call.
const EXTENDED_AT_ONCE: usize = 1_000;

/// Finds the leased partitions with messages to fetch, until the subscription is closed.
pub(super) async fn find_messages(shared: Arc<Shared>) {
    let checked = &shared.checked;
    let request = shared.ready_request();
    let mut backoff = TransientBackoff::new();
    let mut pause = checked.config.poll_interval;

    while shared.goes_on_after(pause).await {
        pause = checked.config.poll_interval;
        // While many partitions wait for a reader, a leased partition without known messages is
        // released instead of polled.
        if shared.is_crowded.load(Ordering::Relaxed) || !shared.buffer.lock().needs_poll() {
            continue;
        }

        let asked = Instant::now();
        let backend = &shared.backend;
        let call = backend.inner.transactions().ready(&request);
        match backend.timed(StoreKind::Transactions, "ready", call).await {
            Ok(partitions) => {
                backoff.reset();
                shared.buffer.lock().wake(&partitions);
                pause = pause.max(asked.elapsed() * REST);
            }
            Err(error) => {
                shared.warn("find partitions with messages", &error);
                pause = pause.max(backoff.next_pause());
            }
        }
    }
}

/// Gives the buffered messages back when the group's revision changes. After a reset or a purge,
/// some of them must not be delivered any more.
pub(super) async fn watch_revision(shared: Arc<Shared>) {
    let backend = &shared.backend;
    let checked = &shared.checked;
    let mut known = None;

    loop {
        let mut pause = checked.config.poll_interval;
        if known.is_none() || shared.buffer.lock().is_filled() {
            let call = backend
                .inner
                .offsets()
                .revision(&checked.topic, &checked.group);
            match backend.timed(StoreKind::Offsets, "revision", call).await {
                Ok(revision) if known.replace(revision).is_some_and(|old| old != revision) => {
                    shared.buffer.lock().give_all_back();
                }
                Ok(_) => {}
                Err(error) => {
                    shared.warn("look for resets", &error);
                    pause = pause.max(checked.config.partition_discovery_interval);
                }
            }
        }

        sleep(pause).await;
    }
}

/// Keeps buffered messages invisible to other consumers, until the subscription is closed.
pub(super) async fn keep_waiting(shared: Arc<Shared>) {
    let visibility = shared.checked.config.visibility_timeout;
    let mut pause = visibility / 3;
    while shared.goes_on_after(pause).await {
        pause = match extend(&shared, visibility).await {
            Ok(()) => visibility / 3,
            Err(error) => {
                shared.warn("extend buffered messages", &error);
                Duration::from_millis(500).min(visibility / 10)
            }
        };
    }
}

async fn extend(shared: &Shared, by: Duration) -> Result<()> {
    let topic = &shared.checked.topic;
    let group = &shared.checked.group;
    let backend = &shared.backend;

    let waiting = shared.buffer.lock().waiting();
    for waiting in waiting.chunks(EXTENDED_AT_ONCE) {
        let until = Instant::now() + by;
        let call = backend.inner.deliveries().extend(topic, group, waiting, by);
        let still = backend
            .timed(StoreKind::DeliveryState, "extend", call)
            .await?;
        shared.buffer.lock().extended(waiting, &still, until);
    }

    Ok(())
}

impl Shared {
    pub(super) fn ready_request(&self) -> ReadyRequest {
        ReadyRequest {
            topic: self.checked.topic.clone(),
            group: self.checked.group.clone(),
            subscriber: self.me.clone(),
            is_serial: self.checked.is_serial(),
        }
    }

    /// Waits; returns `false` as soon as the subscription is closed.
    pub(super) async fn goes_on_after(&self, pause: Duration) -> bool {
        tokio::select! {
            biased;
            () = self.stopping.cancelled() => false,
            () = sleep(pause) => true,
        }
    }
}
