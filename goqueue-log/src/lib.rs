//! The partitioned message log: publish and subscribe, with consumer groups.
//!
//! A job queue deletes a job once it is done; the log keeps a message until every consumer group
//! has acked it. Messages with the same partition key stay in order. Each group reads all messages,
//! at least once, and its subscribers share the partitions.
//!
//! [`Log`] publishes messages, and a [`Consumer`] runs a handler for each. [`Subscription`] is the
//! stream of deliveries below the consumer.
//!
//! ```
//! # use goqueue_core::{JobResult, shutdown_signal};
//! # use goqueue_log::{Consumer, Log, NewMessage};
//! #[derive(serde::Deserialize)]
//! struct SignedUp { user: u64 }
//!
//! # async fn example() -> goqueue_core::Result<()> {
//! let log = Log::connect(&goqueue_core::Config::load()?.with_driver("mysql://app@localhost/shop")).await?;
//!
//! // A message has an id, a payload and a partition key.
//! let message = NewMessage::new("user-7/signed-up", r#"{"user":7}"#, "user-7");
//! log.publish("users", [message]).await?;
//!
//! // Reads the topic `users` as a member of the consumer group `newsletter`.
//! Consumer::builder(&log, "users", "newsletter")
//!     .handle(|event: SignedUp, _cx| async move {
//!         println!("subscribing user {}", event.user);
//!         JobResult::Ok(())
//!     })
//!     .build()?
//!     .run_until(shutdown_signal())
//!     .await?;
//! # Ok(()) }
//! ```
//!
//! The log is stored on MySQL or in memory. `LogMetrics` needs the Cargo feature `metrics`.
//!
//! Guide: `docs/src/log.md`.

// # One message of the log
//
// This crate has the whole runtime, on top of the traits in `store/`. A backend implements calls,
// and no tasks, timers or logging.
//
// 1. `log.publish(topic, messages)` checks names and sizes and calls `LogTransactions::publish`
//    (`publisher.rs`). The backend assigns offsets per partition, so that they become visible in
//    order.
// 2. The *supervisor* of each subscription sends heartbeats, and asks which partitions wait for a
//    reader. It then follows the plan of `subscription/share.rs`, which is pure arithmetic: claim,
//    release, end a turn (`subscription/supervisor.rs`). On MySQL, that question also copies new
//    heads to the rows of the groups, where an index has them
//    (`goqueue-mysql/src/log/discover.rs`).
// 3. One poll for all leased partitions finds those with new messages (`poll.rs`). The *fetcher*
//    reads all that have room in the *buffer* with one call, which skips locked partitions
//    (`fetcher.rs`, `buffer/fill.rs`). The first fetch after a takeover returns nothing while an
//    earlier reader has messages in flight.
// 4. The program takes deliveries from the buffer, the partitions in turn (`buffer/deliver.rs`). A
//    delivery is *confirmed* in the backend, and only then its attempt survives a crash
//    (`attempts.rs`).
// 5. The *acker* collects results while a `settle` call is in progress, and sends them with the
//    next one (`acker.rs`). The watermark follows from the messages that are still open.
// 6. *Upkeep* collects messages that every group has acked, and reports the lag (`upkeep.rs`).
// 7. A *consumer* is a program that reads the subscription (`consumer/`). For it, the buffer
//    delivers the next message of a key only when the previous settlement is stored, and releases
//    the key's other messages after a failure. Its fetches are *serial*: the backend returns
//    nothing of a key while a fetched or failed message is invisible. So the order holds across
//    processes without a further record.
// 8. A reset, a purge or a deletion raises the group's *revision*. Subscribers poll it while they
//    have buffered messages, and then give those back (`poll.rs`). A reset also deletes the records
//    of messages in flight, so a consumer keeps a lease until its handler has ended.

#![cfg_attr(docsrs, feature(doc_cfg))]

mod admin;
mod backend;
pub mod config;
mod connect;
mod consumer;
mod handle;
mod lag;
pub mod marks;
mod memory;
mod message;
#[cfg(feature = "metrics")]
mod metrics;
mod names;
mod observe;
mod publisher;
mod replay;
pub mod store;
mod subscription;
pub mod telemetry;

pub use admin::{Letters, LogAdmin, MessageDetails, TopicStats};
pub use config::{DeadLetterTopicConfig, StartFrom, SubscriptionConfig};
pub use connect::{LogConnectFuture, LogEntry};
pub use consumer::{Consumer, ConsumerBuilder, FromMessage, MessageContext, MessageService};
pub use handle::Log;
pub use marks::DeadLetterFacts;
pub use memory::MemoryLog;
pub use message::{
    MAX_METADATA, MAX_METADATA_NAME, Message, Metadata, NewMessage, Outgoing, Published,
};
#[cfg(feature = "metrics")]
pub use metrics::LogMetrics;
pub use names::{
    GroupName, MAX_GROUP, MAX_MESSAGE_ID, MAX_PARTITION_KEY, MAX_STORED_ID, MAX_TOPIC, MessageId,
    PartitionKey, SubscriberName, TopicName,
};
pub use observe::{
    EventKind, HandlerRun, LogObserver, PartitionEvent, PartitionFigures, StoreCall, StoreKind,
};
pub use publisher::{PublishHook, Publisher};
pub use store::{LogBackend, LogCapabilities};
pub use subscription::{
    Delivery, Subscriber, Subscription, SubscriptionHandle, SubscriptionReport,
};
