//! What a consumer does with the results of its handler, and how it stops.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, UNIX_EPOCH},
};

use futures_util::StreamExt;
use goqueue_core::{Error, JobError, JobResult, driver::PageRequest};
use goqueue_log::{
    Consumer, ConsumerBuilder, GroupName, Log, LogBackend, MemoryLog, Message, MessageContext,
    NewMessage, SubscriptionConfig, SubscriptionReport, TopicName,
};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};
use tower::{limit::RateLimitLayer, timeout::TimeoutLayer};

use crate::runtime::Faulty;

pub(super) const SECOND: Duration = Duration::from_secs(1);

/// What handlers have noted, each with the whole seconds since the start.
#[derive(Clone)]
pub(super) struct Notes(Instant, Arc<Mutex<Vec<String>>>);

impl Notes {
    pub(super) fn new() -> Self {
        Self(Instant::now(), Arc::default())
    }

    pub(super) fn add(&self, cx: &MessageContext) {
        let (id, attempt) = (&cx.message().id, cx.attempt());
        self.1
            .lock()
            .push(format!("{id}#{attempt} at {}", self.0.elapsed().as_secs()));
    }

    pub(super) fn all(&self) -> Vec<String> {
        self.1.lock().clone()
    }
}

/// Publishes messages whose key is the first letter of their id.
pub(super) async fn publish(log: &Log, ids: &[&str]) {
    let messages = ids.iter().map(|id| NewMessage::new(*id, "7", &id[..1]));
    log.publish("orders", messages).await.unwrap();
}

pub(super) async fn orders(ids: &[&str]) -> Log {
    let log = Log::new(MemoryLog::new());
    publish(&log, ids).await;
    log
}

pub(super) fn billing(log: &Log) -> ConsumerBuilder {
    Consumer::builder(log, "orders", "billing")
}

/// Returns a consumer whose handler notes each attempt, and then takes this long.
fn noting(log: &Log, notes: &Notes, time: Duration) -> ConsumerBuilder {
    let notes = notes.clone();
    billing(log).handle(async move |_: u32, cx| {
        notes.add(&cx);
        sleep(time).await;
        JobResult::Ok(())
    })
}

pub(super) async fn run_for(consumer: ConsumerBuilder, seconds: u32) -> SubscriptionReport {
    let consumer = consumer.build().unwrap();
    consumer.run_until(sleep(SECOND * seconds)).await.unwrap()
}

pub(super) async fn dead_letters(log: &Log) -> Vec<String> {
    let (admin, topic) = (log.admin(), TopicName::new("orders_dlq").unwrap());
    let page = admin.messages(&topic, None, PageRequest::first(100)).await;
    let facts = page
        .unwrap()
        .items
        .into_iter()
        .map(|m| m.dead_letter().unwrap());
    Vec::from_iter(
        facts.map(|f| format!("{} x{}: {}", f.original_id, f.failure_count, f.last_error)),
    )
}

#[tokio::test(start_paused = true)]
async fn keys_run_in_parallel_up_to_the_concurrency_and_each_in_order() {
    let log = orders(&["a1", "a2", "b1", "b2", "c1"]).await;
    let notes = Notes::new();
    let report = run_for(noting(&log, &notes, SECOND).concurrency(2), 10).await;
    let expected = [
        "a1#1 at 0",
        "b1#1 at 0",
        "c1#1 at 1",
        "a2#1 at 1",
        "b2#1 at 2",
    ];
    assert_eq!(notes.all(), expected);
    assert_eq!((report.delivered, report.acked), (5, 5));
}

#[tokio::test(start_paused = true)]
async fn the_result_a_panic_or_a_timeout_decides() {
    let log = orders(&["error", "permanent", "discard", "timeout", "bug"]).await;
    let handler = async |_: u32, cx: MessageContext| match cx.message().id.as_str() {
        "error" => Err(format!("last: {}", cx.is_last_attempt()).into()),
        "permanent" => Err(JobError::permanent("no such order")),
        "discard" => Err(JobError::discard("not ours")),
        "timeout" => pending().await,
        _ => panic!("oh"),
    };
    let consumer = billing(&log).handle(handler).timeout(SECOND);
    let consumer = consumer.configure(|config| config.retry = config.retry.max_attempts(3));
    let report = run_for(consumer, 60).await;
    let expected = [
        "bug x3: panicked: oh",
        "error x3: last: true",
        "permanent x1: no such order",
        "timeout x3: timed out after 1s",
    ];
    assert_eq!(dead_letters(&log).await, expected);
    assert_eq!(report.acked, 1);
}

