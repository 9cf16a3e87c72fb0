//! Settling deliveries: ack, nack, postpone, reject and extend.

use std::time::Duration;

use tokio::time::Instant;

use crate::{
    check::promise,
    log::{
        LogHarness,
        bench::{Bench, id},
    },
};

pub(crate) async fn an_unsettled_message_is_redelivered_after_its_timeout(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    b.publish("p", &["a"]).await;
    let mut config = b.config("s", "g");
    config.visibility_timeout = b.lease();
    config.retry = config.retry.max_attempts(u32::MAX);

    let before = Instant::now();
    let mut subscription = b.subscribe(config).await;
    drop(b.next(&mut subscription).await);
    let again = b.next(&mut subscription).await;
    let after = before.elapsed();

    // After a stall, further attempts may have timed out in the buffer.
    let is_next = again.attempt() == 2 || (again.attempt() > 2 && after >= b.lease() * 2);
    promise!(
        is_next && after >= b.lease(),
        "it is redelivered as attempt 2 after a visibility timeout of {:?}",
        b.lease();
        "{again:?} after {after:?}"
    );
}

pub(crate) async fn an_extended_message_stays_hidden_and_keeps_its_attempt(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    b.publish("p", &["a"]).await;
    let mut subscription = b.subscribe(b.config("s", "g")).await;
    let delivery = b.next(&mut subscription).await;

    let time = b.short();
    let mut extended_at = Instant::now();
    b.shorten(&delivery).await;
    for _ in 0..3 {
        b.elapse(time / 2).await;
        let asked = Instant::now();
        if let Err(error) = delivery.extend(time).await {
            promise!(extended_at.elapsed() >= time, "an extension before the timeout succeeds"; "{error}");
            break;
        }
        extended_at = asked;
    }
    drop(delivery);

    let again = b.next(&mut subscription).await;
    let after = extended_at.elapsed();
    promise!(after >= time, "it stays hidden for {time:?}"; "it came after {after:?}");
    promise!(again.attempt() == 2, "four extensions cost no attempt"; "{again:?}");
}

pub(crate) async fn a_nack_hides_the_message_for_its_delay(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    b.publish("p", &["a"]).await;
    let mut subscription = b.subscribe(b.config("s", "g")).await;
    let delivery = b.next(&mut subscription).await;

    let delay = b.lease() / 2;
    let before = Instant::now();
    let nacked = delivery.nack(delay).await;
    promise!(nacked.is_ok(), "a nack before the timeout succeeds"; "{nacked:?}");

    let again = b.next(&mut subscription).await;
    let after = before.elapsed();
    promise!(
        again.attempt() == 2 && after >= delay,
        "it is delivered again after {delay:?}";
        "{again:?} after {after:?}"
    );
}

pub(crate) async fn a_nack_without_a_delay_follows_the_schedule(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    let mut config = b.config("s", "g");
    config.retry = config.retry.max_attempts(5);
    let initial = config.retry.delay_after(1, goqueue_core::JobId::new());
    b.publish("p", &["a"]).await;
    let mut subscription = b.subscribe(config).await;

    for attempt in 1..=3 {
        let delivery = b.next(&mut subscription).await;
        promise!(delivery.attempt() == attempt, "this is attempt {attempt}"; "{delivery:?}");

        let before = Instant::now();
        let due = initial * 2_u32.pow(attempt - 1);
        let nacked = delivery.nack(Duration::ZERO).await;
        promise!(nacked.is_ok(), "a nack before the timeout succeeds"; "{nacked:?}");

        let again = b.next(&mut subscription).await;
        let after = before.elapsed();
        promise!(after >= due, "after attempt {attempt} it waits {due:?}"; "it waited {after:?}");

        // A postponement spends no attempt, so the next round gets the same attempt number.
        let postponed = again.postpone(Duration::ZERO).await;
        promise!(postponed.is_ok(), "a postponement before the timeout succeeds"; "{postponed:?}");
    }
}

pub(crate) async fn a_nack_does_not_block_other_messages(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    b.publish("p", &["a", "b", "c"]).await;
    let mut subscription = b.subscribe(b.config("s", "g")).await;

    let first = b.next(&mut subscription).await;
    let nacked = first.nack(b.lease()).await;
    promise!(nacked.is_ok(), "a nack before the timeout succeeds"; "{nacked:?}");

    for expected in ["b", "c", "a"] {
        let delivery = b.next(&mut subscription).await;
        promise!(id(&delivery) == expected, "`{expected}` is next"; "{delivery:?}");
        let acked = delivery.ack().await;
        promise!(acked.is_ok(), "an ack before the timeout succeeds"; "{acked:?}");
    }

    b.drained("g", "p").await;
}

