//! A message log with two consumer groups of three consumers each, one of which is killed.
//!
//! ```text
//! cargo run -p goqueue-examples --example log_groups
//! cargo run -p goqueue-examples --features mysql --example log_groups -- \
//!     mysql://root@127.0.0.1:3306/shop
//! ```
//!
//! The second command needs a database on MySQL or MariaDB, in which it purges the topic `orders`.
//! `cargo xtask with mariadb` starts a temporary server and sets `GOQUEUE_TEST_MYSQL_URL` to its
//! URL:
//!
//! ```text
//! cargo xtask with mariadb -- sh -c 'cargo run -p goqueue-examples --features mysql \
//!     --example log_groups -- "$GOQUEUE_TEST_MYSQL_URL"'
//! ```
//!
//! Both groups read the whole topic, each at its own pace. The messages of an order stay in order,
//! and unacked messages of the killed consumer are delivered to another one. In memory the
//! consumers are runtimes in this process; with a server they are separate processes.

use std::{
    process::{Child, Command, ExitCode},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use goqueue::{
    Config, JobResult, Result,
    log::{Consumer, GroupName, Log, MessageContext, NewMessage, TopicName},
};
use serde::Deserialize;
use tokio::{runtime::Runtime, sync::Notify, time::sleep};

const TOPIC: &str = "orders";
const GROUPS: [(&str, Duration); 2] = [
    ("billing", Duration::from_millis(40)),
    ("mail", Duration::from_millis(16)),
];
const CONSUMERS: usize = 3;
const ORDERS: usize = 12;
const EVENTS: usize = 30;
/// The consumer that is killed while it has a message, and how many it has begun before.
const VICTIM: (&str, usize) = ("billing-1", 25);
/// The log that all consumers in this process share.
const MEMORY: &str = "memory://log-groups";

#[derive(Deserialize)]
struct Event {
    number: usize,
}

fn main() -> ExitCode {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let arguments: Vec<_> = arguments.iter().map(String::as_str).collect();

    let runtime = Runtime::new().expect("a runtime starts");
    let done = match arguments.as_slice() {
        [] => runtime.block_on(show(MEMORY)),
        [url] => runtime.block_on(show(url)),
        ["consume", url, group, name] => runtime.block_on(consume(url, group, name)),
        _ => {
            eprintln!("error: expected no arguments or the URL of a log, got {arguments:?}");
            return ExitCode::from(2);
        }
    };

    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Publishes messages, starts the consumers and prints the lag.
async fn show(url: &str) -> Result<()> {
    let log = connect(url).await?;
    let topic = TopicName::new(TOPIC)?;
    log.admin().purge_topic(&topic).await?;

    let events = (0..EVENTS).flat_map(|event| (0..ORDERS).map(move |order| (order, event)));
    let messages = events.map(|(order, event)| {
        let id = format!("{}-{order}-{event}", std::process::id());
        let payload = format!(r#"{{"number": {event}}}"#);
        NewMessage::new(id, payload, format!("order-{order}"))
    });
    let published = log.publish(TOPIC, messages).await?.len();
    println!("published {published} events of {ORDERS} orders");

    let names = GROUPS.map(|(group, _)| (1..=CONSUMERS).map(move |number| (group, number)));
    let mut consumers = Vec::new();
    for (group, number) in names.into_iter().flatten() {
        consumers.push(Member::start(url, group, format!("{group}-{number}")));
        // A group exists from its first subscription on.
        while log.admin().lag(&topic, None).await?.is_empty() {
            sleep(Duration::from_millis(20)).await;
        }
    }

    watch(&log, &topic).await?;
    drop(consumers);
    println!("every group has acked everything");
    Ok(())
}

async fn watch(log: &Log, topic: &TopicName) -> Result<()> {
    let total = (ORDERS * EVENTS) as u64;
    loop {
        let mut lags = Vec::new();
        for (group, _) in GROUPS {
            let rows = log
                .admin()
                .lag(topic, Some(&GroupName::new(group)?))
                .await?;
            // A group that has not subscribed yet has read nothing.
            let lag = rows.iter().map(|row| row.offsets.lag()).sum();
            lags.push(if rows.is_empty() { total } else { lag });
        }

        println!("lag: billing {:>3}, mail {:>3}", lags[0], lags[1]);
        if lags == [0, 0] {
            return Ok(());
        }
        sleep(Duration::from_millis(250)).await;
    }
}

/// Runs one consumer of a group until it is killed.
async fn consume(url: &str, group: &str, name: &str) -> Result<()> {
    let work = GROUPS.iter().find(|(known, _)| *known == group);
    let work = work.map(|(_, work)| *work).unwrap_or_default();

    let begun = Arc::new(AtomicUsize::new(0));
    let kill = Arc::new(Notify::new());
    let killed = Arc::clone(&kill);
    let log = connect(url).await?;
    let own_name = name.to_owned();
    let own_log = log.clone();

    let handler = async move |event: Event, cx: MessageContext| {
        if cx.attempt() > 1 {
            let order = &cx.message().partition;
            println!("{own_name} gets {order}, event {} again", event.number);
        }

        let is_killed = (&*own_name, begun.fetch_add(1, Ordering::Relaxed)) == VICTIM;
        sleep(work).await;
        if is_killed {
            until_attempt_is_stored(&own_log, &cx).await?;
            kill.notify_one();
            std::future::pending::<()>().await;
        }
        JobResult::Ok(())
    };

    let consumer = Consumer::builder(&log, TOPIC, group)
        .handle(handler)
        .concurrency(2)
        .configure(|config| {
            config.subscriber = name.into();
            // Short times, so that others take over quickly from the killed consumer.
            config.lease_duration = Duration::from_secs(2);
            config.lease_renewal_interval = Duration::from_millis(500);
            config.partition_discovery_interval = Duration::from_millis(200);
            config.visibility_timeout = Duration::from_secs(3);
        })
        .build()?;

    // A service would pass `shutdown_signal()`.
    let mut running = Box::pin(consumer.run_until(std::future::pending()));
    tokio::select! {
        ended = &mut running => return ended.map(drop),
        () = killed.notified() => println!("{name} is killed"),
    }

    // As in a crash, the consumer gives back neither its messages nor its partitions before its
    // runtime ends.
    std::mem::forget(running);
    Ok(())
}

/// A consumer stores an attempt shortly after its handler has begun. If it were killed before that,
/// the message would come again as a first attempt, and the next consumer would not print it.
async fn until_attempt_is_stored(log: &Log, cx: &MessageContext) -> Result<()> {
    loop {
        let found = log.admin().message(cx.topic(), &cx.message().id).await?;
        let mut open = found.iter().flat_map(|details| &details.open);
        if open.any(|(group, state)| group == cx.group() && state.attempt >= cx.attempt()) {
            return Ok(());
        }
        sleep(Duration::from_millis(10)).await;
    }
}

async fn connect(url: &str) -> Result<Log> {
    Log::connect(&Config::default().with_driver(url)).await
}

/// A consumer, with its process if it has one. Dropping it ends that process.
struct Member(Option<Child>);

impl Member {
    fn start(url: &str, group: &'static str, name: String) -> Self {
        if url == MEMORY {
            std::thread::spawn(move || {
                let runtime = Runtime::new().expect("a runtime starts");
                if let Err(error) = runtime.block_on(consume(MEMORY, group, &name)) {
                    eprintln!("{name}: {error}");
                }
            });
            return Self(None);
        }

        let program = std::env::current_exe().expect("this program has a path");
        let child = Command::new(program)
            .args(["consume", url, group, &name])
            .spawn();
        Self(Some(child.expect("a process starts")))
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        if let Some(child) = &mut self.0 {
            // It may have exited already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}
