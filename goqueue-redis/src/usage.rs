//! Finds out which data takes the memory of a server that is full, or nearly so.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::try_join_all;
use goqueue_core::{
    Result,
    driver::{Inspect, RecordKey},
};
use redis::cmd;
use tokio::time::Instant;

use crate::{RedisDriver, info::Info, scripts::key};

/// The most queues whose keys are measured.
const QUEUES: usize = 200;
/// For how long records are counted. Those that are not reached by then are unknown data.
const COUNT_FOR: Duration = Duration::from_secs(5);
/// How many keys one call looks at, and how many records of each kind are measured.
const SAMPLE: usize = 1_000;

/// Something that takes memory.
struct Part {
    what: String,
    bytes: u64,
    fix: String,
}

/// Returns the largest parts of the data, and how to shrink the first one.
pub(crate) async fn largest(driver: &RedisDriver, infos: &[Info]) -> Result<(String, String)> {
    let mut parts = parts(driver).await?;
    parts.extend(records(driver).await?);

    // The server can only add up the keys whose names are known.
    let masters = infos.iter().filter(|info| !info.is_replica());
    let sizes = masters.filter_map(|info| info.field("used_memory_dataset")?.parse::<u64>().ok());
    let measured: u64 = parts.iter().map(|part| part.bytes).sum();
    parts.push(Part {
        what: "unknown data, which was not measured".into(),
        bytes: sizes.sum::<u64>().saturating_sub(measured),
        fix: "find out what it is with `redis-cli --scan` and `MEMORY USAGE`".into(),
    });

    parts.sort_by_key(|part| std::cmp::Reverse(part.bytes));
    let shown = parts.iter().take(3).filter(|part| part.bytes > 0);
    let shown = shown.map(|part| {
        format!(
            "{:.1} MiB by {}",
            part.bytes as f64 / 1_048_576.0,
            part.what
        )
    });

    let found = Vec::from_iter(shown).join(", ");
    Ok((found, parts.swap_remove(0).fix))
}

async fn parts(driver: &RedisDriver) -> Result<Vec<Part>> {
    let mut parts = vec![Part {
        what: "finished jobs".into(),
        bytes: size(driver, "@finished", &["runs", "run_index"]).await?,
        fix: "lower `finished.keep`, or set `finished.url`".into(),
    }];

    for queue in driver.queues().await?.iter().take(QUEUES) {
        let queue = queue.as_str();
        parts.push(Part {
            what: format!("the dead letters of queue `{queue}`"),
            bytes: size(driver, queue, &["dead", "dead_ids", "dead_times"]).await?,
            fix: format!("delete dead letters with `goqueue dead delete {queue} --all`"),
        });
        parts.push(Part {
            what: format!("the jobs of queue `{queue}`"),
            bytes: size(
                driver,
                queue,
                &["ready", "scheduled", "blocked", "running", "ids"],
            )
            .await?,
            fix: format!("let workers run the jobs, or delete them with `goqueue purge {queue}`"),
        });
    }

    Ok(parts)
}

/// Returns what the records of a kind hold, and how to shrink them.
fn purpose_of(kind: &str) -> (&'static str, &'static str) {
    match kind {
        "signal" => (
            "signals",
            "send smaller signals, or give them a shorter `keep`",
        ),
        "message" | "inbox" => (
            "unread messages",
            "let jobs receive their messages, or send smaller ones",
        ),
        "step" | "steps" | "waiter" | "caller" | "waketimer" => (
            "the steps and waits of jobs",
            "let these jobs end, or return smaller values from steps",
        ),
        "job" => (
            "the results of tracked jobs",
            "track jobs for a shorter time, or return smaller outputs",
        ),
        "attempts" => (
            "the errors of earlier attempts",
            "fix the failing jobs, or cancel them",
        ),
        _ if kind == "workflow" || kind.starts_with("batch") => (
            "batches and workflows",
            "give them a shorter `keep`, or smaller payloads and outputs",
        ),
        _ => (
            "other records of goqueue",
            "find the largest kind among the keys that end with `:state:KIND`",
        ),
    }
}

/// Estimates the memory of the records, from their number and a sample of each kind.
async fn records(driver: &RedisDriver) -> Result<Vec<Part>> {
    let mut kinds = BTreeMap::<_, (u64, Vec<RecordKey>)>::new();
    let began = Instant::now();
    let mut after = None;

    loop {
        let page = driver.0.record_keys(after.as_deref(), SAMPLE).await?;
        for key in page.items {
            let (count, sample) = kinds.entry(key.kind).or_default();
            *count += 1;
            if sample.len() < SAMPLE {
                sample.push(key);
            }
        }

        after = page.next;
        if after.is_none() || began.elapsed() > COUNT_FOR {
            break;
        }
    }

    let mut purposes = BTreeMap::<_, u64>::new();
    for (kind, (count, sample)) in kinds {
        let name = format!("state:{kind}");
        let names = [name.as_str()];
        let sizes = try_join_all(sample.iter().map(|key| size(driver, &key.id, &names))).await?;
        *purposes.entry(purpose_of(kind)).or_default() +=
            sizes.iter().sum::<u64>() * count / sample.len() as u64;
    }

    let part = |((what, fix), bytes): ((&str, &str), u64)| Part {
        what: what.into(),
        bytes,
        fix: fix.into(),
    };
    Ok(purposes.into_iter().map(part).collect())
}

/// Estimates the bytes of some keys with one hash tag, from a sample of their elements.
async fn size(driver: &RedisDriver, tag: &str, names: &[&str]) -> Result<u64> {
    let mut bytes = 0;
    for name in names {
        let mut usage = cmd("MEMORY");
        usage.arg("USAGE").arg(key(&driver.0.prefix, tag, name));
        usage.arg("SAMPLES").arg(100);

        let size: Option<u64> = driver.0.connection.send("measure a key", &usage).await?;
        bytes += size.unwrap_or_default();
    }

    Ok(bytes)
}
