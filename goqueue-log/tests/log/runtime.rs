//! Tests of the log's runtime with any backend: the order of shutdown, workers that hang, and what
//! is logged.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{
    collections::BTreeSet,
    fmt,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use futures_util::{FutureExt, StreamExt};
use goqueue_core::{Error, Result, driver::PageRequest};
use goqueue_log::{
    GroupName, Log, LogBackend, LogCapabilities, LogObserver, MemoryLog, NewMessage,
    PartitionEvent, PartitionFigures, PartitionKey, Published, StoreCall, SubscriptionConfig,
    TopicName, store::*,
};
use tokio::{
    runtime::Handle,
    sync::Semaphore,
    time::{Instant, sleep, timeout},
};
use tracing::{
    Event, Metadata, Subscriber,
    field::{Field, Visit},
    span,
    subscriber::DefaultGuard,
};

/// An in-memory log that can block fetches, settlements and collections, and fail polls.
#[derive(Debug)]
pub(crate) struct Faulty {
    inner: MemoryLog,
    /// How many fetches to block.
    stuck: AtomicUsize,
    /// How many calls of `settle` to block.
    pub(crate) stuck_settles: AtomicUsize,
    /// How many collections to block.
    pub(crate) stuck_collections: AtomicUsize,
    pub(crate) let_go: Semaphore,
    /// How many polls to fail.
    failing: AtomicUsize,
}

impl Faulty {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            inner: MemoryLog::new(),
            stuck: AtomicUsize::new(0),
            stuck_settles: AtomicUsize::new(0),
            stuck_collections: AtomicUsize::new(0),
            let_go: Semaphore::new(0),
            failing: AtomicUsize::new(0),
        })
    }
}

fn take_one(of: &AtomicUsize) -> bool {
    of.try_update(Ordering::SeqCst, Ordering::SeqCst, |left| {
        left.checked_sub(1)
    })
    .is_ok()
}

#[async_trait]
impl LogBackend for Faulty {
    fn capabilities(&self) -> &LogCapabilities {
        self.inner.capabilities()
    }

    fn messages(&self) -> &dyn MessageStore {
        self.inner.messages()
    }

    fn deliveries(&self) -> &dyn DeliveryStateStore {
        self.inner.deliveries()
    }

    fn offsets(&self) -> &dyn OffsetStore {
        self.inner.offsets()
    }

    fn leases(&self) -> &dyn PartitionLeaseStore {
        self.inner.leases()
    }

    fn heartbeats(&self) -> &dyn SubscriberHeartbeatStore {
        self.inner.heartbeats()
    }

    fn transactions(&self) -> &dyn LogTransactions {
        self
    }

    async fn ping(&self) -> Result<()> {
        self.inner.ping().await
    }

    async fn close(&self) -> Result<()> {
        self.inner.close().await
    }
}

#[async_trait]
impl LogTransactions for Faulty {
    async fn publish(&self, request: &PublishRequest) -> Result<Vec<Published>> {
        self.inner.transactions().publish(request).await
    }

    async fn prefetch(&self, request: &PrefetchRequest) -> Result<Vec<Prefetched>> {
        if take_one(&self.stuck) {
            self.let_go.acquire().await.unwrap().forget();
        }
        self.inner.transactions().prefetch(request).await
    }

    async fn confirm(
        &self,
        topic: &TopicName,
        group: &GroupName,
        deliveries: &[OpenMessage],
    ) -> Result<Vec<Settled>> {
        let transactions = self.inner.transactions();
        transactions.confirm(topic, group, deliveries).await
    }

    async fn discover(
        &self,
        topic: &TopicName,
        group: &GroupName,
        subscriber: &SubscriberId,
        limit: usize,
    ) -> Result<Option<Discovered>> {
        let transactions = self.inner.transactions();
        transactions.discover(topic, group, subscriber, limit).await
    }

    async fn lag(&self, topic: &TopicName, group: &GroupName) -> Result<GroupLag> {
        self.inner.transactions().lag(topic, group).await
    }

    async fn lags(
        &self,
        topic: &TopicName,
        group: &GroupName,
        keys: &[PartitionKey],
    ) -> Result<Vec<GroupLag>> {
        self.inner.transactions().lags(topic, group, keys).await
    }

