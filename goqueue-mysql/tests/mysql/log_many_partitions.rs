//! One partition per order: many partitions, a steady stream of new ones, and many subscriptions.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{
    collections::HashMap,
    sync::{
        Arc, LazyLock,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use crate::support::*;
use futures_util::{StreamExt, future::join_all};
use goqueue_log::{Log, NewMessage, SubscriptionConfig};
use goqueue_mysql::log::MysqlLog;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};
use tracing::{Event, Level, Metadata, Subscriber, span};

/// Existing partitions of the topic, all of them fully read.
const OLD: usize = 10_000;
/// Partitions that are fully read but still leased when measuring begins: those of the last minute.
const RECENT: usize = 1_000;
/// New partitions per second.
const RATE: usize = 30;

/// Counts warnings.
#[derive(Clone, Default)]
struct Warnings(Arc<AtomicUsize>);

impl Subscriber for Warnings {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() <= Level::WARN
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn event(&self, event: &Event<'_>) {
        // Shown if the test fails.
        println!("{event:?}");
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}

/// Counts the warnings of all tests in this binary.
static WARNINGS: LazyLock<Warnings> = LazyLock::new(|| {
    let warnings = Warnings::default();
    tracing::subscriber::set_global_default(warnings.clone()).unwrap();
    warnings
});

/// Requires that there were few warnings.
fn assert_quiet() {
    let warnings = WARNINGS.0.load(Ordering::Relaxed);
    println!("{warnings} warnings");
    assert!(warnings < 20, "{warnings} warnings");
}

fn median(mut times: Vec<Duration>) -> (Duration, Duration) {
    times.sort_unstable();
    (times[times.len() / 2], times[times.len() - 1])
}

/// Measures calls one after the other while the partitions already read are still leased.
#[tokio::test(flavor = "multi_thread")]
async fn a_partition_per_order_stays_fast() {
    LazyLock::force(&WARNINGS);
    let server = Server::start().await;
    let database = Database::on(&server.url()).await;
    let log = Log::new(MysqlLog::connect(&database.config()).await.unwrap());
    let old: Vec<_> = ["", "billing"]
        .into_iter()
        .flat_map(|group| (0..OLD).map(move |n| format!("('orders', '{group}', 'old-{n}', 1, 1)")))
        .collect();
    let old = old.join(", ");
    database
        .run(&format!("INSERT INTO goqueue_queue_offsets VALUES {old}"))
        .await;
    let recent = (0..RECENT).map(|n| NewMessage::new("placed", "{}", format!("recent-{n}")));
    log.publish("orders", recent).await.unwrap();
    let config = SubscriptionConfig::new("s", "billing");
    let mut deliveries = log.subscribe("orders", config).await.unwrap();
    let since = Instant::now();
    let mut acks = Vec::new();
    for _ in 0..RECENT {
        let delivery = timeout(Duration::from_secs(300), deliveries.next()).await;
        acks.push(tokio::spawn(delivery.unwrap().unwrap().ack()));
    }
    for acked in join_all(acks).await {
        acked.unwrap().unwrap();
    }
    println!("{RECENT} partitions read in {:?}", since.elapsed());

    let seconds = std::env::var("GOQUEUE_TEST_LOG_SECONDS").map_or(5, |text| text.parse().unwrap());
    let publisher = log.clone();
    let publishing = tokio::spawn(async move {
        let mut ticks = interval(Duration::from_secs(1) / RATE as u32);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
        let (mut took, mut published) = (Vec::new(), HashMap::new());
        for n in 0..seconds * RATE {
            ticks.tick().await;
            let (key, since) = (format!("new-{n}"), Instant::now());
            let order = NewMessage::new("placed", "{}", &*key);
            publisher.publish("orders", [order]).await.unwrap();
            took.push(since.elapsed());
            published.insert(key, Instant::now());
        }
        (took, published)
    });
    let (mut read, mut acked) = (HashMap::new(), Vec::new());
    while read.len() < seconds * RATE {
        let delivery = timeout(Duration::from_secs(120), deliveries.next()).await;
        let delivery = delivery.unwrap().unwrap();
        read.insert(
            delivery.message().partition.as_str().to_owned(),
            Instant::now(),
        );
        let since = Instant::now();
        delivery.ack().await.unwrap();
        acked.push(since.elapsed());
    }
    let (took, published) = publishing.await.unwrap();
    let waited = read
        .iter()
        .map(|(key, at)| at.saturating_duration_since(published[key]));
    let (publishing, reading, acking) = (median(took), median(waited.collect()), median(acked));
    println!("median and longest: publish {publishing:?}, read {reading:?}, ack {acking:?}");
    // Takes milliseconds on an idle machine, with discovery once a second. A busy one takes longer.
    assert!(publishing.0 < Duration::from_millis(500), "{publishing:?}");
    assert!(reading.0 < Duration::from_secs(30), "{reading:?}");
    assert!(acking.0 < Duration::from_millis(500), "{acking:?}");
    let load = server_load(&database, "with these partitions leased and idle").await;
    assert!(load < 200, "{load}");
    deliveries.close().await;
    assert_quiet();
}

/// Prints how many statements the server receives per second.
async fn server_load(database: &Database, when: &str) -> u64 {
    let before = questions(database).await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    let load = (questions(database).await - before) / 3;
    println!("{load} statements a second {when}");
    load
}

async fn questions(database: &Database) -> u64 {
    use goqueue_mysql::sqlx::Row;
    let rows = database.rows("SHOW GLOBAL STATUS LIKE 'Questions'").await;
    let count: String = rows[0].try_get_unchecked(1).unwrap();
    count.parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_process_can_have_a_thousand_subscriptions() {
    LazyLock::force(&WARNINGS);
    let server = Server::start().await;
    let database = Database::on(&server.url()).await;
    let log = Log::new(MysqlLog::connect(&database.config()).await.unwrap());
    let since = Instant::now();
    let subscriptions = (0..1_000).map(|n| {
        let log = log.clone();
        async move {
            let (topic, config) = (format!("t{n}"), SubscriptionConfig::new("s", "g"));
            log.subscribe(topic, config).await.unwrap()
        }
    });
    let mut subscriptions = join_all(subscriptions).await;
    println!("created 1,000 subscriptions in {:?}", since.elapsed());
    tokio::time::sleep(Duration::from_secs(3)).await;
    let (mut publishing, mut reading, mut acking) = (Vec::new(), Vec::new(), Vec::new());
    for n in (0..1_000).step_by(200) {
        let since = Instant::now();
        let message = NewMessage::new("a", "{}", "p");
        log.publish(format!("t{n}"), [message]).await.unwrap();
        publishing.push(since.elapsed());
        let since = Instant::now();
        let delivery = timeout(Duration::from_secs(60), subscriptions[n].next()).await;
        let delivery = delivery.unwrap().unwrap();
        reading.push(since.elapsed());
        let since = Instant::now();
        delivery.ack().await.unwrap();
        acking.push(since.elapsed());
    }
    let (publishing, reading, acking) = (median(publishing), median(reading), median(acking));
    println!("median and longest: publish {publishing:?}, read {reading:?}, ack {acking:?}");
    server_load(&database, "with 1,000 subscriptions").await;
    assert!(publishing.0 < Duration::from_millis(500), "{publishing:?}");
    assert!(reading.0 < Duration::from_secs(30), "{reading:?}");
    assert!(acking.0 < Duration::from_millis(500), "{acking:?}");
    assert_quiet();
}
