//! Kills subscriber processes and the server, and checks that no message is lost, partitions stay
//! in order and no state is left behind. One run has a key per message, a message that crashes its
//! consumer, and a consumer that hangs. Another has handlers in place of the stream.
//!
//! `GOQUEUE_TEST_LOG_MESSAGES` sets the number of messages: 100000 for the long run.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod handlers;
mod outage;

use crate::support;
use std::{
    collections::{HashMap, HashSet},
    fs::OpenOptions,
    io::Write,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

use crate::support::*;
use futures_util::{StreamExt, stream::FuturesUnordered};
use goqueue_core::{Config, driver::PageRequest};
use goqueue_log::{Log, NewMessage, SubscriptionConfig, TopicName};
use goqueue_mysql::{
    log::MysqlLog,
    sqlx::{self, AssertSqlSafe},
};
use tokio::time::{Instant, sleep};

const PARTITIONS: u32 = 64;
const SUBSCRIBERS: usize = 4;
const MESSAGES: u32 = 20_000;
const TOPIC: &str = "events";
const GROUP: &str = "g";
/// Tells a subscriber process where its database is and where to record its deliveries.
const URL: &str = "GOQUEUE_TEST_LOG_CHAOS_URL";
const LEDGER: &str = "GOQUEUE_TEST_LOG_CHAOS_LEDGER";
/// Makes a subscriber process hang in its first delivery.
const HANGS: &str = "GOQUEUE_TEST_LOG_CHAOS_HANGS";
/// Makes a subscriber process run a `Consumer`.
const HAS_HANDLERS: &str = "GOQUEUE_TEST_LOG_CHAOS_HANDLERS";
/// The message that ends its consumer's process, if it has a key of its own.
const POISON: u32 = 1_234;
/// A message spends an attempt each time a process dies while it has it. The poison message has to
/// use them all, and no other may.
const ATTEMPTS: u32 = 8;

async fn connect(url: &str) -> Log {
    let config = Config::default().with_driver(url);
    loop {
        match MysqlLog::connect(&config).await {
            Ok(log) => return Log::new(log),
            Err(error) if error.is_transient() => sleep(Duration::from_millis(100)).await,
            Err(error) => panic!("{error}"),
        }
    }
}

/// Returns the lag, or `None` while the server is down.
async fn lag(log: &Log) -> Option<u64> {
    let (topic, group) = (TopicName::new(TOPIC).ok()?, support::group(GROUP));
    let found = log.backend().transactions().lag(&topic, &group).await;
    Some(found.ok()?.lag)
}

/// Reads, records and acks messages until it is killed or its parent exits.
async fn consume(url: &str, ledger: &Path) {
    let log = connect(url).await;
    let mut config = SubscriptionConfig::new(std::process::id().to_string(), GROUP);
    config.batch_size = 50;
    // Live subscribers keep their leases, and so the order, however long the server is down.
    config.lease_duration = Duration::from_secs(3600);
    config.lease_renewal_interval = Duration::from_secs(1);
    config.partition_discovery_interval = Duration::from_millis(200);
    config.visibility_timeout = Duration::from_secs(5);
    config.retry = config.retry.max_attempts(ATTEMPTS);
    if std::env::var_os(HAS_HANDLERS).is_some() {
        return handlers::consume(&log, config, ledger).await;
    }
    let mut deliveries = loop {
        match log.subscribe(TOPIC, config.clone()).await {
            Ok(deliveries) => break deliveries,
            Err(error) if error.is_transient() => sleep(Duration::from_millis(100)).await,
            Err(error) => panic!("{error}"),
        }
    };
    let mut file = OpenOptions::new()
        .create(true)
        .append(true)
        .open(ledger)
        .unwrap();
    let parent = tokio::task::spawn_blocking(|| std::io::read_to_string(std::io::stdin()));
    tokio::pin!(parent);
    let mut acks = FuturesUnordered::new();
    loop {
        tokio::select! {
            _ = &mut parent => break,
            Some(_) = acks.next() => {}
            delivery = deliveries.next(), if acks.len() < 500 => {
                let Some(delivery) = delivery else { break };
                let message = delivery.message();
                let partition: u32 = message.partition.as_str().parse().unwrap();
                let number = u32::from_le_bytes(message.payload[..].try_into().unwrap());
                // Written data survives the process; only a machine crash could lose it.
                let mut line = [0; 12];
                line[..4].copy_from_slice(&partition.to_le_bytes());
                line[4..8].copy_from_slice(&number.to_le_bytes());
                line[8..].copy_from_slice(&delivery.attempt().to_le_bytes());
                file.write_all(&line).unwrap();
                if std::env::var_os(HANGS).is_some() {
                    let _ = parent.await;
                    break;
                }
                if partition == POISON {
                    std::process::exit(1);
                }
                // If the ack fails, the message is redelivered.
                acks.push(delivery.ack());
            }
        }
    }
    while acks.next().await.is_some() {}
    deliveries.close().await;
    log.close().await.unwrap();
}

fn start(url: &str, ledger: &Path, variable: Option<&str>) -> Child {
    Command::new(std::env::current_exe().unwrap())
        .args([
            "--exact",
            "log_chaos::a_subscriber_process_reads_a_message",
            "--nocapture",
        ])
        .env(URL, url)
        .envs(variable.map(|name| (name, "1")))
        .env(LEDGER, ledger)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .unwrap()
}

/// Returns partition, number and attempt of each delivery, in the order in which one process
/// received them.
fn deliveries(ledger: &Path) -> Vec<[u32; 3]> {
    let bytes = std::fs::read(ledger).unwrap_or_default();
    // A line truncated by a kill belongs to a delivery that was not acked.
    let number = |bytes: &[u8]| u32::from_le_bytes(bytes.try_into().unwrap());
    bytes
        .as_chunks::<12>()
        .0
        .iter()
        .map(|line| [&line[..4], &line[4..8], &line[8..]].map(number))
        .collect()
}

fn ledger(name: &str) -> PathBuf {
    std::env::temp_dir().join(format!("gq-log-chaos-{}-{name}", std::process::id()))
}

/// The other test also starts this one as its subscribers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_subscriber_process_reads_a_message() {
    if let (Ok(url), Some(ledger)) = (std::env::var(URL), std::env::var_os(LEDGER)) {
        if std::env::var_os(outage::CREDITS).is_some() {
            return outage::consume(&url, Path::new(&ledger)).await;
        }
        return consume(&url, Path::new(&ledger)).await;
    }
    let database = Database::new().await;
    let log = connect(&database.url()).await;
    publish(&log, 0..1, PARTITIONS).await;
    let ledger = ledger("one");
    let mut child = start(&database.url(), &ledger, None);
    let patience = Instant::now() + Duration::from_secs(120);
    while deliveries(&ledger).is_empty() || lag(&log).await != Some(0) {
        assert!(Instant::now() < patience, "the message was not read");
        sleep(Duration::from_millis(50)).await;
    }
    // It exits when its parent does, and leaves no state behind.
    drop(child.stdin.take());
    assert!(child.wait().unwrap().success());
    assert_eq!(deliveries(&ledger), [[0, 0, 1]]);
    nothing_is_left(&database).await;
    std::fs::remove_file(ledger).unwrap();
    database.drop().await;
}

