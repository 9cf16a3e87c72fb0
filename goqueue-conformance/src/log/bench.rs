//! Helpers of the log's test cases.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::StreamExt;
use goqueue_core::RetryPolicy;
use goqueue_log::{
    Delivery, GroupName, Log, LogBackend, Message, NewMessage, PartitionKey, Published,
    SubscriberName, Subscription, SubscriptionConfig, TopicName,
    store::{
        Delivered, GroupPartition, LeaseRequest, OpenMessage, PartitionOffsets, PrefetchRequest,
        Receipt, Settled, Settlement, SubscriberId, Verdict,
    },
};
use tokio::time::{Instant, timeout};

use super::harness::LogHarness;
use crate::{
    check::promise,
    harness::{Store, Timing},
};

/// The topic that the cases publish to.
pub(super) const TOPIC: &str = "orders";
/// Its dead-letter topic.
pub(super) const LETTERS: &str = "orders_dlq";
/// How often subscriptions poll, and conditions are checked.
const POLL: Duration = Duration::from_millis(50);

pub(super) struct Bench<'h> {
    pub(super) h: &'h dyn LogHarness,
    pub(super) store: Store,
    pub(super) backend: Arc<dyn LogBackend>,
    pub(super) log: Log,
}

pub(super) fn topic() -> TopicName {
    TopicName::new(TOPIC).expect("a topic")
}

pub(super) fn letters() -> TopicName {
    TopicName::new(LETTERS).expect("a topic")
}

pub(super) fn group(name: &str) -> GroupName {
    GroupName::new(name).expect("a group")
}

pub(super) fn key(name: &str) -> PartitionKey {
    PartitionKey::new(name).expect("a partition key")
}

pub(super) fn message(id: &str, partition: &str) -> NewMessage {
    NewMessage::new(id, format!("payload of {id}"), partition)
}

/// Returns the id of a delivered message.
pub(super) fn id(delivery: &Delivery) -> &str {
    delivery.message().id.as_str()
}

pub(super) fn ids<'a>(messages: impl IntoIterator<Item = &'a Message>) -> Vec<String> {
    messages
        .into_iter()
        .map(|m| m.id.as_str().to_owned())
        .collect()
}

impl<'h> Bench<'h> {
    /// Its topics keep no acked messages, so that a case can see their removal.
    pub(super) async fn new(h: &'h dyn LogHarness) -> Self {
        let bench = Self::on(h, h.store().await).await;
        for topic in [topic(), letters()] {
            let set = bench
                .backend
                .offsets()
                .set_keep_acked(&topic, Duration::ZERO);
            set.await.expect("the time is stored");
        }
        bench
    }

    pub(super) async fn on(h: &'h dyn LogHarness, store: Store) -> Self {
        let backend = h.connect(&store).await;
        let log = Log::from_shared(Arc::clone(&backend));
        Self {
            h,
            store,
            backend,
            log,
        }
    }

    /// Opens another handle to the log.
    pub(super) async fn another(&self) -> Log {
        Log::from_shared(self.h.connect(&self.store).await)
    }

    fn timing(&self) -> Timing {
        self.h.timing().on_this_runtime()
    }

    pub(super) fn lease(&self) -> Duration {
        self.timing().lease
    }

    /// Returns whether the clock is paused. Only then may a case require that something is not
    /// late.
    pub(super) fn is_virtual(&self) -> bool {
        self.timing().is_virtual
    }

    /// Returns the duration of leases and visibility timeouts that must not expire by accident.
    pub(super) fn long(&self) -> Duration {
        if self.is_virtual() {
            self.lease()
        } else {
            Duration::from_secs(3600)
        }
    }

    /// Returns the duration of leases and visibility timeouts that a case lets expire.
    pub(super) fn short(&self) -> Duration {
        self.lease() / 4
    }

    /// Returns how long to wait for something that must happen.
    pub(super) fn patience(&self) -> Duration {
        let timing = self.timing();
        let patience = timing.lease * 8 + timing.tolerance * 10;
        if self.is_virtual() {
            patience
        } else {
            patience.max(Duration::from_secs(120))
        }
    }

