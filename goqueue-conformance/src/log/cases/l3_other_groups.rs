//! L3. A dead letter of one group does not affect other groups.

use crate::{
    check::promise,
    log::{
        LogHarness,
        bench::{Bench, id, letters, topic},
    },
};

pub(crate) async fn a_dead_letter_does_not_affect_other_groups(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    b.keep(&topic()).await;
    b.publish("p", &["a"]).await;

    let mut one = b.subscribe(b.config("s", "one")).await;
    let rejected = b.next(&mut one).await.reject("no").await;
    promise!(rejected.is_ok(), "group one rejects it"; "{rejected:?}");
    b.drained("one", "p").await;

    let mut two = b.subscribe(b.config("s", "two")).await;
    let delivery = b.next(&mut two).await;
    promise!(id(&delivery) == "a", "group two still reads it"; "{delivery:?}");
}

pub(crate) async fn two_groups_create_two_dead_letters(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    b.keep(&topic()).await;
    b.publish("p", &["a"]).await;

    for group in ["one", "two"] {
        let mut subscription = b.subscribe(b.config("s", group)).await;
        let rejected = b
            .next(&mut subscription)
            .await
            .reject(format!("no, says {group}"))
            .await;
        promise!(rejected.is_ok(), "group {group} rejects it"; "{rejected:?}");
        b.drained(group, "p").await;
    }

    let stored = b.stored(&letters()).await;
    let facts: Vec<_> = stored
        .iter()
        .filter_map(|letter| letter.dead_letter())
        .collect();
    let told: Vec<_> = facts
        .iter()
        .map(|f| (f.group.as_str(), f.last_error.as_str()))
        .collect();
    let expected = [("one", "no, says one"), ("two", "no, says two")];
    promise!(told == expected, "each names its group"; "{stored:?}");

    // Storing the same failure twice creates one dead letter.
    let hand = b.hand("s", "one", "p").await;
    let reset = b.log.admin().reset_offset(&hand.at, 0).await;
    promise!(matches!(reset, Ok(Some(0))), "group one reads it again"; "{reset:?}");

    let mut subscription = b.subscribe(b.config("s", "one")).await;
    let rejected = b.next(&mut subscription).await.reject("no").await;
    promise!(rejected.is_ok(), "and rejects it again"; "{rejected:?}");
    b.drained("one", "p").await;

    let count = b.stored(&letters()).await.len();
    promise!(count == 2, "there are two dead letters"; "there are {count}");
}
