//! Moves a backlog from SQLite to PostgreSQL to Redis, kills the mover on the way, and checks the result.

use std::{collections::HashMap, env, fs, process::Stdio, time::Duration};

use goqueue::{
    DeadLetter, JobId, Mover, Queue, QueueName,
    dead_letter::DeadReason,
    driver::{JobState, NewJob, PageRequest, QueueShare, ReserveRequest, Settlement, Verdict},
};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Command,
    time::{Instant, sleep},
};

use crate::{process, sample::Failure, servers};

const QUEUE: &str = "moved";
const DAY: Duration = Duration::from_secs(86_400);
/// The next mover waits up to this long after a kill.
const LEASE: Duration = Duration::from_secs(1);

/// Each job with its number, and the earliest time at which it may run.
type Expected = HashMap<JobId, (usize, Instant, NewJob)>;

pub(crate) async fn run(jobs: usize, kills: usize) -> Result<(), Failure> {
    let folder = servers::target()?.join("bench-move");
    if folder.exists() {
        fs::remove_dir_all(&folder)?;
    }
    fs::create_dir_all(&folder)?;
    let sqlite = format!("sqlite://{}", folder.join("jobs.db").display());
    let (postgres, (redis, _)) = (servers::postgres().await?, servers::redis().await?);
    let expected = fill(&Queue::connect_url(&sqlite).await?, jobs).await?;
    carry("SQLite to PostgreSQL", [&sqlite, &postgres], jobs, kills).await?;
    carry("PostgreSQL to Redis", [&postgres, &redis], jobs, kills).await?;
    let dead = jobs - expected.len();
    verify(&Queue::connect_url(&redis).await?, expected, dead).await?;
    println!("{jobs} jobs: none lost, none twice, none early, each key in order");
    Ok(())
}

/// Of 100 jobs, 1 is dead, 20 are delayed, 15 share three ordering keys, 15 have one of many, and 15 are unique.
async fn fill(queue: &Queue, jobs: usize) -> Result<Expected, Failure> {
    let sink = queue
        .driver()
        .transfer()
        .ok_or("the driver cannot move jobs")?
        .sink();
    let (mut expected, mut chunk) = (Expected::new(), Vec::new());
    for n in 0..jobs {
        let job = queue
            .enqueue_raw("moved", serde_json::json!(format!("{n:098}")))
            .queue(QUEUE);
        let job = match n % 100 {
            1..=10 => job.delay(DAY),
            11..=20 => job.delay(Duration::from_millis(n as u64 / 4)),
            21..=35 => job.ordering_key(format!("hot-{}", n % 3)),
            36..=50 => job.ordering_key(format!("key-{}", n % 997)),
            51..=60 => job.unique_key(n.to_string()),
            61..=65 => job.unique_key(n.to_string()).unique_for(DAY),
            _ => job,
        };
        let job = job.into_new_job()?;
        if n % 100 == 0 {
            let mut letter =
                DeadLetter::new(job.id, job.queue, DeadReason::Permanent, "failed", job.body);
            letter.died_at = u64::try_from(std::time::UNIX_EPOCH.elapsed()?.as_millis())?;
            sink.store(letter).await?;
        } else {
            expected.insert(job.id, (n, Instant::now() + job.delay, job.clone()));
            chunk.push(job);
        }
        if chunk.len() == 500 || n + 1 == jobs {
            queue.driver().push(std::mem::take(&mut chunk)).await?;
        }
    }
    Ok(expected)
}