    /// Lets the lease of a manual subscriber expire, and all short visibility timeouts.
    pub(super) async fn expire(&self, hand: &Hand) {
        hand.acquire_for(self.short()).await;
        self.elapse(self.short() + Duration::from_millis(50)).await;
    }

    /// Lets the visibility timeout of a delivery end soon.
    pub(super) async fn shorten(&self, delivery: &Delivery) {
        let shortened = delivery.extend(self.short()).await;
        promise!(shortened.is_ok(), "an extension before the timeout succeeds"; "{shortened:?}");
    }

    /// Registers a group that never reads, so that no message of the topic is collected.
    pub(super) async fn keep(&self, topic: &TopicName) {
        let store = self.backend.offsets();
        let registered = store
            .register(topic, &group("idle"), Default::default())
            .await;
        registered.unwrap_or_else(|error| panic!("register failed: {error}"));
    }

    pub(super) async fn elapse(&self, time: Duration) {
        self.h.elapse(time).await;
    }

    /// Creates a subscription config in the case's time scale, with a long lease and visibility
    /// timeout.
    pub(super) fn config(&self, subscriber: &str, group: &str) -> SubscriptionConfig {
        let lease = self.lease();
        let mut config = SubscriptionConfig::new(subscriber, group);
        config.poll_interval = POLL;
        config.partition_discovery_interval = lease / 20;
        config.visibility_timeout = self.long();
        config.lease_duration = self.long();
        config.lease_renewal_interval = lease / 4;
        config.retry = RetryPolicy::exponential(lease / 10).max_delay(lease);
        config
    }

    pub(super) async fn subscribe(&self, config: SubscriptionConfig) -> Subscription {
        subscribe(&self.log, config).await
    }

    /// Publishes messages to a partition, one after the other.
    pub(super) async fn publish(&self, partition: &str, ids: &[&str]) -> Vec<Published> {
        let messages = ids.iter().map(|id| message(id, partition));
        let published = self.log.publish(TOPIC, messages).await;
        published.unwrap_or_else(|error| panic!("publish failed: {error}"))
    }

    /// Publishes `count` messages `0`, `1`, … to a partition.
    pub(super) async fn publish_many(&self, partition: &str, count: usize) {
        let messages = (0..count).map(|n| message(&n.to_string(), partition));
        let published = self.log.publish(TOPIC, messages).await;
        published.unwrap_or_else(|error| panic!("publish failed: {error}"));
    }

    /// Publishes each message `N` to a partition `order-N` of its own.
    pub(super) async fn publish_keys(&self, numbers: std::ops::Range<usize>) {
        let messages = numbers.map(|n| message(&n.to_string(), &format!("order-{n}")));
        let published = self.log.publish(TOPIC, messages).await;
        published.unwrap_or_else(|error| panic!("publish failed: {error}"));
    }

    /// Returns the next delivery; panics if there is none in time.
    pub(super) async fn next(&self, subscription: &mut Subscription) -> Delivery {
        let patience = self.patience();
        match timeout(patience, subscription.next()).await {
            Ok(Some(delivery)) => delivery,
            Ok(None) => panic!("expected: a delivery\nhappened: the stream ended"),
            Err(_) => panic!("expected: a delivery\nhappened: none within {patience:?}"),
        }
    }

    pub(super) async fn take(&self, from: &mut Subscription, count: usize) -> Vec<Delivery> {
        let mut taken = Vec::with_capacity(count);
        for _ in 0..count {
            taken.push(self.next(from).await);
        }
        taken
    }

    /// Requires that nothing is delivered for a while.
    pub(super) async fn nothing(&self, from: &mut Subscription, time: Duration, why: &str) {
        // On a real clock, no long timeout ends within `time`, so a few polls prove as much as the
        // full wait.
        let time = if self.is_virtual() {
            time
        } else {
            time.min(self.short())
        };

        if let Ok(Some(delivery)) = timeout(time, from.next()).await {
            promise!(false, "nothing is delivered for {time:?}: {why}"; "{delivery:?}");
        }
    }

