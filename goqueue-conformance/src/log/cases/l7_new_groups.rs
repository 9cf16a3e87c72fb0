//! L7. A new group holds back collection from the start; an abandoned one does not do so for ever.

use std::time::Duration;

use goqueue_log::{
    StartFrom,
    store::{CollectRequest, Collected},
};
use tokio::time::Instant;

use crate::{
    check::promise,
    log::{
        LogHarness,
        bench::{Bench, group, id, ids, topic},
    },
};

async fn collect(b: &Bench<'_>, retention: Option<Duration>) -> Collected {
    let request = CollectRequest {
        topic: topic(),
        retention,
        max: 1_000,
    };
    let collected = b.backend.transactions().collect(&request).await;
    collected.unwrap_or_else(|error| panic!("collect failed: {error}"))
}

pub(crate) async fn a_new_group_starts_at_its_configured_position(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    b.keep(&topic()).await;
    b.publish("p", &["old"]).await;

    let mut config = b.config("s", "late");
    config.start_from = StartFrom::End;
    let mut late = b.subscribe(config.clone()).await;
    b.publish("p", &["new"]).await;
    b.publish("q", &["first"]).await;

    let mut seen: Vec<_> = b
        .take(&mut late, 2)
        .await
        .iter()
        .map(|d| id(d).to_owned())
        .collect();
    seen.sort();
    promise!(seen == ["first", "new"], "from the end: only new messages"; "{seen:?}");
    late.close().await;

    config.group = "early".into();
    config.start_from = StartFrom::Beginning;
    let mut early = b.subscribe(config.clone()).await;
    let taken = b.take(&mut early, 3).await;
    let mut seen: Vec<_> = taken.iter().map(|d| id(d).to_owned()).collect();
    seen.sort();
    promise!(seen == ["first", "new", "old"], "from the beginning: all messages"; "{seen:?}");
    early.close().await;

    // A registered group continues where it was.
    for delivery in &taken {
        b.shorten(delivery).await;
    }
    config.start_from = StartFrom::End;
    let mut again = b.subscribe(config).await;

    let mut seen: Vec<_> = b
        .take(&mut again, 3)
        .await
        .iter()
        .map(|d| id(d).to_owned())
        .collect();
    seen.sort();
    promise!(seen == ["first", "new", "old"], "a known group skips nothing"; "{seen:?}");
}

pub(crate) async fn a_new_group_holds_back_collection(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    b.publish_many("p", 4).await;
    let hand = b.hand("s", "one", "p").await;

    let store = b.backend.offsets();
    let registered = store
        .register(&topic(), &group("two"), StartFrom::Beginning)
        .await;
    promise!(matches!(registered, Ok(true)), "group two is new"; "{registered:?}");
    let again = store
        .register(&topic(), &group("one"), StartFrom::Beginning)
        .await;
    promise!(matches!(again, Ok(false)), "group one is not"; "{again:?}");

    promise!(hand.acquire().await, "a free lease can be acquired"; "it cannot");
    for item in hand.take(10).await {
        hand.ack(&item).await;
    }
    b.publish_many("later", 2).await;

    let collected = collect(&b, None).await;
    promise!(collected.acked == 0, "group two has read nothing yet"; "{collected:?}");

    let mut two = b.subscribe(b.config("s", "two")).await;
    let mut seen: Vec<_> = b
        .take(&mut two, 6)
        .await
        .iter()
        .map(|d| id(d).to_owned())
        .collect();
    seen.sort();
    promise!(seen == ["0", "0", "1", "1", "2", "3"], "and finds everything"; "{seen:?}");
}

pub(crate) async fn an_abandoned_group_does_not_prevent_collection(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    b.publish_many("p", 4).await;
    let hand = b.hand("s", "busy", "p").await;
    let gone = b.hand("s", "gone", "p").await;
    promise!(hand.acquire().await && gone.acquire().await, "free leases can be acquired"; "they cannot");

    for item in hand.take(10).await {
        hand.ack(&item).await;
    }

    // The group `gone` has one message in flight and never returns.
    let in_hand = gone.take(1).await;
    let retention = Duration::from_secs(2);
    b.expire(&gone).await;
    b.elapse(retention).await;

    let since = Instant::now();
    b.publish("p", &["young"]).await;
    let collected = collect(&b, Some(retention)).await;
    if b.stored(&topic()).await.is_empty() {
        let age = since.elapsed();
        promise!(age >= retention, "a message is kept for {retention:?}"; "it was removed within {age:?}");
        return;
    }

    let is_told = collected.acked == 0
        && matches!(&collected.expired[..], [expired] if expired.messages == 4
            && expired.partition.as_str() == "p" && expired.groups == [group("gone")]);
    promise!(is_told, "four expire unread by `gone`"; "{collected:?}");

    let left = ids(&b.stored(&topic()).await);
    promise!(left == ["young"], "the new message is kept"; "{left:?}");
    let offsets = b.offsets("gone", "p").await;
    promise!(offsets.lag() == 1, "the lag of `gone` is the remaining message"; "{offsets:?}");

    let late = gone.ack(&in_hand[0]).await;
    let lost = goqueue_log::store::Settled::Lost;
    promise!(late == lost, "its in-flight message is lost"; "{late:?}");

    let mut back = b.subscribe(b.config("s", "gone")).await;
    let delivery = b.next(&mut back).await;
    promise!(id(&delivery) == "young", "it continues with the remaining message"; "{delivery:?}");
}
