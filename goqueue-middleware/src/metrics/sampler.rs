//! Periodically sets the gauges of queues, schedules, problems and a worker.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use goqueue_core::{
    Queue, QueueName, Result, WorkerHandle,
    backlog::few_at_a_time,
    driver::{JobState, QuickStats},
    select::{Retries, State},
    telemetry::metric::{
        DEPTH, ESTIMATED, KIND_LABEL, OLDEST_AGE, OVERDUE, PAUSED, PROBLEMS, QUEUE_LABEL,
        RESERVE_LATENCY, RETRYING, RETRYING_AGE, SAMPLE_ERRORS, SATURATION, SCHEDULE_LABEL,
        SETTLE_LATENCY, SKIPPED, STATE_LABEL,
    },
};
use goqueue_report::problems::{LogSource, ProblemGauge};
use metrics::{counter, gauge};
use parking_lot::Mutex;
use tokio::time::{MissedTickBehavior, interval};

/// A search for problems that takes longer counts as failed.
const PROBLEMS_TIMEOUT: Duration = Duration::from_secs(30);

/// Reads the state of the queues periodically: the number of jobs in each state, the age of the
/// oldest ready one, and whether it is paused. Also reads the schedules, and looks for the problems
/// that the dashboard shows.
///
/// All samplers of a backend read the same numbers for its queues, so one is enough for those. But
/// the load of a [worker](Self::worker) is only known in its process. To report it for all workers,
/// run a sampler beside each one, and combine the gauges of queues with `max`.
///
/// ```
/// # use std::time::Duration;
/// # use goqueue_core::Queue;
/// use goqueue_middleware::Sampler;
///
/// # fn example(queue: &Queue) {
/// tokio::spawn(Sampler::new(queue).every(Duration::from_secs(10)).run());
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "a sampler does nothing until it runs"]
pub struct Sampler {
    queue: Queue,
    names: Option<Vec<QueueName>>,
    worker: Option<WorkerHandle>,
    every: Duration,
    is_exact: bool,
    log: LogSource,
    known: Arc<Known>,
}

/// What earlier samples have left. A recorder keeps a gauge until it is set again, so the labels
/// are needed to reset those of a problem or a schedule that is gone.
#[derive(Debug, Default)]
struct Known {
    problems: ProblemGauge,
    kinds_and_queues: Mutex<BTreeSet<(String, String)>>,
    schedules: Mutex<BTreeSet<String>>,
}

impl Sampler {
    /// Creates a sampler of all queues of the backend, which runs every 15 s.
    pub fn new(queue: &Queue) -> Self {
        Self {
            queue: queue.clone(),
            names: None,
            worker: None,
            every: Duration::from_secs(15),
            is_exact: false,
            log: LogSource::default(),
            known: Arc::default(),
        }
    }

    /// Samples only these queues.
    pub fn queues(mut self, names: impl IntoIterator<Item = QueueName>) -> Self {
        self.names = Some(names.into_iter().collect());
        self
    }

    /// Also samples this worker: its saturation and the latencies of its backend.
    pub fn worker(mut self, worker: WorkerHandle) -> Self {
        self.worker = Some(worker);
        self
    }

    /// Looks for problems in this message log, instead of the log on the queue's backend. Needs
    /// the Cargo feature `log`.
    #[cfg(feature = "log")]
    pub fn with_log(mut self, log: &goqueue_log::Log) -> Self {
        self.log = LogSource::given(log);
        self
    }

    /// Sets the interval, at least 1 ms.
    pub fn every(mut self, time: Duration) -> Self {
        self.every = time.max(Duration::from_millis(1));
        self
    }

    /// Counts every job. By default, large backlogs on SQL databases are estimated, and the
    /// retrying jobs are counted among the first 1,000 scheduled jobs of each queue.
    pub fn exact(mut self) -> Self {
        self.is_exact = true;
        self
    }

    /// Samples until it is dropped. Failures are logged at level `WARN` and counted; the gauges
    /// keep their last values until the next interval.
    pub async fn run(self) {
        counter!(SAMPLE_ERRORS).increment(0);

        let mut ticks = interval(self.every);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

        loop {
            ticks.tick().await;
            if let Err(error) = self.sample().await {
                counter!(SAMPLE_ERRORS).increment(1);
                tracing::warn!(%error, "failed to sample the queues");
            }
        }
    }

    /// Samples once.
    ///
    /// # Errors
    /// Returns an error if the backend is unavailable or does not support counts.
    pub async fn sample(&self) -> Result<()> {
        self.sample_worker();
        // Sample the problems before any call that can fail, since a failing backend is reported as
        // a problem.
        self.sample_problems(PROBLEMS_TIMEOUT).await;

        let inspect = self.queue.inspect()?;
        let all;
        let names = match &self.names {
            Some(names) => names,
            None => {
                all = inspect.queues().await?;
                &all
            }
        };

        let count = async |name| {
            let counts = if self.is_exact {
                QuickStats::exact(inspect.stats(name).await?)
            } else {
                inspect.quick_stats(name).await?
            };
            Self::set_counts(name, &counts);

            let most = if self.is_exact {
                u64::MAX
            } else {
                Retries::SAMPLE
            };
            if let Some(retries) = self.queue.retries(name, &counts.stats, most).await? {
                Self::set_retries(name, retries);
            }
            Ok(())
        };

        few_at_a_time(Vec::from_iter(names.iter().map(count))).await?;
        self.sample_state(names).await
    }