    async fn forget_keys(&self, topic: &TopicName, idle_for: Duration) -> Result<bool> {
        self.inner.transactions().forget_keys(topic, idle_for).await
    }

    async fn delete_group(&self, topic: &TopicName, group: &GroupName) -> Result<bool> {
        self.inner.transactions().delete_group(topic, group).await
    }

    async fn ready(&self, request: &ReadyRequest) -> Result<Vec<PartitionKey>> {
        if take_one(&self.failing) {
            return Err(Error::Timeout {
                driver: "memory",
                operation: "ready",
                after: Duration::ZERO,
            });
        }
        self.inner.transactions().ready(request).await
    }

    async fn settle(
        &self,
        topic: &TopicName,
        group: &GroupName,
        settlements: &[Settlement],
    ) -> Result<Vec<Settled>> {
        if take_one(&self.stuck_settles) {
            self.let_go.acquire().await.unwrap().forget();
        }
        let transactions = self.inner.transactions();
        transactions.settle(topic, group, settlements).await
    }

    async fn collect(&self, request: &CollectRequest) -> Result<Collected> {
        if take_one(&self.stuck_collections) {
            self.let_go.acquire().await.unwrap().forget();
        }
        self.inner.transactions().collect(request).await
    }

    async fn delete(&self, topic: &TopicName, at: &PartitionKey, offset: u64) -> Result<bool> {
        self.inner.transactions().delete(topic, at, offset).await
    }

    async fn purge(&self, topic: &TopicName) -> Result<u64> {
        self.inner.transactions().purge(topic).await
    }

    async fn requeue(
        &self,
        letters: &TopicName,
        partition: &PartitionKey,
        offsets: &[u64],
    ) -> Result<u64> {
        let transactions = self.inner.transactions();
        transactions.requeue(letters, partition, offsets).await
    }

    async fn reset(&self, at: &GroupPartition, to: u64) -> Result<Option<u64>> {
        self.inner.transactions().reset(at, to).await
    }
}

