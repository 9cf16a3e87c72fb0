//! Groups can be moved back while their subscribers run, and a topic can be watched.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures_util::StreamExt;
use goqueue_log::store::GroupPartition;

use crate::{
    check::promise,
    log::{
        LogHarness,
        bench::{Bench, ack, group, id, key, topic},
    },
};

const DAY: Duration = Duration::from_secs(24 * 3600);

pub(crate) async fn a_reset_or_a_purge_empties_the_buffers(h: &dyn LogHarness) {
    for (change, expected) in [
        ("back", "0"),
        ("forward", "6"),
        ("delete", "3"),
        ("purge", "new"),
    ] {
        let b = Bench::new(h).await;
        b.keep(&topic()).await;
        b.publish_many("p", 8).await;
        b.publish("other", &["in progress"]).await;

        let mut config = b.config("s", "g");
        // With these long times, neither a renewal nor an extension can reveal the change.
        config.lease_duration = DAY;
        config.lease_renewal_interval = DAY / 2;
        config.visibility_timeout = DAY;
        let mut subscription = b.subscribe(config).await;

        // While a delivery is in progress, the subscription returns the next message without first
        // confirming it with the backend.
        let mut in_progress = b.take(&mut subscription, 3).await;
        for delivery in in_progress.extract_if(.., |delivery| id(delivery) != "in progress") {
            ack(delivery).await;
        }

        let at = GroupPartition {
            topic: topic(),
            group: group("g"),
            partition: key("p"),
        };
        let admin = b.log.admin();

        let changed = match change {
            "back" => admin.reset_offset(&at, 0).await.map(drop),
            "forward" => admin.reset_offset(&at, 6).await.map(drop),
            "delete" => admin
                .delete_message(&at.topic, &at.partition, 3)
                .await
                .map(drop),
            _ => admin.purge_topic(&at.topic).await.map(drop),
        };
        changed.expect("the log is changed");
        b.publish("p", &["new"]).await;

        b.until("the subscriber gives up its buffer", async || {
            let report = subscription.report();
            report.released + report.lease_lost >= 6
        })
        .await;
        let next = b.next(&mut subscription).await;
        promise!(id(&next) == expected, "message {expected} is the next after `{change}`"; "{next:?}");
    }
}

pub(crate) async fn a_replay_delivers_the_messages_since_its_time(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    let admin = b.log.admin();
    admin
        .set_keep_acked(&topic(), DAY)
        .await
        .expect("the topic keeps messages");

    let mut subscription = b.subscribe(b.config("s", "g")).await;
    b.publish("both", &["old"]).await;
    b.publish("only old", &["old"]).await;

    let last = b
        .stored(&topic())
        .await
        .iter()
        .map(|m| m.published_at)
        .max();
    let since = UNIX_EPOCH + Duration::from_millis(last.unwrap_or_default() + 1);
    // The times of messages are those of a wall clock, also if the clock of the test is paused.
    while SystemTime::now() < since {
        tokio::task::yield_now().await;
    }

    b.publish("both", &["1", "2"]).await;
    b.publish("only new", &["3"]).await;
    for delivery in b.take(&mut subscription, 5).await {
        ack(delivery).await;
    }

    let unknown = admin.replay_since(&topic(), &group("other"), since).await;
    promise!(unknown.is_err(), "an unknown group is refused"; "{unknown:?}");
    let count = admin.replay_since(&topic(), &group("g"), since).await;
    promise!(matches!(count, Ok(3)), "three messages are replayed"; "{count:?}");

    let again = b.take(&mut subscription, 3).await;
    let mut ids = Vec::from_iter(again.iter().map(id));
    ids.sort_unstable();
    promise!(ids == ["1", "2", "3"], "the new messages come again"; "{ids:?}");

    // The replayed messages are not acked yet, so a replay from a later time must not skip them.
    let count = admin.replay_since(&topic(), &group("g"), since + DAY).await;
    let lag = admin.groups(&topic()).await.expect("groups are listed")[0]
        .1
        .lag;
    promise!(matches!(count, Ok(0)) && lag == 3, "nothing is skipped"; "{count:?}, lag {lag}");
}

pub(crate) async fn a_tail_returns_new_messages_and_changes_nothing(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    b.publish("p", &["old"]).await;
    let admin = b.log.admin();
    let new = admin.tail(&topic(), None).await.expect("the topic is read");
    let all = admin
        .tail(&topic(), Some(UNIX_EPOCH))
        .await
        .expect("the topic is read");

    b.publish_many("p", 250).await;
    b.publish("q", &["other"]).await;

    for (tail, first) in [(new, 2), (all, 1)] {
        let expected = Vec::from_iter(first..=251);
        let messages = tail
            .take(expected.len() + 1)
            .map(|next| next.expect("a message is read"));
        let messages = tokio::time::timeout(b.patience(), messages.collect::<Vec<_>>()).await;

        let messages = messages.unwrap_or_default().into_iter();
        let offsets = Vec::from_iter(
            messages
                .filter(|m| m.partition == key("p"))
                .map(|m| m.offset),
        );
        promise!(offsets == expected, "the tail has offsets {first} to 251"; "{offsets:?}");
    }

    let groups = admin.groups(&topic()).await.expect("groups are listed");
    promise!(groups.is_empty(), "a tail creates no group"; "{groups:?}");
}
