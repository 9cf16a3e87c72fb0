//! Worker processes, which run this program again.

use std::{process::Stdio, time::Duration};

use futures_util::future::try_join_all;
use goqueue::prelude::*;
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines},
    process::{Child, ChildStdin, ChildStdout, Command},
    time::sleep,
};

use crate::{
    measures::{self, CONCURRENCY},
    process::{peak_resident_mb, resident_mb},
    report,
    sample::{Failure, percentile},
};

/// How often the memory of a draining worker is measured.
const LOOK: Duration = Duration::from_millis(50);

/// The result of a worker process.
#[derive(Debug, Serialize, Deserialize)]
struct Told {
    jobs: usize,
    peak_mb: f64,
    /// The resident memory over time.
    resident_mb: Vec<f64>,
}

/// Runs a worker process: connects, prints `ready`, waits for a line, drains the queue, and prints
/// the result.
pub(crate) async fn work(url: &str, concurrency: usize) -> Result<(), Failure> {
    let queue = Queue::connect_url(url).await?;
    println!("ready");
    let mut line = String::new();
    let mut input = BufReader::new(tokio::io::stdin());
    input.read_line(&mut line).await?;
    let mut resident = Vec::new();
    let watching = async {
        loop {
            sleep(LOOK).await;
            resident.extend(resident_mb());
        }
    };
    let sample = tokio::select! {
        sample = measures::drain(&queue, concurrency) => sample?,
        never = watching => never,
    };
    let told = Told {
        jobs: sample.jobs(),
        peak_mb: peak_resident_mb().unwrap_or(f64::NAN),
        resident_mb: resident,
    };
    println!("{}", serde_json::to_string(&told)?);
    Ok(())
}

/// A worker process that is connected and waits for the start signal.
struct Waiting {
    child: Child,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
}

impl Waiting {
    async fn start(url: &str) -> Result<Self, Failure> {
        let mut child = Command::new(std::env::current_exe()?)
            .args(["work", url, &CONCURRENCY.to_string()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let input = child
            .stdin
            .take()
            .ok_or("the worker process has no standard input")?;
        let output = child
            .stdout
            .take()
            .ok_or("the worker process has no standard output")?;
        let mut output = BufReader::new(output).lines();
        output
            .next_line()
            .await?
            .ok_or("the worker process did not start")?;
        Ok(Self {
            child,
            input,
            output,
        })
    }

    async fn finish(mut self) -> Result<Told, Failure> {
        self.input.write_all(b"go\n").await?;
        let line = self.output.next_line().await?;
        let told = serde_json::from_str(&line.ok_or("the worker process exited early")?)?;
        self.child.wait().await?;
        Ok(told)
    }
}

/// Drains the queue with several worker processes.
pub(crate) async fn drain(url: &str, processes: usize) -> Result<(), Failure> {
    let waiting = try_join_all((0..processes).map(|_| Waiting::start(url))).await?;
    try_join_all(waiting.into_iter().map(Waiting::finish)).await?;
    Ok(())
}

/// Measures the memory of one worker process that drains the queue.
pub(crate) async fn resident(backend: &str, url: &str) -> Result<(), Failure> {
    let told = Waiting::start(url).await?.finish().await?;
    let third = told.resident_mb.len() / 3;
    let (first, last) = (
        &told.resident_mb[..third],
        &told.resident_mb[told.resident_mb.len() - third..],
    );
    let growth = percentile(last, 0.5) / percentile(first, 0.5);
    println!("a worker process drained {} jobs", told.jobs);
    let peak = format!("{backend}: peak memory of a draining worker");
    report::figure(peak, "MB", told.peak_mb);
    let last = format!("{backend}: its memory, last third");
    report::figure(last, "x the first", growth);
    Ok(())
}
