//! The subscriber process with a `Consumer`, and the check of its effects.

use std::{fs::OpenOptions, io::Write, path::Path, sync::Arc, time::Duration};

use goqueue_core::{JobError, JobResult, RetryPolicy};
use goqueue_log::{Consumer, Log, Message, MessageContext, SubscriptionConfig};
use tokio::time::sleep;

use super::{ATTEMPTS, GROUP, PARTITIONS, TOPIC, deliveries};

/// So long that no process stalls between the last extension of a message and its effect.
const VISIBILITY: Duration = Duration::from_secs(10);

/// Records an effect for each message, until the process is killed or its parent exits.
pub(super) async fn consume(log: &Log, mut config: SubscriptionConfig, ledger: &Path) {
    config.visibility_timeout = VISIBILITY;
    config.retry = RetryPolicy::exponential(Duration::from_millis(20)).max_attempts(ATTEMPTS);
    let file = OpenOptions::new().create(true).append(true).open(ledger);
    let file = Arc::new(file.unwrap());
    let handler = async move |message: Message, cx: MessageContext| {
        let number = u32::from_le_bytes(message.payload[..].try_into().unwrap());
        match (number % 997, cx.attempt()) {
            (0..20, 1) => return Err(JobError::from("failed")),
            (20, 1) => panic!("a planned panic"),
            (21..40, _) => sleep(Duration::from_millis(200)).await,
            _ if number == 5_000 => sleep(VISIBILITY + VISIBILITY / 10).await,
            _ => sleep(Duration::from_millis(u64::from(number % 7))).await,
        }
        let line = [number % PARTITIONS, number, cx.attempt()].map(u32::to_le_bytes);
        (&*file).write_all(line.as_flattened()).unwrap();
        JobResult::Ok(())
    };
    std::panic::set_hook(Box::new(|_| ()));
    let parent = tokio::task::spawn_blocking(|| std::io::read_to_string(std::io::stdin()));
    let consumer = Consumer::builder(log, TOPIC, GROUP)
        .configure(|own| *own = config)
        // The kills may interrupt a slow message several times.
        .max_lost_consumers(ATTEMPTS)
        .concurrency(32)
        .handle(handler);
    let stop = async { drop(parent.await) };
    consumer.build().unwrap().run_until(stop).await.unwrap();
    log.close().await.unwrap();
}

/// Checks that each effect is that of the key's next message, or repeats the last one. Returns
/// their number.
pub(super) fn check(ledger: &Path, messages: u32) -> usize {
    let effects = deliveries(ledger);
    let mut next = Vec::from_iter(0..PARTITIONS);
    for &[partition, number, _] in &effects {
        let next = &mut next[partition as usize];
        assert!(
            number == *next || number + PARTITIONS == *next,
            "partition {partition}: expected {next}, got {number}"
        );
        *next = number + PARTITIONS;
    }
    assert!(
        next.iter().all(|next| *next >= messages),
        "lost messages: {next:?}"
    );
    effects.len()
}