    /// Sets the gauges for the counts of a queue.
    #[doc(hidden)]
    pub fn set_counts(queue: &QueueName, counts: &QuickStats) {
        tell(queue, counts);
    }

    /// Sets the gauges for the retrying jobs of a queue.
    #[doc(hidden)]
    pub fn set_retries(queue: &QueueName, retries: Retries) {
        let label = (QUEUE_LABEL, queue.to_string());
        let labels = [label.clone(), (STATE_LABEL, State::Retrying.to_string())];
        gauge!(ESTIMATED, &labels).set(u8::from(retries.is_partial));

        let labels = [label];
        gauge!(RETRYING, &labels).set(retries.jobs as f64);
        gauge!(RETRYING_AGE, &labels).set(Duration::from_millis(retries.oldest_ms));
    }

    /// Sets the gauges of the worker, which need no call.
    #[doc(hidden)]
    pub fn sample_worker(&self) {
        if let Some(worker) = &self.worker {
            sample_worker(worker);
        }
    }

    /// Searches for problems, and sets only the gauge `goqueue_problems`. A search that fails or
    /// takes longer than `limit` counts as a problem itself.
    pub async fn sample_problems(&self, limit: Duration) {
        let names = self.names.as_deref();
        let read = self
            .known
            .problems
            .read(&self.queue, names, &self.log, limit);
        let counts = read.await;

        let mut known = self.known.kinds_and_queues.lock();
        known.extend(counts.labels());
        for (kind, queue) in known.iter() {
            let labels = [(KIND_LABEL, kind.clone()), (QUEUE_LABEL, queue.clone())];
            gauge!(PROBLEMS, &labels).set(counts.value(kind, queue));
        }
    }

    /// Sets the gauges of pauses and schedules.
    #[doc(hidden)]
    pub async fn sample_state(&self, names: &[QueueName]) -> Result<()> {
        if self.queue.state_store().is_none() {
            return Ok(());
        }

        for (name, pause) in names.iter().zip(self.queue.pauses(names).await?) {
            let is_paused = pause.is_some();
            gauge!(PAUSED, QUEUE_LABEL => name.to_string()).set(u8::from(is_paused));
        }

        // Only declared schedules get gauges. Schedules that are set at run time would create too
        // many labels.
        let schedules = self.queue.declared_schedules().await?;
        for schedule in &schedules {
            let label = [(SCHEDULE_LABEL, schedule.name.clone())];
            gauge!(OVERDUE, &label).set(schedule.overdue());
            counter!(SKIPPED, &label).absolute(schedule.skipped);
        }

        let current = BTreeSet::from_iter(schedules.into_iter().map(|one| one.name));
        let mut known = self.known.schedules.lock();
        for deleted in known.difference(&current) {
            gauge!(OVERDUE, SCHEDULE_LABEL => deleted.clone()).set(0);
        }
        *known = current;
        Ok(())
    }
}

fn tell(queue: &QueueName, counts: &QuickStats) {
    for state in [JobState::Ready, JobState::Scheduled, JobState::Running] {
        let labels = [
            (QUEUE_LABEL, queue.to_string()),
            (STATE_LABEL, state.to_string()),
        ];
        gauge!(ESTIMATED, &labels).set(u8::from(counts.estimated.contains(&state)));
    }

    let stats = &counts.stats;
    let depth = |state: String, jobs: u64| {
        let labels = [(QUEUE_LABEL, queue.to_string()), (STATE_LABEL, state)];
        // Exact up to 2^53.
        gauge!(DEPTH, &labels).set(jobs as f64);
    };
    depth(JobState::Ready.to_string(), stats.ready);
    depth(JobState::Scheduled.to_string(), stats.scheduled);
    depth(JobState::Running.to_string(), stats.running);
    depth("dead".into(), stats.dead);

    let oldest = match stats.oldest_ready {
        Some(age) => age.as_secs_f64(),
        // SQS does not report the age, and 0 would mean that no job waits.
        None if stats.ready > 0 => f64::NAN,
        None => 0.0,
    };
    gauge!(OLDEST_AGE, QUEUE_LABEL => queue.to_string()).set(oldest);
}

fn sample_worker(worker: &WorkerHandle) {
    let stats = worker.stats();
    gauge!(SATURATION).set(stats.saturation);

    for (name, latency) in [
        (RESERVE_LATENCY, stats.reserve_latency),
        (SETTLE_LATENCY, stats.settle_latency),
    ] {
        if let Some(latency) = latency {
            gauge!(name).set(latency.average);
        }
    }
}
