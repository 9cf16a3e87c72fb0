//! Moving jobs between backends.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests too")]

/// Runs tests with each backend as a source and as a target.
macro_rules! on_pairs {
    ($($test:ident),+) => {$(
        mod $test {
            on_pairs!($test: memory sqlite);
            on_pairs!($test: #[ignore = "needs a server: `cargo xtask test`"] sqlite postgres, #[ignore = "needs a server: `cargo xtask test`"] postgres redis);
            on_pairs!($test: #[ignore = "needs a server: `cargo xtask test`"] redis mysql, #[ignore = "needs a server: `cargo xtask test`"] mysql memory);
            on_pairs!($test: #[ignore = "needs a server: `cargo xtask test --extended`"] redis_cluster memory);
        }
    )+};
    ($test:ident: $($(#[$ignored:meta])? $source:ident $target:ident),+) => {$(
        #[tokio::test]
        $(#[$ignored])?
        async fn $source() {
            let (source, target) = $crate::moving::pair(stringify!($source), stringify!($target)).await;
            super::$test(source, target).await;
        }
    )+};
}

mod backends;
mod batches;
mod open_transactions;
mod replacing;
mod rules;
mod sqs;
mod state;
mod workers;

use std::{fmt, future::pending, sync::Arc, time::Duration};

use goqueue::{
    DeadLetter, Envelope, JobId, Mover, Queue, QueueName, Result, async_trait,
    dead_letter::DeadReason,
    driver::{
        Capabilities, Driver, NewJob, PushOutcome, QueueShare, ReserveRequest, Reserved,
        Settlement, Verdict,
    },
    mover::MoveReport,
    queue::Enqueue,
};
use goqueue_conformance::wrap::{Around, Wrapped};
use tokio::sync::Notify;

use crate::support::{self, patient, unique, url};

const HOUR: Duration = Duration::from_secs(3_600);

/// One queue of a backend. The payloads of its jobs are labels.
#[derive(Clone)]
struct End {
    queue: Queue,
    name: QueueName,
}

async fn pair(source: &str, target: &str) -> (End, End) {
    let name = QueueName::new(unique()).unwrap();
    (End::new(source, &name).await, End::new(target, &name).await)
}

async fn guarded<T>(future: impl Future<Output = T>) -> T {
    let done = tokio::time::timeout(Duration::from_secs(120), future).await;
    done.expect("the test hangs")
}

fn label(job: &Reserved) -> String {
    let envelope = Envelope::decode(&job.body).unwrap();
    assert_eq!(envelope.id, job.lease.id);
    serde_json::from_str(envelope.payload.get()).unwrap()
}

/// Returns the labels that begin with a letter, in order.
fn of_key(labels: &[String], key: char) -> Vec<&str> {
    labels
        .iter()
        .map(String::as_str)
        .filter(|label| label.starts_with(key))
        .collect()
}

impl End {
    async fn new(backend: &str, name: &QueueName) -> Self {
        let url = match backend {
            "memory" => "memory://".into(),
            "sqlite" => support::sqlite(name.as_str()),
            "sqs" | "fifo" => support::sqs("move", backend == "fifo"),
            server => url(&format!("GOQUEUE_TEST_{}_URL", server.to_uppercase())),
        };
        // A move takes the whole state store, so each test has its own tables and keys.
        let own = &name.as_str()[8..];
        let settings =
            format!("postgres.schema = 'm{own}'\nmysql.prefix = 'm{own}'\nredis.prefix = 'm{own}'");
        let queue = Queue::connect(&patient(&url, &settings)).await.unwrap();
        Self {
            queue,
            name: name.clone(),
        }
    }

    fn job(&self, label: &str) -> Enqueue {
        self.queue
            .enqueue_raw("moved", serde_json::json!(label))
            .queue(self.name.as_str())
    }

    /// Returns a job whose ordering key is the first letter of its label.
    fn ordered(&self, label: &str) -> Enqueue {
        self.job(label).ordering_key(&label[..1])
    }

    async fn fill(&self, jobs: impl IntoIterator<Item = Enqueue>) -> Vec<JobId> {
        let jobs: Vec<_> = jobs
            .into_iter()
            .map(|job| job.into_new_job().unwrap())
            .collect();
        for chunk in jobs.chunks(100) {
            self.queue.driver().push(chunk.to_vec()).await.unwrap();
        }
        jobs.iter().map(|job| job.id).collect()
    }

    fn letter(&self) -> DeadLetter {
        let job = self.job("dead").into_new_job().unwrap();
        let mut letter = DeadLetter::new(
            job.id,
            job.queue,
            DeadReason::Exhausted,
            "no luck",
            job.body,
        );
        letter.attempts = 7;
        let second = Envelope::decode(&letter.body).unwrap().enqueued_at / 1_000 - 5;
        // As seconds in a float, this time is slightly less.
        letter.died_at = second * 1_000 + 287;
        letter
    }

    async fn store(&self, letter: &DeadLetter) {
        let sink = self.queue.driver().transfer().unwrap().sink();
        sink.store(letter.clone()).await.unwrap();
    }

    async fn assert_has(&self, letter: &DeadLetter) {
        let found = self
            .queue
            .inspect()
            .unwrap()
            .dead_letter(&self.name, letter.id);
        let found = found.await.unwrap().unwrap();
        assert_eq!(
            (
                found.reason,
                &found.error,
                found.attempts,
                found.died_at,
                &found.body
            ),
            (
                letter.reason,
                &letter.error,
                letter.attempts,
                letter.died_at,
                &letter.body
            )
        );
    }

    fn mover(&self, target: &Self) -> Mover {
        Mover::new(&self.queue, &target.queue)
            .queues([self.name.as_str()])
            .lease(HOUR)
    }

    async fn move_to(&self, target: &Self) -> MoveReport {
        guarded(self.mover(target).run()).await.unwrap()
    }

    async fn reserve(&self, max: usize, wait: Duration) -> Vec<Reserved> {
        let mut request =
            ReserveRequest::new(vec![QueueShare::new(self.name.clone(), max)], max, HOUR);
        request.wait = wait;
        guarded(self.queue.driver().reserve(request)).await.unwrap()
    }

    async fn next(&self) -> Reserved {
        self.reserve(1, HOUR).await.remove(0)
    }

    async fn settle(&self, job: Reserved, verdict: Verdict) {
        let lease = job.lease;
        self.queue
            .driver()
            .settle(vec![Settlement { lease, verdict }])
            .await
            .unwrap();
    }

    /// Waits for this many jobs, acknowledges them, and returns their labels.
    async fn work(&self, count: u64) -> Vec<String> {
        let mut labels = Vec::new();
        for _ in 0..count {
            let job = self.next().await;
            labels.push(label(&job));
            self.settle(job, Verdict::Ack).await;
        }
        labels
    }

    async fn work_all(&self) -> Vec<String> {
        self.work(self.live().await).await
    }

    async fn live(&self) -> u64 {
        let stats = self
            .queue
            .inspect()
            .unwrap()
            .stats(&self.name)
            .await
            .unwrap();
        stats.ready + stats.scheduled + stats.running
    }

    /// Returns the same backend with other capabilities, and a fate for each push.
    fn altered(
        &self,
        change: impl FnOnce(&mut Capabilities),
        fate: impl Fn(&[NewJob]) -> Fate + Send + Sync + 'static,
    ) -> Self {
        let mut can = self.queue.capabilities().clone();
        change(&mut can);
        let inner = Arc::clone(self.queue.driver());
        Self {
            queue: Queue::new(Wrapped(Altered { inner, can, fate })),
            name: self.name.clone(),
        }
    }
}

/// What happens to a push. Those that hang notify the test, which then drops the mover.
enum Fate {
    Pass,
    Refuse,
    LoseReply,
    HangBefore(Arc<Notify>),
    HangAfter(Arc<Notify>),
}

struct Altered<F> {
    inner: Arc<dyn Driver>,
    can: Capabilities,
    fate: F,
}

impl<F> fmt::Debug for Altered<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.fmt(f)
    }
}

#[async_trait]
impl<F: Fn(&[NewJob]) -> Fate + Send + Sync + 'static> Around for Altered<F> {
    fn inner(&self) -> &Arc<dyn Driver> {
        &self.inner
    }

    fn capabilities(&self) -> &Capabilities {
        &self.can
    }

    async fn push(&self, jobs: Vec<NewJob>) -> Result<Vec<PushOutcome>> {
        assert!(jobs.len() <= self.can.batch.jobs);
        let error = |transient| goqueue::Error::Backend {
            driver: "altered",
            operation: "push",
            transient,
            source: "as planned".into(),
        };
        match (self.fate)(&jobs) {
            Fate::Pass => return self.inner.push(jobs).await,
            Fate::Refuse => {
                return Ok(jobs
                    .iter()
                    .map(|_| PushOutcome::Refused(error(false)))
                    .collect());
            }
            Fate::LoseReply => return self.inner.push(jobs).await.and(Err(error(true))),
            Fate::HangBefore(hangs) => hangs.notify_one(),
            Fate::HangAfter(hangs) => {
                self.inner.push(jobs).await?;
                hangs.notify_one();
            }
        }
        pending().await
    }
}
