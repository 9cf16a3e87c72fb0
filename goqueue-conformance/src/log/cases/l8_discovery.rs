//! L8. The cost of discovering partitions depends on the number of partitions, not of messages.

use std::time::Duration;

use goqueue_log::TopicName;
use tokio::time::Instant;

use crate::{
    check::promise,
    log::{
        LogHarness,
        bench::{Bench, group, message},
    },
};

const PARTITIONS: usize = 10;
/// The number of messages per partition of the larger topic.
const MESSAGES: usize = 300;

async fn fill(b: &Bench<'_>, topic: &str, each: usize) -> TopicName {
    let all = (0..PARTITIONS * each).map(|n| message(&n.to_string(), &format!("p{}", n / each)));
    b.log.publish(topic, all).await.expect("publish succeeds");
    TopicName::new(topic).expect("a topic")
}

/// Returns the duration of one listing.
async fn list(b: &Bench<'_>, topic: &TopicName) -> Duration {
    let asked = Instant::now();
    let found = b.backend.offsets().partitions(topic, &group("g")).await;
    let count = found.map(|found| found.len());
    promise!(matches!(count, Ok(PARTITIONS)), "{PARTITIONS} partitions are found"; "{count:?}");
    asked.elapsed()
}

/// Compares listings in pairs. If they cost the same, a stall is as likely to hit one as the other,
/// so at least half of the pairs are alike on any machine. A tenth is required.
pub(crate) async fn discovery_does_not_read_messages(h: &dyn LogHarness) {
    let b = Bench::new(h).await;
    let few = fill(&b, "few", 1).await;
    let many = fill(&b, "many", MESSAGES).await;

    let mut alike = 0;
    for _ in 0..100 {
        alike += u32::from(list(&b, &many).await <= list(&b, &few).await * 4);
    }

    promise!(
        alike >= 10,
        "with {MESSAGES} times the messages a listing takes about as long";
        "it did in {alike} of 100 pairs"
    );
}
