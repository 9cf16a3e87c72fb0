//! Fetches messages into the buffer. The partitions that have room at the same time share a call.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, timeout};
use tokio_util::task::TaskTracker;

use super::{buffer::Ready, shared::Shared};
use crate::telemetry::target::SUBSCRIBER;
use crate::{
    marks,
    observe::{EventKind, StoreKind},
    store::{Delivered, PrefetchRequest, Prefetched, Verdict},
};

/// How long a call may take before the next one starts beside it, so that a blocked partition
/// does not stop the others.
const SLOW: Duration = Duration::from_millis(50);
/// How long the partitions of a failed call wait for the next one.
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// Starts fetches, each in a task of `tracker`.
pub(super) async fn run(shared: Arc<Shared>, tracker: TaskTracker) {
    loop {
        let request = shared.buffer.lock().next_fetch(&shared.me);
        match request {
            Some(request) => {
                let call = tracker.spawn(fetch(Arc::clone(&shared), request));
                let _ = timeout(SLOW, call).await;
            }
            None => shared.wakers.fetcher.notified().await,
        }
    }
}

async fn fetch(shared: Arc<Shared>, request: PrefetchRequest) {
    let good_until = Instant::now() + request.visibility;
    let backend = &shared.backend;
    let call = backend.inner.transactions().prefetch(&request);

    match backend.timed(StoreKind::Transactions, "fetch", call).await {
        Ok(results) => accept(&shared, &request, results, good_until),
        Err(error) => {
            shared.warn("fetch messages", &error);
            shared.buffer.lock().unreserve([].iter());

            let _ = timeout(RETRY_AFTER, shared.stopping.cancelled()).await;
            shared
                .buffer
                .lock()
                .fetch_failed(&request, !error.is_transient());
        }
    }
}

fn accept(
    shared: &Shared,
    request: &PrefetchRequest,
    results: Vec<Prefetched>,
    good_until: Instant,
) {
    let receipt = request.receipt;
    let mut fetched = Vec::new();
    let mut lost = Vec::new();

    for (wanted, result) in request.partitions.iter().zip(results) {
        if result.is_lease_lost {
            lost.push(wanted.partition.clone());
        }

        let mut timeouts = result.timeouts.into_iter();
        let mut interrupted = result.interrupted.into_iter();
        let ready = result.messages.into_iter().map(|delivered| Ready {
            timeouts: timeouts.next().unwrap_or_default(),
            was_interrupted: interrupted.next().unwrap_or_default(),
            delivered,
            receipt,
            good_until,
        });
        let ready: Vec<_> = ready.filter_map(|ready| sort_out(shared, ready)).collect();
        fetched.push((&wanted.partition, ready, result.has_more));
    }

    if !lost.is_empty() {
        tracing::info!(
            target: SUBSCRIBER,
            topic = %request.topic, consumer_group = %request.group,
            subscriber_name = %shared.me.name, partitions = lost.len(),
            "partition lease lost"
        );
    }

    let mut buffer = shared.buffer.lock();
    shared.release(buffer.leave(&lost));
    buffer.unreserve(fetched.iter().flat_map(|(_, ready, _)| ready));
    buffer.not_fetched(&request.partitions[fetched.len()..], receipt);
    for (key, ready, has_more) in fetched {
        shared.release(buffer.fetched(key, receipt, ready, has_more));
    }
}

/// Prepares a message for the program, or settles it if it must not be delivered.
fn sort_out(shared: &Shared, mut ready: Ready) -> Option<Ready> {
    let checked = &shared.checked;
    // The last delivery was protected from the crashes of other messages, so this message caused
    // the crash.
    let is_culprit = ready.was_interrupted && ready.losses() >= checked.max_losses;

    let Delivered { message, attempt } = &mut ready.delivered;
    let only_for = marks::only_for(&message.metadata);
    let is_for_others = only_for.is_some_and(|group| group != checked.group.as_str());
    if only_for.is_some() {
        // A requeued message is stored under a new id, but handlers use the id to recognize what
        // they have done already.
        message.id = message.original_id();
    }

    let (verdict, kind, given_up) = if is_for_others {
        (Verdict::Ack, EventKind::Acked, None)
    } else if *attempt > checked.max_attempts {
        let times = attempt.saturating_sub(1);
        let error = format!("delivered {times} times and never settled: consumer lost");
        shared.giving_up(message, times, error)
    } else if is_culprit {
        let error = format!("lost {} consumers", checked.max_losses);
        shared.giving_up(message, attempt.saturating_sub(1), error)
    } else {
        return Some(ready);
    };

    shared.settle_undelivered(&ready, verdict, kind, given_up);
    None
}
