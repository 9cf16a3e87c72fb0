//! Names and properties of earlier releases that programs rely on.

#![allow(deprecated, reason = "the subject of these tests")]

use std::panic::{RefUnwindSafe, UnwindSafe};

use futures_util::StreamExt;
use goqueue::{
    Config,
    log::{self, Letters, Log, MessageId, NewMessage, SubscriptionConfig, TopicName},
    memory::{MemoryDeadLetters, MemoryDriver, MemoryLog, connect_log},
    middleware::{FromFn, JobService, Next},
    telemetry::{log_target, metric, span},
};

const _: () = {
    const fn is_unwind_safe<T: UnwindSafe + RefUnwindSafe>() {}
    is_unwind_safe::<(MemoryDriver, MemoryDeadLetters, MemoryLog)>();
    is_unwind_safe::<(FromFn<fn()>, JobService, Next)>();
};
const _: fn(&goqueue::JobContext) -> bool = goqueue::JobContext::has_handler;
#[cfg(feature = "metrics")]
const _: fn(goqueue::middleware::LogMetrics) -> log::LogMetrics = |metrics| metrics;

#[test]
fn former_constants_have_the_values_that_the_log_uses() {
    use log::telemetry as now;
    for (former, present) in [
        (span::LOG_PUBLISH, now::span::PUBLISH),
        (span::LOG_PROCESS, now::span::PROCESS),
        (span::LOG_STORE, now::span::STORE),
        (log_target::PUBLISHER, now::target::PUBLISHER),
        (log_target::SUBSCRIBER, now::target::SUBSCRIBER),
        (log_target::MESSAGE_STORE, now::target::MESSAGE_STORE),
        (
            log_target::DELIVERY_STATE_STORE,
            now::target::DELIVERY_STATE_STORE,
        ),
        (log_target::OFFSET_STORE, now::target::OFFSET_STORE),
        (
            log_target::PARTITION_LEASE_STORE,
            now::target::PARTITION_LEASE_STORE,
        ),
        (
            log_target::SUBSCRIBER_HEARTBEAT_STORE,
            now::target::SUBSCRIBER_HEARTBEAT_STORE,
        ),
        (log_target::TRANSACTIONS, now::target::TRANSACTIONS),
        (metric::LOG_STORE_DURATION, now::metric::STORE_DURATION),
        (metric::LOG_MESSAGES, now::metric::MESSAGES),
        (metric::LOG_LAG, now::metric::LAG),
        (metric::LOG_AGE, now::metric::AGE),
        (metric::TOPIC_LABEL, now::metric::TOPIC_LABEL),
        (metric::GROUP_LABEL, now::metric::GROUP_LABEL),
        (metric::PARTITION_LABEL, now::metric::PARTITION_LABEL),
        (metric::EVENT_LABEL, now::metric::EVENT_LABEL),
        (metric::STORE_LABEL, now::metric::STORE_LABEL),
        (metric::OPERATION_LABEL, now::metric::OPERATION_LABEL),
        (metric::OUTCOME_LABEL, now::metric::OUTCOME_LABEL),
    ] {
        assert_eq!(former, present);
    }
}

#[tokio::test(start_paused = true)]
async fn a_dead_letter_is_found_without_its_offset_unless_that_is_ambiguous() {
    let log = Log::from_shared(connect_log(Config::default()).await.unwrap());
    let config = SubscriptionConfig::new("s", "g");
    let mut deliveries = log.subscribe("t", config).await.unwrap();
    let mut reject = async || deliveries.next().await.unwrap().reject("no").await.unwrap();
    let (admin, letters) = (log.admin(), TopicName::new("t_dlq").unwrap());
    let requeue = async |id| {
        admin
            .requeue(&letters, &Letters::Ids(vec![MessageId::new(id).unwrap()]))
            .await
    };
    for id in ["a", "b", "b"] {
        log.publish("t", [NewMessage::new(id, "{}", "p")])
            .await
            .unwrap();
        reject().await;
        admin
            .purge_topic(&TopicName::new("t").unwrap())
            .await
            .unwrap();
    }
    assert_eq!(requeue("a@other").await.unwrap(), 0);
    assert_eq!(requeue("a@g").await.unwrap(), 1);
    reject().await;
    let found = admin
        .message(&letters, &MessageId::new("a@g+1").unwrap())
        .await;
    assert_eq!(found.unwrap()[0].message.id.as_str(), "a@g:4");
    let error = requeue("b@g").await.unwrap_err().to_string();
    assert!(error.contains("several dead letters match"), "{error}");
    assert_eq!(requeue("b@g:2").await.unwrap(), 1);
}
