//! Forwards jobs to an endpoint that does nothing, compared with the same request without a queue.

use std::time::Duration;

use axum::{Router, body::Bytes, routing::post};
use futures_util::future::try_join_all;
use goqueue::{
    Queue, Worker,
    serve::{Endpoint, Forward},
};
use http::{Request, StatusCode, Uri};
use http_body_util::Full;
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::TokioExecutor,
};
use tokio::{
    net::TcpListener,
    sync::{mpsc, oneshot},
    time::{Instant, sleep},
};

use crate::{
    measures::{self, CONCURRENCY},
    report::{self, Figure, Target},
    sample::{Failure, percentile},
    servers,
};

const PAYLOAD: usize = 100;
/// The size of a request's body with such a payload.
const BODY: usize = 760;
const KEY: &str = "MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIz";
/// A rate that meets the target, however fast the baseline is. On PostgreSQL, the server takes much of the two cores.
const ENOUGH: f64 = 7_000.0;

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// The duration of a measurement
    #[arg(long, default_value = "2s", value_parser = humantime::parse_duration)]
    time: Duration,
    /// The number of rounds; the result is their median
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..))]
    rounds: u8,
}

pub(crate) async fn run(Options { time, rounds }: Options) -> Result<Vec<Figure>, Failure> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{}/", listener.local_addr()?);
    let nothing = Router::new().route("/", post(async |_: Bytes| StatusCode::NO_CONTENT));
    tokio::spawn(axum::serve(listener, nothing).into_future());

    let mut figures = Vec::new();
    for (name, backend) in [
        ("redis", servers::redis().await?.0),
        ("postgres", servers::postgres().await?),
    ] {
        let queue = Queue::connect_url(backend).await?;
        let (mut plain, mut forwarded, mut backlog) = (Vec::new(), Vec::new(), 0);
        for _ in 0..rounds {
            let rate = without_queue(url.parse()?, time).await?;
            // More than can be forwarded in the time.
            let missing = ((rate * time.as_secs_f64() * 1.2) as usize).saturating_sub(backlog);
            measures::bulk(&queue, missing, PAYLOAD).await?;
            let (of_jobs, done) = with_queue(&queue, &url, time).await?;
            backlog = backlog + missing - done;
            println!("{name}: {of_jobs:.0} jobs/s, {rate:.0} requests/s without a queue");
            plain.push(rate);
            forwarded.push(of_jobs);
        }
        let baseline = percentile(&plain, 0.5);
        let mut figure = Figure::plain(
            format!("{name}: forwarding"),
            "jobs/s",
            percentile(&forwarded, 0.5),
        );
        (figure.low, figure.high) = (percentile(&forwarded, 0.0), percentile(&forwarded, 1.0));
        figure.baseline = Some(baseline);
        figure.judge(&[match baseline / 2.0 < ENOUGH {
            true => Target::OfBaseline(0.5),
            false => Target::AtLeast(ENOUGH),
        }]);
        report::print(&figure);
        figures.push(figure);
        let name = format!("{name}: work resumes after the restart of an endpoint");
        let longest = restarts(&queue).await?.as_secs_f64() * 1e3;
        figures.push(Figure::with_target(
            name,
            "ms",
            longest,
            Target::AtMost(5e3),
        ));
        queue.close().await?;
    }
    Ok(figures)
}

/// Stops and starts an endpoint ten times while it works on jobs with one attempt. Returns the longest time until it got a job.
async fn restarts(queue: &Queue) -> Result<Duration, Failure> {
    let jobs = queue.enqueue_all_raw("bench.noop", vec!["null"; 10_000]);
    jobs.queue("restarts").max_attempts(1).await?;
    let address = TcpListener::bind("127.0.0.1:0").await?.local_addr()?;
    let worker = Worker::builder(queue)
        .only_registered()
        .queue("restarts", 1);
    let worker = worker.forward("bench.*", Endpoint::new(format!("http://{address}")));
    let worker = worker.build()?;
    let (handle, running) = (worker.handle(), tokio::spawn(worker.run()));
    let mut longest = Duration::ZERO;
    for _ in 0..10 {
        sleep(Duration::from_secs(1)).await;
        let (listener, began) = (TcpListener::bind(address).await?, Instant::now());
        let (sender, mut requests) = mpsc::unbounded_channel();
        let reply = async move |_: Bytes| _ = sender.send(());
        let (stop, stopped) = oneshot::channel::<()>();
        let server = axum::serve(listener, Router::new().fallback(reply));
        let server = server.with_graceful_shutdown(async { drop(stopped.await) });
        let server = tokio::spawn(server.into_future());
        requests.recv().await;
        longest = longest.max(began.elapsed());
        for _ in 0..300 {
            requests.recv().await;
        }
        drop(stop);
        server.await??;
    }
    handle.shutdown();
    match running.await??.failed {
        0 => Ok(longest),
        failed => Err(format!("expected no failed job, got {failed}").into()),
    }
}

/// Returns the rate of as many callers as the worker has slots.
async fn without_queue(url: Uri, time: Duration) -> Result<f64, Failure> {
    let mut connector = HttpConnector::new();
    connector.set_nodelay(true);
    let client = Client::builder(TokioExecutor::new()).build(connector);
    let began = Instant::now();
    let callers = (0..CONCURRENCY).map(|_| {
        let (client, url) = (client.clone(), url.clone());
        tokio::spawn(async move {
            let mut calls = 0_u32;
            while began.elapsed() < time {
                let request = Request::post(url.clone()).header("content-type", "application/json");
                client
                    .request(request.body(Full::new(Bytes::from_static(&[b'1'; BODY])))?)
                    .await?;
                calls += 1;
            }
            Ok::<_, Failure>(calls)
        })
    });
    let calls: Result<u32, _> = try_join_all(callers).await?.into_iter().sum();
    Ok(f64::from(calls?) / began.elapsed().as_secs_f64())
}

/// Returns the rate of settled jobs, and their number. Requests are signed and have a callback, as those of `goqueue serve`.
async fn with_queue(queue: &Queue, url: &str, time: Duration) -> Result<(f64, usize), Failure> {
    let endpoint = Endpoint::new(url).secret(KEY).public_url(url);
    let worker = Worker::builder(queue)
        .only_registered()
        .concurrency(CONCURRENCY);
    let worker = worker.forward("bench.*", endpoint).build()?;
    let (handle, began, mut rate) = (worker.handle(), Instant::now(), 0.0);
    let measure = async {
        sleep(time).await;
        rate = handle.stats().finished() as f64 / began.elapsed().as_secs_f64();
    };
    let report = worker.run_until(measure).await?;
    if report.failed > 0 {
        return Err(format!("expected no failed job, got {}", report.failed).into());
    }
    Ok((rate, report.finished.try_into()?))
}
