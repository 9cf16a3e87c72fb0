//! The log with a key per message: a backlog of keys, and a topic whose keys are all finished.

use std::time::Duration;

use futures_util::StreamExt;
use goqueue::{
    log::{NewMessage, SubscriptionConfig},
    mysql::sqlx,
};
use tokio::time::{Instant, sleep};

use super::{Outcome, Place, consume, execute, publish};
use crate::{
    process,
    report::{self, Runs, count},
};

/// How long an idle subscriber is measured. It includes one collection.
const IDLE: Duration = Duration::from_secs(11);
const NEW_KEYS: u64 = 10;

/// Drains `keys` messages with a key each, in turns with as many in 8 partitions.
pub(super) async fn backlog(url: &str, keys: usize, rounds: usize) -> Outcome {
    let (mut runs, mut memory) = ([Runs::default(), Runs::default()], None);
    for round in 1..=rounds {
        for (partitions, runs) in [keys, 8].into_iter().zip(&mut runs) {
            let (start, place) = (Instant::now(), Place::new(url).await?);
            publish(&place.log, 0..keys, 1_000, partitions).await?;
            runs.add_rate(keys, consume(&place, keys, 1).await?);
            memory = memory.or_else(process::peak_resident_mb);
            place.drop().await?;
            // `compare` ends a step that prints nothing for minutes.
            let took = start.elapsed();
            println!("round {round}, {} keys: {took:.1?}", count(partitions));
        }
    }
    let ([many, few], name) = (runs, format!("backlog of {}", count(keys)));
    report::rate(&format!("{name} messages in 8 partitions"), &few);
    let name = format!("{name} keys");
    report::rate(&name, &many);
    let ratio = many.median() / few.median();
    report::figure(&name, "x 8 partitions", ratio);
    let memory = memory.unwrap_or(f64::NAN);
    report::figure(format!("{name}, peak memory"), "MB", memory);
    Ok(())
}

/// Measures an idle subscriber with the default settings beside `keys` finished keys, and beside
/// none.
pub(super) async fn finished(url: &str, keys: usize) -> Outcome {
    let (none, _) = idle(url, 0).await?;
    let (rows, slowest) = idle(url, keys).await?;
    let name = format!("beside {} finished keys", count(keys));
    report::figure(format!("idle {name}"), "rows read/s", rows);
    report::figure(format!("idle {name}"), "x rows beside none", rows / none);
    let name = format!("slowest of {NEW_KEYS} new keys {name}");
    report::figure(name, "ms", slowest.as_secs_f64() * 1_000.0);
    Ok(())
}

/// Returns the rows that the server reads per second, and the longest wait for a new key.
async fn idle(url: &str, keys: usize) -> Outcome<(f64, Duration)> {
    let mut place = Place::new(url).await?;
    // The rows that a key leaves once its message is acked and collected.
    for group in ["", "readers"] {
        for first in (0..keys).step_by(10_000) {
            let row = |n| format!("('bench', '{group}', 'order-{n:07}', 1, 1, 1)");
            let rows: Vec<_> = (first..keys.min(first + 10_000)).map(row).collect();
            let insert = format!(
                "INSERT INTO goqueue_queue_offsets (topic, consumer_group, partition_key, \
                 last_offset, done_offset, announced_offset) VALUES {}",
                rows.join(",")
            );
            execute(&mut place.bare, &insert).await?;
        }
    }
    let before = rows_read(&mut place).await?;
    let config = SubscriptionConfig::new("s", "readers");
    let mut subscription = place.log.subscribe("bench", config).await?;
    sleep(IDLE).await;
    let rows = (rows_read(&mut place).await? - before) / IDLE.as_secs_f64();
    let mut slowest = Duration::ZERO;
    for n in 0..NEW_KEYS {
        let (since, new) = (
            Instant::now(),
            NewMessage::new("a", "{}", format!("new-{n}")),
        );
        place.log.publish("bench", [new]).await?;
        let delivery = subscription.next().await.ok_or("the stream has ended")?;
        slowest = slowest.max(since.elapsed());
        delivery.ack().await?;
    }
    subscription.close().await;
    place.drop().await?;
    Ok((rows, slowest))
}

/// Returns how many rows the server has read for other connections than this one.
async fn rows_read(place: &mut Place) -> Outcome<f64> {
    let mut rows = 0.0;
    for (sign, query) in [
        (1.0, "SHOW GLOBAL STATUS LIKE 'Handler_read%'"),
        (-1.0, "SHOW SESSION STATUS LIKE 'Handler_read%'"),
    ] {
        let counters: Vec<(String, String)> =
            sqlx::query_as(query).fetch_all(&mut place.bare).await?;
        for (_, value) in counters {
            rows += sign * value.parse::<f64>()?;
        }
    }
    Ok(rows)
}
