//! How a consumer retries, and what it logs of a failure.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{collections::HashSet, future::pending, io, sync::Arc, time::Duration};

use futures_util::StreamExt;
use goqueue_core::{Config, JobError, JobResult, RetryPolicy, driver::PageRequest};
use goqueue_log::{
    Consumer, ConsumerBuilder, Letters, Log, Message, MessageContext, NewMessage,
    SubscriptionConfig, TopicName,
};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tracing::{Level, subscriber::DefaultGuard};

use crate::handlers::{
    SECOND, billing, dead_letters, kept_orders, orders, publish, replay, run_for,
};

/// The warnings and errors that are logged on this thread.
#[derive(Clone, Default)]
struct Lines(Arc<Mutex<Vec<String>>>);

impl Lines {
    fn capture() -> (Self, DefaultGuard) {
        let lines = Self::default();
        let writer = lines.clone();
        let format = tracing_subscriber::fmt().without_time().with_ansi(false);
        let subscriber = format.with_max_level(Level::WARN);
        let subscriber = subscriber.with_writer(move || writer.clone()).finish();
        (lines, crate::capture::Capture::capture(subscriber))
    }

    fn all(&self) -> Vec<String> {
        self.0.lock().clone()
    }
}

impl io::Write for Lines {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(line);
        self.0.lock().push(text.trim().into());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn letters_topic() -> TopicName {
    TopicName::new("orders_dlq").unwrap()
}

/// Returns the whole seconds between the attempts of a message that always fails, within `seconds`.
async fn pauses(consumer: ConsumerBuilder, seconds: u32) -> Vec<u64> {
    let starts = Arc::new(Mutex::new(Vec::new()));
    let own = Arc::clone(&starts);
    let handler = async move |_: u32, _| {
        own.lock().push(Instant::now());
        JobResult::Err("down".into())
    };
    run_for(consumer.handle(handler), seconds).await;
    let starts = starts.lock();
    Vec::from_iter(starts.windows(2).map(|pair| (pair[1] - pair[0]).as_secs()))
}

#[tokio::test(start_paused = true)]
async fn an_outage_of_an_hour_kills_no_message_and_keeps_each_key_in_order() {
    let ids = ["a1", "a2", "a3", "b1", "b2", "c1"];
    let log = orders(&ids).await;
    let back_at = Instant::now() + SECOND * 3600;
    let done = Arc::new(Mutex::new(Vec::new()));
    let own = Arc::clone(&done);
    let consumer = billing(&log).handle(async move |message: Message, _| {
        if Instant::now() < back_at {
            return Err(JobError::from("down"));
        }
        own.lock().push(message.id.to_string());
        Ok(())
    });
    // An attempt just before the end of the outage is followed by a delay of up to 4,096 s.
    let report = run_for(consumer, 3600 + 4200).await;
    assert_eq!((report.acked, report.dead_lettered), (6, 0));
    let mut done = done.lock().clone();
    done.sort_by_key(|id| id.as_bytes()[0]);
    assert_eq!(done, ids);
}

#[tokio::test(start_paused = true)]
async fn a_consumer_has_the_retries_of_a_job() {
    let log = orders(&["a"]).await;
    let other_settings = billing(&log).configure(|config| config.batch_size = 5);
    let with_jitter = pauses(other_settings, 100).await;
    let planned = [2, 4, 8, 16, 32];
    assert_eq!(with_jitter.len(), planned.len());
    for (pause, planned) in with_jitter.into_iter().zip(planned) {
        assert!((planned * 4 / 5..=planned).contains(&pause), "{pause}");
    }

    let exact = Config::from_toml("retry.jitter = 0.0").unwrap();
    let log = orders(&["a"]).await.with_config(exact);
    assert_eq!(pauses(billing(&log), 100).await, planned);

    let log = orders(&["a"]).await;
    let rarely = billing(&log).configure(|config| {
        config.poll_interval = SECOND * 10;
        config.partition_discovery_interval = SECOND * 10;
    });
    assert_eq!(pauses(rarely, 70 * 3600).await.len(), 24);
    assert_eq!(dead_letters(&log).await, ["a x25: down"]);

    let toml = "[retry]\nmax_attempts = 4\ninitial_delay = '5s'";
    let log = orders(&["a"]).await;
    let log = log.with_config(Config::from_toml(toml).unwrap());
    assert_eq!(pauses(billing(&log), 100).await, [5, 10, 20]);
}

#[tokio::test(start_paused = true)]
async fn attempts_and_delays_are_set_independently() {
    type Change = fn(ConsumerBuilder) -> ConsumerBuilder;
    let cases: [(Change, &[u64]); 3] = [
        (
            |consumer| consumer.configure(|c| c.retry = c.retry.max_attempts(3)),
            &[20, 40],
        ),
        (
            |consumer| consumer.retry(RetryPolicy::constant(SECOND * 3)),
            &[3, 3, 3],
        ),
        (
            |consumer| consumer.retry(RetryPolicy::constant(SECOND * 3).max_attempts(2)),
            &[3],
        ),
    ];
    let config = Config::from_toml("[retry]\nmax_attempts = 4\ninitial_delay = '20s'").unwrap();
    for (change, expected) in cases {
        let log = orders(&["a"]).await.with_config(config.clone());
        assert_eq!(pauses(change(billing(&log)), 200).await, expected);
        assert_eq!(dead_letters(&log).await.len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn the_limit_on_crashes_is_independent_of_the_attempts() {
    type Change = fn(ConsumerBuilder) -> ConsumerBuilder;
    const MOST_CRASHES: usize = 6;
    let cases: [(Change, usize, &[&str]); 4] = [
        (
            |consumer| consumer.configure(|c| c.retry = c.retry.max_attempts(10)),
            3,
            &["a x3: lost 3 consumers"],
        ),
        (
            |consumer| consumer.retry(RetryPolicy::constant(SECOND).max_attempts(10)),
            3,
            &["a x3: lost 3 consumers"],
        ),
        (
            |consumer| consumer.max_lost_consumers(5),
            5,
            &["a x5: lost 5 consumers"],
        ),
        (ConsumerBuilder::for_dead_letters, MOST_CRASHES, &[]),
    ];
    for (case, (change, expected_crashes, expected_letters)) in cases.into_iter().enumerate() {
        let backend = format!("memory://crash-limit-{case}");
        let log = Log::connect_url(&backend).await.unwrap();
        publish(&log, &["a"]).await;

        let mut crashes = 0;
        while crashes < MOST_CRASHES {
            let own = Log::connect_url(&backend).await.unwrap();
            let consumer = change(billing(&own)).handle(async move |_: u32, _| {
                sleep(SECOND).await;
                // Nothing of this consumer reaches the backend any more.
                own.close().await?;
                JobResult::Ok(())
            });
            let run = consumer.build().unwrap().run_until(sleep(SECOND * 100));
            if run.await.is_ok() {
                break;
            }

            crashes += 1;
            sleep(SECOND * 100).await;
        }

        assert_eq!(crashes, expected_crashes, "case {case}");
        assert_eq!(dead_letters(&log).await, expected_letters, "case {case}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_message_has_one_id_through_dead_letters_requeues_and_replays() {
    let log = kept_orders(&["a1"]).await;
    let seen = Arc::new(Mutex::new(Vec::new()));
    let consumer = || {
        let seen = Arc::clone(&seen);
        billing(&log).handle(async move |message: Message, cx: MessageContext| {
            let ids = [
                message.id,
                cx.message().id.clone(),
                cx.message().original_id(),
            ];
            seen.lock().push(ids.map(|id| id.to_string()));
            JobResult::Err(JobError::permanent("after the effect"))
        })
    };
    let (admin, topic) = (log.admin(), letters_topic());
    for _ in 0..2 {
        run_for(consumer(), 5).await;
        let letters = admin.messages(&topic, None, PageRequest::first(9)).await;
        assert_eq!(letters.unwrap().items[0].original_id().as_str(), "a1");
        assert_eq!(admin.requeue(&topic, &Letters::All).await.unwrap(), 1);
    }
    replay(&log).await;
    run_for(consumer(), 5).await;
    let seen = seen.lock();
    assert_eq!(seen.len(), 5);
    assert_eq!(HashSet::<_>::from_iter(seen.concat()), ["a1".into()].into());
}

#[tokio::test(start_paused = true)]
async fn a_consumer_of_dead_letters_deletes_none_that_has_failed() {
    type Prepare = fn(ConsumerBuilder) -> ConsumerBuilder;
    let ways: [Prepare; 2] = [ConsumerBuilder::for_dead_letters, |consumer| {
        consumer.configure(|config| *config = config.clone().for_dead_letters())
    }];
    for prepare in ways {
        let log = orders(&["permanent", "discard"]).await;
        let invalid = NewMessage::new("invalid", "{", "i");
        log.publish("orders", [invalid]).await.unwrap();
        let fails = async |_: u32, _| JobResult::Err(JobError::permanent("no"));
        let first = billing(&log).handle(fails).build().unwrap();
        first.drain().await.unwrap();

        let reader = prepare(Consumer::builder(&log, "orders_dlq", "operators"));
        let reader = reader.handle(async |_: u32, cx: MessageContext| {
            JobResult::Err(match cx.message().original_id().as_str() {
                "discard" => JobError::discard("obsolete"),
                _ => JobError::permanent("no"),
            })
        });
        let report = run_for(reader, 600).await;
        assert_eq!((report.acked, report.dropped), (1, 0));
        let left = dead_letters(&log).await;
        assert_eq!(left.len(), 3, "{left:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_handler_that_hangs_is_named_less_and_less_often() {
    let (lines, _guard) = Lines::capture();
    let log = orders(&["a1", "a2"]).await;
    let consumer = billing(&log).handle(async |_: u32, _| pending::<JobResult>().await);
    run_for(consumer.shutdown_grace(Duration::ZERO), 600).await;
    let lines = lines.all();
    assert_eq!(lines.len(), 4, "{lines:?}");
    for (line, seconds) in lines.iter().zip([60, 120, 240, 480]) {
        let end = format!("partition=a id=a1 attempt=1 running_for={seconds}s");
        assert!(
            line.contains("handler is still running") && line.ends_with(&end),
            "{line}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_handler_within_its_timeout_is_no_warning() {
    let (lines, _guard) = Lines::capture();
    let log = orders(&["a"]).await;
    let consumer = billing(&log).handle(async |_: u32, _| {
        sleep(SECOND * 500).await;
        JobResult::Ok(())
    });
    assert_eq!(run_for(consumer.timeout(SECOND * 600), 700).await.acked, 1);
    assert_eq!(lines.all(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_retry_is_a_warning_and_a_dead_letter_an_error_that_name_the_subscriber() {
    let (lines, _guard) = Lines::capture();
    let log = orders(&["a"]).await;
    let consumer = billing(&log).configure(|config| {
        config.subscriber = "host-7".into();
        config.retry = config.retry.max_attempts(2);
    });
    let long = async |_: u32, _| JobResult::Err("é".repeat(1_000_000).into());
    run_for(consumer.handle(long), 10).await;
    let lines = lines.all();
    assert_eq!(lines.len(), 2);
    for (line, level) in lines.iter().zip(["WARN", "ERROR"]) {
        assert!(line.len() < 5_000, "{}", line.len());
        let fields = "topic=orders consumer_group=billing subscriber_name=host-7 partition=a";
        assert!(line.starts_with(level) && line.contains(fields), "{line}");
    }
    assert!(dead_letters(&log).await[0].len() < 5_000);
}

#[tokio::test(start_paused = true)]
async fn the_error_of_a_payload_has_none_of_its_values() {
    #[derive(serde::Deserialize)]
    struct Transfer {
        iban: u64,
    }
    let (lines, _guard) = Lines::capture();
    let log = orders(&[]).await;
    let payload = format!(r#"{{"iban": "XX00 1234{}"}}"#, " ".repeat(3_000_000));
    let message = NewMessage::new("a", payload, "a");
    log.publish("orders", [message]).await.unwrap();
    let handler = async |transfer: Transfer, _| JobResult::Err(transfer.iban.to_string().into());
    let consumer = || billing(&log).handle(handler);
    run_for(consumer(), 5).await;
    sleep(SECOND * 60).await;
    consumer().build().unwrap().drain().await.unwrap();

    // One warning while it waits, one for its dead letter, and that letter.
    let texts = [lines.all(), dead_letters(&log).await].concat();
    assert_eq!(texts.len(), 3);
    for text in texts {
        assert!(text.len() < 500 && !text.contains("XX00"), "{text}");
        assert!(
            text.contains("invalid type: string, expected u64"),
            "{text}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_stream_keeps_its_three_attempts() {
    let log = orders(&[]).await;
    publish(&log, &["a"]).await;
    let config = SubscriptionConfig::new("s", "billing");
    let mut deliveries = log.subscribe("orders", config).await.unwrap();
    for _ in 0..3 {
        let delivery = deliveries.next().await.unwrap();
        delivery.nack(Duration::ZERO).await.unwrap();
    }
    assert_eq!(dead_letters(&log).await, ["a x3: failed 3 times"]);
}