async fn publish(log: &Log, numbers: std::ops::Range<u32>, partitions: u32) {
    let messages = numbers.map(|n| {
        let partition = (n % partitions).to_string();
        NewMessage::new(n.to_string(), n.to_le_bytes().to_vec(), partition)
    });
    let messages: Vec<_> = messages.collect();
    loop {
        // Messages stored before a lost reply are duplicates, and are not stored again.
        match log.publish(TOPIC, messages.clone()).await {
            Ok(_) => return,
            Err(error) => assert!(error.is_transient(), "{error}"),
        }
        sleep(Duration::from_millis(100)).await;
    }
}

/// Ends the leases and heartbeats of killed processes, as the passing of time would. The statements
/// may lose a deadlock, or come before the last one of a process, so callers repeat this.
async fn expire(database: &Database, killed: &[u32]) {
    let names: String = killed.iter().map(|id| format!(", '{id}'")).collect();
    let text = ["partition_leases", "subscriber_heartbeats"].map(|table| {
        format!("UPDATE goqueue_queue_{table} SET expires_at = 1 WHERE subscriber IN (''{names});")
    });
    let pool = database.pool().await;
    let _ = sqlx::raw_sql(AssertSqlSafe(text.concat()))
        .execute(&pool)
        .await;
    pool.close().await;
}

