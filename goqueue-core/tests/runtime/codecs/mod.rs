//! Encryption and compression on a paused clock. `goqueue-compat` searches the dumps of the real
//! backends.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod incomplete;
mod payloads;
mod refusals;
mod repeats;
mod settings;
mod values;

use std::{sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use goqueue_core::{
    Envelope, Handler, Job, JobContext, JobError, JobId, JobResult, Queue, QueueName, Worker,
    codec::{Compression, Keys},
    driver::{DeadLetterInfo, JobState, PageRequest},
};
use goqueue_memory::MemoryDriver;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

const DAY: Duration = Duration::from_secs(24 * 3600);
const SECRET: &str = "ann@example.org";

fn old() -> Keys {
    Keys::new("2026-06", [6; 32])
}

fn new() -> Keys {
    Keys::new("2026-12", [12; 32]).also("2026-06", [6; 32])
}

/// A job whose code is that of its test.
#[derive(Serialize, Deserialize)]
struct Text(String);

fn text(text: &str) -> Text {
    Text(text.into())
}

type Code = Arc<dyn Fn(String, JobContext) -> BoxFuture<'static, JobResult> + Send + Sync>;
type Runs = Arc<Mutex<Vec<String>>>;

impl Job for Text {
    const NAME: &'static str = "text";
}

impl Handler for Text {
    async fn handle(self, cx: JobContext) -> JobResult {
        assert_eq!(cx.payload().get(), serde_json::to_string(&self)?);
        let (code, runs) = cx.state::<(Code, Runs)>()?.clone();
        runs.lock().push(self.0.clone());
        code(self.0, cx).await
    }
}

struct App {
    /// A handle without codecs.
    plain: Queue,
    code: Code,
    runs: Runs,
}

impl App {
    fn new<F: Future<Output = JobResult> + Send + 'static>(
        code: impl Fn(String, JobContext) -> F + Send + Sync + 'static,
    ) -> Self {
        Self {
            plain: Queue::new(MemoryDriver::new()),
            code: Arc::new(move |text, cx| Box::pin(code(text, cx))),
            runs: Runs::default(),
        }
    }

    fn succeeding() -> Self {
        Self::new(|_, _| async { Ok(()) })
    }

    fn with(&self, keys: Keys) -> Queue {
        self.plain.with_codec(keys)
    }

    /// Runs the jobs that are due in a minute, and returns their texts, sorted.
    async fn drain(&self, queue: &Queue) -> Vec<String> {
        tokio::time::sleep(Duration::from_secs(61)).await;
        let worker = Worker::builder(queue).only_registered().register::<Text>();
        let worker = worker.state((Arc::clone(&self.code), Arc::clone(&self.runs)));
        worker.build().unwrap().drain().await.unwrap();
        let mut runs = std::mem::take(&mut *self.runs.lock());
        runs.sort();
        runs
    }

    /// Returns a waiting job as it is stored, and its attempts.
    async fn stored(&self, id: JobId) -> (Envelope, u32) {
        let info = self.plain.job("default", id).info().await.unwrap().unwrap();
        assert_ne!(info.state, JobState::Running);
        (Envelope::decode(&info.body).unwrap(), info.attempts)
    }

    async fn dead_letters(&self) -> Vec<DeadLetterInfo> {
        self.dead_letters_of(&self.plain).await
    }

    async fn dead_letters_of(&self, queue: &Queue) -> Vec<DeadLetterInfo> {
        let (name, all) = (
            QueueName::new("default").unwrap(),
            PageRequest::first(1_000),
        );
        let letters = queue.inspect().unwrap().dead_letters(&name, all).await;
        letters.unwrap().items
    }

    /// Returns the errors of the dead letters, as `queue` reads them.
    async fn errors(&self, queue: &Queue) -> Vec<String> {
        let letters = self.dead_letters_of(queue).await.into_iter();
        letters.map(|letter| letter.error).collect()
    }

    /// Returns the keys and the values of all records.
    async fn records(&self) -> String {
        let all = self
            .plain
            .state_store()
            .unwrap()
            .scan(PageRequest::first(1_000));
        let lines = all.await.unwrap().items.into_iter().map(|write| {
            let value = write.record.unwrap().value;
            format!("{} {}\n", write.key.id, String::from_utf8_lossy(&value))
        });
        lines.collect()
    }
}
