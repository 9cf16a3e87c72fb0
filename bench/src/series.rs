//! Measures rates by payload size, backlog and number of worker processes.

use serde::{Deserialize, Serialize};

use crate::{
    backend::{Amount, Backend, Baseline},
    child,
    measures::{self, BULK, CONCURRENCY},
    report::{self, Record, number},
    sample::{Failure, Sample, round},
};

/// The payload sizes, in bytes of JSON.
const PAYLOADS: [usize; 3] = [100, 10_000, 200_000];
/// Larger payloads get fewer jobs, with this many bytes for each job that was asked for.
const BYTES_PER_JOB: usize = 5_000;
/// The maximum number of bytes per bulk call.
const BYTES_PER_CALL: usize = 2_000_000;
/// The sizes of the backlog. Those above 25 times the number of jobs are left out.
const BACKLOGS: [usize; 4] = [1_000, 10_000, 100_000, 1_000_000];
/// The numbers of worker processes.
const PROCESSES: [usize; 4] = [1, 2, 4, 8];

/// A line of a plot, in jobs per second.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Series {
    pub(crate) name: String,
    pub(crate) points: Vec<(usize, f64)>,
}

/// A plot.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Plot {
    /// The name of its file.
    pub(crate) file: String,
    pub(crate) title: String,
    pub(crate) x: String,
    pub(crate) series: Vec<Series>,
}

/// Measures all plots of a backend.
pub(crate) async fn plots(
    name: &str,
    backend: &Backend<impl Baseline>,
    amount: Amount,
) -> Result<(), Failure> {
    let plot = |file: &str, title: &str, x: &str, series| Plot {
        file: format!("{name}-{file}"),
        title: format!("{name}: {title}"),
        x: x.into(),
        series,
    };
    let plots = [
        plot(
            "processes",
            "drain by several worker processes",
            "worker processes",
            vec![processes(backend, amount).await?],
        ),
        plot(
            "payload",
            "drain by payload",
            "bytes of payload",
            payloads(backend, amount).await?,
        ),
        plot(
            "backlog",
            "drain by backlog",
            "jobs waiting",
            vec![backlogs(backend, amount).await?],
        ),
    ];
    for plot in plots {
        report::record(&Record::Plot(plot));
    }
    Ok(())
}

async fn processes(backend: &Backend<impl Baseline>, amount: Amount) -> Result<Series, Failure> {
    let mut points = Vec::new();
    for processes in PROCESSES {
        backend.baseline.empty().await?;
        let sample = round(|| async {
            measures::bulk(&backend.queue, amount.jobs * 4, amount.payload).await?;
            child::drain(&backend.url, processes).await
        })
        .await?;
        points.push(point("worker processes", processes, &sample));
    }
    backend.baseline.empty().await?;
    Ok(named("goqueue", points))
}

async fn payloads(
    backend: &Backend<impl Baseline>,
    amount: Amount,
) -> Result<Vec<Series>, Failure> {
    let (mut ours, mut baseline) = (Vec::new(), Vec::new());
    for payload in PAYLOADS {
        let jobs = amount
            .jobs
            .min(amount.jobs * BYTES_PER_JOB / payload)
            .max(1);
        backend.baseline.empty().await?;
        let batch = BULK.min(BYTES_PER_CALL / payload).max(1);
        let sample = round(|| async {
            measures::bulk_in(&backend.queue, jobs, payload, batch).await?;
            measures::drain(&backend.queue, CONCURRENCY).await
        })
        .await?;
        ours.push(point("bytes of payload", payload, &sample));
        if payload < PAYLOADS[2] {
            backend.baseline.empty().await?;
            let sample = round(|| async {
                backend.baseline.bulk(jobs, payload).await?;
                backend.baseline.drain().await
            })
            .await?;
            baseline.push((payload, sample.rate()));
        }
    }
    backend.baseline.empty().await?;
    Ok(vec![named("goqueue", ours), named("baseline", baseline)])
}

async fn backlogs(backend: &Backend<impl Baseline>, amount: Amount) -> Result<Series, Failure> {
    let mut points = Vec::new();
    for backlog in BACKLOGS
        .into_iter()
        .filter(|size| *size <= 25 * amount.jobs)
    {
        backend.baseline.empty().await?;
        let run = amount.jobs.min(20_000);
        measures::bulk(&backend.queue, backlog, amount.payload).await?;
        let sample = round(|| async {
            measures::bulk(&backend.queue, run, amount.payload).await?;
            measures::run_some(&backend.queue, run).await
        })
        .await?;
        points.push(point("jobs waiting", backlog, &sample));
    }
    backend.baseline.empty().await?;
    Ok(named("goqueue", points))
}

fn point(what: &str, x: usize, sample: &Sample) -> (usize, f64) {
    let rate = sample.rate();
    println!("{x:>9} {what}: {} jobs/s", number(rate));
    (x, rate)
}

fn named(name: &str, points: Vec<(usize, f64)>) -> Series {
    Series {
        name: name.into(),
        points,
    }
}
