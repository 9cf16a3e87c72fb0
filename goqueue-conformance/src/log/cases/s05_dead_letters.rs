//! Messages that fail for good are kept in the dead-letter topic.

use std::time::Duration;

use goqueue_log::{DeadLetterFacts, Letters, Message, NewMessage, TopicName};

use crate::{
    check::promise,
    log::{
        LogHarness,
        bench::{Bench, LETTERS, TOPIC, id, letters, message},
    },
};

/// Waits for the only dead letter.
async fn letter(b: &Bench<'_>) -> (Message, DeadLetterFacts) {
    b.until("there is a dead letter", async || {
        !b.stored(&letters()).await.is_empty()
    })
    .await;

    let mut stored = b.stored(&letters()).await;
    promise!(stored.len() == 1, "there is one dead letter"; "{stored:?}");
    let letter = stored.remove(0);
    let Some(facts) = letter.dead_letter() else {
        panic!("expected: a dead letter describes its failure\nhappened: {letter:?}")
    };
    (letter, facts)
}

pub(crate) async fn a_message_that_keeps_failing_becomes_a_dead_letter(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    let new = message("a", "p").metadata("tenant", "acme");
    b.log.publish(TOPIC, [new]).await.expect("publish succeeds");
    let mut subscription = b.subscribe(b.config("s", "g")).await;

    for attempt in 1..=3 {
        let delivery = b.next(&mut subscription).await;
        promise!(
            delivery.attempt() == attempt && delivery.is_last_attempt() == (attempt == 3),
            "this is attempt {attempt} of 3";
            "{delivery:?}"
        );

        let delay = Duration::from_millis(1);
        let nacked = delivery.nack_because(delay, format!("no {attempt}")).await;
        promise!(nacked.is_ok(), "a nack before the timeout succeeds"; "{nacked:?}");
    }

    let (letter, facts) = letter(&b).await;
    promise!(
        *letter.payload == *b"payload of a"
            && letter.partition.as_str() == "p"
            && letter.metadata.get("tenant").map(String::as_str) == Some("acme"),
        "it keeps payload, partition key and metadata";
        "{letter:?}"
    );
    promise!(
        facts.failure_count == 3
            && facts.last_error == "no 3"
            && facts.original_topic.as_str() == TOPIC
            && facts.original_id.as_str() == "a"
            && facts.original_offset == 1
            && facts.group.as_str() == "g"
            && facts.failed_at > 1_500_000_000_000,
        "it describes its failure";
        "{facts:?}"
    );

    b.drained("g", "p").await;
    b.nothing(
        &mut subscription,
        b.lease() * 2,
        "the message is a dead letter",
    )
    .await;

    let report = subscription.close().await;
    promise!(report.nacked == 2 && report.dead_lettered == 1, "it is counted"; "{report:?}");
}

pub(crate) async fn a_rejected_message_is_dead_lettered_immediately(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    b.publish("p", &["a"]).await;
    let mut subscription = b.subscribe(b.config("s", "g")).await;

    let rejected = b
        .next(&mut subscription)
        .await
        .reject("it makes no sense")
        .await;
    promise!(rejected.is_ok(), "a rejection before the timeout succeeds"; "{rejected:?}");

    let (_, facts) = letter(&b).await;
    promise!(
        facts.failure_count == 1 && facts.last_error == "it makes no sense",
        "it includes the reason";
        "{facts:?}"
    );
}

pub(crate) async fn a_message_that_is_never_settled_becomes_a_dead_letter(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    let mut config = b.config("s", "g");
    config.retry = config.retry.max_attempts(2);
    b.publish("p", &["a"]).await;
    let mut subscription = b.subscribe(config).await;

    for attempt in 1..=2 {
        let delivery = b.next(&mut subscription).await;
        promise!(delivery.attempt() == attempt, "this is attempt {attempt}"; "{delivery:?}");
        b.shorten(&delivery).await;
    }

    if !b.is_virtual() {
        // The subscription only fetches again when the program asks for a message, or after the
        // long visibility timeout.
        b.nothing(&mut subscription, b.short(), "no attempt is left")
            .await;
    }

    let (_, facts) = letter(&b).await;
    promise!(
        facts.failure_count == 2 && facts.last_error.contains("lost"),
        "the reason is a lost consumer, and there was no third delivery";
        "{facts:?}"
    );
}

