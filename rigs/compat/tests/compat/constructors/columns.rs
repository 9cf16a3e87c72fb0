//! For each table of settings, one setting and the effect that shows it.

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use futures_util::future::LocalBoxFuture;
use goqueue::{
    QueueName,
    driver::{self, JobState, PageRequest},
    prelude::*,
    serve::Server,
};
use goqueue_compat::{Backend, Store, scenario::Result};
use serde::{Deserialize, Serialize};
use tokio::{sync::mpsc, time::timeout};

use super::{tables, with_warnings};

/// Only a hang takes this long.
const PATIENCE: Duration = Duration::from_secs(120);
pub(super) const SECRET: &str = "a-secret-payload";
const DRIVERS: [(&str, &str); 6] = [
    ("memory", "memory://"),
    ("mysql", "mysql://localhost/unused"),
    ("postgres", "postgres://localhost/unused"),
    ("redis", "redis://localhost"),
    ("sqlite", "sqlite://unused.db"),
    ("sqs", "sqs://eu-west-1/unused"),
];

type Constructor = dyn Fn(Config) -> LocalBoxFuture<'static, Result<Queue>>;

#[derive(Serialize, Deserialize, Job)]
#[job(name = "constructors.task", register = false)]
pub(super) struct Task(pub(super) String);

/// The backends of one row.
pub(super) struct Place {
    /// `None` for memory.
    pub(super) jobs: Option<Store>,
    /// A file for `state.url` and `finished.url`.
    other: Store,
}

impl Place {
    pub(super) async fn new(backend: Option<Backend>) -> Result<Self> {
        let jobs = match backend {
            Some(backend) => Some(Store::new(backend).await?),
            None => None,
        };
        let other = Store::new(Backend::Sqlite).await?;
        Ok(Self { jobs, other })
    }

    fn other_config(&self) -> Result<Config> {
        Ok(Config::from_toml(&self.other.settings())?)
    }

    /// Returns the configuration of the backend, with the setting that stands for a table.
    pub(super) fn config(&self, table: &str) -> Result<Config> {
        let own = self
            .jobs
            .as_ref()
            .map_or("driver = 'memory://'\n".into(), Store::settings);
        let other = self.other_config()?.driver;
        let setting = setting_of(table, other.expose());
        // TOML refuses a dotted key for a table that also has a header.
        let toml = match own.contains(&format!("[{table}]")) {
            true => own + "misspelt = 1",
            false => format!("{setting}\n{own}"),
        };
        let mut config = Config::from_toml(&toml)?;
        if table == "limits" && config.driver.scheme() == "sqs" {
            config.state = Some(other);
        }
        Ok(config)
    }

    /// Returns whether a reader of the backend sees the text, as it is or in hexadecimal.
    pub(super) async fn shows(&self, text: &str, queue: &Queue) -> Result<bool> {
        let content = match &self.jobs {
            Some(store) => store.content().await?,
            None => {
                let name = QueueName::new("stored")?;
                let page = PageRequest::first(10);
                let jobs = queue.inspect()?.peek(&name, JobState::Ready, page).await?;
                String::from_iter(
                    jobs.items
                        .iter()
                        .map(|job| String::from_utf8_lossy(&job.body)),
                )
            }
        };
        let hex = String::from_iter(text.bytes().map(|byte| format!("{byte:02x}")));
        Ok(content.contains(text) || content.to_lowercase().contains(&hex))
    }
}

fn setting_of(table: &str, other_url: &str) -> String {
    let key = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/key.txt");
    let keys = format!("encryption.keys.first = '{}'", key.display());
    match table {
        "worker" => "worker.timeout = '10ms'".into(),
        "worker.queues" => "worker.queues.served = 1".into(),
        "worker.queue_concurrency" => "worker.queue_concurrency.narrow = 1".into(),
        "retry" => "retry.max_attempts = 1".into(),
        "dead_letter" => "dead_letter.mode = 'discard'".into(),
        "state" => format!("state.url = '{other_url}'"),
        "finished" => format!("finished.keep = '1d'\nfinished.url = '{other_url}'"),
        "limits" => "limits.one = { queues = ['limited'], concurrency = 1 }".into(),
        "encryption" | "encryption.keys" => format!("encryption.write = 'first'\n{keys}"),
        "serve" => "serve.misspelt = 1".into(),
        "forward" => "forward.one.misspelt = 1".into(),
        _ if DRIVERS.iter().any(|(name, _)| *name == table) => format!("{table}.misspelt = 1"),
        _ => panic!("the table `{table}` has no column: add a setting and its effect"),
    }
}

