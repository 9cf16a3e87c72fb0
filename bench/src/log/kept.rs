//! The log beside acked messages that its topic keeps.

use std::time::Duration;

use goqueue::log::TopicName;

use super::{Outcome, Place, consume, publish};
use crate::{
    report::{self, Runs, count},
    sample::ROUND,
};

/// The messages that are published and consumed at a time.
const PART: usize = 10_000;
const PARTITIONS: usize = 8;

/// A log, with the number of messages that it has had.
struct Topic(Place, usize);

impl Topic {
    /// Publishes and acks one part, and returns how long the reading took. The subscription
    /// collects every second meanwhile.
    async fn pass(&mut self) -> Outcome<Duration> {
        let Self(place, sent) = self;
        *sent += PART;
        publish(&place.log, *sent - PART..*sent, 1_000, PARTITIONS).await?;
        consume(place, PART, 1).await
    }
}

/// Consumes in turns from a topic that keeps nothing, and from two that keep `most` messages and a
/// tenth of that.
pub(super) async fn run(url: &str, most: usize, rounds: usize) -> Outcome {
    let mut topics = Vec::new();
    for kept in [0, most / 10, most] {
        let mut topic = Topic(Place::new(url).await?, 0);
        if kept == 0 {
            let (admin, name) = (topic.0.log.admin(), TopicName::new("bench")?);
            admin.set_keep_acked(&name, Duration::ZERO).await?;
        }
        while topic.1 < kept {
            topic.pass().await?;
        }
        println!("{} messages are kept", count(kept));
        topics.push((kept, topic, Runs::default()));
    }

    for _ in 0..rounds {
        for (_, topic, runs) in &mut topics {
            let (before, mut took) = (topic.1, Duration::ZERO);
            while took < ROUND {
                took += topic.pass().await?;
            }
            runs.add_rate(topic.1 - before, took);
        }
    }

    let beside_none = topics[0].2.median();
    for (kept, topic, runs) in topics {
        if kept > 0 {
            let name = format!("consume beside {} kept messages", count(kept));
            report::figure(name, "x none", runs.median() / beside_none);
        }
        topic.0.drop().await?;
    }
    Ok(())
}
