//! Names of tracing spans and targets, and of metrics.

/// Names of tracing spans.
pub mod span {
    /// Publishing messages.
    pub const PUBLISH: &str = "goqueue.log.publish";
    /// Creating one message. Its context travels in the metadata of the message.
    pub const CREATE: &str = "goqueue.log.create";
    /// Processing one delivery; see [`Delivery::span`](crate::Delivery::span).
    pub const PROCESS: &str = "goqueue.log.process";
    /// One call to a store.
    pub const STORE: &str = "goqueue.log.store";
}

/// Tracing targets. The filter `goqueue::log` matches all of them. Stores log no events: their
/// targets apply to the spans around their calls.
pub mod target {
    /// Publishing.
    pub const PUBLISHER: &str = "goqueue::log::publisher";
    /// Subscriptions: supervisor, workers, acknowledgements.
    pub const SUBSCRIBER: &str = "goqueue::log::subscriber";
    /// Calls to the message store.
    pub const MESSAGE_STORE: &str = "goqueue::log::message_store";
    /// Calls to the delivery state store.
    pub const DELIVERY_STATE_STORE: &str = "goqueue::log::delivery_state_store";
    /// Calls to the offset store.
    pub const OFFSET_STORE: &str = "goqueue::log::offset_store";
    /// Calls to the partition lease store.
    pub const PARTITION_LEASE_STORE: &str = "goqueue::log::partition_lease_store";
    /// Calls to the subscriber heartbeat store.
    pub const SUBSCRIBER_HEARTBEAT_STORE: &str = "goqueue::log::subscriber_heartbeat_store";
    /// Operations across stores.
    pub const TRANSACTIONS: &str = "goqueue::log::transactions";
}

/// Names of metrics and their labels. Durations are in seconds.
pub mod metric {
    /// Histogram: duration of calls to a store, by store, operation and outcome.
    pub const STORE_DURATION: &str = "goqueue_log_store_seconds";
    /// Histogram: duration of a consumer's handlers, by topic, group and outcome.
    pub const HANDLER_DURATION: &str = "goqueue_log_handler_seconds";
    /// Counter: events of messages, by topic, group, partition and event.
    pub const MESSAGES: &str = "goqueue_log_messages_total";
    /// Gauge: messages that a group has not acknowledged, by topic, group and partition.
    pub const LAG: &str = "goqueue_log_lag";
    /// Gauge: age of the oldest unacknowledged message, by topic, group and partition.
    pub const AGE: &str = "goqueue_log_age_seconds";
    /// Gauge: the sum of [`LAG`] over all partitions, by topic and group.
    pub const GROUP_LAG: &str = "goqueue_log_group_lag";
    /// Gauge: the greatest [`AGE`] of all partitions, by topic and group.
    pub const GROUP_AGE: &str = "goqueue_log_group_age_seconds";

    /// Label: the topic.
    pub const TOPIC_LABEL: &str = "topic";
    /// Label: the consumer group; empty for publishers.
    pub const GROUP_LABEL: &str = "group";
    /// Label: the partition key.
    pub const PARTITION_LABEL: &str = "partition";
    /// Label: the event, as returned by [`EventKind::as_str`](crate::EventKind::as_str).
    pub const EVENT_LABEL: &str = "event";
    /// Label: the store, as returned by [`StoreKind::as_str`](crate::StoreKind::as_str).
    pub const STORE_LABEL: &str = "store";
    /// Label: the operation of a store.
    pub const OPERATION_LABEL: &str = "operation";
    /// Label: `ok` or `error` for a call to a store, and for a handler the event that follows from
    /// its result.
    pub const OUTCOME_LABEL: &str = "outcome";
}