/// Checks each column for one constructor.
pub(super) async fn check_row(place: &Place, refused: &[&str], connect: &Constructor) -> Result {
    let mut tables = tables();
    // The others leave state records in the backend of the jobs, beside which `state.url` is
    // refused.
    tables.sort_by_key(|table| table != "state");
    for table in &tables {
        let config = place.config(table)?;
        // The table of the row's own driver has an unknown key.
        let is_refused = refused.contains(&table.as_str()) || config.driver.scheme() == *table;
        let (queue, mut said) = with_warnings(connect(config)).await;
        if let Err(error) = &queue {
            said += &error.to_string();
        }
        assert_eq!(
            said.contains(&format!("`{table}.")),
            is_refused,
            "{table}: {said}"
        );
        if !is_refused {
            let queue = queue?;
            assert!(
                timeout(PATIENCE, has_effect(table, &queue, place)).await??,
                "{table}"
            );
            queue.close().await?;
        }
    }
    Ok(())
}

async fn has_effect(table: &str, queue: &Queue, place: &Place) -> Result<bool> {
    let names_key = |error: goqueue::Error| error.to_string().contains("misspelt");
    Ok(match table {
        "worker" => {
            let run = run_one(queue, "hanging", std::future::pending).await?;
            run.error.as_deref() == Some("timed out after 10ms")
        }
        "worker.queues" => {
            queue.enqueue(Task(table.into())).queue("served").await?;
            let worker = Worker::builder(queue).handle(|_: Task, _| async { JobResult::Ok(()) });
            worker.only_registered().build()?.drain().await?.finished == 1
        }
        "worker.queue_concurrency" => most_at_once(queue, "narrow").await? == 1,
        "limits" => most_at_once(queue, "limited").await? == 1,
        "retry" => {
            let run = run_one(queue, "failing", || async { Err("as planned".into()) }).await?;
            matches!(run.outcome, JobOutcome::Dead(_))
        }
        "dead_letter" => {
            run_one(queue, "dying", || async {
                Err(JobError::permanent("as planned"))
            })
            .await?;
            let dead = queue
                .jobs()
                .queue("dying")
                .state(goqueue::select::State::Dead);
            dead.count().await? == 0
        }
        "state" => {
            queue.pause("paused").await?;
            let other = Queue::connect(&place.other_config()?).await?;
            other.paused("paused").await?.is_some()
        }
        "finished" => {
            let run = run_one(queue, "kept", || async { Ok(()) }).await?;
            let other = Queue::connect(&place.other_config()?).await?;
            other.finished_job(run.id).await?.is_some()
        }
        "encryption" => {
            let job = queue.enqueue(Task(SECRET.into())).queue("stored");
            job.header("note", "a-plain-header").await?;
            // Reading SQS empties it.
            let is_sqs = queue.capabilities().driver == "sqs";
            !place.shows(SECRET, queue).await?
                && (is_sqs || place.shows("a-plain-header", queue).await?)
        }
        "encryption.keys" => {
            let job = queue.enqueue(Task(SECRET.into())).into_new_job()?;
            let stored = goqueue::Envelope::decode(&job.body)?;
            !stored.payload.get().contains(SECRET)
                && queue.payload_of(&stored)?.get().contains(SECRET)
        }
        "serve" | "forward" => Server::check(queue).is_err_and(names_key),
        // The table of another driver is for the sinks that are connected with the queue's
        // configuration.
        _ => {
            let (_, url) = DRIVERS
                .iter()
                .find(|(name, _)| *name == table)
                .ok_or(table)?;
            driver::check(&queue.config().clone().with_driver(*url)).is_err_and(names_key)
        }
    })
}

/// Runs one job in a queue of its own, and returns how its first run has ended.
async fn run_one<F>(queue: &Queue, name: &str, work: fn() -> F) -> Result<JobMetrics>
where
    F: Future<Output = JobResult> + Send + 'static,
{
    queue.enqueue(Task(name.into())).queue(name).await?;
    let (sender, mut runs) = mpsc::unbounded_channel();
    let worker = Worker::builder(queue).only_registered().queue(name, 1);
    let worker = worker
        .handle(move |_: Task, _| work())
        .on_job_complete(move |run| drop(sender.send(run.clone())));
    let mut first = None;
    let ended = async { first = runs.recv().await };
    worker.build()?.run_until(ended).await?;
    Ok(first.ok_or("no job has run")?)
}

/// Runs three jobs on a worker with free slots, and returns how many of them have overlapped.
async fn most_at_once(queue: &Queue, name: &str) -> Result<usize> {
    let jobs = [(); 3].map(|()| Task(name.into()));
    queue.enqueue_all(jobs).queue(name).await?;
    let running = Arc::new(AtomicUsize::new(0));
    let (sender, mut counts) = mpsc::unbounded_channel();
    let handler = move |_: Task, _| async move {
        let count = running.fetch_add(1, SeqCst) + 1;
        // Leaves the other jobs time to start. A slow machine can only hide an overlap.
        tokio::time::sleep(Duration::from_millis(50)).await;
        running.fetch_sub(1, SeqCst);
        sender.send(count)
    };
    let worker = Worker::builder(queue).only_registered().queue(name, 1);
    let mut most = 0;
    let ended = async {
        for _ in 0..3 {
            most = most.max(counts.recv().await.unwrap_or_default());
        }
    };
    worker.handle(handler).build()?.run_until(ended).await?;
    Ok(most)
}
