//! Background work of a subscription: collects acked messages and reports lag.

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio::time::{Instant, sleep, timeout};

use super::{PARTITIONS_AT_ONCE, shared::Shared};
use crate::telemetry::target::SUBSCRIBER;
use crate::{
    names::PartitionKey,
    observe::{EventKind, PartitionFigures, StoreKind},
    store::{CollectRequest, Collected, GroupLag},
};
use goqueue_core::error::Result;

/// How many discovery intervals there are between two collections, and between two reports.
const EVERY: u32 = 10;
/// The time between two collections while a backlog of keys waits. Each collection reads all those
/// keys, and would slow down their delivery.
const BEHIND_BACKLOG: Duration = Duration::from_secs(120);
/// About how many messages to remove per call.
const COLLECT_AT_ONCE: usize = 1_000;
/// The pause after a call that removed nothing, since its partitions were locked or not acked.
const FRUITLESS: Duration = Duration::from_millis(100);
/// The longest time for which a subscription collects while it closes.
const WHILE_CLOSING: Duration = Duration::from_secs(2);
/// The pause after a report is at least this many times its duration, which grows with the backlog.
const REST: u32 = 10;

/// Collects messages at the start, and then whenever this is the first subscriber of its group.
pub(super) async fn collect_regularly(shared: Arc<Shared>) {
    let config = &shared.checked.config;

    // Earlier subscribers may have been killed before they collected, and may still count as the
    // group's first subscriber. The retention is applied a moment later, so that this subscriber
    // can read old messages.
    if !shared.is_new_group {
        collect(&shared, None).await;
        let has_retention = config.retention.or(config.key_retention).is_some();
        if has_retention
            && shared
                .goes_on_after(config.partition_discovery_interval)
                .await
        {
            collect(&shared, config.retention).await;
            forget_keys(&shared).await;
        }
    }

    let pause = config.partition_discovery_interval * EVERY;
    let mut collected_at = Instant::now();
    while shared.goes_on_after(pause).await {
        let yields =
            shared.is_crowded.load(Ordering::Relaxed) && collected_at.elapsed() < BEHIND_BACKLOG;
        if yields || !shared.is_first.load(Ordering::Relaxed) {
            continue;
        }

        collect(&shared, config.retention).await;
        forget_keys(&shared).await;
        collected_at = Instant::now();
    }
}

/// Removes the offsets of keys that have been finished for `key_retention`.
async fn forget_keys(shared: &Shared) {
    let backend = &shared.backend;
    let checked = &shared.checked;
    let Some(idle_for) = checked.config.key_retention else {
        return;
    };

    while !shared.stopping.is_cancelled() {
        let transactions = backend.inner.transactions();
        let call = transactions.forget_keys(&checked.topic, idle_for);
        match backend
            .timed(StoreKind::Transactions, "forget_keys", call)
            .await
        {
            Ok(true) => {}
            Ok(false) => break,
            Err(error) => return shared.warn("remove finished keys", &error),
        }
    }
}

/// Collects for a limited time, since a subscriber may close before its first regular collection.
pub(super) async fn collect_last(shared: &Shared) {
    // A program may be about to subscribe its other groups for the first time.
    if shared.is_new_group {
        return;
    }

    let retention = shared.checked.config.retention;
    let all = async {
        while collect_some(shared, retention).await?.has_more {}
        Result::<()>::Ok(())
    };

    let outcome = timeout(WHILE_CLOSING, all).await;
    if !matches!(outcome, Ok(Ok(()))) {
        tracing::debug!(
            target: SUBSCRIBER,
            topic = %shared.checked.topic, ?outcome, "leaving the collection to the next subscriber"
        );
    }
}

async fn collect(shared: &Shared, retention: Option<Duration>) {
    while !shared.stopping.is_cancelled() {
        let collected = match collect_some(shared, retention).await {
            Ok(collected) => collected,
            Err(error) => return shared.warn("collect messages", &error),
        };

        if !collected.has_more {
            break;
        }
        if collected.acked == 0 && collected.expired.is_empty() {
            sleep(FRUITLESS).await;
        }
    }
}