pub(crate) async fn a_postponed_message_blocks_its_partition(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    let mut config = b.config("s", "g");
    config.batch_size = 2;
    b.publish("p", &["a"]).await;
    let mut subscription = b.subscribe(config).await;
    let delivery = b.next(&mut subscription).await;

    let before = Instant::now();
    let delay = b.lease() / 2;
    let postponed = delivery.postpone(delay).await;
    promise!(postponed.is_ok(), "a postponement before the timeout succeeds"; "{postponed:?}");

    b.publish("p", &["b"]).await;
    b.publish("other", &["x"]).await;
    let mut order = Vec::new();
    for _ in 0..3 {
        let next = b.next(&mut subscription).await;
        let after = before.elapsed();
        promise!(
            next.attempt() == 1 && (id(&next) == "x" || after >= delay),
            "the partition waits for {delay:?}, without counting an attempt";
            "{next:?} after {after:?}"
        );
        order.push(id(&next).to_owned());
    }

    promise!(!b.is_virtual() || order[0] == "x", "other partitions are not blocked"; "{order:?}");
    order.retain(|id| id != "x");
    promise!(order == ["a", "b"], "`a` is next, then `b`"; "{order:?}");
}

pub(crate) async fn a_postponed_message_blocks_fetched_messages(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    b.publish("p", &["a", "b", "c"]).await;
    let mut subscription = b.subscribe(b.config("s", "g")).await;
    let delivery = b.next(&mut subscription).await;
    promise!(id(&delivery) == "a", "`a` is first"; "{delivery:?}");

    let before = Instant::now();
    let delay = b.lease() / 2;
    let postponed = delivery.postpone(delay).await;
    promise!(postponed.is_ok(), "a postponement before the timeout succeeds"; "{postponed:?}");

    for expected in ["a", "b", "c"] {
        let next = b.next(&mut subscription).await;
        let after = before.elapsed();
        promise!(
            id(&next) == expected && next.attempt() == 1 && after >= delay,
            "`{expected}` is next, after {delay:?}, without counting an attempt";
            "{next:?} after {after:?}"
        );
    }
}

pub(crate) async fn an_acked_message_is_never_redelivered(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    b.publish("p", &["a", "b"]).await;
    let mut subscription = b.subscribe(b.config("s", "g")).await;
    for delivery in b.take(&mut subscription, 2).await {
        let acked = delivery.ack().await;
        promise!(acked.is_ok(), "an ack before the timeout succeeds"; "{acked:?}");
    }

    let at = b.hand("h", "g", "p").await.at;
    let open = b.backend.deliveries().open(&at, 10).await;
    promise!(matches!(open.as_deref(), Ok([])), "no delivery is left to time out"; "{open:?}");
    b.nothing(&mut subscription, b.lease() * 2, "all is acked")
        .await;

    subscription.close().await;
    let mut later = b.subscribe(b.config("later", "g")).await;
    b.nothing(
        &mut later,
        b.lease() * 2,
        "all is acked, for a later subscriber too",
    )
    .await;
}

pub(crate) async fn attempts_survive_a_crash(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    b.publish("p", &["a", "b", "c"]).await;

    for attempt in 1..=4 {
        let mut hand = b.hand(&format!("h{attempt}"), "g", "p").await;
        promise!(hand.acquire().await, "an expired lease can be acquired"; "it cannot");
        hand.visibility = b.short();

        let taken = hand.take(10).await;
        let attempts: Vec<_> = taken
            .iter()
            .map(|m| (m.id(), m.delivered.attempt))
            .collect();

        let expected = [("a", attempt), ("b", attempt), ("c", attempt)];
        promise!(attempts == expected, "the attempts are {expected:?}"; "{attempts:?}");

        // Lease and visibility timeout expire.
        b.expire(&hand).await;
    }

    let mut config = b.config("s", "g").for_dead_letters();
    config.visibility_timeout = b.long() * 4;
    let mut subscription = b.subscribe(config).await;
    let at = b.hand("h", "g", "p").await.at;

    for (expected, attempts) in [("a", [5, 4, 4]), ("b", [5, 5, 4]), ("c", [5, 5, 5])] {
        let delivery = b.next(&mut subscription).await;
        promise!(id(&delivery) == expected, "`{expected}` is next"; "{delivery:?}");

        // The program is busy, and may crash any time.
        b.elapse(b.lease() / 4).await;
        let open = b.backend.deliveries().open(&at, 10).await;
        let open = open.unwrap_or_else(|error| panic!("listing deliveries failed: {error}"));
        let counted: Vec<_> = open.iter().map(|state| state.attempt).collect();
        promise!(counted == attempts, "the attempts are {attempts:?}"; "{counted:?}");
    }
}