pub(crate) async fn without_dead_letters_a_message_is_dropped(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    let mut config = b.config("s", "g");
    config.dead_letters.enabled = false;
    b.publish("p", &["a"]).await;
    let mut subscription = b.subscribe(config).await;

    let rejected = b.next(&mut subscription).await.reject("no").await;
    promise!(rejected.is_ok(), "a rejection before the timeout succeeds"; "{rejected:?}");
    b.drained("g", "p").await;

    let stored = b.stored(&letters()).await;
    promise!(stored.is_empty(), "there is no dead letter"; "{stored:?}");
    let report = subscription.close().await;
    promise!(report.dropped == 1, "it is counted as dropped"; "{report:?}");
}

pub(crate) async fn dead_letters_can_be_read_like_any_topic(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    b.publish("p", &["a"]).await;
    let mut subscription = b.subscribe(b.config("s", "g")).await;
    let rejected = b.next(&mut subscription).await.reject("no").await;
    promise!(rejected.is_ok(), "a rejection before the timeout succeeds"; "{rejected:?}");

    let config = b.config("t", "readers").for_dead_letters();
    let dead = b.log.subscribe(LETTERS, config).await;
    let mut dead = dead.unwrap_or_else(|error| panic!("subscribe failed: {error}"));

    for attempt in 1..=5 {
        let delivery = b.next(&mut dead).await;
        let facts = delivery.message().dead_letter();
        promise!(facts.is_some() && !delivery.is_last_attempt(), "the dead letter is delivered"; "{delivery:?}");
        promise!(delivery.attempt() == attempt, "again and again"; "{delivery:?}");

        let nacked = delivery.nack(Duration::from_millis(1)).await;
        promise!(nacked.is_ok(), "a nack before the timeout succeeds"; "{nacked:?}");
    }

    let acked = b.next(&mut dead).await.ack().await;
    promise!(acked.is_ok(), "an ack before the timeout succeeds"; "{acked:?}");
}

pub(crate) async fn a_requeued_dead_letter_is_delivered_to_its_group_only(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    b.publish("p", &["a"]).await;
    // Registered now, so the message is kept until this group has read it.
    b.hand("h", "third", "p").await;

    let mut billing = b.subscribe(b.config("s", "billing")).await;
    let mut mail = b.subscribe(b.config("s", "mail")).await;
    let acked = b.next(&mut mail).await.ack().await;
    promise!(acked.is_ok(), "the other group acks it"; "{acked:?}");

    for round in 0..2 {
        let delivery = b.next(&mut billing).await;
        promise!(
            *delivery.message().payload == *b"payload of a" && delivery.attempt() == 1,
            "it is delivered with its payload as attempt 1, round {round}";
            "{delivery:?}"
        );
        promise!(delivery.message().id.as_str() == "a", "it has its id, round {round}"; "{delivery:?}");

        let rejected = delivery.reject("no").await;
        promise!(rejected.is_ok(), "a rejection before the timeout succeeds"; "{rejected:?}");
        letter(&b).await;

        let moved = b.log.admin().requeue(&letters(), &Letters::All).await;
        promise!(matches!(moved, Ok(1)), "one dead letter is requeued"; "{moved:?}");
        let left = b.stored(&letters()).await;
        promise!(left.is_empty(), "no dead letter is left"; "{left:?}");
    }

    let last = b.next(&mut billing).await;
    promise!(last.message().dead_letter().is_none(), "it is not a dead letter any more"; "{last:?}");
    let acked = last.ack().await;
    promise!(acked.is_ok(), "an ack before the timeout succeeds"; "{acked:?}");

    b.drained("billing", "p").await;
    b.drained("mail", "p").await;
    b.nothing(&mut mail, b.lease() / 4, "the other group had acked it")
        .await;
    let report = mail.close().await;
    promise!(report.delivered == 1, "the other group saw it once"; "{report:?}");

    let unknown = [goqueue_log::MessageId::new("unknown").expect("an id")];
    let moved = b
        .log
        .admin()
        .requeue(&letters(), &Letters::Ids(unknown.to_vec()))
        .await;
    promise!(matches!(moved, Ok(0)), "an unknown id is not requeued"; "{moved:?}");

    promise!(id(&b.next(&mut { b.subscribe(b.config("t", "third")).await }).await) == "a",
        "a later group reads the original message"; "it does not");
}

