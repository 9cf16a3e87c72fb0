//! The helpers for a queue on any backend.

use std::fmt::Write;

use goqueue_core::{
    Envelope, Job, JobId, Queue, QueueName, Report, Result, Worker, WorkerBuilder,
    driver::{DeadLetterInfo, Inspect, JobState, Page, PageRequest},
};

/// The assertions and the drain of [`TestQueue`](super::TestQueue) for any [`Queue`], such as one
/// that your code enqueues to in a transaction. They see all jobs of the backend, so give each test
/// a database or a schema of its own.
///
/// All methods but `drain` panic if the backend cannot be read, if it cannot list jobs (SQS), or if
/// a payload cannot be deserialized.
///
/// ```
/// # use goqueue_core::{Job, Queue};
/// use goqueue_memory::testing::QueueExt;
///
/// # async fn example<Ship: Job>(queue: Queue) -> goqueue_core::Result<()> {
/// assert_eq!(queue.enqueued::<Ship>().await.len(), 1);
/// assert_eq!(queue.drain().await?.finished, 1);
/// # Ok(()) }
/// ```
pub trait QueueExt: sealed::Sealed {
    /// Returns the live jobs of this type in all queues, in the order in which they were enqueued.
    fn enqueued<J: Job>(&self) -> impl Future<Output = Vec<J>> + Send;

    /// Asserts that there is a live job of this type for which `is_meant` returns true. The message
    /// lists all live jobs.
    fn assert_enqueued<J: Job>(
        &self,
        is_meant: impl Fn(&J) -> bool + Send,
    ) -> impl Future<Output = ()> + Send;

    /// Returns the last error of each job that will be retried, the oldest job first.
    fn errors(&self) -> impl Future<Output = Vec<String>> + Send;

    /// Returns the dead letters of all queues, the oldest job first.
    fn dead_letters(&self) -> impl Future<Output = Vec<DeadLetterInfo>> + Send;

    /// Runs all due jobs of all queues one at a time, with the handlers of the derived job types.
    /// For other handlers, or for state, call [`Worker::drain`].
    ///
    /// # Errors
    /// As for [`TestQueue::drain`](super::TestQueue::drain).
    fn drain(&self) -> impl Future<Output = Result<Report>> + Send;
}

mod sealed {
    pub trait Sealed {}

    impl Sealed for goqueue_core::Queue {}
}

impl QueueExt for Queue {
    async fn enqueued<J: Job>(&self) -> Vec<J> {
        decode(&read(stored(self).await))
    }

    async fn assert_enqueued<J: Job>(&self, is_meant: impl Fn(&J) -> bool + Send) {
        assert_among(&read(stored(self).await), is_meant);
    }

    async fn errors(&self) -> Vec<String> {
        errors(read(stored(self).await))
    }

    async fn dead_letters(&self) -> Vec<DeadLetterInfo> {
        read(dead_letters(self).await)
    }

    async fn drain(&self) -> Result<Report> {
        drain_all(self, WorkerBuilder::build_for_test).await
    }
}

/// Drains all queues of the backend, one job at a time.
pub(super) async fn drain_all(
    queue: &Queue,
    build: fn(WorkerBuilder) -> Result<Worker>,
) -> Result<Report> {
    let mut total = Report::default();
    let mut served = None;

    loop {
        let queues = queue.inspect()?.queues().await?;
        if served == Some(queues.len()) {
            return Ok(total);
        }

        // The jobs may enqueue into queues that are not known yet.
        served = Some(queues.len());

        let worker = Worker::builder(queue).concurrency(1);
        let worker = queues
            .iter()
            .fold(worker, |worker, name| worker.queue(name.as_str(), 1));
        add(&mut total, &build(worker)?.drain().await?);
    }
}

pub(super) fn add(total: &mut Report, report: &Report) {
    total.finished += report.finished;
    total.failed += report.failed;
    total.released += report.released;
    total.abandoned += report.abandoned;
}

/// A live job.
pub(super) struct Stored {
    id: JobId,
    pub(super) queue: QueueName,
    state: JobState,
    /// The name and the payload. `None` if the stored bytes cannot be decoded.
    job: Option<(String, String)>,
    last_error: Option<String>,
}

