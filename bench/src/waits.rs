//! Jobs that wait: from a signal to its handler, the round trips of a child call, and an idle worker beside many waiting jobs.

use std::{ops::Range, time::Duration};

use futures_util::{StreamExt, TryStreamExt, stream};
use goqueue::{
    JobId, WorkerHandle,
    driver::{NewJob, PageRequest, Record, RecordKey, RecordWrite},
    prelude::*,
};
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, copy},
    net::{TcpListener, TcpStream},
    sync::mpsc,
    time::{Instant, sleep, sleep_until},
};

use crate::{
    idle_schedules::idle_worker,
    report::{self, Figure, Target},
    sample::{Failure, percentile},
    servers,
};

const FEW: usize = 100;
const MONTH: Duration = Duration::from_secs(30 * 24 * 3600);
/// The pause in which a worker becomes idle again.
const REST: Duration = Duration::from_millis(10);
/// The delay of each reply while round trips are counted.
const TRIP: Duration = Duration::from_millis(20);
const CALLS: usize = 9;
/// The calls before those. On PostgreSQL, the first use of a statement on a connection takes one more round trip.
const WARM_UP: usize = 20;
/// Each child with its time, and the most round trips of its call. The first one ends while its parent still runs, so the
/// parent's worker needs two more calls to wake it. The second ends when its parent is back in its queue.
const CHILDREN: [(&str, Duration, f64); 2] = [
    ("a call of an empty child", Duration::ZERO, 10.0),
    (
        "a call of a child of 200 ms",
        Duration::from_millis(200),
        8.0,
    ),
];
/// The number of waiting jobs that are copied with one call.
const CHUNK: usize = 500;

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// The larger number of waiting jobs
    #[arg(long, default_value_t = 1_000_000)]
    waiting: usize,
    /// The number of signals, and of plain jobs, whose median latency is the result
    #[arg(long, default_value_t = 501)]
    signals: usize,
    /// For how many seconds to count the calls of an idle worker
    #[arg(long, default_value_t = 4)]
    seconds: u64,
}

/// Reports the time before and after its wait.
#[derive(Serialize, Deserialize)]
enum Probe {
    Plain,
    Listens(String),
    /// Calls a child that takes this long.
    Calls(Duration),
    Child(Duration),
}

impl Job for Probe {
    const NAME: &'static str = "bench.wait";
}

impl Handler for Probe {
    async fn handle(self, cx: JobContext) -> JobResult {
        let times = cx.state::<mpsc::UnboundedSender<Instant>>()?;
        if !matches!(self, Self::Child(_)) {
            times.send(Instant::now())?;
        }
        match self {
            Self::Plain | Self::Child(Duration::ZERO) => return Ok(()),
            Self::Child(time) => {
                sleep(time).await;
                return Ok(());
            }
            Self::Listens(key) => cx.wait_for::<()>(key, MONTH).await?.unwrap_or_default(),
            Self::Calls(time) => cx.call("child", Self::Child(time)).await?,
        }
        Ok(times.send(Instant::now())?)
    }
}

/// A worker with connections of its own, so that no job reaches it without the server.
struct Running {
    worker: WorkerHandle,
    times: mpsc::UnboundedReceiver<Instant>,
}

impl Running {
    async fn start(url: &str) -> Result<Self, Failure> {
        let (sender, times) = mpsc::unbounded_channel::<Instant>();
        let worker = Worker::builder(&Queue::connect_url(url).await?);
        let worker = worker
            .only_registered()
            .register::<Probe>()
            .state(sender)
            .build()?;
        let handle = worker.handle();
        tokio::spawn(worker.run());
        Ok(Self {
            worker: handle,
            times,
        })
    }

    async fn next(&mut self) -> Result<Instant, Failure> {
        Ok(self.times.recv().await.ok_or("the worker has stopped")?)
    }

    /// Enqueues a job, and returns its id when it waits.
    async fn suspend(&mut self, queue: &Queue, key: &str) -> Result<JobId, Failure> {
        let id = queue.enqueue(Probe::Listens(key.into())).await?.id();
        self.next().await?;
        while queue.steps(id).await?.is_empty() {
            sleep(REST).await;
        }
        Ok(id)
    }

