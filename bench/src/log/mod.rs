//! The benchmark of the partitioned log on MySQL, compared with bare statements on the same server.

mod consumer;
mod kept;
mod keys;

use std::{ops::Range, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use goqueue::{
    log::{Log, NewMessage, Subscription, SubscriptionConfig},
    mysql::{
        log::MysqlLog,
        sqlx::{self, AssertSqlSafe, ConnectOptions, MySqlConnection, mysql::MySqlConnectOptions},
    },
    prelude::*,
};
use tokio::time::{Instant, sleep};

use crate::{
    backend::is_in,
    report::{self, Runs},
    sample::{Meter, ROUND, RoundSize, Sample, round},
    servers::{self, ServerKind},
};

/// The number of pending acks per consumer.
const UNDER_WAY: usize = 4_000;

type Failure = Box<dyn std::error::Error + Send + Sync>;
type Outcome<T = ()> = Result<T, Failure>;

/// A part of the log's benchmark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Part {
    /// Publishing 1 and 100 messages per call, compared with bare inserts
    Publish,
    /// Consuming by partitions and subscribers
    Consume,
    /// A consumer on 1,000 keys: the use of its slots, and its rate beside the stream
    Consumer,
    /// A backlog with a key per message
    Keys,
    /// An idle subscriber beside finished keys
    Finished,
    /// Publishing and consuming beside acked messages that the topic keeps
    Kept,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// The number of messages per measurement
    #[arg(long, default_value_t = 40_000)]
    messages: usize,
    /// The number of finished keys or kept messages; a backlog has a fifth as many
    #[arg(long, default_value_t = 1_000_000)]
    keys: usize,
    /// The server to use
    #[arg(long, value_enum, default_value = "mariadb")]
    pub(crate) server: ServerKind,
    /// The parts to measure; all by default
    #[arg(long, value_delimiter = ',')]
    only: Vec<Part>,
    /// The number of rounds; the result is their median
    #[arg(long, default_value_t = 3)]
    rounds: usize,
}

/// Runs the selected parts. Each round uses a new database.
pub(crate) async fn run(options: &Options) -> Outcome {
    let Options {
        messages,
        keys,
        server,
        ref only,
        rounds,
    } = *options;
    let url = &servers::mysql(server).await?;
    println!("log on MySQL, messages of 100 bytes, {messages} messages, median of {rounds}\n");
    // These two come first, since they read the peak memory of the process.
    if is_in(Part::Consumer, only) {
        consumer::run(url, messages, rounds).await?;
    }
    if is_in(Part::Keys, only) {
        keys::backlog(url, keys / 5, rounds).await?;
    }
    if is_in(Part::Finished, only) {
        keys::finished(url, keys).await?;
    }
    if is_in(Part::Kept, only) {
        kept::run(url, keys, rounds).await?;
    }
    if is_in(Part::Publish, only) {
        publishing(url, rounds).await?;
    }
    if is_in(Part::Consume, only) {
        consuming(url, messages, rounds).await?;
    }
    Ok(())
}

/// A log in a separate database, which is deleted with it.
struct Place {
    url: String,
    name: String,
    log: Log,
    bare: MySqlConnection,
}

impl Place {
    async fn new(server: &str) -> Outcome<Self> {
        let base = server.rsplit_once('/').map_or(server, |(base, _)| base);
        let options: MySqlConnectOptions = format!("{base}/mysql").parse()?;
        let mut bare = options.disable_statement_logging().connect().await?;
        let name = format!("goqueue_bench_{}", JobId::new().as_uuid().simple());
        execute(&mut bare, &format!("CREATE DATABASE {name}")).await?;
        execute(&mut bare, &format!("USE {name}")).await?;
        let url = format!("{base}/{name}");
        let log = connect(&url).await?;
        Ok(Self {
            url,
            name,
            log,
            bare,
        })
    }

    async fn drop(mut self) -> Outcome {
        self.log.close().await?;
        execute(&mut self.bare, &format!("DROP DATABASE {}", self.name)).await
    }
}

async fn connect(url: &str) -> Outcome<Log> {
    let config = Config::default().with_driver(url);
    Ok(Log::new(MysqlLog::connect(&config).await?))
}

async fn execute(connection: &mut MySqlConnection, text: &str) -> Outcome {
    sqlx::raw_sql(AssertSqlSafe(text.to_owned()))
        .execute(connection)
        .await?;
    Ok(())
}

fn message(n: usize, partitions: usize) -> NewMessage {
    NewMessage::new(
        format!("message-{n:010}"),
        vec![b'x'; 100],
        format!("partition-{}", n % partitions),
    )
}

async fn publishing(url: &str, rounds: usize) -> Outcome {
    for batch in [1, 100] {
        let (mut bare, mut own) = (Runs::default(), Runs::default());
        for _ in 0..rounds {
            let mut place = Place::new(url).await?;
            bare.add(bare_inserts(&mut place, batch).await?);
            place.drop().await?;
            let (place, mut sent) = (Place::new(url).await?, 0);
            let part = || {
                sent += batch;
                publish(&place.log, sent - batch..sent, batch, 8)
            };
            own.add(round(part).await?);
            place.drop().await?;
        }
        report::rate(&format!("bare INSERT, {batch} per statement"), &bare);
        report::rate(&format!("publish, {batch} per call, 8 partitions"), &own);
        println!(
            "{:<44} {:>11.2}",
            "  of the bare INSERT",
            own.median() / bare.median()
        );
    }
    Ok(())
}

