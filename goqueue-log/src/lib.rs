//! The partitioned message log: publish and subscribe, with consumer groups.
//!
//! A job queue deletes a job once it is done; the log keeps a message until every consumer group
//! has acked it. Messages with the same partition key stay in order. Each group reads all messages,
//! at least once, and its subscribers share the partitions.
//!
//! [`Log`] publishes messages, and a [`Consumer`] runs a handler for each. [`Subscription`] is the stream of
//! deliveries below the consumer.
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
mod short_ids;
pub mod store;
mod subscription;
pub mod telemetry;

pub use admin::{Letters, LogAdmin, MessageDetails, TopicStats};
pub use config::{DeadLetterTopicConfig, RetryConfig, StartFrom, SubscriptionConfig};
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