/// Returns a log whose first message is not a number, with another message behind it.
async fn with_a_new_variant() -> Log {
    let log = Log::new(MemoryLog::new());
    let new = NewMessage::new("a1", "{}", "a");
    log.publish("orders", [new]).await.unwrap();
    publish(&log, &["a2", "b1"]).await;
    log
}

#[tokio::test(start_paused = true)]
async fn an_unreadable_message_holds_its_key_for_a_newer_consumer() {
    let (log, notes) = (with_a_new_variant().await, Notes::new());
    let old = noting(&log, &notes, Duration::ZERO).hold_key_on_failure(false);
    run_for(old, 600).await;

    let own = notes.clone();
    let new = billing(&log).handle(async move |_: Message, cx| {
        own.add(&cx);
        JobResult::Ok(())
    });
    run_for(new, 120).await;

    let runs = Vec::from_iter(notes.all().into_iter().map(|note| note[..4].to_owned()));
    assert_eq!(runs, ["b1#1", "a1#1", "a2#1"]);
    assert_eq!(dead_letters(&log).await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn an_unreadable_message_dies_after_the_timeout_and_at_once_in_a_drain() {
    for drains in [false, true] {
        let config = goqueue_core::Config::from_toml("worker.unknown_job_timeout = '30s'");
        let (mut log, notes) = (with_a_new_variant().await, Notes::new());
        if drains {
            let consumer = noting(&log, &notes, Duration::ZERO).build().unwrap();
            consumer.drain().await.unwrap();
        } else {
            log = log.with_config(config.unwrap());
            run_for(noting(&log, &notes, Duration::ZERO), 29).await;
            assert_eq!(dead_letters(&log).await, [""; 0]);
            run_for(noting(&log, &notes, Duration::ZERO), 200).await;
        }

        let error = "a1 x1: failed to deserialize payload as `u32`";
        assert!(matches!(&dead_letters(&log).await[..], [one] if one.starts_with(error)));
        assert_eq!(notes.all().len(), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn a_failing_message_holds_its_key_unless_that_is_turned_off() {
    let holding = ["a1#1 at 0", "a1#2 at 5", "a2#1 at 5"];
    let overtaking = ["a1#1 at 0", "a2#1 at 0", "a1#2 at 5"];
    for (holds, expected) in [(true, holding), (false, overtaking)] {
        let log = orders(&["a1", "a2"]).await;
        let notes = Notes::new();
        let own = notes.clone();
        let consumer = billing(&log).handle(async move |message: Message, cx| {
            own.add(&cx);
            match (message.offset, cx.attempt()) {
                (1, 1) => Err(JobError::retry_in(SECOND * 5, "busy")),
                _ => Ok(()),
            }
        });
        run_for(consumer.hold_key_on_failure(holds), 20).await;
        assert_eq!(notes.all(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_handler_keeps_its_message_and_its_key_when_the_partition_moves() {
    let log = orders(&["a1", "a2"]).await;
    let notes = Notes::new();
    let first = noting(&log, &notes, SECOND * 500).shutdown_grace(SECOND * 600);
    let second = async {
        sleep(SECOND * 5).await;
        run_for(noting(&log, &notes, SECOND), 600).await
    };
    let (first, second) = tokio::join!(run_for(first, 10), second);
    assert_eq!(notes.all(), ["a1#1 at 0", "a2#1 at 501"]);
    assert_eq!((first.acked, second.acked), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn a_handler_that_outlasts_the_grace_period_or_the_future_spends_no_attempt() {
    let log = orders(&["a1", "a2"]).await;
    let notes = Notes::new();
    run_for(noting(&log, &notes, Duration::MAX), 10).await;
    let dropped = noting(&log, &notes, Duration::MAX).build().unwrap();
    timeout(SECOND * 10, dropped.run_until(pending()))
        .await
        .unwrap_err();
    sleep(SECOND).await;
    run_for(noting(&log, &notes, Duration::ZERO), 10).await;
    assert_eq!(
        notes.all(),
        ["a1#1 at 0", "a1#1 at 30", "a1#1 at 41", "a2#1 at 41"]
    );
}

#[tokio::test(start_paused = true)]
async fn a_handler_hears_of_the_shutdown() {
    let log = orders(&["a1"]).await;
    let since = Instant::now();
    let consumer = billing(&log).handle(async |_: u32, cx| {
        cx.stopping().await;
        Err(JobError::snooze(Duration::ZERO))
    });
    assert_eq!(run_for(consumer, 10).await.postponed, 1);
    assert_eq!(since.elapsed().as_secs(), 10);
}

#[tokio::test(start_paused = true)]
async fn the_next_message_waits_until_the_ack_is_stored() {
    let backend = Faulty::new();
    let log = Log::from_shared(Arc::clone(&backend) as Arc<dyn LogBackend>);
    publish(&log, &["a1", "a2"]).await;
    backend.stuck_settles.store(1, Ordering::SeqCst);
    let notes = Notes::new();
    let store = async {
        sleep(SECOND * 7).await;
        backend.let_go.add_permits(1);
    };
    tokio::join!(run_for(noting(&log, &notes, Duration::ZERO), 20), store);
    assert_eq!(notes.all(), ["a1#1 at 0", "a2#1 at 7"]);
}

#[tokio::test(start_paused = true)]
async fn a_closed_log_ends_the_consumer_and_its_handler_before_a_redelivery() {
    let log = orders(&["a1"]).await;
    let since = Instant::now();
    let consumer = noting(&log, &Notes::new(), Duration::MAX).shutdown_grace(SECOND * 600);
    let close = async {
        sleep(SECOND * 5).await;
        log.close().await.unwrap();
    };
    let (ended, ()) = tokio::join!(consumer.build().unwrap().run_until(pending()), close);
    assert!(matches!(ended, Err(Error::Closed { .. })), "{ended:?}");
    assert_eq!(since.elapsed().as_secs(), 60);
}

#[tokio::test(start_paused = true)]
async fn layers_of_tower_are_shared_and_the_first_is_the_outermost() {
    let log = orders(&["a1", "b1", "c1"]).await;
    let notes = Notes::new();
    let consumer = noting(&log, &notes, SECOND)
        .layer(RateLimitLayer::new(1, SECOND * 10))
        .layer(TimeoutLayer::new(SECOND * 2));
    assert_eq!(run_for(consumer, 60).await.acked, 3);
    let times = notes.all().into_iter().map(|note| note[2..].to_owned());
    assert_eq!(Vec::from_iter(times), ["#1 at 0", "#1 at 10", "#1 at 20"]);
}

#[tokio::test]
async fn invalid_settings_are_named() {
    let log = orders(&[]).await;
    let valid = || noting(&log, &Notes::new(), SECOND);
    for (consumer, expected) in [
        (billing(&log), "`handle`: expected one handler"),
        (
            valid().handle(async |_: u32, _| JobResult::Ok(())),
            "got 2 handlers",
        ),
        (
            valid().concurrency(0),
            "`concurrency`: expected at least 1, got 0",
        ),
        (valid().timeout(Duration::ZERO), "`timeout`"),
        (
            valid().configure(|config| config.batch_size = 0),
            "`batch_size`",
        ),
        (
            Consumer::builder(&log, "no topic", "billing"),
            "topic `no topic`",
        ),
    ] {
        let error = consumer.build().unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

pub(super) async fn replay(log: &Log) {
    let topic = TopicName::new("orders").unwrap();
    let group = GroupName::new("billing").unwrap();
    let admin = log.admin();
    admin
        .replay_since(&topic, &group, UNIX_EPOCH)
        .await
        .unwrap();
}

pub(super) async fn kept_orders(ids: &[&str]) -> Log {
    let log = orders(ids).await;
    let topic = TopicName::new("orders").unwrap();
    log.admin()
        .set_keep_acked(&topic, SECOND * 3600)
        .await
        .unwrap();
    log
}

#[tokio::test(start_paused = true)]
async fn a_replay_waits_for_the_running_handler_also_if_its_consumer_stops() {
    for first_stops_at in [3, 60] {
        let (log, notes) = (kept_orders(&["a1", "a2"]).await, Notes::new());
        let first = run_for(noting(&log, &notes, SECOND * 8), first_stops_at);
        let second = async {
            sleep(SECOND).await;
            run_for(noting(&log, &notes, SECOND * 8), 60).await
        };
        let operator = async {
            sleep(SECOND * 2).await;
            replay(&log).await;
        };
        tokio::join!(first, second, operator);
        let all = notes.all();
        let started = Vec::from_iter(all.iter().map(|note| &note[..2]));
        assert_eq!(started, ["a1", "a1", "a2"]);
        assert!(["a1#1 at 8", "a1#1 at 9"].contains(&&*all[1]), "{all:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_consumer_goes_on_at_once_after_a_replay_or_a_purge() {
    let (log, notes) = (kept_orders(&["a1"]).await, Notes::new());
    let operator = async {
        sleep(SECOND * 2).await;
        replay(&log).await;
        sleep(SECOND * 2).await;
        let topic = TopicName::new("orders").unwrap();
        log.admin().purge_topic(&topic).await.unwrap();
        publish(&log, &["a2"]).await;
    };
    tokio::join!(run_for(noting(&log, &notes, Duration::ZERO), 20), operator);
    assert_eq!(notes.all(), ["a1#1 at 0", "a1#1 at 2", "a2#1 at 4"]);
}

#[tokio::test(start_paused = true)]
async fn slow_keys_do_not_keep_other_keys_from_free_slots() {
    let (log, notes) = (orders(&[]).await, Notes::new());
    let large = |n: u32| NewMessage::new(n.to_string(), vec![0; 100_000], (n / 10).to_string());
    for n in 0..300 {
        log.publish("orders", [large(n)]).await.unwrap();
    }
    let own = notes.clone();
    let consumer = billing(&log)
        .configure(|config| config.max_partitions = 3)
        .handle(async move |_: Message, cx| {
            own.add(&cx);
            sleep(SECOND * 15).await;
            JobResult::Ok(())
        });
    let later = async {
        sleep(SECOND * 3).await;
        publish(&log, &["small"]).await;
    };
    tokio::join!(run_for(consumer, 10), later);
    assert_eq!(notes.all().len(), 31, "{:?}", notes.all());
}

#[tokio::test(start_paused = true)]
async fn a_stopping_consumer_keeps_the_key_of_a_handler_that_outlasts_its_lease() {
    let (log, notes) = (kept_orders(&["a1"]).await, Notes::new());
    let first = noting(&log, &notes, SECOND * 20).configure(|config| {
        config.lease_duration = SECOND * 4;
        config.lease_renewal_interval = SECOND;
    });
    let second = async {
        sleep(SECOND * 2).await;
        replay(&log).await;
        run_for(noting(&log, &notes, SECOND), 60).await
    };
    tokio::join!(run_for(first, 1), second);
    let all = notes.all();
    let is_after = ["a1#1 at 20", "a1#1 at 21"].contains(&&*all[1]);
    assert!(all.len() == 2 && is_after, "{all:?}");
}

#[tokio::test(start_paused = true)]
async fn a_handler_that_crashes_late_takes_no_other_message_with_it() {
    // With earlier failures, as after an outage, each message has spent more attempts than there
    // are crashes.
    for (culprit, failures) in [("a1", 0), ("c1", 0), ("h1", 0), ("a1", 4), ("h1", 4)] {
        let backend = format!("memory://late-crash-{culprit}-{failures}");
        let log = Log::connect_url(&backend).await.unwrap();
        publish(
            &log,
            &["a1", "b1", "c1", "d1", "e1", "f1", "g1", "h1", "b2"],
        )
        .await;
        let done = Arc::new(Mutex::new(Vec::new()));
        for _ in 0..10 {
            let own = Log::connect_url(&backend).await.unwrap();
            let process = own.clone();
            let has_crashed = Arc::new(AtomicBool::new(false));
            let handled = Arc::clone(&done);
            let handler = async move |_: u32, cx: MessageContext| {
                let id = cx.message().id.to_string();
                if cx.attempt() <= failures {
                    return Err(JobError::from("down"));
                }
                if id == culprit {
                    sleep(SECOND * 20).await;
                    has_crashed.store(true, Ordering::Relaxed);
                    // Nothing of this consumer reaches the backend any more.
                    process.close().await?;
                }
                sleep(SECOND * 40).await;
                if !has_crashed.load(Ordering::Relaxed) {
                    handled.lock().push(id);
                }
                JobResult::Ok(())
            };
            let has_ended = async || done.lock().len() == 8 && !dead_letters(&log).await.is_empty();
            let stop = async {
                while !has_ended().await {
                    sleep(SECOND * 10).await;
                }
            };
            let consumer = billing(&own).handle(handler).build().unwrap();
            let run = timeout(SECOND * 1_000, consumer.run_until(stop));
            if !matches!(run.await, Ok(Err(_))) {
                break;
            }
            sleep(SECOND * 100).await;
        }
        let dead = dead_letters(&log).await;
        let expected = format!("{culprit} x{}: lost 3 consumers", failures + 3);
        assert_eq!(dead, [expected]);
        let done = done.lock();
        let of_key = Vec::from_iter(done.iter().filter(|id| id.starts_with('b')));
        assert_eq!(done.len(), 8, "{done:?}");
        assert_eq!(of_key, ["b1", "b2"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_handler_that_hangs_does_not_stop_other_keys() {
    // "a1" is the first of the last attempts, "e1" a later one, and "x1" none of them.
    for hanging in ["a1", "e1", "x1"] {
        let log = orders(&["a1", "b1", "c1", "d1", "e1", "f1", "g1"]).await;
        let config = SubscriptionConfig::new("lost", "billing");
        let mut lost = log.subscribe("orders", config).await.unwrap();
        lost.by_ref().take(14).count().await;
        lost.close().await;
        publish(&log, &["x1"]).await;
        let done = Arc::new(Mutex::new(Vec::new()));
        let handled = Arc::clone(&done);
        let consumer = billing(&log).handle(async move |_: u32, cx| {
            let id = cx.message().id.to_string();
            sleep(SECOND * if id == hanging { 100_000 } else { 1 }).await;
            handled.lock().push(id);
            JobResult::Ok(())
        });
        let check = async {
            sleep(SECOND * 100).await;
            for id in ["y1", "y2", "z1"] {
                publish(&log, &[id]).await;
                sleep(SECOND * 20).await;
                assert!(done.lock().contains(&id.into()), "{hanging}: {done:?}");
            }
            sleep(SECOND * 900).await;
            assert_eq!(done.lock().len(), 10, "{hanging}: {done:?}");
        };
        consumer.build().unwrap().run_until(check).await.unwrap();
        assert!(dead_letters(&log).await.is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_handler_is_stopped_and_its_retry_has_twice_as_long() {
    let log = orders(&["a1"]).await;
    let began = tokio::time::Instant::now();
    let (sender, mut ends) = tokio::sync::mpsc::unbounded_channel();
    let consumer = billing(&log).handle(async move |_: u32, cx| {
        sleep(SECOND * 60 * 35).await;
        sender.send((cx.attempt(), began.elapsed().as_secs() / 60))?;
        JobResult::Ok(())
    });

    let check = async { assert_eq!(ends.recv().await, Some((2, 30 + 35))) };
    consumer.build().unwrap().run_until(check).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_last_attempt_beside_an_old_handler_still_keeps_new_ones_waiting() {
    let (log, notes) = (orders(&["a1"]).await, Notes::new());
    let config = SubscriptionConfig::new("lost", "billing");
    let mut lost = log.subscribe("orders", config).await.unwrap();
    lost.by_ref().take(2).count().await;
    lost.close().await;
    publish(&log, &["x1"]).await;
    let has_begun = |id: &str| notes.all().iter().any(|note| note.starts_with(id));
    let check = async {
        while !has_begun("a1#3") {
            sleep(SECOND).await;
        }
        publish(&log, &["y1"]).await;
        sleep(SECOND * 8).await;
        assert!(has_begun("x1") && !has_begun("y1"), "{:?}", notes.all());
        sleep(SECOND * 8).await;
        assert!(has_begun("y1"), "{:?}", notes.all());
    };
    let consumer = noting(&log, &notes, SECOND * 1_000).build().unwrap();
    consumer.run_until(check).await.unwrap();
}