    async fn stop(self) {
        self.worker.shutdown();
        self.worker.ended().await;
    }
}

pub(crate) async fn run(options: Options) -> Result<Vec<Figure>, Failure> {
    let mut figures = Vec::new();
    for (backend, url) in [
        ("postgres", servers::postgres().await?),
        ("redis", servers::redis().await?.0),
    ] {
        let queue = Queue::connect_url(&url).await?;
        let mut own = latency(&queue, &url, options.signals).await?;
        own.extend(round_trips(&queue, &url).await?);
        own.extend(idle(&queue, &url, &options).await?);
        for figure in &mut own {
            figure.name.insert_str(0, &format!("{backend}: "));
            report::print(figure);
        }
        figures.extend(own);
    }
    Ok(figures)
}

async fn latency(queue: &Queue, url: &str, signals: usize) -> Result<Vec<Figure>, Failure> {
    let (mut running, mut all) = (Running::start(url).await?, [const { Vec::new() }; 3]);
    let millis = |from: Instant, to: Instant| (to - from).as_secs_f64() * 1e3;
    for number in 0..signals {
        sleep(REST).await;
        let began = Instant::now();
        queue.enqueue(Probe::Plain).await?;
        all[0].push(millis(began, running.next().await?));
        let key = format!("paid:{number}");
        running.suspend(queue, &key).await?;
        sleep(REST).await;
        let began = Instant::now();
        queue.signal(key, ()).await?;
        for times in &mut all[1..] {
            times.push(millis(began, running.next().await?));
        }
    }
    running.stop().await;
    let [plain, handler, value] = all.map(|times| percentile(&times, 0.5));
    Ok(vec![
        Figure::plain("pick-up of a plain job", "ms", plain),
        Figure::plain("from signal to handler", "ms", handler),
        Figure::judged(
            "from signal to handler",
            "x the pick-up",
            handler / plain,
            Target::AtMost(3.0),
        ),
        Figure::plain("from signal to the return of `wait_for`", "ms", value),
    ])
}

/// Times calls whose replies are all delayed alike. The time of the child itself does not count.
async fn round_trips(queue: &Queue, url: &str) -> Result<Vec<Figure>, Failure> {
    let server = url
        .split('/')
        .nth(2)
        .and_then(|part| part.rsplit('@').next());
    let server = server.ok_or("the URL has no server")?.to_owned();
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let url = url.replace(&server, &listener.local_addr()?.to_string());
    let proxy = tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(delay(client, server.clone()));
        }
    });
    let (mut running, mut figures) = (Running::start(&url).await?, Vec::new());
    for (name, time, most) in CHILDREN {
        let mut trips = Vec::new();
        for _ in 0..WARM_UP + CALLS {
            queue.enqueue(Probe::Calls(time)).await?;
            let began = running.next().await?;
            // The second run starts, and then its call returns.
            running.next().await?;
            let took = running.next().await? - began;
            trips.push(took.saturating_sub(time).div_duration_f64(TRIP).floor());
            sleep(TRIP * 10).await;
        }
        let (unit, trips) = ("round trips in series", percentile(&trips[WARM_UP..], 0.5));
        figures.push(Figure::judged(name, unit, trips, Target::AtMost(most)));
    }
    running.stop().await;
    proxy.abort();
    Ok(figures)
}

async fn delay(mut client: TcpStream, server: String) -> Result<(), Failure> {
    let mut server = TcpStream::connect(server).await?;
    client.set_nodelay(true).and(server.set_nodelay(true))?;
    let ((mut calls, mut to_client), (mut replies, mut to_server)) =
        (client.split(), server.split());
    let (sender, mut delayed) = mpsc::unbounded_channel();
    let read = async move {
        let mut bytes = vec![0; 1 << 16];
        while let size @ 1.. = replies.read(&mut bytes).await? {
            // The timer rounds up by a millisecond or so.
            sender.send((
                Instant::now() + TRIP - Duration::from_millis(1),
                bytes[..size].to_vec(),
            ))?;
        }
        Ok::<_, Failure>(())
    };
    let write = async {
        while let Some((due, bytes)) = delayed.recv().await {
            sleep_until(due).await;
            to_client.write_all(&bytes).await?;
        }
        Ok(())
    };
    let forward = async { Ok(copy(&mut calls, &mut to_server).await?) };
    tokio::try_join!(read, write, forward).map(drop)
}

