//! L5. A subscriber holds a bounded number of partitions and bytes, and no partition starves.

use std::collections::BTreeMap;

use goqueue_log::NewMessage;

use crate::{
    check::promise,
    log::{
        LogHarness,
        bench::{Bench, TOPIC, ack, group, id, message, topic},
    },
};

pub(crate) async fn partitions_beyond_the_bound_take_turns(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    for partition in ["a", "b", "c", "d", "e"] {
        b.publish_many(partition, 30).await;
    }

    let mut config = b.config("s", "g");
    config.max_partitions = 2;
    let mut subscription = b.subscribe(config).await;

    let mut last = BTreeMap::new();
    b.until("every partition has had a turn", async || {
        let delivery = b.next(&mut subscription).await;
        let partition = delivery.message().partition.clone();
        let offset = delivery.message().offset;
        let before = last.insert(partition.clone(), offset).unwrap_or_default();
        promise!(offset == before + 1, "offset {} is next", before + 1; "{delivery:?}");

        // No partition is ever drained.
        b.publish(partition.as_str(), &[&format!("after {offset}")])
            .await;
        let leases: usize = b.shares("g").await.values().sum();
        promise!(leases <= 2, "at most 2 partitions are leased"; "{leases} are");

        ack(delivery).await;
        last.len() == 5
    })
    .await;
}

pub(crate) async fn partitions_with_only_invisible_messages_make_room(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    let later = (0..20).map(|n| message("later", &n.to_string()));
    let published = b.log.publish_after(TOPIC, later, b.long() * 1_000).await;
    published.expect("publish succeeds");
    b.publish_keys(0..6).await;

    let mut config = b.config("s", "g");
    config.max_partitions = 2;
    let mut subscription = b.subscribe(config).await;

    // The program collects more deliveries than it has leases.
    for delivery in b.take(&mut subscription, 6).await {
        promise!(id(&delivery) != "later" && delivery.attempt() == 1, "a visible message is next"; "{delivery:?}");
        delivery
            .nack(b.lease() / 10)
            .await
            .expect("a nack succeeds");
    }

    for _ in 0..6 {
        let again = b.next(&mut subscription).await;
        promise!(again.attempt() == 2, "its retry is found"; "{again:?}");
        ack(again).await;
    }
}

pub(crate) async fn the_buffer_is_bounded_in_bytes(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    let new = |n: u8, size| NewMessage::new(n.to_string(), vec![n; size], (n % 6).to_string());
    let messages = (0..60).map(|n| new(n, 50_000).metadata("n", n.to_string()));
    b.log
        .publish(TOPIC, messages)
        .await
        .expect("publish succeeds");

    let mut config = b.config("s", "g");
    config.max_buffered_bytes = 500_000;
    let mut subscription = b.subscribe(config).await;
    let mut at = b.hand("h", "g", "0").await.at;

    for _ in 0..60 {
        let delivery = b.next(&mut subscription).await;
        let n: u8 = id(&delivery).parse().expect("a number");
        let is_whole =
            *delivery.message().payload == [n; 50_000] && delivery.metadata()["n"] == id(&delivery);
        promise!(is_whole, "the message is unchanged"; "{delivery:?}");
        ack(delivery).await;

        let mut fetched = 0;
        for offsets in b
            .backend
            .offsets()
            .partitions(&topic(), &group("g"))
            .await
            .expect("a list")
        {
            at.partition = offsets.partition;
            let open = b.backend.deliveries().open(&at, 100).await.expect("a list");
            fetched += open
                .iter()
                .filter(|state| !state.invisible_for.is_zero())
                .count();
        }
        promise!(fetched <= 10, "at most 10 messages are buffered"; "{fetched} are");
    }

    b.log
        .publish(TOPIC, [new(60, 600_000)])
        .await
        .expect("publish succeeds");
    let size = b.next(&mut subscription).await.message().payload.len();
    promise!(size == 600_000, "a message above the bound is delivered"; "{size} bytes");
}
