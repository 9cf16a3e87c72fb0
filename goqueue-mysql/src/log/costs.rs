//! Tests how many statements the log sends and how many rows the server reads for them.

use std::{sync::Arc, time::Duration};

use futures_util::StreamExt;
use goqueue_core::{Config, JobId};
use goqueue_log::{
    Delivery, GroupName, Log, LogBackend, NewMessage, PartitionKey, StartFrom, SubscriberName,
    SubscriptionConfig, TopicName,
    store::{
        CollectRequest, GroupPartition, LeaseRequest, PrefetchRequest, Receipt, Settled,
        Settlement, SubscriberId, Verdict,
    },
};
use sqlx::{AssertSqlSafe, Connection, MySqlConnection, Row};

use super::MysqlLog;
use crate::sql::Message as Text;

const HOUR: Duration = Duration::from_secs(3600);
const ROWS: &str = "LIKE 'Handler_read%'";
const STATEMENTS: &str = "WHERE Variable_name IN ('Com_select', 'Com_insert', \
    'Com_insert_select', 'Com_update', 'Com_update_multi', 'Com_delete', 'Com_delete_multi', \
    'Com_begin', 'Com_commit')";

fn server_url() -> String {
    std::env::var("GOQUEUE_TEST_MYSQL_URL").expect("`cargo xtask test` sets the URL")
}

/// A log with one connection, so that the counters of its session cover all of its work.
struct Counted {
    log: MysqlLog,
    database: String,
    at: GroupPartition,
}

impl Counted {
    async fn new() -> Self {
        let url = server_url();
        let database = format!("goqueue_log_costs_{}", JobId::new().as_uuid().simple());
        let mut connection = MySqlConnection::connect(&url).await.unwrap();
        let create = sqlx::raw_sql(AssertSqlSafe(format!("CREATE DATABASE {database}")));
        create.execute(&mut connection).await.unwrap();

        let mut url = url::Url::parse(&url).unwrap();
        url.set_path(&database);
        let toml =
            format!("driver = '{url}'\n[mysql]\nmax_connections = 1\nacquire_timeout = '2m'");
        let log = MysqlLog::connect(&Config::from_toml(&toml).unwrap())
            .await
            .unwrap();

        let at = GroupPartition {
            topic: TopicName::new("orders").unwrap(),
            group: GroupName::new("g").unwrap(),
            partition: PartitionKey::new("p0").unwrap(),
        };
        let registered = log
            .offsets()
            .register(&at.topic, &at.group, StartFrom::Beginning);
        registered.await.unwrap();

        Self { log, database, at }
    }

    async fn publish(&self, messages: usize, partitions: usize) {
        let message = |n| {
            NewMessage::new(
                format!("{n}/{partitions}"),
                "x",
                format!("p{}", n % partitions),
            )
        };

        let log = Log::from_shared(Arc::new(self.log.clone()));
        log.publish("orders", (0..messages).map(message))
            .await
            .unwrap();
    }

    /// Returns by how much the sum of some counters grows during `work`.
    async fn count(&self, counters: &str, work: impl Future<Output = ()>) -> i64 {
        let text = format!("SHOW SESSION STATUS {counters}");
        let read = async || -> i64 {
            let answers = self.log.0.ask(Text::of(&text)).await.unwrap();
            let values = answers[0]
                .rows
                .iter()
                .map(|row| row.get_unchecked::<&str, _>(1));
            values.map(|value| value.parse::<i64>().unwrap()).sum()
        };

        let before = read().await;
        work.await;
        read().await - before
    }

    async fn run(&self, text: &str) {
        self.log.0.ask(Text::of(text)).await.unwrap();
    }

    /// Lets a subscription ack this many messages.
    async fn ack(&self, messages: usize) {
        let log = Log::new(self.log.clone());
        let mut config = SubscriptionConfig::new("s", "g");
        (config.lease_duration, config.visibility_timeout) = (HOUR, HOUR);
        let mut deliveries = log.subscribe("orders", config).await.unwrap();
        let ack = |delivery: Delivery| async { delivery.ack().await.unwrap() };
        deliveries
            .by_ref()
            .take(messages)
            .for_each_concurrent(None, ack)
            .await;
        deliveries.close().await;
    }