async fn idle(queue: &Queue, url: &str, options: &Options) -> Result<Vec<Figure>, Failure> {
    let mut running = Running::start(url).await?;
    let id = running.suspend(queue, "never").await?;
    running.stop().await;
    let (original, many) = (Original::read(queue, id).await?, options.waiting);
    original.copy(queue, 1..FEW).await?;
    let (few_calls, few_mb) = idle_worker(url, options.seconds).await?;
    original.copy(queue, FEW..many).await?;
    // The first worker of the day pages through all scheduled jobs and their records.
    let (first_calls, first_mb) = idle_worker(url, options.seconds).await?;
    let (calls, mb) = idle_worker(url, options.seconds).await?;
    let name = |what: &str, count: usize| format!("{what} beside {count} waiting jobs");
    // A poll may fall on either side of the end of the count, and memory is allocated in pages.
    let most_calls = Target::AtMost(few_calls + 2.0 / options.seconds as f64);
    Ok(vec![
        Figure::plain(name("idle calls", FEW), "/s", few_calls),
        Figure::judged(name("idle calls", many), "/s", calls, most_calls),
        Figure::plain(name("calls of the daily pass", many), "/s", first_calls),
        Figure::plain(name("worker memory", FEW), "MB", few_mb),
        Figure::judged(
            name("worker memory", many),
            "MB",
            mb,
            Target::AtMost(few_mb * 1.05),
        ),
        Figure::plain(
            name("worker memory in the daily pass", many),
            "MB",
            first_mb,
        ),
    ])
}

/// A waiting job with its records. Copying it takes a small part of the time that running so many jobs would.
struct Original {
    id: String,
    job: NewJob,
    records: Vec<RecordWrite>,
}

impl Original {
    async fn read(queue: &Queue, id: JobId) -> Result<Self, Failure> {
        let store = queue.state_store().ok_or("the backend has no store")?;
        let (mut page, mut records) = (PageRequest::first(1_000), Vec::new());
        loop {
            let found = store.scan(page.clone()).await?;
            records.extend(
                found
                    .items
                    .into_iter()
                    .filter(|one| one.key.id.contains(&id.to_string())),
            );
            page.after = found.next;
            if page.after.is_none() {
                break;
            }
        }
        let info = queue
            .job("default", id)
            .info()
            .await?
            .ok_or("the job is gone")?;
        let job = NewJob {
            body: info.body,
            delay: info.due_in,
            ..queue.enqueue(Probe::Plain).into_new_job()?
        };
        Ok(Self {
            id: id.to_string(),
            job,
            records,
        })
    }

    async fn copy(&self, queue: &Queue, numbers: Range<usize>) -> Result<(), Failure> {
        let chunks = numbers
            .clone()
            .step_by(CHUNK)
            .map(|first| CHUNK.min(numbers.end - first));
        let copies = Vec::from_iter(chunks.map(|count| self.copy_chunk(queue, count)));
        stream::iter(copies).buffer_unordered(3).try_collect().await
    }

    async fn copy_chunk(&self, queue: &Queue, count: usize) -> Result<(), Failure> {
        let (mut jobs, mut writes) = (Vec::new(), Vec::new());
        for id in (0..count).map(|_| JobId::new()) {
            let text = id.to_string();
            let renamed = |bytes: &[u8]| String::from_utf8_lossy(bytes).replace(&self.id, &text);
            let body = renamed(&self.job.body).into();
            jobs.push(NewJob {
                id,
                body,
                ..self.job.clone()
            });
            writes.extend(self.records.iter().map(|write| {
                RecordWrite {
                    key: RecordKey::new(write.key.kind, renamed(write.key.id.as_bytes())),
                    record: write
                        .record
                        .as_ref()
                        .map(|record| Record::new(renamed(&record.value))),
                    ..write.clone()
                }
            }));
        }
        // Redis lists neighbours of one kind with one command.
        writes.sort_by_key(|write| write.key.kind);
        queue.driver().push(jobs).await?;
        queue
            .state_store()
            .ok_or("the backend has no store")?
            .write(writes)
            .await?;
        Ok(())
    }
}
