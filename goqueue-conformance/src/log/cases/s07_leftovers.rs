//! Finished messages and keys are removed from the log, even if other messages have to stay.

use std::time::Duration;

use goqueue_log::store::{CollectRequest, Collected, Verdict};

use crate::{
    check::promise,
    log::{
        LogHarness,
        bench::{Bench, TOPIC, ack, group, ids, letters, message, topic},
    },
};

const MONTH: Duration = Duration::from_secs(30 * 24 * 3600);
const SECOND: Duration = Duration::from_secs(1);

async fn publish_reminder(b: &Bench<'_>) {
    let reminder = b
        .log
        .publish_after(TOPIC, [message("reminder", "p")], MONTH);
    reminder.await.expect("the message is published");
}

/// Collects until nothing is left, and returns the result of each call.
async fn collect(b: &Bench<'_>, retention: Option<Duration>) -> Vec<Collected> {
    let request = CollectRequest {
        topic: topic(),
        retention,
        max: 70,
    };

    let mut calls = Vec::<Collected>::new();
    while calls.last().is_none_or(|last| last.has_more) {
        let call = b.backend.transactions().collect(&request).await;
        calls.push(call.expect("messages are collected"));
    }
    calls
}

pub(crate) async fn acked_messages_behind_a_delayed_one_are_removed_and_not_counted(
    h: &dyn LogHarness,
) {
    let b = Bench::new(h).await;
    let fast = b.hand("s", "fast", "p").await;
    let slow = b.hand("s", "slow", "p").await;
    publish_reminder(&b).await;
    b.publish_many("p", 100).await;

    for (hand, open) in [(&fast, None), (&slow, Some("50"))] {
        hand.acquire().await;
        for item in hand
            .take(200)
            .await
            .iter()
            .filter(|item| Some(item.id()) != open)
        {
            hand.ack(item).await;
        }
    }

    let admin = b.log.admin();
    let groups = admin.groups(&topic()).await.expect("groups are listed");
    let lags = Vec::from_iter(groups.iter().map(|(_, lag)| (lag.lag, lag.partitions)));
    promise!(lags == [(0, 0), (1, 1)], "only the open message counts"; "{groups:?}");
    promise!(groups[0].1.age.is_zero(), "a delayed message has no age"; "{groups:?}");

    let offsets = [b.offsets("slow", "p").await];
    let lags = admin.unacked(&topic(), &group("slow"), &offsets).await;
    let lags = lags.expect("the lag is measured");
    promise!(lags[0].lag == 1, "the lag of the partition agrees"; "{lags:?}");

    let acked: u64 = collect(&b, None).await.iter().map(|call| call.acked).sum();
    let left = ids(&b.stored(&topic()).await);
    promise!(acked == 99 && left == ["reminder", "50"], "what both have acked is removed"; "{acked} removed, {left:?} left");
}

pub(crate) async fn retention_removes_unread_messages_behind_a_delayed_one(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    b.keep(&topic()).await;
    publish_reminder(&b).await;
    b.publish_many("p", 250).await;

    collect(&b, Some(MONTH)).await;
    let left = b.stored(&topic()).await.len();
    promise!(left == 251, "nothing is removed early"; "{left} are left");

    b.elapse(SECOND + SECOND / 10).await;
    let calls = collect(&b, Some(SECOND)).await;
    let expired = Vec::from_iter(calls.iter().flat_map(|call| &call.expired));
    let is_named = expired.iter().all(|some| some.groups == [group("idle")]);
    let count: u64 = expired.iter().map(|some| some.messages).sum();
    promise!(count == 250 && is_named, "the unread messages are reported"; "{expired:?}");

    let left = ids(&b.stored(&topic()).await);
    promise!(left == ["reminder"], "the delayed message stays"; "{left:?}");
}

