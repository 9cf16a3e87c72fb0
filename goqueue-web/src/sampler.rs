//! The counts of all queues, read once for all visitors.
//!
//! Reading takes at most a twentieth of the time, except after an action. While the backend is
//! unavailable, the last numbers stay, with their age and the cause.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use goqueue_core::{Queue, QueueName, Result, backlog::Backlog};
use parking_lot::RwLock;
use tokio::{
    sync::Mutex,
    time::{Instant, sleep, timeout},
};

use crate::report::{
    history::History,
    human::now,
    json::{QueueLine, StatsUpdate, WatchedQueue},
    quick_counts,
};

/// The shortest time between two readings.
const MIN_REST: Duration = Duration::from_millis(1_500);
/// After a reading, the sampler waits this many times as long as the reading took.
const REST: u32 = 20;
/// Replaces `REST` while the backend is unavailable, so that its return is noticed soon.
const REST_AFTER_ERROR: u32 = 4;
/// A backend that takes longer for one queue counts as unavailable.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// The time between two points of a sparkline.
const STEP: Duration = Duration::from_secs(15);
/// The number of points of a sparkline: 15 minutes.
const POINTS: usize = 60;

/// The counts at one time.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sample {
    /// The last counts, the time they were read, and why there are no newer ones.
    pub(crate) stats: StatsUpdate,
    /// The number of ready jobs of each queue in the last 15 minutes, oldest first.
    pub(crate) lines: BTreeMap<String, VecDeque<u64>>,
    /// What the jobs of each queue wait for. Empty if that could not be read.
    pub(crate) backlogs: BTreeMap<String, Backlog>,
    /// How many changes there had been when the reading began.
    changes: u64,
}

impl Sample {
    pub(crate) fn queue(&self, name: &str) -> Option<&WatchedQueue> {
        let mut queues = self.stats.queues.iter();
        queues.find(|queue| queue.line.queue == name)
    }

    pub(crate) fn queue_lines(&self) -> Vec<&QueueLine> {
        self.stats.queues.iter().map(|queue| &queue.line).collect()
    }

    pub(crate) fn dead(&self) -> u64 {
        self.stats.queues.iter().map(|queue| queue.line.dead).sum()
    }
}

#[derive(Debug)]
pub(crate) struct Sampler {
    queue: Queue,
    last: RwLock<Option<Arc<Sample>>>,
    reading: Mutex<Reading>,
    /// How often something was changed in the dashboard.
    changes: AtomicU64,
}

#[derive(Debug, Default)]
struct Reading {
    /// When to read again.
    next: Option<Instant>,
    history: History,
    /// When the lines got their last point.
    point: Option<Instant>,
}

impl Sampler {
    pub(crate) fn new(queue: Queue) -> Self {
        Self {
            queue,
            last: RwLock::default(),
            reading: Mutex::default(),
            changes: AtomicU64::default(),
        }
    }

    /// Returns the last counts, and reads them if they are old. Only the first caller waits for
    /// that, unless the last counts are from before a change.
    pub(crate) async fn sample(&self) -> Arc<Sample> {
        let changes = self.changes.load(Relaxed);
        let is_current = |last: &Arc<Sample>| last.changes >= changes;
        let last = self.last.read().clone().filter(is_current);
        let mut reading = match (self.reading.try_lock(), last) {
            (Ok(reading), _) => reading,
            (Err(_), Some(last)) => return last,
            (Err(_), None) => self.reading.lock().await,
        };

        let last = self.last.read().clone();
        if let Some(last) = &last
            && is_current(last)
            && reading.next.is_some_and(|next| Instant::now() < next)
        {
            return Arc::clone(last);
        }

        let mut last = last.as_deref().cloned().unwrap_or_default();
        last.changes = self.changes.load(Relaxed);
        let sample = Arc::new(self.read(&mut reading, last).await);
        *self.last.write() = Some(Arc::clone(&sample));
        sample
    }

    /// Makes the next call read the counts, because they were changed.
    pub(crate) fn expire(&self) {
        self.changes.fetch_add(1, Relaxed);
    }

    async fn read(&self, reading: &mut Reading, mut sample: Sample) -> Sample {
        let started = Instant::now();
        let result: Result<Vec<WatchedQueue>, String> = async {
            let mut lines = Vec::new();
            let names = in_time(async { self.queue.inspect()?.queues().await }).await?;
            // Only a few queues share one timeout, since a count may take long.
            for names in names.chunks(8) {
                lines.extend(in_time(quick_counts(&self.queue, names)).await?);
            }
            Ok(lines)
        }
        .await;

        let lines = result.iter().flatten().map(|queue| &queue.line);
        let waiting = lines.filter(|line| line.ready + line.scheduled > 0);
        let names = Vec::from_iter(waiting.flat_map(|line| QueueName::new(&line.queue)));
        let backlogs = in_time(self.queue.backlogs(&names))
            .await
            .unwrap_or_default();
        let by_name = backlogs.into_iter().map(|one| (one.queue.to_string(), one));
        sample.backlogs = by_name.collect();

        let ended = Instant::now();
        let rest = if result.is_ok() {
            REST
        } else {
            REST_AFTER_ERROR
        };
        reading.next = Some(ended + ((ended - started) * rest).max(MIN_REST));

        match result {
            Ok(lines) => {
                sample.stats = StatsUpdate {
                    at: now(),
                    error: None,
                    queues: reading.history.add(ended, lines),
                };
                if reading.point.is_none_or(|point| ended >= point + STEP) {
                    reading.point = Some(ended);
                    sample.add_points();
                }
            }
            Err(error) => sample.stats.error = Some(error),
        }

        sample
    }
}

async fn in_time<T>(read: impl Future<Output = Result<T>>) -> Result<T, String> {
    match timeout(READ_TIMEOUT, read).await {
        Ok(result) => result.map_err(|error| error.to_string()),
        Err(_) => Err(format!("no answer within {READ_TIMEOUT:?}")),
    }
}

impl Sample {
    fn add_points(&mut self) {
        let queues = &self.stats.queues;
        self.lines
            .retain(|name, _| queues.iter().any(|queue| queue.line.queue == *name));

        for WatchedQueue { line, .. } in queues {
            let points = self.lines.entry(line.queue.clone()).or_default();
            if points.len() == POINTS {
                points.pop_front();
            }
            points.push_back(line.ready);
        }
    }
}

/// Takes samples until the dashboard is dropped, so that the sparklines have points even while
/// there is no visitor.
pub(crate) async fn sample_periodically(sampler: Weak<Sampler>) {
    while let Some(sampler) = sampler.upgrade() {
        sampler.sample().await;
        drop(sampler);
        sleep(STEP).await;
    }
}
