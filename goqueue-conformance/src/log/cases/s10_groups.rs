//! Administration of whole groups, and keeping acked messages.

use std::time::Duration;

use goqueue_log::store::CollectRequest;
use tokio::time::Instant;

use crate::{
    check::promise,
    log::{
        LogHarness,
        bench::{Bench, ack, group, id, letters, topic},
    },
};

pub(crate) async fn a_group_that_comes_later_gets_the_acked_messages(h: &dyn LogHarness) {
    let b = Bench::on(h, h.store().await).await;
    for (topic, days) in [(topic(), 7), (letters(), 14)] {
        let kept = b.log.admin().keep_acked(&topic).await;
        let expected = Duration::from_hours(24 * days);
        promise!(matches!(kept, Ok(time) if time == expected), "`{topic}` keeps {days} days"; "{kept:?}");
    }

    b.publish_many("p", 20).await;
    let request = CollectRequest {
        topic: topic(),
        retention: None,
        max: 1_000,
    };
    for group in ["billing", "shipping"] {
        let mut subscription = b.subscribe(b.config("s", group)).await;
        for delivery in b.take(&mut subscription, 20).await {
            ack(delivery).await;
        }
        subscription.close().await;

        let collected = b.backend.transactions().collect(&request).await;
        collected.expect("collect succeeds");
        let stored = b.stored(&topic()).await.len();
        promise!(stored == 20, "acked messages stay"; "{stored} after `{group}`");
    }
}

pub(crate) async fn kept_messages_are_delivered_again_after_a_reset(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    let admin = b.log.admin();
    let long = b.long() * 100;
    admin
        .set_keep_acked(&topic(), long)
        .await
        .expect("the time is stored");
    let kept = b.another().await.admin().keep_acked(&topic()).await;
    promise!(matches!(kept, Ok(time) if time == long), "every handle reads the time"; "{kept:?}");

    b.publish_many("p", 3).await;
    let at = b.hand("h", "g", "p").await.at;
    let request = CollectRequest {
        topic: topic(),
        retention: None,
        max: 1_000,
    };

    for _ in 0..2 {
        let mut subscription = b.subscribe(b.config("s", "g")).await;
        for delivery in b.take(&mut subscription, 3).await {
            ack(delivery).await;
        }
        subscription.close().await;

        b.backend
            .transactions()
            .collect(&request)
            .await
            .expect("collect succeeds");
        let reset = admin.reset_offset(&at, 0).await;
        promise!(matches!(reset, Ok(Some(0))), "no message is gone"; "{reset:?}");
    }

    admin
        .set_keep_acked(&topic(), b.short())
        .await
        .expect("the time is stored");
    b.publish("p", &["3"]).await;

    let mut subscription = b.subscribe(b.config("s", "g")).await;
    let taken = b.take(&mut subscription, 4).await;
    let since = Instant::now();
    for delivery in taken {
        ack(delivery).await;
    }

    b.until("they are collected", async || {
        b.stored(&topic()).await.is_empty()
    })
    .await;
    promise!(since.elapsed() >= b.short(), "not before their time"; "after {:?}", since.elapsed());

    let reset = admin.reset_offset(&at, 0).await;
    promise!(matches!(reset, Ok(Some(4))), "a reset shows that 4 are gone"; "{reset:?}");
    let next = b.publish("p", &["0"]).await[0].offset();
    promise!(next == 5, "the offsets of a finished key continue"; "{next}");
}

pub(crate) async fn retention_also_removes_kept_messages(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    let kept = b.log.admin().set_keep_acked(&topic(), b.long() * 100).await;
    kept.expect("the time is stored");

    b.publish("p", &["a"]).await;
    let hand = b.hand("h", "g", "p").await;
    promise!(hand.acquire().await, "a free lease can be acquired"; "it cannot");
    hand.ack(&hand.take(1).await[0]).await;

    let retention = Some(Duration::from_secs(1));
    let request = CollectRequest {
        topic: topic(),
        retention,
        max: 1_000,
    };
    b.until("it is removed as an acked message", async || {
        let collected = b.backend.transactions().collect(&request).await;
        collected.is_ok_and(|collected| collected.acked == 1)
    })
    .await;
}

pub(crate) async fn a_deleted_group_no_longer_keeps_messages(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    let admin = b.log.admin();
    b.publish_keys(0..5).await;

    let mut typo = b.subscribe(b.config("s", "biling")).await;
    let unsettled = b.next(&mut typo).await;
    let mut billing = b.subscribe(b.config("s", "billing")).await;
    for delivery in b.take(&mut billing, 5).await {
        ack(delivery).await;
    }

    let refused = admin.delete_group(&topic(), &group("biling")).await;
    let is_named = refused
        .as_ref()
        .is_err_and(|e| e.to_string().contains("running subscribers"));
    promise!(is_named, "a group that is in use is refused"; "{refused:?}");

    typo.close().await;
    for expected in [true, false] {
        let deleted = admin.delete_group(&topic(), &group("biling")).await;
        promise!(matches!(deleted, Ok(was) if was == expected), "it is deleted once"; "{deleted:?}");
    }

    let late = unsettled.ack().await;
    promise!(late.is_err(), "its deliveries are gone"; "{late:?}");
    b.until("the messages are collected", async || {
        b.stored(&topic()).await.is_empty()
    })
    .await;
}

/// The backend may be restored to a time before the group's first subscription.
pub(crate) async fn a_running_subscriber_registers_its_lost_group_again(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    b.keep(&topic()).await;
    b.publish("p", &["before"]).await;
    let mut subscription = b.subscribe(b.config("s", "g")).await;
    ack(b.next(&mut subscription).await).await;

    let deleted = b
        .backend
        .transactions()
        .delete_group(&topic(), &group("g"))
        .await;
    promise!(matches!(deleted, Ok(true)), "the group is removed"; "{deleted:?}");

    b.publish("p", &["after"]).await;
    while id(&b.next(&mut subscription).await) != "after" {}

    let groups = b
        .backend
        .offsets()
        .groups(&topic())
        .await
        .unwrap_or_default();
    promise!(groups.contains(&group("g")), "it is registered"; "{groups:?}");
}

pub(crate) async fn lag_is_reported_per_group(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    b.keep(&topic()).await;
    b.publish_keys(0..4).await;

    let mut subscription = b.subscribe(b.config("s", "g")).await;
    for delivery in b.take(&mut subscription, 3).await {
        ack(delivery).await;
    }
    subscription.close().await;

    let age = Duration::from_millis(100);
    b.elapse(age * 2).await;
    b.publish_many("p", 5).await;
    b.hand("h", "late", "p").await;

    let groups = b.log.admin().groups(&topic()).await.unwrap_or_default();
    let found = groups
        .iter()
        .map(|(name, sum)| (name.as_str(), sum.lag, sum.partitions));
    let expected = [("g", 6, 2), ("idle", 9, 5), ("late", 9, 5)];
    promise!(found.eq(expected), "lags and partitions are {expected:?}"; "{groups:?}");
    promise!(groups.iter().all(|(_, sum)| sum.age >= age), "the oldest message gives the age"; "{groups:?}");
}