/// The steps of a subscription's shutdown, with the seconds since it began.
#[derive(Clone, Debug)]
struct Steps(Arc<Mutex<Vec<(&'static str, u64)>>>, Instant);

impl Steps {
    fn add(&self, step: &'static str) {
        self.0
            .lock()
            .unwrap()
            .push((step, self.1.elapsed().as_secs()));
    }
}

impl LogObserver for Steps {
    fn store_call(&self, call: &StoreCall) {
        match (call.store, call.operation) {
            (_, "fetch") => self.add("a worker's call returns"),
            (_, "release") => self.add("leases are released"),
            (_, "remove") => self.add("the heartbeat is removed"),
            _ => {}
        }
    }

    fn happened(&self, _: &PartitionEvent<'_>) {}

    fn stands(&self, _: &PartitionFigures<'_>) {}
}

/// Closes a subscription whose only worker is in a call that returns after `seconds`.
async fn end_with_a_call_of(seconds: u64) -> Vec<(&'static str, u64)> {
    let _guard = listen().1;
    let backend = Faulty::new();
    let log = Log::from_shared(Arc::clone(&backend) as Arc<dyn LogBackend>);
    log.publish("orders", [NewMessage::new("a", "{}", "p")])
        .await
        .unwrap();
    backend.stuck.store(1, Ordering::SeqCst);
    let steps = Steps(Arc::default(), Instant::now() + Duration::from_secs(5));
    let log = log.with_observer(steps.clone());
    let config = SubscriptionConfig::new("s", "billing");
    let mut deliveries = log.subscribe("orders", config).await.unwrap();
    sleep(Duration::from_secs(5)).await;
    let (handle, told) = (deliveries.handle(), steps.clone());
    let closing = tokio::spawn(async move {
        handle.close().await;
        told.add("the close returns");
    });
    let releasing = tokio::spawn(async move {
        sleep(Duration::from_secs(seconds)).await;
        backend.let_go.add_permits(1);
    });
    closing.await.unwrap();
    let end = deliveries.next().now_or_never();
    assert!(matches!(end, Some(None)), "the stream has ended: {end:?}");
    releasing.await.unwrap();
    let steps = steps.0.lock().unwrap();
    steps.clone()
}

#[tokio::test(start_paused = true)]
async fn a_subscription_ends_step_by_step() {
    assert_eq!(
        end_with_a_call_of(20).await,
        [
            ("a worker's call returns", 20),
            ("leases are released", 20),
            ("the heartbeat is removed", 20),
            ("the close returns", 20),
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_hangs_keeps_its_lease_for_thirty_seconds_and_the_stream_open() {
    assert_eq!(
        end_with_a_call_of(50).await,
        [
            ("leases are released", 30),
            ("the heartbeat is removed", 30),
            ("a worker's call returns", 50),
            ("the close returns", 50),
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn a_partition_whose_worker_hangs_is_taken_up_again() {
    let _guard = listen().1;
    let backend = Faulty::new();
    let log = Log::from_shared(Arc::clone(&backend) as Arc<dyn LogBackend>);
    log.publish("orders", [NewMessage::new("a", "{}", "p")])
        .await
        .unwrap();
    backend.stuck.store(1, Ordering::SeqCst);
    let config = SubscriptionConfig::new("s", "billing");
    let mut deliveries = log.subscribe("orders", config).await.unwrap();
    sleep(Duration::from_secs(5)).await;
    let leases = backend.leases().list(None, None).await.unwrap();
    assert!(backend.leases().evict(&leases[0].at).await.unwrap());
    // The loss is noticed at the next renewal, after ten seconds at most.
    let again = timeout(Duration::from_secs(12), deliveries.next()).await;
    again.unwrap().unwrap().ack().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_partition_that_is_given_up_and_claimed_again_stays_in_order() {
    let _guard = listen().1;
    let backend = Faulty::new();
    let log = Log::from_shared(Arc::clone(&backend) as Arc<dyn LogBackend>);
    let messages = (0..60).map(|n| NewMessage::new(n.to_string(), "{}", (n % 2).to_string()));
    log.publish("orders", messages).await.unwrap();
    let config = SubscriptionConfig::new("stays", "billing");
    let mut deliveries = log.subscribe("orders", config).await.unwrap();
    sleep(Duration::from_secs(3)).await;

    // Another subscriber comes and goes while the buffered messages of its share are being
    // returned.
    backend.stuck_settles.store(1, Ordering::SeqCst);
    let config = SubscriptionConfig::new("goes", "billing");
    let other = log.subscribe("orders", config).await.unwrap();
    sleep(Duration::from_secs(3)).await;
    assert_eq!(backend.stuck_settles.load(Ordering::SeqCst), 0);
    other.close().await;
    sleep(Duration::from_secs(3)).await;
    backend.let_go.add_permits(1);

    let mut offsets = [Vec::new(), Vec::new()];
    for _ in 0..60 {
        let delivery = deliveries.next().await.unwrap();
        assert_eq!(delivery.attempt(), 1);
        let message = delivery.message();
        offsets[message.partition.as_str().parse::<usize>().unwrap()].push(message.offset);
        delivery.ack().await.unwrap();
    }
    let in_order: Vec<_> = (1..=30).collect();
    assert_eq!(offsets, [in_order.clone(), in_order]);
}

/// Captured log output: the target and text of each warning, and all targets.
#[derive(Clone, Debug, Default)]
pub(crate) struct Logged(Arc<Mutex<(Vec<String>, BTreeSet<&'static str>)>>);

impl Logged {
    pub(crate) fn warnings(&self) -> Vec<String> {
        self.0.lock().unwrap().0.clone()
    }
}

/// Captures the log output of a test. Every test does so: `tracing` may disable a log statement for
/// the whole process when a thread without a subscriber reaches it first.
pub(crate) fn listen() -> (Logged, DefaultGuard) {
    let logged = Logged::default();
    let guard = crate::capture::Capture::capture(logged.clone());
    (logged, guard)
}

struct Text(String);

impl Visit for Text {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.0 += &format!("{field}={value:?} ");
    }
}

impl Subscriber for Logged {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target().starts_with("goqueue::log")
    }

    fn new_span(&self, attributes: &span::Attributes<'_>) -> span::Id {
        self.0
            .lock()
            .unwrap()
            .1
            .insert(attributes.metadata().target());
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn event(&self, event: &Event<'_>) {
        let mut logged = self.0.lock().unwrap();
        logged.1.insert(event.metadata().target());
        if *event.metadata().level() <= tracing::Level::WARN {
            let mut text = Text(format!("{} ", event.metadata().target()));
            event.record(&mut text);
            logged.0.push(text.0);
        }
    }

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}

#[tokio::test(start_paused = true)]
async fn each_part_has_a_target_and_a_failure_is_logged_once() {
    let (logged, _guard) = listen();
    let backend = Faulty::new();
    let log = Log::from_shared(Arc::clone(&backend) as Arc<dyn LogBackend>);
    let config = SubscriptionConfig::new("worker-1", "billing");
    let mut deliveries = log.subscribe("orders", config).await.unwrap();
    let messages = (0..20).map(|n| NewMessage::new("a", "{}", n.to_string()));
    log.publish("orders", messages).await.unwrap();
    for _ in 0..20 {
        let delivery = deliveries.next().await.unwrap();
        delivery.extend(Duration::from_secs(60)).await.unwrap();
        delivery.ack().await.unwrap();
    }
    let topic = TopicName::new("orders").unwrap();
    let page = PageRequest::first(1);
    log.admin().messages(&topic, None, page).await.unwrap();
    backend.failing.store(1, Ordering::SeqCst);
    sleep(Duration::from_secs(5)).await;
    deliveries.close().await;
    let (warnings, targets) = std::mem::take(&mut *logged.0.lock().unwrap());
    let [warning] = &warnings[..] else {
        panic!("expected one warning: {warnings:#?}")
    };
    for part in [
        "goqueue::log::subscriber ",
        "topic=orders ",
        "consumer_group=billing ",
        "subscriber_name=worker-1 ",
        "error=",
    ] {
        assert!(warning.contains(part), "`{part}` is missing: {warning}");
    }
    for target in [
        "publisher",
        "subscriber",
        "message_store",
        "delivery_state_store",
        "offset_store",
        "partition_lease_store",
        "subscriber_heartbeat_store",
    ] {
        let target = format!("goqueue::log::{target}");
        assert!(
            targets.contains(&*target),
            "`{target}` logged nothing: {targets:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_consumer_that_hangs_is_logged_once() {
    let (logged, _guard) = listen();
    let log = Log::new(MemoryLog::new());
    let message = NewMessage::new("a", "{}", "p");
    log.publish("orders", [message]).await.unwrap();
    let config = SubscriptionConfig::new("s", "billing");
    let mut deliveries = log.subscribe("orders", config).await.unwrap();
    let _stuck = deliveries.next().await;
    sleep(Duration::from_secs(600)).await;
    let warnings = logged.warnings();
    assert_eq!(warnings.len(), 1, "{warnings:?}");
    assert!(warnings[0].contains("consumer makes no progress"));
    assert_eq!(deliveries.next().await.unwrap().attempt(), 2);
}

/// Subscriptions of the log end when their streams are dropped.
#[tokio::test(start_paused = true)]
async fn a_subscription_that_is_dropped() {
    let log = Log::new(MemoryLog::new());
    let messages = (0..100).map(|n| NewMessage::new(format!("{n}"), "{}", format!("{}", n % 10)));
    log.publish("orders", messages).await.unwrap();
    let subscribe = |name| log.subscribe("orders", SubscriptionConfig::new(name, "billing"));
    drop(subscribe("one").await.unwrap());
    nothing_is_left().await;

    let mut reader = subscribe("two").await.unwrap();
    let delivery = reader.next().await.unwrap();
    sleep(Duration::from_secs(5)).await;
    drop(reader);
    delivery.ack().await.unwrap();
    nothing_is_left().await;

    // Messages that were fetched but not delivered are available at once.
    let mut reader = subscribe("three").await.unwrap();
    for _ in 0..99 {
        let next = timeout(Duration::from_secs(5), reader.next()).await;
        next.unwrap().unwrap().ack().await.unwrap();
    }
    drop(reader);
    nothing_is_left().await;
}

async fn nothing_is_left() {
    let since = Instant::now();
    while Handle::current().metrics().num_alive_tasks() > 0 {
        assert!(since.elapsed() < Duration::from_secs(10), "tasks go on");
        sleep(Duration::from_millis(10)).await;
    }
}
