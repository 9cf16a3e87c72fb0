//! L5. Messages do not use up their visibility timeout while they wait for the consumer.

use crate::{
    check::promise,
    log::{
        LogHarness,
        bench::{Bench, group, id, key, topic},
    },
};
use goqueue_log::store::GroupPartition;

fn at() -> GroupPartition {
    GroupPartition {
        topic: topic(),
        group: group("g"),
        partition: key("p"),
    }
}

pub(crate) async fn fetches_are_limited_to_the_free_buffer(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    b.publish_many("p", 100).await;
    let mut config = b.config("s", "g");
    config.batch_size = 8;
    let mut subscription = b.subscribe(config).await;

    for taken in 0..6 {
        // The consumer is busy.
        b.elapse(b.lease() / 10).await;
        let open = b
            .backend
            .deliveries()
            .open(&at(), 1_000)
            .await
            .unwrap_or_default();
        let unseen = open.len() - taken;
        promise!(unseen <= 8, "at most one batch is buffered"; "{unseen} are");

        let delivery = b.next(&mut subscription).await;
        let extended = delivery.extend(b.long() * 100).await;
        promise!(extended.is_ok(), "an extension before the timeout succeeds"; "{extended:?}");
    }
}

pub(crate) async fn buffered_messages_do_not_time_out(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    b.publish_many("p", 8).await;
    let mut config = b.config("s", "g");
    config.batch_size = 8;
    config.visibility_timeout = b.lease();
    let mut subscription = b.subscribe(config).await;

    b.until("they are fetched", async || {
        b.backend
            .deliveries()
            .open(&at(), 100)
            .await
            .is_ok_and(|open| open.len() == 8)
    })
    .await;

    let fetched = b.backend.deliveries().open(&at(), 1).await;
    let attempt = fetched.expect("deliveries are listed")[0].attempt;

    // Several visibility timeouts pass before the consumer polls.
    b.elapse(b.lease() * 2).await;
    b.until(
        "they are invisible, and still in their first attempt",
        async || {
            let open = b
                .backend
                .deliveries()
                .open(&at(), 100)
                .await
                .unwrap_or_default();
            let hidden = open
                .iter()
                .filter(|state| state.attempt == attempt && !state.invisible_for.is_zero());
            hidden.count() == 8
        },
    )
    .await;

    // The rest requires that no extension is late.
    if !b.is_virtual() {
        return;
    }

    for n in 0..8 {
        let delivery = b.next(&mut subscription).await;
        promise!(
            id(&delivery) == n.to_string() && delivery.attempt() == 1,
            "message {n} is delivered, for the first time";
            "{delivery:?}"
        );

        let acked = delivery.ack().await;
        promise!(acked.is_ok(), "and can still be acked"; "{acked:?}");
    }
}