/// Inserts the same rows into the same table with a prepared statement, for a round.
async fn bare_inserts(place: &mut Place, batch: usize) -> Outcome<Sample> {
    let row = "(?, ?, ?, ?, ?, 0, NULL, ?)";
    let text = format!(
        "INSERT INTO goqueue_queue_messages (topic, partition_key, `offset`, id, published_at, \
         visible_after, metadata, payload) VALUES {}",
        vec![row; batch].join(", ")
    );
    let (meter, since, mut first) = (Meter::start(), Instant::now(), 0);
    while since.elapsed() < ROUND {
        let mut query = sqlx::query(AssertSqlSafe(text.clone()));
        for n in first..first + batch {
            query = query
                .bind("bare")
                .bind(format!("partition-{}", n % 8).into_bytes())
                .bind((n / 8 + 1) as u64)
                .bind(format!("message-{n:010}").into_bytes())
                .bind(1_700_000_000_000_u64)
                .bind(vec![b'x'; 100]);
        }
        query.execute(&mut place.bare).await?;
        first += batch;
    }
    Ok(meter.stop(first))
}

async fn publish(
    log: &Log,
    messages: Range<usize>,
    batch: usize,
    partitions: usize,
) -> Outcome<Sample> {
    let meter = Meter::start();
    for first in messages.clone().step_by(batch) {
        let batch = (first..messages.end.min(first + batch)).map(|n| message(n, partitions));
        log.publish("bench", batch).await?;
    }
    Ok(meter.stop(messages.len()))
}

/// The partitions and subscribers of each measurement of consuming.
const SHAPES: [(usize, usize); 3] = [(8, 1), (8, 4), (64, 1)];

async fn consuming(url: &str, messages: usize, rounds: usize) -> Outcome {
    let mut runs = SHAPES.map(|_| Runs::default());
    let mut sizes = SHAPES.map(|_| RoundSize::new(messages));
    for _ in 0..rounds {
        let each = runs.iter_mut().zip(&mut sizes);
        for ((partitions, subscribers), (runs, size)) in SHAPES.into_iter().zip(each) {
            loop {
                let (place, messages) = (Place::new(url).await?, size.jobs());
                publish(&place.log, 0..messages, 1_000, partitions).await?;
                let took = consume(&place, messages, subscribers).await?;
                place.drop().await?;
                if size.was_enough(messages as f64 / took.as_secs_f64()) {
                    break runs.add_rate(messages, took);
                }
            }
        }
    }
    for ((partitions, subscribers), runs) in SHAPES.into_iter().zip(&runs) {
        let name = format!("consume, {partitions} partitions, {subscribers} subscribers");
        report::rate(&name, runs);
    }
    let [one, four, many] = runs.map(|runs| runs.median());
    report::figure("consume, 4 subscribers", "x one", four / one);
    report::figure("consume, 64 partitions", "x 8", many / one);
    one_at_a_time(url, rounds).await
}

/// Measures a program with the default settings that waits for each ack.
async fn one_at_a_time(url: &str, rounds: usize) -> Outcome {
    const PART: usize = 1_000;
    let mut runs = Runs::default();
    let part = || async {
        let place = Place::new(url).await?;
        publish(&place.log, 0..PART, PART, 8).await?;
        let config = SubscriptionConfig::new("s", "readers");
        let mut subscription = place.log.subscribe("bench", config).await?;
        let meter = Meter::start();
        for _ in 0..PART {
            let delivery = subscription.next().await.ok_or("the stream has ended")?;
            delivery.ack().await?;
        }
        let sample = meter.stop(PART);
        subscription.close().await;
        place.drop().await.map(|()| sample)
    };
    for _ in 0..rounds {
        runs.add(round(part).await?);
    }
    report::rate("consume, one message at a time", &runs);
    Ok(())
}

fn config(subscriber: usize) -> SubscriptionConfig {
    let mut config = SubscriptionConfig::new(format!("s{subscriber}"), "readers");
    config.batch_size = 500;
    config.partition_discovery_interval = Duration::from_millis(100);
    config
}

async fn consume(place: &Place, messages: usize, subscribers: usize) -> Outcome<Duration> {
    let mut ready = Vec::new();
    for n in 0..subscribers {
        let log = connect(&place.url).await?;
        ready.push((log.subscribe("bench", config(n)).await?, log));
    }
    let since = Instant::now();
    let left = std::sync::Arc::new(std::sync::atomic::AtomicUsize::new(messages));
    let mut readers = Vec::new();
    for (subscription, log) in ready {
        readers.push(tokio::spawn(read(subscription, log, left.clone())));
    }
    let mut last = since;
    for reader in readers {
        last = last.max(reader.await??);
    }
    Ok(last - since)
}

/// Acks all messages, and returns the time of the last ack.
async fn read(
    mut subscription: Subscription,
    log: Log,
    left: std::sync::Arc<std::sync::atomic::AtomicUsize>,
) -> Outcome<Instant> {
    use std::sync::atomic::Ordering::Relaxed;
    let mut acks = FuturesUnordered::new();
    let mut last = Instant::now();
    while left.load(Relaxed) > 0 {
        tokio::select! {
            Some(acked) = acks.next() => {
                let acked: goqueue::Result<()> = acked;
                acked?;
                last = Instant::now();
                left.fetch_sub(1, Relaxed);
            }
            delivery = subscription.next(), if acks.len() < UNDER_WAY => {
                let Some(delivery) = delivery else { break };
                acks.push(delivery.ack());
            }
            () = sleep(Duration::from_millis(10)) => {}
        }
    }
    drop(acks);
    subscription.close().await;
    log.close().await?;
    Ok(last)
}