async fn nothing_is_left(database: &Database) {
    for table in [
        "partition_leases",
        "subscriber_heartbeats",
        "delivery_state",
    ] {
        let rows = database
            .number(&format!("SELECT COUNT(*) FROM goqueue_queue_{table}"))
            .await;
        assert_eq!(rows, 0, "rows left in {table}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_lost_when_subscribers_and_server_are_killed() {
    run(Scenario::Stream).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_lost_with_a_key_per_message_a_poison_message_and_a_hung_consumer() {
    run(Scenario::KeyPerMessage).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_effect_of_a_consumer_is_lost_or_out_of_order() {
    run(Scenario::Handlers).await;
}

#[derive(Clone, Copy, PartialEq)]
enum Scenario {
    Stream,
    KeyPerMessage,
    Handlers,
}

async fn run(scenario: Scenario) {
    let has_key_per_message = scenario == Scenario::KeyPerMessage;
    let has_handlers = scenario == Scenario::Handlers;
    let messages = std::env::var("GOQUEUE_TEST_LOG_MESSAGES").map_or(MESSAGES, |given| {
        let allowed = "expected a number of messages, such as 100000";
        given
            .parse()
            .unwrap_or_else(|_| panic!("GOQUEUE_TEST_LOG_MESSAGES: {allowed}, got `{given}`"))
    });
    let partitions = if has_key_per_message {
        messages
    } else {
        PARTITIONS
    };
    let mut server = Server::start().await;
    let database = Database::on(&server.url()).await;
    let url = database.url();
    let log = connect(&url).await;
    let (group, topic) = (support::group(GROUP), TopicName::new(TOPIC).unwrap());
    let offsets = log.backend().offsets();
    offsets
        .register(&topic, &group, Default::default())
        .await
        .unwrap();

    let mut ledgers = Vec::new();
    let mut start_one = |hangs: bool| {
        // Handlers share one ledger, which so has the order of their effects.
        let ledger = match has_handlers {
            true => ledger("effects"),
            false => ledger(&format!("{partitions}-{}", ledgers.len())),
        };
        let variable = hangs
            .then_some(HANGS)
            .or(has_handlers.then_some(HAS_HANDLERS));
        let child = start(&url, &ledger, variable);
        ledgers.push(ledger);
        child
    };
    let mut subscribers: Vec<Child> = (0..SUBSCRIBERS).map(|_| start_one(false)).collect();
    let hung = has_key_per_message.then(|| start_one(true));
    let publisher = tokio::spawn({
        let log = log.clone();
        async move {
            for thousand in 0..messages.div_ceil(1_000) {
                publish(
                    &log,
                    thousand * 1_000..messages.min(thousand * 1_000 + 1_000),
                    partitions,
                )
                .await;
            }
        }
    });
    let (mut random, mut killed) = (7_u32, Vec::new());
    let mut next = |below: u32| {
        // The generator of Numerical Recipes; its low bits are poor.
        random = random.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        (random >> 8) % below
    };
    let (since, mut kills, mut restarts) = (Instant::now(), 0, 0);
    loop {
        sleep(Duration::from_millis(u64::from(500 + next(1_500)))).await;
        for subscriber in &mut subscribers {
            if subscriber.try_wait().unwrap().is_some() {
                assert!(has_key_per_message, "a subscriber has ended by itself");
                killed.push(subscriber.id());
                *subscriber = start_one(false);
            }
        }
        expire(&database, &killed).await;
        let left = lag(&log).await;
        if restarts > 0 && kills >= SUBSCRIBERS && publisher.is_finished() && left == Some(0) {
            break;
        }
        assert!(
            since.elapsed() < Duration::from_secs(600),
            "not done: {left:?}"
        );
        // The keys of a killed consumer wait so long that it would never catch up with further
        // kills.
        if kills < 6 || (!has_handlers && next(3) == 0) {
            let victim = next(SUBSCRIBERS as u32) as usize;
            killed.push(subscribers[victim].id());
            subscribers[victim].kill().unwrap();
            subscribers[victim].wait().unwrap();
            subscribers[victim] = start_one(false);
            kills += 1;
        }
        if restarts == 0 && kills >= 3 {
            server.kill();
            sleep(Duration::from_millis(500)).await;
            server.resume().await;
            restarts += 1;
        }
    }
    publisher.await.unwrap();
    if let Some(mut hung) = hung {
        drop(hung.stdin.take());
        assert!(hung.wait().unwrap().success());
    }
    // Killed subscribers have left rows, which live ones remove.
    let heartbeats = log.backend().heartbeats();
    let patience = Instant::now() + Duration::from_secs(120);
    while heartbeats.list(&topic, &group).await.unwrap().len() > SUBSCRIBERS {
        assert!(
            Instant::now() < patience,
            "heartbeats of dead subscribers left"
        );
        expire(&database, &killed).await;
        sleep(Duration::from_millis(200)).await;
    }
    for subscriber in &mut subscribers {
        drop(subscriber.stdin.take());
    }
    for subscriber in &mut subscribers {
        assert!(subscriber.wait().unwrap().success());
    }
    nothing_is_left(&database).await;
    let letters = topic.dead_letters("_dlq").unwrap();
    let dead = log
        .admin()
        .messages(&letters, None, PageRequest::first(100))
        .await
        .unwrap();
    let dead: Vec<u32> = dead
        .items
        .iter()
        .map(|m| m.partition.as_str().parse().unwrap())
        .collect();
    assert_eq!(
        dead,
        Vec::from_iter((partitions > POISON).then_some(POISON))
    );
    let runs = match has_handlers {
        true => handlers::check(&ledgers[0], messages),
        false => check(&ledgers, messages, partitions),
    };
    println!(
        "{runs} deliveries of {messages} messages in {partitions} partitions in {:.0?}; {kills} \
         subscribers and {restarts} server killed",
        since.elapsed()
    );
    for ledger in ledgers {
        let _ = std::fs::remove_file(ledger);
    }
}

/// Checks that every message was delivered, and that first deliveries of a partition came in order.
fn check(ledgers: &[PathBuf], messages: u32, partitions: u32) -> usize {
    let mut seen = vec![0_u32; messages as usize];
    let mut runs = 0;
    for ledger in ledgers {
        let (mut last, mut own) = (HashMap::new(), HashSet::new());
        for [partition, number, attempt] in deliveries(ledger) {
            runs += 1;
            seen[number as usize] += 1;
            assert_eq!(number % partitions, partition);
            // An unconfirmed delivery that times out comes again as attempt 1.
            if own.insert(number) && attempt == 1 {
                let before = last.insert(partition, number);
                assert!(
                    before.is_none_or(|before| before < number),
                    "partition {partition}: {number} after {before:?}"
                );
            }
        }
    }
    let lost = seen.iter().filter(|times| **times == 0).count();
    assert_eq!(lost, 0, "lost messages");
    runs
}
