//! A worker that shares its queue with one of another version. Both write their runs to one ledger.

use std::{
    fs::{self, OpenOptions},
    io::{self, Write},
    path::{Path, PathBuf},
    time::Duration,
};

use goqueue::prelude::*;
use serde::{Deserialize, Serialize};
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep},
};

use super::{PATIENCE, Result, config};

/// The queue of both workers.
pub(crate) const QUEUE: &str = "mixed";
/// The concurrency of each worker.
pub(crate) const SLOTS: usize = 4;
/// A job of this kind ends once both workers have started one.
pub(crate) const MEETING: &str = "meeting";

/// A job that records its start and its end.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Job)]
#[job(name = "compat.mixed", queue = "mixed")]
pub(crate) struct Mixed {
    pub(crate) kind: String,
    pub(crate) number: usize,
}

/// A line of the ledger.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) job: Mixed,
    pub(crate) attempt: u32,
    pub(crate) is_start: bool,
    pub(crate) is_old_worker: bool,
}

/// The ledger, as one of the workers writes it.
#[derive(Clone, Debug)]
pub(crate) struct Ledger {
    pub(crate) path: PathBuf,
    pub(crate) is_old_worker: bool,
}

impl Ledger {
    fn append(&self, job: &Mixed, attempt: u32, is_start: bool) -> io::Result<()> {
        let mut line = serde_json::to_vec(&Entry {
            job: job.clone(),
            attempt,
            is_start,
            is_old_worker: self.is_old_worker,
        })?;
        line.push(b'\n');
        let mut file = OpenOptions::new().append(true).open(&self.path)?;
        file.write_all(&line)
    }

    /// Returns the entries, in the order in which they were written.
    pub(crate) fn read(&self) -> io::Result<Vec<Entry>> {
        let text = fs::read_to_string(&self.path)?;
        // The last line may still be incomplete.
        let lines = text
            .split_inclusive('\n')
            .filter(|line| line.ends_with('\n'));
        lines.map(|line| Ok(serde_json::from_str(line)?)).collect()
    }

    /// Waits until the entries meet a condition.
    pub(crate) async fn until(&self, is_met: impl Fn(&[Entry]) -> bool) -> io::Result<()> {
        let since = Instant::now();
        while !is_met(&self.read()?) {
            if since.elapsed() > PATIENCE * 2 {
                let path = self.path.display();
                return Err(io::Error::other(format!("runs are missing in {path}")));
            }
            sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }
}

impl Handler for Mixed {
    async fn handle(self, cx: JobContext) -> JobResult {
        let ledger = cx.state::<Ledger>()?;
        ledger.append(&self, cx.attempt(), true)?;
        if self.kind == MEETING {
            let has_both = |entries: &[Entry]| {
                let of_other = |entry: &Entry| entry.is_old_worker != ledger.is_old_worker;
                entries.iter().any(of_other)
            };
            ledger.until(has_both).await?;
        }
        // Gives a job that should have waited the time to start beside this one.
        sleep(Duration::from_millis(10)).await;
        Ok(ledger.append(&self, cx.attempt(), false)?)
    }
}

pub(crate) fn worker(queue: &Queue, ledger: Ledger) -> goqueue::Result<Worker> {
    let worker = Worker::builder(queue).queue(QUEUE, 1).concurrency(SLOTS);
    worker.state(ledger).build()
}

/// Runs the worker of the release until standard input is closed.
///
/// # Errors
/// If a call fails.
pub async fn serve(settings: &str, ledger: &Path) -> Result {
    let queue = Queue::connect(&config(settings)?).await?;
    let ledger = Ledger {
        path: ledger.into(),
        is_old_worker: true,
    };
    let closed = async {
        let _ = spawn_blocking(|| io::read_to_string(io::stdin())).await;
    };
    worker(&queue, ledger)?.run_until(closed).await?;
    Ok(queue.close().await?)
}