/// An id may be published again once its message is collected.
pub(crate) async fn a_message_can_be_dead_lettered_again(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    let mut subscription = b.subscribe(b.config("s", "g")).await;
    let payloads = ["the first", "the second"];

    for payload in payloads {
        b.until("the id can be published again", async || {
            let message = NewMessage::new("a", payload, "p");
            let published = b.log.publish(TOPIC, [message]).await;
            published.is_ok_and(|published| !published[0].is_duplicate())
        })
        .await;

        let delivery = b.next(&mut subscription).await;
        let rejected = delivery.reject("no").await;
        promise!(rejected.is_ok(), "a rejection before the timeout succeeds"; "{rejected:?}");
    }

    let dead: Vec<_> = b.stored(&letters()).await;
    let kept: Vec<_> = dead.iter().map(|letter| &*letter.payload).collect();
    promise!(kept == payloads.map(str::as_bytes), "both payloads are kept"; "{dead:?}");

    let moved = b.log.admin().requeue(&letters(), &Letters::All).await;
    promise!(matches!(moved, Ok(2)), "both are requeued"; "{moved:?}");
    for payload in payloads {
        let delivery = b.next(&mut subscription).await;
        let is_it = *delivery.message().payload == *payload.as_bytes();
        promise!(is_it, "{payload:?} is delivered again"; "{:?}", delivery.message());
    }
}

pub(crate) async fn a_dead_letter_of_a_dead_letter_can_be_requeued(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    b.keep(&letters()).await;
    b.publish("p", &["a"]).await;
    let mut subscription = b.subscribe(b.config("s", "billing")).await;
    let rejected = b.next(&mut subscription).await.reject("no").await;
    promise!(rejected.is_ok(), "a rejection before the timeout succeeds"; "{rejected:?}");

    for group in ["readers", "auditors"] {
        let dead = b.log.subscribe(LETTERS, b.config("t", group)).await;
        let mut dead = dead.unwrap_or_else(|error| panic!("subscribe failed: {error}"));
        let delivery = b.next(&mut dead).await;
        let rejected = delivery.reject(format!("no, says {group}")).await;
        promise!(rejected.is_ok(), "a rejection before the timeout succeeds"; "{rejected:?}");
    }

    let second = TopicName::new(format!("{LETTERS}_dlq")).expect("a topic");
    let stored = b.stored(&second).await;
    let facts = stored.iter().filter_map(Message::dead_letter);
    let errors: Vec<_> = facts.map(|facts| facts.last_error).collect();
    let expected = ["no, says readers", "no, says auditors"];
    promise!(errors == expected, "each group has its dead letter"; "{stored:?}");

    let moved = b.log.admin().requeue(&second, &Letters::All).await;
    promise!(matches!(moved, Ok(2)), "both dead letters are requeued"; "{moved:?}");
    let again = b.next(&mut subscription).await;
    promise!(
        *again.message().payload == *b"payload of a" && again.message().dead_letter().is_none(),
        "it is back in its topic, for its group";
        "{again:?}"
    );

    b.nothing(
        &mut subscription,
        b.lease() / 4,
        "it failed once in its topic",
    )
    .await;
}