#[track_caller]
pub(super) fn read<T>(result: Result<T>) -> T {
    match result {
        Ok(value) => value,
        Err(error) => panic!("failed to read the test queue: {error}"),
    }
}

/// Returns the driver's own `Inspect` if it has one. That way, reading an in-memory queue needs no
/// tokio runtime.
fn inspect(queue: &Queue) -> Result<&dyn Inspect> {
    let driver = queue.driver().inspect();
    driver.map_or_else(|| queue.inspect(), Ok)
}

async fn all<T, F: Future<Output = Result<Page<T>>>>(
    list: impl Fn(PageRequest) -> F,
) -> Result<Vec<T>> {
    let mut all = Vec::new();
    let mut after = None;
    loop {
        let page = list(PageRequest {
            limit: 1_000,
            after,
        })
        .await?;
        all.extend(page.items);

        after = page.next;
        if after.is_none() {
            return Ok(all);
        }
    }
}

pub(super) async fn stored(of: &Queue) -> Result<Vec<Stored>> {
    let inspect = inspect(of)?;
    let mut stored = Vec::new();
    let open = |job: Envelope| Some((job.name.clone(), of.payload_of(&job).ok()?.get().into()));

    for queue in inspect.queues().await? {
        for state in [JobState::Ready, JobState::Scheduled, JobState::Running] {
            let mut jobs = all(|page| inspect.peek(&queue, state, page)).await?;
            of.correct_errors(&mut jobs).await?;
            stored.extend(jobs.into_iter().map(|job| Stored {
                id: job.id,
                queue: queue.clone(),
                state,
                job: Envelope::decode(&job.body).ok().and_then(open),
                last_error: job.last_error.map(|error| of.error_of(error)),
            }));
        }
    }

    stored.sort_by_key(|job| job.id);
    Ok(stored)
}

pub(super) async fn dead_letters(of: &Queue) -> Result<Vec<DeadLetterInfo>> {
    let inspect = inspect(of)?;
    let mut letters = Vec::new();
    for queue in inspect.queues().await? {
        letters.extend(all(|page| inspect.dead_letters(&queue, page)).await?);
    }

    for letter in &mut letters {
        letter.error = of.error_of(&letter.error);
    }
    letters.sort_by_key(|letter| letter.id);
    Ok(letters)
}

pub(super) fn errors(stored: Vec<Stored>) -> Vec<String> {
    Vec::from_iter(stored.into_iter().filter_map(|job| job.last_error))
}

#[track_caller]
pub(super) fn decode<J: Job>(stored: &[Stored]) -> Vec<J> {
    let mut jobs = Vec::new();
    for (id, (name, payload)) in stored
        .iter()
        .filter_map(|one| Some((one.id, one.job.as_ref()?)))
    {
        let names = [&[J::NAME], J::ALIASES, J::NAMES_OF_VARIANTS].concat();
        if names.contains(&name.as_str()) {
            match goqueue_core::job::from_payload(payload) {
                Ok(job) => jobs.push(job),
                Err(error) => panic!(
                    "failed to deserialize payload of job {id} as `{name}`: {error}: {payload}"
                ),
            }
        }
    }

    jobs
}

#[track_caller]
pub(super) fn assert_among<J: Job>(stored: &[Stored], is_meant: impl Fn(&J) -> bool) {
    if !decode::<J>(stored).iter().any(is_meant) {
        panic!("no enqueued `{}` job matches; {}", J::NAME, list(stored));
    }
}

fn list(stored: &[Stored]) -> String {
    if stored.is_empty() {
        return "no jobs are enqueued".into();
    }

    let mut text = String::from("enqueued jobs:");
    for Stored {
        id,
        queue,
        state,
        job,
        ..
    } in stored
    {
        let (name, payload) = job
            .as_ref()
            .map_or(("?", "(unreadable)"), |(name, payload)| (name, payload));
        // Writing to a string cannot fail.
        let _ = write!(text, "\n  `{name}` {payload} in `{queue}`, {state}, {id}");
    }

    text
}
