//! Enqueueing over HTTP, compared with the same call without a queue behind it, and the memory of open streams.

use std::{net::SocketAddr, process::Stdio, time::Duration};

use axum::{
    Router,
    body::Bytes,
    http::StatusCode,
    routing::{get, post},
};
use futures_util::future::try_join_all;
use goqueue::{Queue, QueueName, serve::Api};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
    process::{Child, Command},
    time::{Instant, sleep},
};

use crate::{
    process::resident_mb,
    report::{self, Figure, Runs, Target},
    sample::Failure,
    servers,
};

const CALLERS: usize = 64;
const JOBS: &str = "/v1/queues/default/jobs";
const BARE: &str = "/bare/queues/default/jobs";

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// The length of a round
    #[arg(long, default_value = "2s", value_parser = humantime::parse_duration)]
    time: Duration,
    /// The number of rounds; the result is their median
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..))]
    rounds: u8,
    /// The number of open streams, each for another job; needs as many open files (`ulimit -n`)
    #[arg(long, default_value_t = 1_000)]
    streams: usize,
}

pub(crate) async fn run(options: Options) -> Result<Vec<Figure>, Failure> {
    let mut figures = Vec::new();
    let urls = [servers::redis().await?.0, servers::postgres().await?];
    for (backend, url) in ["redis", "postgres"].into_iter().zip(urls) {
        let queue = Queue::connect_url(&url).await?;
        figures.extend(rates(backend, &url, &queue, &options).await?);
        figures.extend(streams(backend, &url, &queue, &options).await?);
    }
    Ok(figures)
}

async fn rates(
    backend: &str,
    url: &str,
    queue: &Queue,
    options: &Options,
) -> Result<[Figure; 2], Failure> {
    let ((_server, address), name) = (start(url).await?, QueueName::new("default")?);
    let (mut bare, mut ours) = (Runs::default(), Runs::default());
    for _ in 0..options.rounds {
        let (calls, took) = call_for(address, BARE, options.time).await?;
        bare.add_rate(calls, took);
        let (jobs, took) = call_for(address, JOBS, options.time).await?;
        ours.add_rate(jobs, took);
        let stored = queue.inspect()?.purge(&name).await?;
        if stored != jobs as u64 {
            return Err(format!("{backend}: expected {jobs} stored jobs, got {stored}").into());
        }
    }
    let bare = Figure::plain(
        format!("{backend}: the same call without a queue"),
        "calls/s",
        bare.median(),
    );
    report::print(&bare);
    let target = Target::AtLeast((bare.value / 2.0).min(10_000.0).round());
    let name = format!("{backend}: enqueue by {CALLERS} HTTP callers");
    Ok([
        bare,
        Figure::with_target(name, "jobs/s", ours.median(), target),
    ])
}

/// Returns how many calls all callers have made, and in what time.
async fn call_for(
    address: SocketAddr,
    path: &str,
    time: Duration,
) -> Result<(usize, Duration), Failure> {
    let job = format!(r#"{{"name":"bench.noop","payload":"{}"}}"#, "x".repeat(98));
    let connections = try_join_all((0..CALLERS).map(|_| Connection::to(address))).await?;
    let began = Instant::now();
    let callers = connections.into_iter().map(|mut connection| {
        let request = request("POST", path, &job);
        tokio::spawn(async move {
            let mut calls = 0;
            while began.elapsed() < time {
                connection.call(&request).await?;
                calls += 1;
            }
            Ok::<usize, Failure>(calls)
        })
    });
    let calls: Result<usize, _> = try_join_all(callers).await?.into_iter().sum();
    Ok((calls?, began.elapsed()))
}

async fn streams(
    backend: &str,
    url: &str,
    queue: &Queue,
    options: &Options,
) -> Result<[Figure; 2], Failure> {
    let (_server, address) = start(url).await?;
    let jobs = queue.enqueue_all_raw("bench.noop", vec!["null"; options.streams]);
    let jobs = jobs.tracked(Duration::from_secs(60)).await?;
    let mut probe = Connection::to(address).await?;
    probe
        .call(&request("GET", "/v1/queues/default", ""))
        .await?;
    let memory = request("GET", "/memory", "");
    let before: f64 = probe.call(&memory).await?.parse()?;
    let mut open = Vec::new();
    for job in jobs {
        let mut stream = Connection::to(address).await?;
        stream
            .call(&request("GET", &format!("{JOBS}/{}/events", job.id()), ""))
            .await?;
        open.push(stream);
    }
    // Lets each of them poll several times.
    sleep(options.time).await;
    let after: f64 = probe.call(&memory).await?.parse()?;
    let name = format!("{backend}: {} open streams", report::count(open.len()));
    let streams = Figure::with_target(&name, "MB", after - before, Target::AtMost(50.0));
    let process = Figure::plain(format!("{name}, the whole process"), "MB", after);
    report::print(&process);
    Ok([streams, process])
}

fn request(method: &str, path: &str, body: &str) -> String {
    let length = body.len();
    format!(
        "{method} {path} HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n\
         content-length: {length}\r\n\r\n{body}"
    )
}

/// A client that leaves as much of the processors as possible to the server.
struct Connection(BufReader<TcpStream>);

impl Connection {
    async fn to(address: SocketAddr) -> Result<Self, Failure> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(Self(BufReader::new(stream)))
    }

    /// Returns the body of a successful reply. That of a stream stays unread.
    async fn call(&mut self, request: &str) -> Result<String, Failure> {
        self.0.write_all(request.as_bytes()).await?;
        let mut head = String::with_capacity(256);
        while self.0.read_line(&mut head).await? > 2 {}
        let length = head
            .lines()
            .find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.map_or(Ok(0), str::parse)?];
        self.0.read_exact(&mut body).await?;
        let body = String::from_utf8(body)?;
        match head.starts_with("HTTP/1.1 20") {
            true => Ok(body),
            false => Err(format!("expected a success, got {head}{body}").into()),
        }
    }
}

async fn start(url: &str) -> Result<(Child, SocketAddr), Failure> {
    let mut server = Command::new(std::env::current_exe()?)
        .args(["api-server", url])
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let output = server
        .stdout
        .take()
        .ok_or("the server has no standard output")?;
    let mut lines = BufReader::new(output).lines();
    let address = lines.next_line().await?.ok_or("the server did not start")?;
    Ok((server, address.parse()?))
}

/// Runs the server process, which prints its address.
pub(crate) async fn server(url: &str) -> Result<(), Failure> {
    let reply =
        r#"{"id":"0190a8f1-7c3e-7b4a-9d2e-3f1a5b6c7d8e","queue":"default","duplicate":false}"#;
    let reply = (
        StatusCode::CREATED,
        [("content-type", "application/json")],
        reply,
    );
    let routes = Router::new()
        .route(BARE, post(move |_: Bytes| async move { reply }))
        .route(
            "/memory",
            get(async || resident_mb().unwrap_or(f64::NAN).to_string()),
        )
        .fallback_service(Api::local(&Queue::connect_url(url).await?));
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    println!("{}", listener.local_addr()?);
    goqueue::serve::serve(listener, routes, std::future::pending()).await;
    Ok(())
}
