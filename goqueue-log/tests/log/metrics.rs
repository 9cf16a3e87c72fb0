//! The metrics of the log, as exported to Prometheus.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests too")]

use std::time::Duration;

use futures_util::StreamExt;
use goqueue_core::JobError;
use goqueue_log::{
    Log, LogMetrics, MemoryLog, Message, NewMessage, Subscription, SubscriptionConfig,
};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle, PrometheusRecorder};

use crate::handlers::{billing, orders};

fn recorder() -> (&'static PrometheusRecorder, PrometheusHandle) {
    // Leaked, since the recorder must outlive its guard.
    let recorder = Box::leak(Box::new(PrometheusBuilder::new().build_recorder()));
    (recorder, recorder.handle())
}

/// The value of a sample: a metric with its labels.
fn value(handle: &PrometheusHandle, sample: &str) -> f64 {
    let text = handle.render();
    let line = text.lines().find_map(|line| line.strip_prefix(sample));
    let line = line.unwrap_or_else(|| panic!("no `{sample}` in\n{text}"));
    line.trim().parse().unwrap()
}

/// Publishes three messages and one twice; then one is acked, one fails and one is left.
async fn work(log: &Log) -> Subscription {
    let message = |id: &str| NewMessage::new(id, "{}", "p");
    let ids = ["a", "b", "c", "a"];
    log.publish("t", ids.map(message)).await.unwrap();
    let mut subscription = log
        .subscribe("t", SubscriptionConfig::new("s", "g"))
        .await
        .unwrap();
    subscription.next().await.unwrap().ack().await.unwrap();
    let failing = subscription.next().await.unwrap();
    failing.nack(Duration::from_secs(600)).await.unwrap();
    let kept = subscription.next().await.unwrap();
    // Partitions are measured periodically.
    tokio::time::sleep(Duration::from_secs(30)).await;
    drop(kept);
    subscription
}

#[tokio::test(start_paused = true)]
async fn a_log_is_measured_by_partition_and_store() {
    let (recorder, handle) = recorder();
    let _guard = metrics::set_default_local_recorder(recorder);
    LogMetrics::describe();
    let subscription = work(&Log::new(MemoryLog::new()).with_observer(LogMetrics::new())).await;
    let counted = |group: &str, event: &str| {
        let labels = format!(r#"topic="t",group="{group}",event="{event}",partition="p""#);
        value(&handle, &format!("goqueue_log_messages_total{{{labels}}}"))
    };
    assert_eq!(counted("", "published"), 3.0);
    assert_eq!(counted("", "duplicate"), 1.0);
    assert_eq!(counted("g", "delivered"), 3.0);
    assert_eq!(counted("g", "acked"), 1.0);
    assert_eq!(counted("g", "nacked"), 1.0);
    let here = r#"{topic="t",group="g",partition="p"}"#;
    assert_eq!(value(&handle, &format!("goqueue_log_lag{here}")), 2.0);
    let age = value(&handle, &format!("goqueue_log_age_seconds{here}"));
    assert!((9.0..40.0).contains(&age), "{age}");
    subscription.close().await;
    for (store, operation) in [
        ("transaction", "publish"),
        ("transaction", "fetch"),
        ("transaction", "settle"),
        ("offset", "register"),
        ("transaction", "discover"),
        ("partition_lease", "acquire"),
        ("partition_lease", "renew"),
        ("partition_lease", "release"),
        ("subscriber_heartbeat", "beat"),
        ("transaction", "lags"),
    ] {
        let labels = format!(r#"store="{store}",operation="{operation}",outcome="ok""#);
        let calls = value(
            &handle,
            &format!("goqueue_log_store_seconds_count{{{labels}}}"),
        );
        assert!(calls >= 1.0, "{store} {operation}: {calls}");
    }
    assert!(
        handle.render().contains("# HELP goqueue_log_lag "),
        "{}",
        handle.render()
    );
}

#[tokio::test(start_paused = true)]
async fn partitions_can_be_left_out() {
    let (recorder, handle) = recorder();
    let _guard = metrics::set_default_local_recorder(recorder);
    let observer = LogMetrics::new().without_partitions();
    let subscription = work(&Log::new(MemoryLog::new()).with_observer(observer)).await;
    let delivered = r#"goqueue_log_messages_total{topic="t",group="g",event="delivered"}"#;
    assert_eq!(value(&handle, delivered), 3.0);
    let group = |name| {
        value(
            &handle,
            &format!(r#"goqueue_log_group_{name}{{topic="t",group="g"}}"#),
        )
    };
    assert_eq!(group("lag"), 2.0);
    assert!((9.0..40.0).contains(&group("age_seconds")));
    subscription.close().await;
    assert!(
        !handle.render().contains("partition=\""),
        "{}",
        handle.render()
    );
}

#[tokio::test(start_paused = true)]
async fn a_former_reader_reports_no_lag() {
    let (recorder, handle) = recorder();
    let _guard = metrics::set_default_local_recorder(recorder);
    let log = Log::new(MemoryLog::new());
    let messages = (0..101).map(|n| NewMessage::new(n.to_string(), "{}", "p"));
    log.publish("t", messages).await.unwrap();
    let measured = log.with_observer(LogMetrics::new());
    let _former = measured
        .subscribe("t", SubscriptionConfig::new("b", "g"))
        .await
        .unwrap();
    let lags = async || {
        tokio::time::sleep(Duration::from_secs(15)).await;
        let names = [
            r#"lag{topic="t",group="g",partition="p"}"#,
            r#"group_lag{topic="t",group="g"}"#,
        ];
        names.map(|name| value(&handle, &format!("goqueue_log_{name}")))
    };
    assert_eq!(lags().await, [101.0; 2]);
    let mut next = log
        .subscribe("t", SubscriptionConfig::new("a", "g"))
        .await
        .unwrap();
    for _ in 0..101 {
        next.next().await.unwrap().ack().await.unwrap();
    }
    assert_eq!(lags().await, [0.0; 2]);
}

#[tokio::test(start_paused = true)]
async fn handlers_are_timed_by_their_outcome() {
    let (recorder, handle) = recorder();
    let _guard = metrics::set_default_local_recorder(recorder);
    let log = orders(&["good", "bad", "fatal"]).await;
    let log = log.with_observer(LogMetrics::new());
    let consumer = billing(&log).handle(async |message: Message, _| {
        tokio::time::sleep(Duration::from_secs(3)).await;
        match message.id.as_str() {
            "good" => Ok(()),
            "bad" => Err(JobError::from("down")),
            _ => Err(JobError::permanent("no such order")),
        }
    });
    consumer.build().unwrap().drain().await.unwrap();
    for outcome in ["acked", "nacked", "dead_lettered"] {
        let labels = format!(r#"{{topic="orders",group="billing",outcome="{outcome}"}}"#);
        let sample = format!("goqueue_log_handler_seconds_sum{labels}");
        assert_eq!(value(&handle, &sample), 3.0);
    }
}
