//! No key waits while later ones are served, or while a subscriber is idle.

use std::{collections::BTreeSet, time::Duration};

use crate::{
    check::promise,
    log::{
        LogHarness,
        bench::{Bench, TOPIC, ack, id, message},
    },
};

pub(crate) async fn the_key_that_has_waited_longest_goes_first(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    let descending = Vec::from_iter((10..30).rev().map(|n: u32| n.to_string()));
    for name in &descending {
        b.publish(name, &[name]).await;
        b.elapse(Duration::from_millis(3)).await;
    }

    let mut subscription = b.subscribe(b.config("s", "g")).await;
    let taken = b.take(&mut subscription, 20).await;
    let order = Vec::from_iter(taken.iter().map(id));
    promise!(order == descending, "the keys come in the order of their messages"; "{order:?}");
}

pub(crate) async fn keys_that_were_not_served_keep_their_place(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    let messages = (0..200).map(|n| message(&n.to_string(), &(n % 40).to_string()));
    b.log
        .publish(TOPIC, messages)
        .await
        .expect("messages are published");

    let mut served = BTreeSet::new();
    for _ in 0..3 {
        b.elapse(Duration::from_millis(3)).await;
        let mut subscription = b.subscribe(b.config("s", "g")).await;
        for delivery in b.take(&mut subscription, 15).await {
            served.insert(delivery.message().partition.clone());
            ack(delivery).await;
        }
        subscription.close().await;
    }

    promise!(served.len() == 40, "three runs of 15 messages reach all 40 keys"; "they reach {}", served.len());
}

pub(crate) async fn an_idle_subscriber_takes_the_backlog_of_a_busy_one(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    b.publish_keys(0..150).await;

    let mut config = b.config("busy", "g");
    // With a long lease, no drained partition is released just because of its age.
    config.lease_duration = Duration::from_secs(3600);
    config.visibility_timeout = Duration::from_secs(3600);
    let mut busy = b.subscribe(config.clone()).await;
    let _in_progress = b.next(&mut busy).await;

    config.subscriber = "idle".into();
    let mut idle = b.subscribe(config).await;
    for _ in 0..149 {
        ack(b.next(&mut idle).await).await;
    }
}
