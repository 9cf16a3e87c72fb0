//! A dead letter of the log that was requeued, and that no consumer has read since.

use std::future::ready;

use goqueue::{
    Config, JobError,
    log::{Consumer, Letters, Log, MessageContext, NewMessage, TopicName},
};

use super::{Result, restarts::Effects, until};

const TOPIC: &str = "requeued";
const ID: &str = "order-1";

/// Runs a consumer until it has had a message. Returns the ids that its handler has seen.
async fn consume(log: &Log, fails: bool) -> Result<Vec<String>> {
    let effects = Effects::default();
    let ids = effects.clone();
    let handler = move |_: String, cx: MessageContext| {
        ids.add(cx.message().id.as_str());
        if fails {
            return ready(Err(JobError::permanent("as planned")));
        }
        ready(Ok(()))
    };

    let has_message = || ready(Ok(!effects.all().is_empty()));
    let mut waited = Ok(());
    Consumer::builder(log, TOPIC, "billing")
        .handle(handler)
        .build()?
        .run_until(async { waited = until("the message of a consumer", has_message).await })
        .await?;
    waited.map(|()| effects.all())
}

pub(super) async fn write(config: &Config) -> Result {
    let log = Log::connect(config).await?;
    let message = NewMessage::new(ID, "\"order\"", "customer");
    log.publish(TOPIC, [message]).await?;
    consume(&log, true).await?;

    let letters = TopicName::new(format!("{TOPIC}_dlq"))?;
    assert_eq!(log.admin().requeue(&letters, &Letters::All).await?, 1);
    Ok(log.close().await?)
}

pub(super) async fn read(config: &Config) -> Result {
    let log = Log::connect(config).await?;
    assert_eq!(consume(&log, false).await?, [ID]);
    Ok(log.close().await?)
}
