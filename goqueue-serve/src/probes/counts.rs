//! The gauges of each queue.
//!
//! Counting may read many jobs, and all processes would get the same numbers. So a process leaves
//! them in the state store, and until they expire the others take them from there.

use std::{iter, time::Duration};

use goqueue_core::{
    Error, Queue, QueueName, Result,
    backlog::{Backlog, GroupInfo, few_at_a_time},
    driver::{MAX_RECORD, QueueStats, QuickStats, Record, RecordKey, RecordWrite, WriteCondition},
    select::Retries,
    telemetry::metric::QUEUE_LABEL,
};
use goqueue_middleware::Sampler;
use metrics::gauge;
use serde::{Deserialize, Serialize};

use super::metrics::{FRESH, label_of};

pub(super) const STARTABLE: &str = "goqueue_queue_startable";
pub(super) const WAITING: &str = "goqueue_queue_waiting";
pub(super) const GROUP_JOBS: &str = "goqueue_group_jobs";
pub(super) const GROUP_BLOCKED: &str = "goqueue_group_blocked";
pub(super) const GROUP_HELD: &str = "goqueue_group_held";

/// How many of the largest groups of a queue have gauges.
const GROUPS: usize = 10;
/// How many queues get their gauges at once. A sample that times out still has the gauges of the
/// earlier chunks.
const CHUNK: usize = 50;

#[derive(Debug, Serialize, Deserialize)]
struct Counts {
    /// The ready, scheduled, running and dead jobs.
    jobs: [u64; 4],
    oldest_ready: Option<Duration>,
    estimated: Vec<String>,
    startable: u64,
    waiting: Vec<(String, u64)>,
    groups: Vec<Group>,
    #[serde(default)]
    retries: Option<Retries>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Group {
    key: String,
    jobs: u64,
    blocked: u64,
    is_held: bool,
}

impl Counts {
    fn of(backlog: &Backlog) -> Self {
        let stats = &backlog.counts.stats;
        let estimated = &backlog.counts.estimated;
        let waiting = backlog.waiting.by_reason();

        Self {
            jobs: [stats.ready, stats.scheduled, stats.running, stats.dead],
            oldest_ready: stats.oldest_ready,
            estimated: estimated.iter().map(ToString::to_string).collect(),
            startable: backlog.startable,
            waiting: waiting.map(|(reason, jobs)| (reason.into(), jobs)).into(),
            groups: Vec::new(),
            retries: None,
        }
    }

    fn set_gauges(&self, queue: &QueueName) {
        let [ready, scheduled, running, dead] = self.jobs;
        let mut counts = QuickStats::exact(QueueStats {
            ready,
            scheduled,
            running,
            dead,
            oldest_ready: self.oldest_ready,
        });
        counts.estimated = self
            .estimated
            .iter()
            .flat_map(|state| state.parse())
            .collect();
        Sampler::set_counts(queue, &counts);
        if let Some(retries) = self.retries {
            Sampler::set_retries(queue, retries);
        }

        let label = (QUEUE_LABEL, queue.to_string());
        for (reason, jobs) in &self.waiting {
            gauge!(WAITING, &[label.clone(), ("reason", reason.clone())]).set(*jobs as f64);
        }
        for group in &self.groups {
            let labels = [label.clone(), ("group", label_of(&group.key))];
            gauge!(GROUP_JOBS, &labels).set(group.jobs as f64);
            gauge!(GROUP_BLOCKED, &labels).set(group.blocked as f64);
            gauge!(GROUP_HELD, &labels).set(u8::from(group.is_held));
        }
        gauge!(STARTABLE, &[label]).set(self.startable as f64);
    }
}

impl From<GroupInfo> for Group {
    fn from(group: GroupInfo) -> Self {
        Self {
            jobs: group.jobs(),
            blocked: group.blocked,
            is_held: group.hold.is_some(),
            key: group.key,
        }
    }
}

/// Returns a key with the record kind of worker reports, since `goqueue move` does not copy that
/// kind.
fn key(queue: &QueueName) -> RecordKey {
    RecordKey::new("worker", format!("counts {queue}"))
}

pub(super) async fn sample(queue: &Queue, names: &[QueueName]) -> Result<()> {
    let mut missing = Vec::new();
    for names in names.chunks(CHUNK * 10) {
        for (name, counts) in iter::zip(names, read(queue, names).await) {
            match counts {
                Some(counts) => counts.set_gauges(name),
                None => missing.push(name.clone()),
            }
        }
    }

    let mut all = Vec::with_capacity(missing.len());
    let mut stats = Vec::new();
    for names in missing.chunks(CHUNK) {
        for backlog in queue.backlogs(names).await? {
            let counts = Counts::of(&backlog);
            counts.set_gauges(&backlog.queue);
            stats.push(backlog.counts.stats);
            all.push(counts);
        }
    }

    // Last, since retries and groups take longest to count.
    for ((names, all), stats) in
        iter::zip(missing.chunks(CHUNK), all.chunks_mut(CHUNK)).zip(stats.chunks(CHUNK))
    {
        let reads = iter::zip(names, stats)
            .map(|(name, stats)| queue.retries(name, stats, Retries::SAMPLE));
        for (counts, retries) in iter::zip(&mut *all, few_at_a_time(Vec::from_iter(reads)).await?) {
            counts.retries = retries;
        }

        let groups = match queue.busy_groups_of(names, GROUPS).await {
            Err(Error::Unsupported { .. }) => Vec::new(),
            groups => groups?,
        };
        for ((name, counts), found) in iter::zip(names, &mut *all).zip(groups) {
            counts.groups = found.groups.into_iter().map(Group::from).collect();
            counts.set_gauges(name);
        }

        write(queue, names, all).await;
    }

    Ok(())
}

/// Returns the counts that another process has left. Without them, the caller counts.
async fn read(queue: &Queue, names: &[QueueName]) -> Vec<Option<Counts>> {
    let records = match queue.state_store() {
        Some(store) => store.read(names.iter().map(key).collect()).await.ok(),
        None => None,
    };
    let records = records.unwrap_or_else(|| vec![None; names.len()]);
    let decode = |record: Option<Record>| serde_json::from_slice(&record?.value).ok();
    records.into_iter().map(decode).collect()
}

async fn write(queue: &Queue, names: &[QueueName], all: &[Counts]) {
    let write = |(name, counts): (&QueueName, &Counts)| {
        let json = serde_json::to_vec(counts).ok();
        let record = Record::new(json.filter(|json| json.len() <= MAX_RECORD)?);
        let mut write = RecordWrite::new(key(name), WriteCondition::Always, Some(record));
        write.expires_in = Some(FRESH);
        Some(write)
    };
    let writes = Vec::from_iter(iter::zip(names, all).filter_map(write));

    if let Some(store) = queue.state_store().filter(|_| !writes.is_empty())
        && let Err(error) = store.write(writes).await
    {
        tracing::debug!(%error, "failed to store the counts of queues for other processes");
    }
}
