//! Drains jobs in groups and with priorities, compared with plain ones.

use std::fs;

use goqueue::{Priority, Queue, queue::Enqueue};

use crate::{
    measures,
    report::{self, Figure, Target},
    sample::{Failure, Sample, percentile, round},
    servers,
    work::Noop,
};

const PAYLOAD: usize = 100;
const CONCURRENCY: usize = 100;

/// A name, the options of the job with a number, and the lowest accepted rate relative to plain jobs.
type Kind = (&'static str, fn(Enqueue, usize) -> Enqueue, Option<f64>);

const KINDS: [Kind; 5] = [
    ("plain", |job, _| job, None),
    (
        "1,000 groups",
        |job, n| job.group(n % 1_000).group_concurrency(2),
        // A job that has waited for a place in its group is written once more.
        Some(0.35),
    ),
    (
        "a group per job",
        |job, n| job.group(n).group_concurrency(2),
        Some(0.5),
    ),
    (
        "only low priority",
        |job, _| job.priority(Priority::Low),
        // A job with a priority is in one more index.
        Some(0.7),
    ),
    (
        "three priorities",
        |job, n| job.priority(Priority::ALL[n % 3]),
        None,
    ),
];

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// The backend
    #[arg(value_parser = ["memory", "sqlite", "redis", "postgres", "mariadb", "mysql"])]
    backend: String,
    /// The number of jobs of each kind
    #[arg(long, default_value_t = 100_000)]
    jobs: usize,
    /// The number of rounds; the result is their median
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..))]
    rounds: u8,
}

impl Options {
    pub(crate) fn services(&self) -> Vec<&'static str> {
        let all = ["redis", "postgres", "mariadb", "mysql"].into_iter();
        all.filter(|service| *service == self.backend).collect()
    }
}

pub(crate) async fn run(
    Options {
        backend,
        jobs,
        rounds,
    }: Options,
) -> Result<Vec<Figure>, Failure> {
    let queue = Queue::connect_url(url(&backend).await?).await?;
    let mut ratios = KINDS.map(|_| Vec::new());
    for _ in 0..rounds {
        let mut plain = None;
        for ((name, options, _), ratios) in KINDS.iter().zip(&mut ratios) {
            let rate = round(|| drain(&queue, *options, jobs)).await;
            let rate = rate.map_err(|error| format!("{name}: {error}"))?.rate();
            println!("{name}: {rate:.0} jobs/s");
            ratios.push(rate / *plain.get_or_insert(rate));
        }
    }
    let figures = KINDS
        .iter()
        .zip(ratios)
        .skip(1)
        .map(|((name, _, least), ratios)| {
            let (name, ratio) = (format!("{backend}: {name}"), percentile(&ratios, 0.5));
            match least {
                Some(least) => {
                    Figure::with_target(name, "x plain jobs", ratio, Target::AtLeast(*least))
                }
                None => {
                    let figure = Figure::plain(name, "x plain jobs", ratio);
                    report::print(&figure);
                    figure
                }
            }
        });
    Ok(figures.collect())
}

/// Enqueues jobs with these options, and drains them.
async fn drain(
    queue: &Queue,
    options: fn(Enqueue, usize) -> Enqueue,
    jobs: usize,
) -> Result<Sample, Failure> {
    for first in (0..jobs).step_by(500) {
        let job = |n| options(queue.enqueue(Noop::of(PAYLOAD)), n).into_new_job();
        let chunk = (first..jobs.min(first + 500))
            .map(job)
            .collect::<Result<_, _>>()?;
        queue.driver().push(chunk).await?;
    }
    let sample = measures::drain(queue, CONCURRENCY).await?;
    if sample.jobs() != jobs {
        return Err(format!("expected {jobs} jobs to run, got {}", sample.jobs()).into());
    }
    Ok(sample)
}

async fn url(backend: &str) -> Result<String, Failure> {
    Ok(match backend {
        "redis" => servers::redis().await?.0,
        "postgres" => servers::postgres().await?,
        "mariadb" => servers::mysql(servers::ServerKind::Mariadb).await?,
        "mysql" => servers::mysql(servers::ServerKind::Mysql).await?,
        "sqlite" => {
            let folder = servers::target()?.join("bench-groups");
            if folder.exists() {
                fs::remove_dir_all(&folder)?;
            }
            fs::create_dir_all(&folder)?;
            format!("sqlite://{}", folder.join("jobs.db").display())
        }
        _ => "memory://".into(),
    })
}