pub(crate) async fn finished_keys_expire_and_can_be_used_again(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    let mut config = b.config("s", "g");
    b.publish_keys(0..600).await;
    publish_reminder(&b).await;

    let mut first = b.subscribe(config.clone()).await;
    let acks = b.take(&mut first, 600).await.into_iter().map(ack);
    futures_util::future::join_all(acks).await;
    first.close().await;

    let keys = async || {
        let offsets = b.backend.offsets().partitions(&topic(), &group("g")).await;
        offsets.expect("partitions are listed").len()
    };
    collect(&b, None).await;
    let early = b.backend.transactions().forget_keys(&topic(), MONTH).await;
    let left = keys().await;
    promise!(early.is_ok() && left == 601, "no key expires early"; "{early:?}, {left} keys are left");

    config.key_retention = Some(SECOND);
    let mut second = b.subscribe(config).await;
    b.until("only the key with a message is left", async || {
        keys().await == 1
    })
    .await;

    let again = b.publish("order-7", &["again"]).await;
    promise!(again[0].offset() == 1, "the offsets start again"; "{again:?}");
    ack(b.next(&mut second).await).await;
}

pub(crate) async fn retention_applies_if_subscribers_live_briefly(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    b.keep(&topic()).await;

    // The heartbeat of a killed subscriber, which counts as the first of its group.
    let killed = b.hand("a", "g", "p").await;
    let heartbeats = b.backend.heartbeats();
    let beat = heartbeats
        .beat(&topic(), &group("g"), &killed.subscriber, MONTH)
        .await;
    beat.expect("the heartbeat is stored");

    b.publish_many("p", 5).await;
    b.elapse(SECOND + SECOND / 10).await;

    // Each of these collects only at its start, and a collection skips a partition that is locked.
    // They stay open, since closing would collect too.
    let mut running = Vec::new();
    b.until("the messages expire", async || {
        let mut config = b.config(&format!("b{}", running.len()), "g");
        config.retention = Some(SECOND);
        let collected_after = 2 * config.partition_discovery_interval;

        running.push(b.subscribe(config).await);
        b.elapse(collected_after).await;
        b.stored(&topic()).await.is_empty()
    })
    .await;
}

pub(crate) async fn acked_messages_behind_many_delayed_ones_are_removed(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    let hand = b.hand("s", "g", "p").await;
    let reminders = (0..2_500).map(|n| message(&format!("reminder {n}"), "p"));
    let published = b.log.publish_after(TOPIC, reminders, MONTH).await;
    published.expect("the messages are published");
    b.publish("p", &["done"]).await;

    hand.acquire().await;
    b.until("the last message is acked", async || {
        let taken = hand.take(1_000).await;
        for item in &taken {
            hand.ack(item).await;
        }
        !taken.is_empty()
    })
    .await;

    // A collection may examine only a part of the messages.
    b.until("it is removed", async || {
        collect(&b, None).await.iter().any(|call| call.acked == 1)
    })
    .await;
}

pub(crate) async fn an_expired_message_behind_a_delayed_one_frees_its_key(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    let hand = b.hand("s", "g", "p").await;
    publish_reminder(&b).await;
    b.publish("p", &["postponed"]).await;

    hand.acquire().await;
    let postpone = Verdict::Postpone { delay: MONTH };
    hand.settle(&hand.take(10).await[0], postpone).await;

    b.elapse(SECOND + SECOND / 10).await;
    collect(&b, Some(SECOND)).await;

    b.publish("p", &["next"]).await;
    let taken = hand.take(10).await;
    let taken = Vec::from_iter(taken.iter().map(|item| item.id()));
    promise!(taken == ["next"], "the next message is delivered"; "{taken:?}");
}

pub(crate) async fn a_key_with_a_dead_letter_keeps_its_offsets(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    for _ in 0..2 {
        b.publish("p", &["same id"]).await;
        let mut subscription = b.subscribe(b.config("s", "g")).await;
        let rejected = b.next(&mut subscription).await.reject("broken").await;
        rejected.expect("the message is rejected");
        subscription.close().await;

        collect(&b, None).await;
        b.elapse(SECOND / 10).await;
        let transactions = b.backend.transactions();
        let forgotten = transactions.forget_keys(&topic(), SECOND / 100).await;
        forgotten.expect("keys are examined");
    }

    let dead = ids(&b.stored(&letters()).await);
    promise!(dead.len() == 2, "each failure has its dead letter"; "{dead:?}");
}
