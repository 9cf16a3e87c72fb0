//! L6. Delivering a batch takes a constant number of calls, acks are batched, and an idle partition
//! costs no call of its own.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use futures_util::future::join_all;
use goqueue_log::{
    LogObserver, PartitionEvent, PartitionFigures, StoreCall,
    store::{ReadyRequest, Verdict},
};
use tokio::time::Instant;

use crate::{
    check::promise,
    log::{
        LogHarness,
        bench::{Bench, Hand, TOPIC, message, subscribe},
    },
};

/// Counts the calls of `fetch`, `settle` and `ready`, in this order.
#[derive(Clone, Debug, Default)]
struct Calls(Arc<[AtomicU64; 3]>);

impl LogObserver for Calls {
    fn store_call(&self, call: &StoreCall) {
        match call.operation {
            "fetch" => self.0[0].fetch_add(1, Ordering::Relaxed),
            "settle" => self.0[1].fetch_add(1, Ordering::Relaxed),
            "ready" => self.0[2].fetch_add(1, Ordering::Relaxed),
            _ => 0,
        };
    }

    fn happened(&self, _: &PartitionEvent<'_>) {}

    fn stands(&self, _: &PartitionFigures<'_>) {}
}

pub(crate) async fn calls_do_not_grow_with_the_messages(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    b.publish_many("p", 1_000).await;

    let calls = Calls::default();
    let mut config = b.config("s", "g");
    config.batch_size = 100;
    config.poll_interval = b.lease();
    let mut subscription = subscribe(&b.log.with_observer(calls.clone()), config).await;
    let count = |index: usize| calls.0[index].load(Ordering::Relaxed);

    for batch in 0..10 {
        let mut taken = Vec::new();
        while taken.len() < 100 {
            taken.push(b.next(&mut subscription).await);
            // Checked early: fetching one by one would take minutes to finish.
            let fetches = count(0);
            let messages = batch * 100 + taken.len() as u64;
            promise!(
                fetches <= 10 + messages / 2,
                "there are far fewer fetches than messages";
                "{fetches} calls for {messages}"
            );
        }

        let acked = join_all(taken.into_iter().map(|delivery| delivery.ack())).await;
        promise!(acked.iter().all(Result::is_ok), "acks before the timeout succeed"; "{acked:?}");
    }

    b.drained("g", "p").await;
    let fetches = count(0);
    let settles = count(1);
    promise!(fetches <= 60, "1000 messages are fetched in about 20 calls"; "{fetches} calls");
    promise!(settles <= 100, "1000 acks are stored in about 10 calls"; "{settles} calls");
}

pub(crate) async fn an_idle_partition_causes_no_calls(h: &dyn LogHarness) {
    const PARTITIONS: usize = 20;

    let b = Bench::new(h).await;
    let messages = (0..PARTITIONS).map(|n| message("a", &n.to_string()));
    let published = b.log.publish(TOPIC, messages).await;
    promise!(published.is_ok(), "publish succeeds"; "{published:?}");

    let calls = Calls::default();
    let mut config = b.config("s", "g");
    // Drained partitions stay leased for two leases.
    config.lease_duration = b.long() * 100;
    let mut subscription = subscribe(&b.log.with_observer(calls.clone()), config).await;

    let taken = b.take(&mut subscription, PARTITIONS).await;
    let acked = join_all(taken.into_iter().map(|delivery| delivery.ack())).await;
    promise!(acked.iter().all(Result::is_ok), "acks before the timeout succeed"; "{acked:?}");

    let count = |index: usize| calls.0[index].load(Ordering::Relaxed);
    // A partition may be fetched a few more times after its last ack.
    loop {
        let fetches = count(0);
        let polls = count(2);
        promise!(fetches <= 5 * PARTITIONS as u64, "idle partitions are not fetched"; "{fetches} fetches");

        b.until("the subscription polls", async || count(2) >= polls + 3)
            .await;
        if count(0) == fetches {
            break;
        }
    }

    b.publish("7", &["b"]).await;
    let next = b.next(&mut subscription).await;
    promise!(next.message().partition.as_str() == "7", "the new one comes"; "{next:?}");
}

/// Returns whether the partition has something to fetch.
async fn is_ready(b: &Bench<'_>, hand: &Hand, is_serial: bool) -> bool {
    let request = ReadyRequest {
        topic: hand.at.topic.clone(),
        group: hand.at.group.clone(),
        subscriber: hand.subscriber.clone(),
        is_serial,
    };
    match b.backend.transactions().ready(&request).await {
        Ok(ready) => ready.contains(&hand.at.partition),
        Err(error) => panic!("expected: a result\nhappened: {error}"),
    }
}

pub(crate) async fn a_partition_is_ready_when_a_fetch_finds_something(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    b.publish("p", &["a", "b"]).await;
    let hand = b.hand("s", "g", "p").await;
    let ready = async |expected: [bool; 2], when: &str| {
        let found = [
            is_ready(&b, &hand, false).await,
            is_ready(&b, &hand, true).await,
        ];
        promise!(found == expected, "ready, serially {expected:?} {when}"; "{found:?}");
    };

    ready([false; 2], "without the lease").await;
    promise!(hand.acquire().await, "a free lease can be acquired"; "it cannot");
    ready([true; 2], "with two unread messages").await;

    let a = hand.take(1).await.remove(0);
    ready([true, false], "with one in flight and one unread").await;
    let b_in_hand = hand.take(1).await.remove(0);
    ready([false; 2], "with both in flight").await;

    let delay = b.lease() / 8;
    let not_early = async |since: Instant, when: &str| {
        let found = is_ready(&b, &hand, false).await || is_ready(&b, &hand, true).await;
        promise!(!found || since.elapsed() >= delay, "it is not ready {when}"; "it is");
    };

    let since = Instant::now();
    hand.settle(&a, Verdict::Retry { delay, error: None }).await;
    not_early(since, "while one waits for its retry").await;
    hand.ack(&b_in_hand).await;
    b.elapse(delay * 2).await;
    ready([true; 2], "when the retry is due").await;

    promise!(hand.acquire().await, "the holder can acquire its lease again"; "it cannot");
    let a = hand.take(1).await.remove(0);
    let since = Instant::now();
    hand.settle(&a, Verdict::Postpone { delay }).await;
    b.publish("p", &["c"]).await;
    not_early(since, "while a postponed message blocks the partition").await;
    b.elapse(delay * 2).await;
    ready([true; 2], "when the postponed message is due").await;

    for taken in hand.take(10).await {
        hand.ack(&taken).await;
    }
    ready([false; 2], "when everything is acked").await;
}
