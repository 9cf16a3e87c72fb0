//! Counts the words of every file in a directory: a batch with one job per file, four at a time.
//!
//! ```text
//! cargo run -p goqueue-examples --example files [DIRECTORY]
//! ```
//!
//! Without a directory it reads the included sample. Some jobs fail at first and are retried. A
//! file that is not UTF-8 text becomes a dead letter.

use std::{
    env, fs,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use goqueue::{JobMetrics, JobOutcome, QueueName, driver::PageRequest, prelude::*};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

#[derive(Serialize, Deserialize, Job)]
#[job(
    name = "files.count",
    queue = "files",
    max_attempts = 4,
    initial_delay = "200ms"
)]
struct CountWords {
    file: PathBuf,
}

/// The words of all files.
#[derive(Default)]
struct Total(AtomicUsize);

impl Handler for CountWords {
    async fn handle(self, cx: JobContext) -> JobResult {
        let name = self.file.file_name().unwrap_or_default().display();
        // Pretends that the storage is busy. The job is retried after any error.
        if cx.attempt() == 1 && name.to_string().len().is_multiple_of(3) {
            return Err(format!("{name}: the storage is busy").into());
        }

        let bytes = tokio::fs::read(&self.file).await?;
        let text = String::from_utf8(bytes)
            .map_err(|_| JobError::permanent(format!("{name}: not UTF-8 text")))?;

        let words = text.split_whitespace().count();
        cx.state::<Total>()?.0.fetch_add(words, Ordering::Relaxed);
        println!("{words:>8} words  {name}");
        Ok(())
    }
}

/// Runs once, when each file is counted or has failed for good.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "files.total", queue = "files")]
struct PrintTotal;

impl Handler for PrintTotal {
    async fn handle(self, cx: JobContext) -> JobResult {
        let files = cx.batch()?.status().await?.succeeded;
        let words = cx.state::<Total>()?.0.load(Ordering::Relaxed);
        println!("\n{words} words in {files} files");
        cx.state::<Arc<Notify>>()?.notify_one();
        Ok(())
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let sample = concat!(env!("CARGO_MANIFEST_DIR"), "/sample");
    let directory = env::args().nth(1).unwrap_or_else(|| sample.into());

    let mut jobs = Vec::new();
    for entry in fs::read_dir(&directory).map_err(|error| format!("{directory}: {error}"))? {
        let file = entry?.path();
        if file.is_file() {
            jobs.push(CountWords { file });
        }
    }

    let queue = Queue::connect(&Config::load()?.with_driver("memory://")).await?;
    queue
        .batch("word count")
        .on_end(PrintTotal)
        .enqueue_all(jobs)
        .await?;

    let printed = Arc::new(Notify::new());
    let worker = Worker::builder(&queue)
        .concurrency(4)
        .state(Total::default())
        .state(Arc::clone(&printed))
        .on_job_complete(|run: &JobMetrics| {
            if let (JobOutcome::Retried(delay), Some(error)) = (run.outcome, &run.error) {
                println!("   retry in {delay:?}: {error}");
            }
        })
        .build()?;
    worker.run_until(printed.notified()).await?;

    let files = QueueName::new("files")?;
    let dead = queue
        .inspect()?
        .dead_letters(&files, PageRequest::first(10));
    for letter in dead.await?.items {
        println!("dead letter: {}", letter.error);
    }
    Ok(())
}