/// Runs movers until one ends by itself. The time includes their starts, and their waiting for the lease.
async fn carry(name: &str, urls: [&str; 2], jobs: usize, kills: usize) -> Result<(), Failure> {
    let (began, mut killed, mut peak) = (Instant::now(), 0, 0.0_f64);
    loop {
        let mut command = Command::new(env::current_exe()?);
        command.arg("mover").args(urls).stdout(Stdio::piped());
        let mut child = command.kill_on_drop(true).spawn()?;
        let mut lines = BufReader::new(child.stdout.take().ok_or("no output")?).lines();
        while let Some(line) = lines.next_line().await? {
            let Some((moved, megabytes)) = line.split_once(" moved, MB: ") else {
                continue;
            };
            peak = peak.max(megabytes.parse()?);
            if killed < kills && moved.parse::<usize>()? >= jobs / (kills + 3) {
                // At different points of a step.
                sleep(Duration::from_millis(killed as u64 * 7 % 40)).await;
                child.start_kill()?;
                break;
            }
        }
        match child.wait().await?.code() {
            Some(0) => break,
            None if killed < kills => killed += 1,
            _ => return Err("the mover has failed".into()),
        }
    }
    let took = began.elapsed();
    let rate = jobs as f64 / took.as_secs_f64();
    println!(
        "{name}: {rate:.0} jobs/s, {took:.1?} with {killed} kills and a lease of {LEASE:?}, peak {peak:.1} MB"
    );
    Ok(())
}

pub(crate) async fn mover(source: &str, target: &str) -> Result<(), Failure> {
    let (source, target) = (
        Queue::connect_url(source).await?,
        Queue::connect_url(target).await?,
    );
    let mover = Mover::new(&source, &target)
        .lease(LEASE)
        .on_progress(|report| {
            let peak = process::peak_resident_mb().unwrap_or(f64::NAN);
            println!("{} moved, MB: {peak}", report.jobs);
        });
    match &mover.run().await?.left[..] {
        [] => Ok(()),
        left => Err(format!("left in the source: {left:?}").into()),
    }
}

/// Runs all jobs but those that are due in a day, whose times it reads.
async fn verify(queue: &Queue, mut expected: Expected, dead: usize) -> Result<(), Failure> {
    let (name, inspect) = (QueueName::new(QUEUE)?, queue.inspect()?);
    let stats = inspect.stats(&name).await?;
    if (stats.ready + stats.scheduled, stats.dead) != (expected.len() as u64, dead as u64) {
        return Err(format!(
            "expected {} jobs and {dead} dead letters, got {stats:?}",
            expected.len()
        )
        .into());
    }
    let mut soon = expected
        .values()
        .filter(|(.., job)| job.delay < DAY)
        .count();
    let mut last_of_key = HashMap::new();
    let mut check = |id, body: &[u8], due_in| -> Result<(), Failure> {
        let (n, due, job) = expected.remove(&id).ok_or("a job has arrived twice")?;
        let before = job.ordering_key.and_then(|key| last_of_key.insert(key, n));
        let faults = [
            (job.body != body, "changed"),
            (Instant::now() + due_in < due, "early"),
            (before > Some(n), "out of order"),
        ];
        match faults.iter().find(|(is_so, _)| *is_so) {
            Some((_, fault)) => Err(format!("job {n} is {fault}").into()),
            None => Ok(()),
        }
    };
    while soon > 0 {
        let mut request = ReserveRequest::new(vec![QueueShare::new(name.clone(), 500)], 500, DAY);
        request.wait = Duration::from_secs(60);
        let mut acks = Vec::new();
        for job in queue.driver().reserve(request).await? {
            check(job.lease.id, &job.body, Duration::ZERO)?;
            acks.push(Settlement {
                lease: job.lease,
                verdict: Verdict::Ack,
            });
        }
        if acks.is_empty() {
            return Err(format!("{soon} jobs do not become ready").into());
        }
        soon -= acks.len();
        queue.driver().settle(acks).await?;
    }
    let mut request = Some(PageRequest::first(500));
    while let Some(next) = request {
        let page = inspect.peek(&name, JobState::Scheduled, next).await?;
        for job in page.items {
            check(job.id, &job.body, job.due_in)?;
        }
        request = page.next.map(|after| PageRequest {
            limit: 500,
            after: Some(after),
        });
    }
    match expected.len() {
        0 => Ok(()),
        lost => Err(format!("{lost} jobs are lost").into()),
    }
}