    /// Returns a group's offsets in a partition.
    pub(super) async fn offsets(&self, group: &str, partition: &str) -> PartitionOffsets {
        let store = self.backend.offsets();
        let offsets = store.partitions(&topic(), &self::group(group)).await;
        let offsets = offsets.unwrap_or_else(|error| panic!("listing offsets failed: {error}"));
        let wanted = offsets
            .into_iter()
            .find(|o| o.partition.as_str() == partition);
        wanted.unwrap_or_else(|| panic!("no such partition: `{partition}`"))
    }

    /// Waits until a group has acked every message in a partition.
    pub(super) async fn drained(&self, group: &str, partition: &str) {
        self.until("everything is acked", async || {
            self.offsets(group, partition).await.lag() == 0
        })
        .await;
    }

    /// Waits for a condition.
    pub(super) async fn until(&self, what: &str, mut is_so: impl AsyncFnMut() -> bool) {
        let patience = self.patience();
        let deadline = Instant::now() + patience;
        while !is_so().await {
            promise!(Instant::now() < deadline, "within {patience:?}, {what}"; "it did not happen");
            tokio::time::sleep(POLL).await;
        }
    }

    /// Returns how many partitions each subscriber of a group has, by name.
    pub(super) async fn shares(&self, group: &str) -> BTreeMap<String, usize> {
        let leases = self.backend.leases();
        let leases = leases.list(Some(&topic()), Some(&self::group(group))).await;

        let mut shares = BTreeMap::new();
        for lease in leases.unwrap_or_else(|error| panic!("listing leases failed: {error}")) {
            if lease.is_held() {
                *shares
                    .entry(lease.subscriber.name.as_str().to_owned())
                    .or_default() += 1;
            }
        }

        shares
    }

    /// Returns the messages of a topic.
    pub(super) async fn stored(&self, topic: &TopicName) -> Vec<Message> {
        let page = goqueue_core::driver::PageRequest::first(10_000);
        let page = self.log.admin().messages(topic, None, page).await;
        page.unwrap_or_else(|error| panic!("listing messages failed: {error}"))
            .items
    }

    /// Creates a manual subscriber for one partition.
    pub(super) async fn hand(&self, name: &str, group: &str, partition: &str) -> Hand {
        let hand = Hand {
            backend: Arc::clone(&self.backend),
            at: GroupPartition {
                topic: topic(),
                group: self::group(group),
                partition: key(partition),
            },
            subscriber: SubscriberId {
                name: SubscriberName::new(name).expect("a name"),
                instance: fresh(),
            },
            lease: self.long(),
            visibility: self.long(),
        };

        let store = self.backend.offsets();
        let registered = store
            .register(&hand.at.topic, &hand.at.group, Default::default())
            .await;
        registered.unwrap_or_else(|error| panic!("register failed: {error}"));
        hand
    }
}

pub(super) async fn subscribe(log: &Log, config: SubscriptionConfig) -> Subscription {
    let subscription = log.subscribe(TOPIC, config).await;
    subscription.unwrap_or_else(|error| panic!("subscribe failed: {error}"))
}

pub(super) async fn ack(delivery: Delivery) {
    let acked = delivery.ack().await;
    promise!(acked.is_ok(), "an ack before the timeout succeeds"; "{acked:?}");
}

/// Publishes to a partition that others may keep locked for longer than a call waits.
pub(super) async fn publish_contended(log: &Log, messages: Vec<NewMessage>) -> Vec<Published> {
    let deadline = Instant::now() + Duration::from_secs(120);
    loop {
        let asked = Instant::now();
        match log.publish(TOPIC, messages.clone()).await {
            Ok(published) => return published,
            Err(error) => {
                let has_waited = error.is_transient() && asked.elapsed() > Duration::from_secs(1);
                promise!(has_waited && asked < deadline, "publish succeeds"; "{error}");
            }
        }
    }
}

/// Returns an unused number.
fn fresh() -> u64 {
    use std::sync::atomic::{AtomicU64, Ordering};
    static LAST: AtomicU64 = AtomicU64::new(1 << 32);
    LAST.fetch_add(1, Ordering::Relaxed)
}

