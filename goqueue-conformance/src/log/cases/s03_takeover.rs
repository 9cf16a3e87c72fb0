//! A partition stays in order when its reader changes, and only a delivery spends an attempt.

use std::collections::BTreeSet;

use goqueue_log::{Log, Subscription};

use crate::{
    check::promise,
    log::{
        LogHarness,
        bench::{Bench, ack, group, id, letters, subscribe, topic},
    },
};

/// Cuts a subscriber off from the backend, and ends its leases and heartbeat as time would.
async fn crash(b: &Bench<'_>, log: Log, subscription: Subscription) {
    log.close().await.expect("the handle closes");
    subscription.close().await;

    let leases = b.backend.leases();
    let heartbeats = b.backend.heartbeats();
    for lease in leases.list(None, None).await.expect("leases are listed") {
        leases.evict(&lease.at).await.expect("a lease is removed");
        let removed = heartbeats
            .remove(&topic(), &group("g"), &lease.subscriber)
            .await;
        removed.expect("a heartbeat is removed");
    }
}

pub(crate) async fn only_the_message_that_crashes_its_consumer_spends_attempts(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    b.publish_keys(0..40).await;
    let mut config = b.config("s", "g");
    config.visibility_timeout = b.lease();

    let mut acked = BTreeSet::new();
    for attempt in 1..=4 {
        let log = b.another().await;
        let mut subscription = subscribe(&log, config.clone()).await;
        while attempt < 4 || acked.len() < 39 {
            let delivery = b.next(&mut subscription).await;
            let expected = if id(&delivery) == "12" { attempt } else { 1 };
            promise!(delivery.attempt() == expected, "this is attempt {expected}"; "{delivery:?}");
            if id(&delivery) == "12" {
                break;
            }

            acked.insert(id(&delivery).to_owned());
            ack(delivery).await;
        }

        if attempt == 4 {
            b.drained("g", "order-12").await;
        }
        crash(&b, log, subscription).await;
    }

    let dead = b.stored(&letters()).await;
    let facts = dead.iter().filter_map(|letter| letter.dead_letter());
    let facts: Vec<_> = facts
        .map(|f| (f.original_id.to_string(), f.failure_count))
        .collect();
    promise!(facts == [("12".into(), 3)] && acked.len() == 39, "one dead letter, after 3 deliveries"; "{facts:?}");
}

pub(crate) async fn later_messages_wait_for_those_of_a_crashed_reader(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    b.publish_many("p", 30).await;

    let log = b.another().await;
    let mut config = b.config("s", "g");
    config.visibility_timeout = b.lease();
    let mut subscription = subscribe(&log, config).await;
    let _unsettled = b.next(&mut subscription).await;
    crash(&b, log, subscription).await;

    let mut config = b.config("next", "g");
    config.batch_size = 4;
    let mut next = b.subscribe(config).await;
    for n in 0..30 {
        let delivery = b.next(&mut next).await;
        let attempt = if n == 0 { 2 } else { 1 };
        promise!(
            id(&delivery) == n.to_string() && delivery.attempt() == attempt,
            "message {n} is next, as attempt {attempt}";
            "{delivery:?}"
        );
        ack(delivery).await;
    }
}

pub(crate) async fn the_next_reader_waits_for_an_open_delivery(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    b.publish_many("p", 3).await;
    let mut first = b.subscribe(b.config("first", "g")).await;
    let open = b.next(&mut first).await;
    first.close().await;

    let mut second = b.subscribe(b.config("second", "g")).await;
    b.until("the lease has moved", async || {
        !b.shares("g").await.is_empty()
    })
    .await;
    b.nothing(&mut second, b.short(), "message 0 is being handled")
        .await;

    ack(open).await;
    for expected in ["1", "2"] {
        let delivery = b.next(&mut second).await;
        promise!(id(&delivery) == expected, "`{expected}` is next"; "{delivery:?}");
    }
}

pub(crate) async fn a_consumer_that_hangs_loses_its_partitions(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    b.publish_keys(0..20).await;
    let mut config = b.config("hangs", "g");
    config.visibility_timeout = b.lease();
    let mut hanging = b.subscribe(config).await;
    let stuck = b.next(&mut hanging).await;

    let mut other = b.subscribe(b.config("works", "g")).await;
    for _ in 0..20 {
        let delivery = b.next(&mut other).await;
        let attempt = if id(&delivery) == id(&stuck) { 2 } else { 1 };
        promise!(delivery.attempt() == attempt, "this is attempt {attempt}"; "{delivery:?}");
        ack(delivery).await;
    }

    // The hanging subscriber gets a share of the partitions again when it asks for a message.
    b.publish_keys(20..60).await;
    ack(b.next(&mut hanging).await).await;
}
