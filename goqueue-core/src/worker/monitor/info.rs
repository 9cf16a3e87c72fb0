//! The report that each worker stores about itself, and how others read it.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Deserializer, Serialize, de::Error as _};
use tokio::{sync::Mutex, time::Instant};

use super::runs::{ReportedActivity, ReportedRun};
use crate::{
    error::{Result, capability},
    job::{JobId, QueueName, RunOptions},
    queue::Queue,
    registry::{choose, endpoint::EndpointInfo},
    store::WORKER,
    worker::{Shared, fetch::kept_slots::most_kept},
};

/// Workers report themselves at this interval.
pub(crate) const REPORT_INTERVAL: Duration = Duration::from_secs(15);
/// A worker that has not reported itself for this time counts as lost, in milliseconds: four
/// intervals.
const LOST_AFTER: u64 = 60_000;
/// Stands for the schedules that a report has no room for. No schedule has this name.
pub(super) const MORE_SCHEDULES: &str = "*";

/// A worker, as it last reported itself. Times are in milliseconds since the Unix epoch, by the
/// clock of the backend.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct WorkerInfo {
    /// Identifies the worker.
    pub id: String,
    /// The name of its machine.
    pub host: String,
    /// The id of its process.
    pub process: u32,
    /// Its queues, in order of preference.
    pub queues: Vec<QueueName>,
    /// The maximum number of jobs that it runs at the same time.
    pub concurrency: u64,
    /// The number of jobs that it held at its last report. This includes jobs without a slot, such
    /// as those that it had reserved ahead.
    pub running: u64,
    /// How many of those jobs had a slot.
    #[serde(default)]
    pub slots_in_use: u64,
    /// Its [`saturation`](crate::WorkerStats::saturation): the share of time in which it was fully
    /// loaded, from 0 to 1.
    pub saturation: f64,
    /// The number of runs since it started, successful or failed.
    pub finished: u64,
    /// How many of them failed.
    pub failed: u64,
    /// When it started, by the backend's clock.
    pub started_at: u64,
    /// When it reported this. Workers do so every 15 seconds.
    pub reported_at: u64,
    /// The endpoints to which it forwards jobs.
    #[serde(default)]
    pub endpoints: Vec<EndpointInfo>,
    /// How many milliseconds late its next report may be. Only present while `worker.idle_poll`
    /// slows down an idle worker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) rests_for: Option<u64>,
    // Hidden from the generated reference of the JSON, since `Queue::fleet` returns it empty.
    #[serde(flatten)]
    #[doc(hidden)]
    pub(super) internal: Internal,
}

/// The part of a report that only other workers and [`Queue::fleet`] read.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Internal {
    /// The job names and patterns that the worker has handlers for.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) handles: Vec<String>,
    /// The names of jobs that it keeps releasing, since it knows of no worker with their handler.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) lacks: Vec<String>,
    /// The names of jobs that it keeps releasing since it cannot read their payloads, with an
    /// error.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) unreadable: BTreeMap<String, String>,
    /// The names of which it has recently failed to read any payload. Only other workers read them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) cannot_read: Vec<String>,
    /// The options that its job types declare, by job name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(deserialize_with = "deserialize_types")]
    pub(super) types: BTreeMap<String, RunOptions>,
    /// The jobs that it had run longest. Selections read them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) jobs: Vec<ReportedRun>,
    /// What some of those runs have shown of themselves, in the same order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) activities: Vec<ReportedActivity>,
    /// The names of the schedules that it declares.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) schedules: Vec<String>,
    /// The suspects that it has recently put off.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) suspects: Vec<JobId>,
}

/// Reads the options through a JSON value. Otherwise their floats could not be read inside a
/// flattened struct if the program enables `arbitrary_precision` of `serde_json`.
fn deserialize_types<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<BTreeMap<String, RunOptions>, D::Error> {
    serde_json::from_value(serde_json::Value::deserialize(from)?).map_err(D::Error::custom)
}

impl WorkerInfo {
    /// Returns whether it had a free slot, apart from those that it keeps for queues without a running
    /// job.
    #[must_use]
    pub fn has_free_slot(&self) -> bool {
        let kept = most_kept(self.concurrency as usize, self.queues.len());
        self.slots_in_use + (kept as u64) < self.concurrency
    }

    fn has_handler(&self, name: &str, queue: &QueueName) -> bool {
        self.queues.contains(queue)
            && choose(
                &self.internal.handles,
                |pattern| (pattern, &[]),
                (name, queue),
            )
            .is_some()
    }

    pub(super) fn is_lost(&self, now: u64) -> bool {
        let silence = LOST_AFTER.saturating_add(self.rests_for.unwrap_or(0));
        self.reported_at.saturating_add(silence) < now
    }
}

impl Queue {
    /// Returns the reports of the live workers, and the time of the store.
    pub(super) async fn worker_reports(&self) -> Result<(Vec<WorkerInfo>, u64)> {
        let (mut workers, now) = self.all_worker_reports().await?;
        workers.retain(|worker| !worker.is_lost(now));
        Ok((workers, now))
    }

    /// Like [`worker_reports`](Self::worker_reports), with the last reports of lost workers.
    pub(super) async fn all_worker_reports(&self) -> Result<(Vec<WorkerInfo>, u64)> {
        let store = self.store(capability::WORKERS)?;
        let reports = store.list_all::<WorkerInfo>(WORKER).await?;
        let now = store.now().await?;

        let mut workers: Vec<_> = reports
            .into_iter()
            .map(|(_, report)| report.value)
            .collect();
        workers.sort_by(|a, b| (&a.host, a.started_at).cmp(&(&b.host, b.started_at)));
        Ok((workers, now))
    }
}

/// The reports of all workers, as a worker that gets jobs without a handler has last read them.
#[derive(Default)]
pub(in crate::worker) struct OtherWorkers(Mutex<Option<(Instant, Vec<WorkerInfo>)>>);

impl OtherWorkers {
    /// How long the reports are used before they are read again.
    const FRESH: Duration = Duration::from_secs(3);

    /// Returns whether a live worker serves the queue and has a handler for the name. False if the
    /// store cannot tell.
    pub(in crate::worker) async fn have_handler(
        &self,
        shared: &Shared,
        name: &str,
        queue: &QueueName,
    ) -> bool {
        self.any(shared, &|worker| worker.has_handler(name, queue))
            .await
    }

    /// Returns whether such a worker has not failed to read a payload of this name.
    pub(in crate::worker) async fn may_read(
        &self,
        shared: &Shared,
        name: &str,
        queue: &QueueName,
    ) -> bool {
        let may_read = |worker: &WorkerInfo| {
            worker.has_handler(name, queue)
                && worker.internal.cannot_read.iter().all(|own| own != name)
        };
        self.any(shared, &may_read).await
    }

    async fn any(&self, shared: &Shared, is_meant: &(dyn Fn(&WorkerInfo) -> bool + Sync)) -> bool {
        // The lock is held during the read, so that concurrent callers share it.
        let mut last = self.0.lock().await;
        last.take_if(|(read_at, _)| read_at.elapsed() >= Self::FRESH);

        if last.is_none() && !shared.is_store_away() {
            let reports = shared
                .stop
                .run_until_cancelled(shared.queue.worker_reports())
                .await;
            *last = Some((
                Instant::now(),
                reports.and_then(Result::ok).unwrap_or_default().0,
            ));
        }

        last.iter().flat_map(|(_, workers)| workers).any(is_meant)
    }
}