async fn collect_some(shared: &Shared, retention: Option<Duration>) -> Result<Collected> {
    let request = CollectRequest {
        topic: shared.checked.topic.clone(),
        retention,
        max: COLLECT_AT_ONCE,
    };

    let backend = &shared.backend;
    let call = backend.inner.transactions().collect(&request);
    let collected = backend
        .timed(StoreKind::Transactions, "collect", call)
        .await?;

    say(shared, &collected);
    Ok(collected)
}

fn say(shared: &Shared, collected: &Collected) {
    let topic = &shared.checked.topic;
    if collected.acked > 0 {
        tracing::debug!(
            target: SUBSCRIBER,
            %topic, messages = collected.acked, "collected acked messages"
        );
    }

    if let Some(first) = collected.expired.first() {
        let messages: u64 = collected.expired.iter().map(|e| e.messages).sum();
        let groups: BTreeSet<_> = collected.expired.iter().flat_map(|e| &e.groups).collect();
        tracing::warn!(
            target: SUBSCRIBER,
            %topic, consumer_group = %shared.checked.group, subscriber_name = %shared.me.name,
            partition = %first.partition, other_partitions = collected.expired.len() - 1,
            messages, unread_by = ?Vec::from_iter(groups),
            "removed messages past their retention"
        );
    }

    for expired in &collected.expired {
        let partition = &expired.partition;
        let backend = &shared.backend;
        backend.happened(topic, None, partition, EventKind::Expired, expired.messages);
    }
}

/// Reports the lag to the observers, if there are any.
pub(super) async fn report_regularly(shared: Arc<Shared>) {
    let interval = shared.checked.config.partition_discovery_interval * EVERY;
    let mut reporter = Reporter {
        shared: &shared,
        partitions: Vec::new(),
        has_group: false,
    };

    let mut pause = interval;
    while !shared.backend.observers.is_empty() {
        sleep(pause).await;
        let since = Instant::now();
        pause = interval;
        match reporter.report().await {
            Ok(()) => pause = pause.max(since.elapsed() * REST),
            Err(error) => shared.warn("measure partitions", &error),
        }
    }
}

/// Remembers what this subscriber reports. A gauge keeps its last value, so it has to be set to
/// zero when another subscriber takes over.
struct Reporter<'a> {
    shared: &'a Shared,
    /// The partitions that are reported, sorted by key.
    partitions: Vec<PartitionKey>,
    has_group: bool,
}

impl Reporter<'_> {
    async fn report(&mut self) -> Result<()> {
        let Shared {
            backend, checked, ..
        } = self.shared;
        let topic = &checked.topic;
        let group = &checked.group;

        let partitions = self.shared.buffer.lock().partitions();
        self.switch_to(partitions, self.shared.is_first.load(Ordering::Relaxed));

        for keys in self.partitions.chunks(PARTITIONS_AT_ONCE) {
            let call = backend
                .inner
                .offsets()
                .partitions_by_key(topic, group, keys);
            let found = backend
                .timed(StoreKind::Offsets, "partitions", call)
                .await?;
            for (offsets, lag) in found.iter().zip(backend.lags(topic, group, &found).await?) {
                self.tell(&offsets.partition, lag.lag, lag.age);
            }
        }

        if self.has_group {
            self.tell_group(&backend.group_lag(topic, group).await?);
        }
        Ok(())
    }

    /// Changes what is reported, and reports zeros for the rest.
    fn switch_to(&mut self, partitions: Vec<PartitionKey>, has_group: bool) {
        for key in &self.partitions {
            if partitions.binary_search(key).is_err() {
                self.tell(key, 0, Duration::ZERO);
            }
        }

        if self.has_group && !has_group {
            self.tell_group(&GroupLag::default());
        }

        (self.partitions, self.has_group) = (partitions, has_group);
    }

    fn tell(&self, partition: &PartitionKey, lag: u64, age: Duration) {
        let figures = PartitionFigures {
            topic: &self.shared.checked.topic,
            group: &self.shared.checked.group,
            partition,
            lag,
            age,
        };
        self.shared
            .backend
            .observers
            .tell(|observer| observer.stands(&figures));
    }

    fn tell_group(&self, lag: &GroupLag) {
        let topic = &self.shared.checked.topic;
        let group = &self.shared.checked.group;
        self.shared
            .backend
            .observers
            .tell(|observer| observer.group_lag(topic, group, lag));
    }
}

impl Drop for Reporter<'_> {
    fn drop(&mut self) {
        self.switch_to(Vec::new(), false);
    }
}