    /// Fetches and acks exactly `size` messages.
    async fn deliver(&self, subscriber: &SubscriberId, size: usize) {
        let transactions = self.log.transactions();
        let at = &self.at;
        let request = PrefetchRequest::of_partition(at, subscriber, size.max(1), HOUR, Receipt(7));
        let fetched = transactions.prefetch(&request).await.unwrap().remove(0);
        assert!(!fetched.is_lease_lost);

        let acks = fetched.messages.iter().map(|delivered| Settlement {
            partition: at.partition.clone(),
            offset: delivered.message.offset,
            receipt: request.receipt,
            verdict: Verdict::Ack,
        });
        let acks: Vec<_> = acks.collect();
        let settled = transactions.settle(&at.topic, &at.group, &acks).await;
        assert_eq!(settled.unwrap(), vec![Settled::Done; size]);
    }
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test --pass unit`"]
async fn partitions_are_found_without_reading_messages() {
    let counted = Counted::new().await;
    counted.publish(3_000, 30).await;

    let list = async {
        let found = counted
            .log
            .offsets()
            .partitions(&counted.at.topic, &counted.at.group);
        let heads: Vec<_> = found
            .await
            .unwrap()
            .iter()
            .map(|found| found.head)
            .collect();
        assert_eq!(heads, [100; 30]);
    };

    // Reading the counters reads rows too.
    let own = counted.count(ROWS, list).await - counted.count(ROWS, async {}).await;
    assert!(own < 3 * 30, "{own}");

    // What a design without rows for partitions would read.
    let scan = counted.run(
        "SELECT partition_key, MAX(`offset`) FROM goqueue_queue_messages \
         IGNORE INDEX (PRIMARY, ids) WHERE topic = 'orders' GROUP BY partition_key",
    );
    let naive = counted.count(ROWS, scan).await;
    assert!(naive > 3_000, "{naive}");

    counted
        .run(&format!("DROP DATABASE {}", counted.database))
        .await;
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test --pass unit`"]
async fn a_batch_takes_a_constant_number_of_statements() {
    let counted = Counted::new().await;
    counted.publish(1_212, 1).await;

    let me = SubscriberId {
        name: SubscriberName::new("s").unwrap(),
        instance: 7,
    };
    let request = LeaseRequest {
        topic: counted.at.topic.clone(),
        group: counted.at.group.clone(),
        subscriber: me.clone(),
        partitions: vec![counted.at.partition.clone()],
        duration: HOUR,
    };
    counted.log.leases().acquire(&request).await.unwrap();

    counted.deliver(&me, 1).await;
    let one = counted.count(STATEMENTS, counted.deliver(&me, 1)).await;
    for size in [10, 200, 1_000] {
        assert_eq!(
            counted.count(STATEMENTS, counted.deliver(&me, size)).await,
            one
        );
    }

    // A fetch that finds nothing writes nothing.
    let idle = counted.count(STATEMENTS, counted.deliver(&me, 0)).await;
    assert!((1..=4).contains(&idle), "{idle}");

    let published = counted.count(STATEMENTS, counted.publish(500, 50)).await;
    assert!(published <= 13, "{published}");

    counted
        .run(&format!("DROP DATABASE {}", counted.database))
        .await;
}

/// Returns the rows that an idle subscriber's calls read, once its group has acked `keys` keys.
async fn idle_rows(keys: usize, keep: Duration, has_slow_group: bool) -> i64 {
    let counted = Counted::new().await;

    // An open snapshot keeps the old entries of the index, which mislead the server's estimates.
    let mut reader = MySqlConnection::connect(&server_url()).await.unwrap();
    let snapshot = sqlx::raw_sql("START TRANSACTION WITH CONSISTENT SNAPSHOT");
    snapshot.execute(&mut reader).await.unwrap();

    let topic = &counted.at.topic;
    let group = &counted.at.group;
    let offsets = counted.log.offsets();
    let transactions = counted.log.transactions();
    offsets.set_keep_acked(topic, keep).await.unwrap();
    if has_slow_group {
        let slow = GroupName::new("slow").unwrap();
        offsets
            .register(topic, &slow, StartFrom::Beginning)
            .await
            .unwrap();
    }

    counted.publish(keys, keys).await;
    counted.ack(keys).await;

    let request = CollectRequest {
        topic: topic.clone(),
        retention: None,
        max: 1_000,
    };
    let me = SubscriberId {
        name: SubscriberName::new("s").unwrap(),
        instance: 7,
    };

    let pass = async || {
        while transactions
            .discover(topic, group, &me, 100)
            .await
            .unwrap()
            .unwrap()
            .is_partial
        {}
        assert_eq!(transactions.lag(topic, group).await.unwrap().lag, 0);
        // A collection reads the keys that are live for any group.
        while !has_slow_group && transactions.collect(&request).await.unwrap().has_more {}
    };

    // The first pass may only finish a pass that the subscription began.
    pass().await;
    pass().await;
    let rows = counted.count(ROWS, pass()).await - counted.count(ROWS, async {}).await;

    counted
        .run(&format!("DROP DATABASE {}", counted.database))
        .await;
    rows
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test --pass unit`"]
async fn finished_keys_are_not_read_again() {
    for (keep, has_slow_group) in [
        (Duration::ZERO, false),
        (HOUR, false),
        (Duration::ZERO, true),
    ] {
        for keys in [120, 1_200] {
            let rows = idle_rows(keys, keep, has_slow_group).await;
            assert!(
                rows < 30,
                "{rows} rows beside {keys} keys, {keep:?}, {has_slow_group}"
            );
        }
    }
}

/// Returns the rows that are read to publish, deliver and collect ten messages, in a partition that
/// keeps this many acked ones.
async fn rows_beside(kept: usize) -> i64 {
    let counted = Counted::new().await;
    let GroupPartition {
        topic,
        group,
        partition,
    } = counted.at.clone();
    let transactions = counted.log.transactions();
    counted.publish(kept + 1, 1).await;

    let me = SubscriberId {
        name: SubscriberName::new("s").unwrap(),
        instance: 7,
    };
    let lease = LeaseRequest {
        topic: topic.clone(),
        group: group.clone(),
        subscriber: me.clone(),
        partitions: vec![partition],
        duration: HOUR,
    };
    counted.log.leases().acquire(&lease).await.unwrap();
    let request = CollectRequest {
        topic: topic.clone(),
        retention: None,
        max: 1_000,
    };
    let work = async |messages| {
        transactions
            .discover(&topic, &group, &me, 100)
            .await
            .unwrap();
        counted.deliver(&me, messages).await;
        assert_eq!(transactions.lag(&topic, &group).await.unwrap().lag, 0);
        assert_eq!(transactions.collect(&request).await.unwrap().acked, 0);
    };

    for messages in std::iter::repeat_n(100, kept / 100).chain([1]) {
        counted.deliver(&me, messages).await;
    }
    work(0).await;

    let new = (0..10).map(|n| NewMessage::new(format!("new {n}"), "x", "p0"));
    let log = Log::new(counted.log.clone());
    let rows = counted.count(ROWS, async {
        log.publish("orders", new).await.unwrap();
        work(10).await;
    });
    let rows = rows.await;

    let drop = format!("DROP DATABASE {}", counted.database);
    counted.run(&drop).await;
    rows
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test --pass unit`"]
async fn kept_messages_are_not_read_again() {
    let beside_none = rows_beside(0).await;
    for kept in [500, 5_000] {
        // Plans differ by a few rows with the size of a table. One scan would read `kept` more.
        let rows = rows_beside(kept).await;
        assert!(
            rows < beside_none + 100,
            "{rows} beside {kept}, {beside_none} beside none"
        );
    }
}