/// A subscriber that does nothing by itself, like one that crashed or hangs.
pub(super) struct Hand {
    backend: Arc<dyn LogBackend>,
    pub(super) at: GroupPartition,
    pub(super) subscriber: SubscriberId,
    lease: Duration,
    /// How long fetched messages stay invisible.
    pub(super) visibility: Duration,
}

/// A fetched message that is not settled.
#[derive(Clone, Debug)]
pub(super) struct InHand {
    pub(super) delivered: Delivered,
    pub(super) receipt: Receipt,
}

impl InHand {
    pub(super) fn id(&self) -> &str {
        self.delivered.message.id.as_str()
    }
}

impl Hand {
    /// Acquires the partition's lease; returns whether it succeeded.
    pub(super) async fn acquire(&self) -> bool {
        self.acquire_for(self.lease).await
    }

    pub(super) async fn acquire_for(&self, duration: Duration) -> bool {
        let request = LeaseRequest {
            topic: self.at.topic.clone(),
            group: self.at.group.clone(),
            subscriber: self.subscriber.clone(),
            partitions: vec![self.at.partition.clone()],
            duration,
        };

        let acquired = self.backend.leases().acquire(&request).await;
        !acquired
            .unwrap_or_else(|error| panic!("acquire failed: {error}"))
            .is_empty()
    }

    pub(super) async fn release(&self) {
        let Self { backend, at, .. } = self;
        let partitions = [self.at.partition.clone()];
        let leases = backend.leases();
        let released = leases
            .release(&at.topic, &at.group, &self.subscriber, &partitions)
            .await;
        released.unwrap_or_else(|error| panic!("release failed: {error}"));
    }

    /// Fetches messages and confirms them, so that their attempts count; `None` without the lease.
    pub(super) async fn fetch(&self, max: usize) -> Option<Vec<InHand>> {
        self.fetch_as(max, false).await
    }

    pub(super) async fn fetch_as(&self, max: usize, is_serial: bool) -> Option<Vec<InHand>> {
        let Self { at, subscriber, .. } = self;
        let receipt = Receipt(fresh());
        let mut request =
            PrefetchRequest::of_partition(at, subscriber, max, self.visibility, receipt);
        request.is_serial = is_serial;

        let transactions = self.backend.transactions();
        let results = transactions.prefetch(&request).await;
        let mut results = results.unwrap_or_else(|error| panic!("fetch failed: {error}"));
        let fetched = results.pop().unwrap_or_default();
        if fetched.is_lease_lost {
            return None;
        }

        let open = Vec::from_iter(fetched.messages.iter().map(|delivered| OpenMessage {
            partition: at.partition.clone(),
            offset: delivered.message.offset,
            receipt,
        }));
        if !open.is_empty() {
            let confirmed = transactions.confirm(&at.topic, &at.group, &open).await;
            confirmed.unwrap_or_else(|error| panic!("confirm failed: {error}"));
        }

        let messages = fetched.messages.into_iter();
        Some(
            messages
                .map(|delivered| InHand { delivered, receipt })
                .collect(),
        )
    }

    /// Fetches messages; panics without the lease.
    pub(super) async fn take(&self, max: usize) -> Vec<InHand> {
        self.fetch(max)
            .await
            .unwrap_or_else(|| panic!("expected: the lease is valid\nhappened: it was lost"))
    }

    pub(super) async fn settle(&self, item: &InHand, verdict: Verdict) -> Settled {
        let settlement = Settlement {
            partition: self.at.partition.clone(),
            offset: item.delivered.message.offset,
            receipt: item.receipt,
            verdict,
        };

        let Self { backend, at, .. } = self;
        let settled = backend
            .transactions()
            .settle(&at.topic, &at.group, &[settlement])
            .await;
        settled.unwrap_or_else(|error| panic!("settle failed: {error}"))[0]
    }

    pub(super) async fn ack(&self, item: &InHand) -> Settled {
        self.settle(item, Verdict::Ack).await
    }
}
