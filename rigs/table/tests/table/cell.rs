//! One cell of the table: its queues, its worker, and waiting for events.

use std::{rc::Rc, time::Duration};

use goqueue::{
    EnqueueHook, QueueName, Report, WorkerBuilder, WorkerHandle, driver::QueueStats, prelude::*,
    select::JobSelection,
};
use tokio::{
    sync::OnceCell,
    time::{Instant, sleep},
};

use super::{
    backend::Backend,
    jobs::{self, HOUR},
    log::Log,
    rows::{Deploy, Row},
    table::Check,
};
use crate::backends::unique;

/// The time after which a worker repeats the pushes of a batch that it has seen unfinished.
const REPAIRED_AFTER: Duration = Duration::from_secs(10);

pub(super) struct Cell {
    pub(super) backend: Backend,
    pub(super) row: Row,
    pub(super) queue: Queue,
    pub(super) outbox: Queue,
    /// The name of its queue. Also its tag, and any other name that cells must not share.
    pub(super) name: String,
    /// The name of its second queue.
    pub(super) other: String,
    pub(super) log: Log,
    backend_of_column: Rc<OnceCell<Backend>>,
    worker: Option<WorkerHandle>,
    has_usual_worker: bool,
    created_at: Instant,
}

impl Cell {
    pub(super) fn new(
        backend: Backend,
        backend_of_column: Rc<OnceCell<Backend>>,
        row: Row,
    ) -> Self {
        let name = format!("q{}", &unique()[12..]);

        Self {
            row,
            queue: backend.queue.clone(),
            outbox: backend.outbox.clone(),
            other: format!("{name}-other"),
            name,
            log: Log::default(),
            worker: None,
            has_usual_worker: false,
            created_at: Instant::now(),
            backend,
            backend_of_column,
        }
    }

    /// Changes to a backend that only has the queues of this column. A call that reads all queues
    /// would otherwise read those of hundreds of earlier cells.
    pub(super) async fn leave_other_columns(&mut self) {
        let connect = || Backend::connect(self.backend.driver);
        self.backend = self.backend_of_column.get_or_init(connect).await.for_cell();

        self.queue = self.backend.queue.clone();
        self.outbox = self.backend.outbox.clone();
    }

    /// Changes to a backend that no other cell has.
    pub(super) async fn use_own_backend(&mut self) {
        self.backend_of_column = Rc::default();
        self.leave_other_columns().await;
    }

    /// Adds a hook for the producer and for later workers.
    pub(super) fn add_hook(&mut self, hook: impl EnqueueHook + Clone) {
        self.queue = self.queue.with_hook(hook.clone());
        self.outbox = self.outbox.with_hook(hook);
    }

    pub(super) fn keep_payloads_up_to(&mut self, bytes: usize) {
        let mut config = self.queue.config().clone();
        config.finished.max_payload = bytes;
        self.queue = self.queue.with_config(config);
    }

    pub(super) fn keep_finished_jobs(&mut self) {
        let mut config = self.queue.config().clone();
        config.finished.keep = Some(HOUR);
        self.queue = self.queue.with_config(config);
    }

    /// Returns a worker for both queues.
    pub(super) fn worker(&self) -> WorkerBuilder {
        let log = self.log.clone();

        jobs::register(Worker::builder(&self.queue).only_registered())
            .queue(&self.name, 1)
            .queue(&self.other, 1)
            .concurrency(4)
            .history(false)
            .retry(RetryPolicy::constant(Duration::from_millis(100)))
            .state(log.clone())
            .state(self.backend.database.clone())
            .on_job_complete(move |metrics| log.add_metrics(metrics))
    }

    /// Starts the usual worker, unless a worker runs.
    pub(super) fn start(&mut self) -> Check {
        if self.worker.is_none() {
            self.start_with(self.worker())?;
            self.has_usual_worker = true;
        }
        Ok(())
    }

    /// Replaces the usual worker, if the row asks for that. The work must be at rest.
    pub(super) async fn deploy_if_hourly(&mut self) -> Check {
        if self.row.deploy == Some(Deploy::Hourly) && self.has_usual_worker {
            self.stop().await;
            self.start()?;
        }
        Ok(())
    }

    pub(super) fn start_with(&mut self, worker: WorkerBuilder) -> Check {
        let worker = worker.build()?;
        let previous = self.worker.replace(worker.handle());
        assert!(previous.is_none(), "a cell has one worker at a time");

        self.has_usual_worker = false;
        tokio::spawn(worker.run());
        Ok(())
    }

    pub(super) async fn stop(&mut self) -> Report {
        let Some(worker) = self.worker.take() else {
            return Report::default();
        };

        worker.shutdown();
        worker.ended().await
    }

    /// Lets the jobs go on that wait or hang.
    pub(super) async fn release(&self) -> Check {
        self.log.release();
        self.queue.signal(&self.name, ()).await?;
        Ok(())
    }

    /// Selects the jobs of its first queue.
    pub(super) fn jobs(&self) -> JobSelection {
        self.queue.jobs().queue(&self.name)
    }

    /// Returns the counts of its first queue.
    pub(super) async fn stats(&self) -> Check<QueueStats> {
        let name = QueueName::new(&self.name)?;
        Ok(self.queue.inspect()?.stats(&name).await?)
    }

    /// Counts the jobs that wait or run in its two queues of a backend.
    pub(super) async fn live_jobs(&self, backend: &Queue) -> Check<u64> {
        let mut jobs = 0;
        for name in [&self.name, &self.other] {
            let stats = backend.inspect()?.stats(&QueueName::new(name)?).await?;
            jobs += stats.ready + stats.scheduled + stats.running;
        }

        Ok(jobs)
    }

    /// Returns whether a count of stored or settled jobs is right.
    ///
    /// On a slow machine, a batch may last until its repair. That stores a second copy of a job
    /// whose push is under way. No handler runs for the copy, but it is counted. More than one
    /// copy of each job is wrong.
    pub(super) fn is_right_count(&self, count: u64, expected: u64) -> bool {
        let age = self.created_at.elapsed();
        let is_slow = age >= REPAIRED_AFTER && !self.backend.has_paused_clock();

        if (expected + 1..=2 * expected).contains(&count) && is_slow && self.row.kind.is_batch() {
            println!("{}: a second copy is counted after {age:.0?}", self.row);
            return true;
        }
        count == expected
    }

    /// Waits until a condition holds. An error of the condition ends the wait.
    pub(super) async fn until(
        &self,
        event: &str,
        mut holds: impl AsyncFnMut() -> Check<bool>,
    ) -> Check {
        let deadline = Instant::now() + self.backend.patience();
        let mut pause = Duration::from_millis(10);

        while !holds().await? {
            ensure!(Instant::now() < deadline, "timed out waiting until {event}");
            sleep(pause).await;
            pause = (2 * pause).min(Duration::from_millis(250));
        }

        Ok(())
    }
}

impl Drop for Cell {
    fn drop(&mut self) {
        if let Some(worker) = &self.worker {
            worker.abort();
        }
    }
}
