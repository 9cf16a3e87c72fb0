//! L4. Settling a delivery has no effect once the message has been delivered again.

use std::time::Duration;

use goqueue_core::Error;
use goqueue_log::store::{Dead, OpenMessage, Settled, Verdict};

use crate::{
    check::promise,
    log::{
        LogHarness,
        bench::{Bench, Hand, InHand, letters},
    },
};

/// Delivers a message to a subscriber whose lease and visibility expire, and then to another.
async fn overtaken(b: &Bench<'_>) -> (Hand, InHand, Hand, InHand) {
    b.publish("p", &["a"]).await;
    let mut old = b.hand("old", "g", "p").await;
    let new = b.hand("new", "g", "p").await;

    promise!(old.acquire().await, "a free lease can be acquired"; "it cannot");
    old.visibility = b.short();
    let first = old.take(1).await.remove(0);
    b.expire(&old).await;

    promise!(new.acquire().await, "an expired lease can be acquired"; "it cannot");
    let second = new.take(1).await.remove(0);
    promise!(second.delivered.attempt == 2, "it is attempt 2"; "{second:?}");
    (old, first, new, second)
}

pub(crate) async fn an_ack_after_a_redelivery_is_refused(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    let (old, first, new, second) = overtaken(&b).await;

    let dead = Dead {
        topic: letters(),
        attempts: 1,
        error: "late".into(),
    };
    let delay = Duration::ZERO;
    for verdict in [
        Verdict::Ack,
        Verdict::Retry { delay, error: None },
        Verdict::Postpone { delay },
        Verdict::Release,
        Verdict::Dead(dead),
    ] {
        let late = old.settle(&first, verdict.clone()).await;
        promise!(late == Settled::Lost, "a late settlement is rejected"; "{verdict:?}: {late:?}");

        let open = b
            .backend
            .deliveries()
            .open(&old.at, 10)
            .await
            .unwrap_or_default();
        let is_kept = matches!(&open[..], [state] if state.attempt == 2
            && !state.invisible_for.is_zero() && !state.is_holding);
        promise!(is_kept, "and does not change the new delivery"; "{verdict:?}: {open:?}");
    }

    let stored = b.stored(&letters()).await;
    promise!(stored.is_empty(), "there is no dead letter"; "{stored:?}");

    let acked = new.ack(&second).await;
    promise!(acked == Settled::Done, "the new holder's ack counts"; "{acked:?}");
    let again = new.ack(&second).await;
    promise!(again == Settled::Lost, "once"; "{again:?}");

    // A subscription refuses a late ack as well.
    b.publish("q", &["b"]).await;
    let mut subscription = b.subscribe(b.config("s", "g")).await;
    let late = b.next(&mut subscription).await;
    b.shorten(&late).await;
    let current = b.next(&mut subscription).await;

    let refused = late.ack().await;
    let is_lost = matches!(refused, Err(Error::LeaseLost { .. }));
    promise!(is_lost, "the first delivery is lost after a redelivery"; "{refused:?}");
    let acked = current.ack().await;
    promise!(acked.is_ok(), "the latest delivery is not lost"; "{acked:?}");
}

pub(crate) async fn an_ack_after_a_lost_lease_is_valid_until_a_redelivery(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    b.publish("p", &["a", "b"]).await;
    let old = b.hand("old", "g", "p").await;
    let new = b.hand("new", "g", "p").await;

    promise!(old.acquire().await, "a free lease can be acquired"; "it cannot");
    let taken = old.take(2).await;
    old.release().await;

    promise!(new.acquire().await, "a released lease can be acquired"; "it cannot");
    let none = new.take(10).await;
    promise!(none.is_empty(), "in-flight messages are not delivered twice"; "{none:?}");

    let acked = old.ack(&taken[0]).await;
    promise!(acked == Settled::Done, "an ack succeeds if the message was not redelivered"; "{acked:?}");

    let second = OpenMessage {
        partition: old.at.partition.clone(),
        offset: 2,
        receipt: taken[1].receipt,
    };
    let store = b.backend.deliveries();
    let shortened = store
        .extend(&old.at.topic, &old.at.group, &[second], b.short())
        .await;
    promise!(shortened.is_ok(), "its timeout can be changed"; "{shortened:?}");
    b.expire(&new).await;

    let acked = old.ack(&taken[1]).await;
    promise!(acked == Settled::Done, "even after the visibility timeout"; "{acked:?}");
    let offsets = b.offsets("g", "p").await;
    promise!(offsets.lag() == 0, "all is acked"; "{offsets:?}");
}

pub(crate) async fn a_fetch_needs_the_lease(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    b.publish("p", &["a"]).await;
    let one = b.hand("one", "g", "p").await;
    let other = b.hand("one", "g", "p").await;

    let without = one.fetch(1).await;
    promise!(without.is_none(), "a fetch needs a lease"; "{without:?}");

    promise!(one.acquire().await, "a free lease can be acquired"; "it cannot");
    let foreign = other.fetch(1).await;
    promise!(foreign.is_none(), "the lease of a namesake does not count"; "{foreign:?}");

    b.expire(&one).await;
    let late = one.fetch(1).await;
    promise!(late.is_none(), "an expired lease does not count"; "{late:?}");

    promise!(one.acquire().await, "it can be acquired again"; "it cannot");
    let taken = one.take(1).await;
    let attempts: Vec<_> = taken.iter().map(|m| m.delivered.attempt).collect();
    promise!(attempts == [1], "nothing was fetched before"; "{attempts:?}");
}

pub(crate) async fn an_extension_after_a_redelivery_is_refused(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    let (old, first, _, second) = overtaken(&b).await;
    let item = |in_hand: &InHand| OpenMessage {
        partition: old.at.partition.clone(),
        offset: in_hand.delivered.message.offset,
        receipt: in_hand.receipt,
    };

    let store = b.backend.deliveries();
    let both = [item(&first), item(&second)];
    let extended = store
        .extend(&old.at.topic, &old.at.group, &both, b.long() * 5)
        .await;
    let is_told = matches!(extended.as_deref(), Ok([Settled::Lost, Settled::Done]));
    promise!(is_told, "one is lost and one is not"; "{extended:?}");

    let open = store.open(&old.at, 10).await.unwrap_or_default();
    let is_kept = matches!(&open[..], [state] if state.attempt == 2
        && state.invisible_for > b.long() * 4);
    promise!(is_kept, "an extension changes only the timeout"; "{open:?}");
}
