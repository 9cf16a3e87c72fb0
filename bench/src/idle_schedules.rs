//! The calls and the memory of an idle worker, beside few and beside many schedules that were set at run time.

use std::{ops::Range, sync::Arc, time::Duration};

use futures_util::{StreamExt, TryStreamExt, stream};
use goqueue::{driver::PageRequest, prelude::*};
use tokio::{
    process::Command,
    time::{Instant, sleep},
};

use crate::{
    limits::counting::Counting,
    process::resident_mb,
    report::{self, Figure, Target},
    sample::{Failure, SAMPLES, percentile},
    servers,
};

const FEW: usize = 100;
/// The number of calls of `set_schedule` at a time.
const CALLERS: usize = 500;
/// The count begins between two polls, after those of the start.
const WARM_UP: Duration = Duration::from_millis(5_500);
/// Begins the line with the result of a worker process.
const RESULT: &str = "idle: ";

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// The larger number of schedules
    #[arg(long, default_value_t = 100_000)]
    schedules: usize,
    /// For how many seconds to count the calls
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// Run the worker process of a measurement on this URL
    #[arg(long, hide = true)]
    worker: Option<String>,
}

impl Options {
    pub(crate) fn services(&self) -> Vec<&'static str> {
        match self.worker {
            Some(_) => Vec::new(),
            None => vec!["redis", "postgres"],
        }
    }
}

pub(crate) async fn run(options: Options) -> Result<Vec<Figure>, Failure> {
    if let Some(url) = &options.worker {
        work(url, Duration::from_secs(options.seconds)).await?;
        return Ok(Vec::new());
    }
    let mut figures = measure("postgres", &servers::postgres().await?, &options).await?;
    figures.extend(measure("redis", &servers::redis().await?.0, &options).await?);
    Ok(figures)
}

async fn measure(backend: &str, url: &str, options: &Options) -> Result<Vec<Figure>, Failure> {
    let (queue, many) = (Queue::connect_url(url).await?, options.schedules);
    set(&queue, 0..FEW).await?;
    let (few_calls, few_mb) = idle_worker(url, options.seconds).await?;
    let began = Instant::now();
    set(&queue, FEW..many).await?;
    let rate = many.saturating_sub(FEW) as f64 / began.elapsed().as_secs_f64();
    let (calls, mb) = idle_worker(url, options.seconds).await?;
    let mut pages = Vec::new();
    for _ in 0..SAMPLES {
        let began = Instant::now();
        queue
            .schedules_page("digest:5", PageRequest::first(100))
            .await?;
        pages.push(began.elapsed().as_secs_f64() * 1e3);
    }
    let began = Instant::now();
    if queue.schedules().await?.len() != many.max(FEW) {
        return Err("schedules are missing from the list".into());
    }
    let all = began.elapsed().as_secs_f64();
    let name = |what: &str, count: usize| format!("{backend}: {what} {count} schedules");
    // A poll may fall on either side of the end of the count, and memory is allocated in pages.
    let most_calls = Target::AtMost(few_calls + 2.0 / options.seconds as f64);
    let most_mb = Target::AtMost(few_mb * 1.05);
    let figures = vec![
        Figure::plain(name("idle calls beside", FEW), "/s", few_calls),
        Figure::judged(name("idle calls beside", many), "/s", calls, most_calls),
        Figure::plain(name("worker memory beside", FEW), "MB", few_mb),
        Figure::judged(name("worker memory beside", many), "MB", mb, most_mb),
        Figure::plain(name("setting", many), "/s", rate),
        Figure::plain(
            name("a page of 100 among", many),
            "ms",
            percentile(&pages, 0.5),
        ),
        Figure::plain(name("listing", many), "s", all),
    ];
    figures.iter().for_each(report::print);
    Ok(figures)
}

async fn set(queue: &Queue, users: Range<usize>) -> Result<(), Failure> {
    let set = |user| {
        // Not due during the measurement.
        let schedule = Schedule::cron("0 8 1 1 * 2099").timezone("Europe/Berlin");
        let job = queue.enqueue_raw("mail.digest", format!(r#"{{"user":{user}}}"#));
        queue.set_schedule(format!("digest:{user}"), schedule, job)
    };
    let sets = stream::iter(users).map(set).buffer_unordered(CALLERS);
    Ok(sets.try_collect().await?)
}

/// Returns the calls per second and the megabytes of a worker in a process of its own.
pub(crate) async fn idle_worker(url: &str, seconds: u64) -> Result<(f64, f64), Failure> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args([
        "idle-schedules",
        "--worker",
        url,
        "--seconds",
        &seconds.to_string(),
    ]);
    let output = command.kill_on_drop(true).output().await?;
    let text = String::from_utf8(output.stdout)?;
    let result = text
        .lines()
        .find_map(|line| line.strip_prefix(RESULT)?.split_once(' '));
    let (calls, mb) = result.ok_or_else(|| String::from_utf8_lossy(&output.stderr).into_owned())?;
    Ok((calls.parse()?, mb.parse()?))
}

async fn work(url: &str, counted: Duration) -> Result<(), Failure> {
    let driver = Arc::new(Counting::new(&Queue::connect_url(url).await?).with_inspection());
    let worker = Worker::builder(&Queue::from_shared(driver.clone())).build()?;
    let count = async {
        sleep(WARM_UP).await;
        driver.take_calls();
        sleep(counted).await;
        let calls = f64::from(driver.take_calls()) / counted.as_secs_f64();
        println!("{RESULT}{calls} {}", resident_mb().unwrap_or(f64::NAN));
    };
    worker.run_until(count).await?;
    Ok(())
}
