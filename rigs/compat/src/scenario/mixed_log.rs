//! A publisher and a consumer that share a topic and a group with those of another version.

use std::{fs::OpenOptions, io::Write, path::Path, sync::Arc, time::Duration};

use goqueue::{
    JobResult,
    log::{Consumer, Log, Message, NewMessage},
};
use serde::{Deserialize, Serialize};

use super::{Result, config, mixed::side};

pub(crate) const TOPIC: &str = "mixed";
/// The number of keys that are used again and again.
const KEYS: usize = 40;

/// A line of the ledger.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Arrival {
    pub(crate) key: String,
    pub(crate) id: String,
    pub(crate) offset: u64,
    pub(crate) is_old_subscriber: bool,
}

/// Returns the keys and ids that one version publishes in a round. A key has each version, both and
/// none as its publishers in turn. Each round also has new keys.
pub(crate) fn messages(round: usize, is_old: bool) -> Vec<(String, String)> {
    let has_turn = |key: &usize| [usize::from(is_old), 2].contains(&((key + round) % 4));
    let used = (0..KEYS).filter(has_turn).map(|key| format!("key-{key}"));
    let new = [side(is_old), "both"].map(|of| format!("{of}-{round}"));
    let two = |key: String| [1, 2].map(|n| (key.clone(), format!("{}-{round}-{n}", side(is_old))));
    used.chain(new).flat_map(two).collect()
}

/// Publishes the messages of one version in a round.
///
/// # Errors
/// If a call fails.
pub async fn publish(settings: &str, round: usize, is_old: bool) -> Result {
    let log = Log::connect(&config(settings)?).await?;
    for chunk in messages(round, is_old).chunks(5) {
        let chunk = chunk.iter().map(|(key, id)| NewMessage::new(id, "", key));
        log.publish(TOPIC, chunk).await?;
    }
    Ok(log.close().await?)
}

/// Writes each message to the ledger and acks it, until `stop` completes.
///
/// # Errors
/// If a call fails.
pub async fn subscribe(
    settings: &str,
    ledger: &Path,
    is_old: bool,
    stop: impl Future<Output = ()> + Send,
) -> Result {
    let log = Log::connect(&config(settings)?).await?;
    let ledger = Arc::new(OpenOptions::new().append(true).open(ledger)?);
    let append = move |message: Message, _| async move {
        let line = serde_json::to_string(&Arrival {
            key: message.partition.to_string(),
            id: message.id.to_string(),
            offset: message.offset,
            is_old_subscriber: is_old,
        })?;
        (&*ledger).write_all((line + "\n").as_bytes())?;
        JobResult::Ok(())
    };
    Consumer::builder(&log, TOPIC, "billing")
        .handle(append)
        // Collection follows this interval too.
        .configure(|config| config.partition_discovery_interval = Duration::from_millis(100))
        .build()?
        .run_until(stop)
        .await?;
    Ok(log.close().await?)
}
