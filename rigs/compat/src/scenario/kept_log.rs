//! A topic that keeps acked messages. Its group has finished one key, and has not yet been told of
//! two new messages.

use futures_util::StreamExt;
use goqueue::{
    Config,
    log::{Log, NewMessage, SubscriptionConfig, TopicName},
};
use tokio::time::timeout;

use super::{PATIENCE, Result, suspended::WEEKS};

const TOPIC: &str = "kept";

/// The first letter of an id is its key.
fn message(id: &str) -> NewMessage {
    NewMessage::new(id, id.to_owned(), &id[..1])
}

/// Acks exactly these messages, in their order within each key.
async fn expect(log: &Log, group: &str, ids: &[&str]) -> Result {
    let mut deliveries = log
        .subscribe(TOPIC, SubscriptionConfig::new("s", group))
        .await?;
    let mut arrived = Vec::new();
    for _ in ids {
        let delivery = timeout(PATIENCE, deliveries.next()).await?;
        let delivery = delivery.ok_or("the subscription has ended")?;
        assert_eq!(delivery.attempt(), 1);
        arrived.push(delivery.message().id.to_string());
        delivery.ack().await?;
    }
    deliveries.close().await;
    arrived.sort_by_key(|id| id.chars().next());
    assert_eq!(arrived, ids, "{group}");
    Ok(())
}

pub(super) async fn write(config: &Config) -> Result {
    let log = Log::connect(config).await?;
    log.admin()
        .set_keep_acked(&TopicName::new(TOPIC)?, WEEKS)
        .await?;
    log.publish(TOPIC, ["a1", "b1"].map(message)).await?;
    expect(&log, "billing", &["a1", "b1"]).await?;
    log.publish(TOPIC, ["a2", "c1"].map(message)).await?;
    Ok(log.close().await?)
}

pub(super) async fn read(config: &Config) -> Result {
    let log = Log::connect(config).await?;
    let topic = TopicName::new(TOPIC)?;
    assert_eq!(log.admin().keep_acked(&topic).await?, WEEKS);
    let groups = log.admin().groups(&topic).await?;
    let lags = groups.iter().map(|(name, of)| (name.as_str(), of.lag));
    assert_eq!(Vec::from_iter(lags), [("billing", 2)]);
    expect(&log, "billing", &["a2", "c1"]).await?;
    expect(&log, "audit", &["a1", "a2", "b1", "c1"]).await?;
    Ok(log.close().await?)
}
