//! The messages of a key take effect in order, although they are fetched in batches.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use goqueue_core::{JobError, JobResult};
use goqueue_log::{
    Consumer, ConsumerBuilder, Message, MessageContext,
    store::{Settled, Verdict},
};
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::{
    check::promise,
    log::{
        LogHarness,
        bench::{Bench, TOPIC, group, letters, topic},
    },
};

/// The numbers of the messages that have taken effect, by key.
#[derive(Clone, Default)]
struct Effects(Arc<Mutex<BTreeMap<String, Vec<u64>>>>);

impl Effects {
    fn add(&self, message: &Message) -> JobResult {
        let mut keys = self.0.lock();
        keys.entry(message.partition.to_string())
            .or_default()
            .push(message.offset - 1);
        Ok(())
    }

    fn count(&self) -> usize {
        self.0.lock().values().map(Vec::len).sum()
    }

    fn of(&self, key: &str) -> Vec<u64> {
        self.0.lock().get(key).cloned().unwrap_or_default()
    }
}

fn consumer(b: &Bench<'_>) -> ConsumerBuilder {
    Consumer::builder(&b.log, TOPIC, "g").configure(|config| *config = b.config("s", "g"))
}

/// Runs a consumer until `done` has returned.
async fn run(consumer: ConsumerBuilder, done: impl Future<Output = ()>) {
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let consumer = consumer.build().expect("the settings are valid");
    let running = consumer.run_until(async { drop(stopped.await) });
    let watching = async {
        done.await;
        drop(stop);
    };

    let (report, ()) = tokio::join!(running, watching);
    promise!(report.is_ok(), "the consumer stops without an error"; "{report:?}");
}

pub(crate) async fn a_consumer_keeps_the_order_of_keys_with_slow_and_failing_messages(
    h: &dyn LogHarness,
) {
    let b = Bench::new(h).await;
    let keys = ["a", "b", "c"];
    for key in keys {
        b.publish_many(key, 25).await;
    }

    let effects = Effects::default();
    let snoozed = Effects::default();
    let own = effects.clone();
    let moment = Duration::from_millis(20);
    let handler = async move |message: Message, cx: MessageContext| {
        match (message.offset - 1, cx.attempt()) {
            (0, _) => sleep(moment * 5).await,
            (3 | 4 | 9, 1) => return Err(JobError::retry_in(moment, "busy")),
            (12, _) => return Err(JobError::retry_in(moment, "broken")),
            (17, _) if snoozed.of(message.partition.as_str()).is_empty() => {
                snoozed.add(&message)?;
                return Err(JobError::snooze(moment));
            }
            _ => {}
        }
        own.add(&message)
    };

    let all = b.until("all messages take effect", async || effects.count() >= 72);
    run(consumer(&b).handle(handler), all).await;

    let expected = Vec::from_iter((0..25).filter(|n| *n != 12));
    for key in keys {
        promise!(effects.of(key) == expected, "the effects are in order"; "{:?}", effects.of(key));
    }

    let dead = b.stored(&letters()).await;
    let attempts = Vec::from_iter(
        dead.iter()
            .filter_map(|m| Some(m.dead_letter()?.failure_count)),
    );
    promise!(attempts == [3, 3, 3], "one message of each key dies after three attempts"; "{attempts:?}");
}

pub(crate) async fn a_failed_message_holds_its_key_for_the_next_consumer(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    b.publish_many("held", 15).await;

    let effects = Effects::default();
    let own = effects.clone();
    let hour = Duration::from_secs(3600);
    let handler = async move |message: Message, _| {
        own.add(&message)?;
        if message.partition.as_str() == "held" && message.offset == 2 {
            Err(JobError::retry_in(hour, "busy"))
        } else {
            Ok(())
        }
    };

    let failed = b.until("the second message fails", async || effects.count() >= 2);
    run(consumer(&b).handle(handler.clone()), failed).await;

    b.publish("held", &["later"]).await;
    b.publish_many("free", 30).await;
    let others = b.until("another key goes on", async || {
        effects.of("free").len() == 30
    });
    run(consumer(&b).handle(handler), others).await;
    promise!(effects.of("held") == [0, 1], "later messages wait for the retry"; "{:?}", effects.of("held"));
}

/// A consumer may be killed when only some releases of its batch are stored.
pub(crate) async fn released_messages_are_not_overtaken_by_ones_that_timed_out(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    b.publish_many("p", 6).await;

    let mut hand = b.hand("killed", "g", "p").await;
    hand.visibility = b.short();
    hand.acquire().await;
    for early in &hand.take(4).await[..2] {
        let settled = hand.settle(early, Verdict::Release).await;
        promise!(settled == Settled::Done, "a message can be released"; "{settled:?}");
    }
    hand.release().await;

    let effects = Effects::default();
    let own = effects.clone();
    let all = b.until("all messages take effect", async || effects.count() >= 6);
    run(
        consumer(&b).handle(async move |message: Message, _| own.add(&message)),
        all,
    )
    .await;

    promise!(effects.of("p") == [0, 1, 2, 3, 4, 5], "the effects are in order"; "{:?}", effects.of("p"));
}

pub(crate) async fn a_drain_ends_when_no_message_is_due(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    for key in ["good", "failing"] {
        b.publish_many(key, 25).await;
    }

    let effects = Effects::default();
    for _ in 0..2 {
        let own = effects.clone();
        let handler = async move |message: Message, _| match message.partition.as_str() {
            "good" => own.add(&message),
            _ => Err(JobError::retry_in(Duration::from_secs(3600), "down")),
        };

        let consumer = consumer(&b).handle(handler).build();
        let drain = consumer.expect("the settings are valid").drain();
        let report = tokio::time::timeout(b.patience(), drain).await;
        promise!(matches!(report, Ok(Ok(_))), "the drain ends"; "{report:?}");

        let done = effects.of("good");
        promise!(done == Vec::from_iter(0..25), "each due message has run once"; "{done:?}");
    }
}

pub(crate) async fn retries_can_be_made_due_at_once(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    for key in ["failing", "snoozing"] {
        b.publish_many(key, 3).await;
    }

    let effects = Effects::default();
    let drain = async || {
        let own = effects.clone();
        let hour = Duration::from_secs(3600);
        let handler = async move |message: Message, cx: MessageContext| match (
            message.partition.as_str(),
            message.offset,
            cx.attempt(),
        ) {
            ("snoozing", ..) => Err(JobError::snooze(hour)),
            (_, 1, 1) => Err(JobError::retry_in(hour, "down")),
            _ => own.add(&message),
        };

        let consumer = consumer(&b).handle(handler).build();
        let report = consumer.expect("the settings are valid").drain().await;
        report.expect("the topic is drained")
    };
    drain().await;

    let admin = b.log.admin();
    let other = admin.retry_now(&topic(), &group("other")).await;
    promise!(matches!(other, Ok(0)), "another group has no retries"; "{other:?}");

    let due = admin.retry_now(&topic(), &group("g")).await;
    promise!(matches!(due, Ok(1)), "only the failed message becomes due"; "{due:?}");

    let report = drain().await;
    let done = effects.of("failing");
    promise!(done == [0, 1, 2] && report.delivered == 3, "its key goes on in order"; "{done:?}, {report:?}");
}
