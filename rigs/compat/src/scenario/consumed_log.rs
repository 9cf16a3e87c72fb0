//! A topic whose consumer has stopped. It has acked one key and dead-lettered a message. A failed
//! and a snoozed message each block a later one.

use std::{future::ready, time::Duration};

use goqueue::{
    Config, JobError, JobResult,
    driver::PageRequest,
    log::{Consumer, Log, MessageContext, NewMessage, TopicName},
};

use super::{Result, restarts::Effects, until};

const TOPIC: &str = "consumed";
const PAUSE: Duration = Duration::from_secs(3);

/// Runs a consumer until it has handled `last`, each as `PAYLOAD#ATTEMPT`. Returns all that it has
/// handled, in the order of each key.
async fn consume(log: &Log, last: &[&str], result: fn(&str) -> JobResult) -> Result<Vec<String>> {
    let effects = Effects::default();
    let handled = effects.clone();
    let handler = move |payload: String, cx: MessageContext| {
        let delivery = format!("{payload}#{}", cx.attempt());
        handled.add(&delivery);
        ready(result(&delivery))
    };
    let is_done = || ready(Ok(last.iter().all(|one| effects.has(one))));
    let mut waited = Ok(());
    Consumer::builder(log, TOPIC, "billing")
        .handle(handler)
        .build()?
        .run_until(async { waited = until("the messages of a consumer", is_done).await })
        .await?;
    let mut all = effects.all();
    all.sort_by_key(|delivery| delivery.chars().next());
    waited.map_err(|error| format!("{error}, after {all:?}"))?;
    Ok(all)
}

pub(super) async fn write(config: &Config) -> Result {
    let log = Log::connect(config).await?;
    // The first letter of an id is its key.
    let message = |id: &str| NewMessage::new(id, format!("{id:?}"), &id[..1]);
    let ids = ["a1", "b1", "b2", "c1", "c2", "d1", "d2"];
    log.publish(TOPIC, ids.map(message)).await?;
    let result = |delivery: &str| match delivery {
        "b1#1" => Err(JobError::retry_in(PAUSE, "later")),
        // A slow writer gets to the retry, and leaves that attempt to the reader.
        "b1#2" | "d1#1" => Err(JobError::snooze(PAUSE)),
        "c1#1" => Err(JobError::permanent("as planned")),
        _ => Ok(()),
    };
    consume(&log, &["a1#1", "b1#1", "c2#1", "d1#1"], result).await?;
    Ok(log.close().await?)
}

pub(super) async fn read(config: &Config) -> Result {
    let log = Log::connect(config).await?;
    let handled = consume(&log, &["b2#1", "d2#1"], |_| Ok(())).await?;
    assert_eq!(handled, ["b1#2", "b2#1", "d1#1", "d2#1"]);
    let admin = log.admin();
    let groups = admin.groups(&TopicName::new(TOPIC)?).await?;
    let lags = groups.iter().map(|(name, of)| (name.as_str(), of.lag));
    assert_eq!(Vec::from_iter(lags), [("billing", 0)]);
    let letters = TopicName::new(format!("{TOPIC}_dlq"))?;
    let letters = admin
        .messages(&letters, None, PageRequest::first(9))
        .await?;
    let payloads = Vec::from_iter(letters.items.iter().map(|letter| &letter.payload));
    assert_eq!(payloads, ["\"c1\""]);
    Ok(log.close().await?)
}
