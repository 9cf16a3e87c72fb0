//! Subscriptions to a topic.
//!
//! The supervisor of a subscription shares the partitions with the group's other subscribers.
//! Further tasks poll, fetch, count attempts and settle, each for all partitions. They share their
//! state in the buffer.
//!
//! *The program* is the user's code that reads the stream of deliveries. `store/mod.rs` defines the
//! terms for offsets and receipts.

mod acker;
mod attempts;
mod buffer;
mod counts;
mod delivery;
mod drain;
mod fetcher;
mod member;
mod poll;
mod share;
mod shared;
mod supervisor;
mod upkeep;

use std::{
    fmt,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use futures_util::Stream;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use self::{
    acker::{Acker, Answers},
    buffer::Buffer,
    shared::{Failures, Shared},
    supervisor::Supervisor,
};
use super::{
    config::{Checked, SubscriptionConfig},
    handle::Inner,
    observe::{EventKind, StoreKind},
    store::SubscriberId,
};
use crate::telemetry::target::SUBSCRIBER;
use goqueue_core::error::{Error, Result};

pub use counts::SubscriptionReport;
pub use delivery::Delivery;

/// The most partitions per call.
const PARTITIONS_AT_ONCE: usize = 500;

/// Subscribes to topics. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Subscriber(pub(super) Arc<Inner>);

impl Subscriber {
    /// Subscribes to a topic as a member of a consumer group. A new group starts where
    /// [`start_from`](SubscriptionConfig::start_from) says. The topic need not exist yet.
    ///
    /// # Errors
    /// The first invalid setting, by name; otherwise the backend's error.
    ///
    /// # Panics
    /// If called outside a tokio runtime.
    pub async fn subscribe(
        &self,
        topic: impl AsRef<str>,
        config: SubscriptionConfig,
    ) -> Result<Subscription> {
        self.start(Arc::new(Checked::new(topic.as_ref(), config)?))
            .await
    }

    pub(crate) async fn start(&self, checked: Arc<Checked>) -> Result<Subscription> {
        let backend = self.0.backend.clone();
        let store = backend.inner.offsets();
        let call = store.register(&checked.topic, &checked.group, checked.config.start_from);
        let is_new = backend.timed(StoreKind::Offsets, "register", call).await?;
        tracing::info!(
            target: SUBSCRIBER,
            topic = %checked.topic, consumer_group = %checked.group,
            subscriber_name = %checked.subscriber, is_new_group = is_new,
            "subscribing"
        );

        let me = SubscriberId {
            name: checked.subscriber.clone(),
            instance: random(),
        };
        let wakers = Arc::default();
        let counts = Arc::default();
        let (answers, to_settle) = Answers::channel();
        let buffer = Buffer::new(Arc::clone(&checked), Arc::clone(&wakers), answers.weak());
        let buffer = Arc::new(Mutex::new(buffer));
        let stopping = CancellationToken::new();

        let acker = Acker {
            backend: backend.clone(),
            checked: Arc::clone(&checked),
            counts: Arc::clone(&counts),
            buffer: Arc::clone(&buffer),
            stopping: stopping.clone(),
        };
        acker.start(to_settle);

        let shared = Arc::new(Shared {
            answers,
            backend,
            checked,
            me,
            buffer,
            wakers,
            is_new_group: is_new,
            is_first: false.into(),
            is_crowded: false.into(),
            counts,
            stopping,
            failures: Failures::default(),
            error: Mutex::default(),
        });
        Ok(Subscription::start(shared))
    }
}

/// The deliveries of a subscription, as a [`Stream`]. It ends when the subscription is closed, here
/// or through a [`handle`](Subscription::handle), or after a fatal backend error.
///
/// Dropping it closes the subscription without waiting.
#[must_use = "dropping a subscription closes it"]
pub struct Subscription {
    shared: Arc<Shared>,
    handle: SubscriptionHandle,
}

/// Closes a subscription from another task. Cheap to clone.
#[derive(Clone)]
pub struct SubscriptionHandle {
    shared: Arc<Shared>,
    ended: watch::Receiver<bool>,
}

impl Subscription {
    fn start(shared: Arc<Shared>) -> Self {
        let (end, ended) = watch::channel(false);
        let supervisor = Supervisor::new(Arc::clone(&shared));
        let told = Arc::clone(&shared);

        tokio::spawn(async move {
            let error = supervisor.run().await;
            let report = told.counts.report();
            tracing::info!(
                target: SUBSCRIBER,
                topic = %told.checked.topic, consumer_group = %told.checked.group,
                subscriber_name = %told.me.name, ?report, failed = error.is_some(),
                "subscription closed"
            );

            *told.error.lock() = error;
            end.send_replace(true);
        });

        let handle = SubscriptionHandle {
            shared: Arc::clone(&shared),
            ended,
        };
        Self { shared, handle }
    }

    /// Returns a handle that can close the subscription while it is being read.
    #[must_use]
    pub fn handle(&self) -> SubscriptionHandle {
        self.handle.clone()
    }

    /// Closes the subscription and returns its counters. See [`SubscriptionHandle::close`].
    pub async fn close(self) -> SubscriptionReport {
        self.handle.clone().close().await
    }

    /// Returns the subscription's counters so far.
    #[must_use]
    pub fn report(&self) -> SubscriptionReport {
        self.shared.counts.report()
    }
}

impl SubscriptionHandle {
    /// Closes the subscription: stops fetching, returns undelivered messages, releases leases,
    /// removes the heartbeat, collects acked messages for up to two seconds, and ends the stream.
    /// Returns the subscription's counters when all of that is done. Pending deliveries may still
    /// be settled afterwards, and the next reader of their partitions waits for that.
    pub async fn close(&self) -> SubscriptionReport {
        self.shared.stopping.cancel();
        self.ended().await
    }

    /// Starts closing the subscription without waiting.
    pub fn begin_close(&self) {
        self.shared.stopping.cancel();
    }

    /// Waits until the subscription starts to close.
    pub(crate) async fn closing(&self) {
        self.shared.stopping.cancelled().await;
    }

    /// Takes the error that has ended the subscription.
    pub(crate) fn take_error(&self) -> Option<Error> {
        self.shared.error.lock().take()
    }

    /// Waits until the subscription has ended, and returns its counters.
    pub async fn ended(&self) -> SubscriptionReport {
        // Fails only while the runtime is shutting down, and then the subscription has ended too.
        let _ = self.ended.clone().wait_for(|ended| *ended).await;
        self.shared.counts.report()
    }
}

impl Stream for Subscription {
    type Item = Delivery;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Delivery>> {
        let next = self.shared.buffer.lock().poll(cx);
        next.map(|next| {
            let (ready, number) = next?;
            let delivery = Delivery::new(Arc::clone(&self.shared), ready, number);

            self.shared.counts.add(EventKind::Delivered, 1);
            let checked = &self.shared.checked;
            let partition = &delivery.message().partition;
            let topic = &checked.topic;
            let group = Some(&checked.group);
            let backend = &self.shared.backend;
            backend.happened(topic, group, partition, EventKind::Delivered, 1);

            Some(delivery)
        })
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.shared.stopping.cancel();
    }
}

impl fmt::Debug for Subscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.handle.fmt(f)
    }
}

impl fmt::Debug for SubscriptionHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let checked = &self.shared.checked;
        f.debug_struct("Subscription")
            .field("topic", &checked.topic)
            .field("group", &checked.group)
            .field("subscriber", &self.shared.me)
            .field("ended", &*self.ended.borrow())
            .finish_non_exhaustive()
    }
}

/// Returns a random number for a subscription or fetch: the random half of a UUID.
fn random() -> u64 {
    uuid::Uuid::now_v7().as_u64_pair().1
}
