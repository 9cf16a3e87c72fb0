//! Forwarding, to an endpoint whose replies the test writes byte by byte.
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests too")]

mod absence;
mod callbacks;
mod family;
mod long;
mod records;
mod replies;
mod secrets;
mod settings;

use std::{collections::BTreeMap, time::Duration};

use goqueue_conformance::wrap::{FaultControl, FaultyDriver};
use goqueue_core::{
    JobId, JobMetrics, JobOutcome, JobStatus, Queue, RetryPolicy, Worker, WorkerBuilder,
    WorkerHandle,
};
use goqueue_memory::MemoryDriver;
use goqueue_serve::{Endpoint, Forward};
use serde_json::{Value, value::RawValue};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
    sync::mpsc,
    time::timeout,
};

/// A time that only a hang reaches.
const HANG: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
const PAUSE: Duration = Duration::from_millis(1);
const RETRIED: JobOutcome = JobOutcome::Retried(PAUSE);
const PUBLIC_URL: &str = "http://127.0.0.1:1/base/";
const SECRET: &str = "MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIz";

async fn until(is_true: impl AsyncFn() -> bool) {
    let wait = async {
        while !is_true().await {
            tokio::time::sleep(PAUSE * 10).await;
        }
    };
    timeout(HANG, wait).await.unwrap();
}

struct Rig {
    queue: Queue,
    faults: FaultControl,
    listener: TcpListener,
    runs: (
        mpsc::UnboundedSender<JobMetrics>,
        mpsc::UnboundedReceiver<JobMetrics>,
    ),
}

/// A request that has no reply yet.
struct Call {
    head: String,
    headers: BTreeMap<String, String>,
    body: String,
    stream: TcpStream,
}

impl Rig {
    async fn new() -> Self {
        let driver = FaultyDriver::new(std::sync::Arc::new(MemoryDriver::new()));
        Self {
            faults: driver.faults(),
            queue: Queue::new(driver),
            listener: TcpListener::bind("127.0.0.1:0").await.unwrap(),
            runs: mpsc::unbounded_channel(),
        }
    }

    fn url(&self) -> String {
        format!("http://{}/jobs?a=1", self.listener.local_addr().unwrap())
    }

    fn endpoint(&self) -> Endpoint {
        Endpoint::new(self.url()).public_url(PUBLIC_URL)
    }

    fn start(&self, endpoint: Endpoint) -> WorkerHandle {
        self.start_with(
            Worker::builder(&self.queue)
                .only_registered()
                .forward("ocr.*", endpoint),
        )
    }

    fn start_with(&self, builder: WorkerBuilder) -> WorkerHandle {
        let runs = self.runs.0.clone();
        let builder = builder.retry(RetryPolicy::constant(PAUSE));
        let builder = builder.on_job_complete(move |run| drop(runs.send(run.clone())));
        let worker = builder.build().unwrap();
        let handle = worker.handle();
        tokio::spawn(worker.run());
        handle
    }

    async fn enqueue(&self, max_attempts: u32) -> JobId {
        let job = self.queue.enqueue_raw("ocr.page", "{}").tracked(HOUR);
        job.max_attempts(max_attempts).await.unwrap().id()
    }

    /// Waits for the next request.
    async fn call(&self) -> Call {
        let (mut head, mut headers) = (String::new(), BTreeMap::new());
        let mut stream = loop {
            let accepted = timeout(HANG, self.listener.accept()).await.unwrap();
            let mut stream = BufReader::new(accepted.unwrap().0);
            // A probe may end without a request.
            if stream.read_line(&mut head).await.unwrap() > 0 {
                break stream;
            }
        };
        loop {
            let mut line = String::new();
            stream.read_line(&mut line).await.unwrap();
            let Some((name, value)) = line.trim_end().split_once(": ") else {
                break;
            };
            headers.insert(name.to_owned(), value.to_owned());
        }
        let mut body = vec![0; headers["content-length"].parse().unwrap()];
        stream.read_exact(&mut body).await.unwrap();
        let (body, stream) = (String::from_utf8(body).unwrap(), stream.into_inner());
        Call {
            head,
            headers,
            body,
            stream,
        }
    }

    /// Waits until the next run is settled, and returns its outcome and error.
    async fn run(&mut self) -> (JobOutcome, String) {
        let run = timeout(HANG, self.runs.1.recv()).await.unwrap().unwrap();
        (run.outcome, run.error.unwrap_or_default())
    }

    /// Returns the output of a job that has succeeded, as it is stored.
    async fn output(&self, id: JobId) -> String {
        let job = self.queue.job("default", id);
        assert!(matches!(job.status().await.unwrap(), JobStatus::Done));
        let output: Box<RawValue> = job.result(HANG).await.unwrap();
        output.get().into()
    }
}

impl Call {
    fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap()
    }

    fn callback(&self) -> String {
        self.json()["callback"].as_str().unwrap().into()
    }

    /// `status` may be followed by lines with headers.
    async fn reply(mut self, status: &str, body: impl AsRef<[u8]>) {
        let body = body.as_ref();
        let head = format!(
            "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {}\r\n\r\n",
            body.len()
        );
        // The worker need not read all of it.
        let _ = self
            .stream
            .write_all(&[head.as_bytes(), body].concat())
            .await;
    }
}
