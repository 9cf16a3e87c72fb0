//! Several programs on one file. They are this test binary, started again.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{
    collections::BTreeSet,
    env,
    io::{Read, stdin},
    process::{Child, Command, Stdio},
    thread::{self, sleep},
    time::Duration,
};

use crate::support::Folder;
use goqueue_core::{
    Config, Queue, QueueName,
    driver::{
        Driver, LeaseOutcome, QueueShare, QueueStats, ReserveRequest, Reserved, Settlement, Verdict,
    },
};
use goqueue_sqlite::{
    SqliteDriver,
    rusqlite::{Connection, TransactionBehavior},
};
use tokio::{task::JoinSet, time::Instant};

/// The variable with the name of the program to run.
const PROGRAM: &str = "GOQUEUE_TEST_PROGRAM";
const FILE: &str = "GOQUEUE_TEST_FILE";
/// How long a call may take while other programs write.
const LONGEST: Duration = Duration::from_secs(5);

fn start(program: &str, folder: &Folder) -> Child {
    Command::new(env::current_exe().unwrap())
        .args(["programs::program", "--exact", "--nocapture"])
        .env(PROGRAM, program)
        .env(FILE, folder.file())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap()
}

/// Closes the input of a program, which ends it, and returns the numbers that it printed.
fn end(program: Child) -> Vec<u64> {
    let output = program.wait_with_output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{text}");
    let numbers = text.lines().filter_map(|line| line.strip_prefix("job "));
    numbers.map(|number| number.parse().unwrap()).collect()
}

/// Becomes one of the programs if it was started as such.
#[test]
fn program() {
    let Ok(program) = env::var(PROGRAM) else {
        return;
    };
    let file = env::var(FILE).unwrap();
    let parent = thread::spawn(|| stdin().read_to_end(&mut Vec::new()));
    match &*program {
        "work" => work(&file, || parent.is_finished()),
        "shop" => shop(&file, || parent.is_finished()),
        "push" => push(&file),
        _ => panic!("unknown program `{program}`"),
    }
}

async fn connect(file: &str) -> SqliteDriver {
    let config = Config::default().with_driver(&*format!("sqlite://{file}"));
    SqliteDriver::connect(&config).await.unwrap()
}

fn number(job: &Reserved) -> u64 {
    let body = String::from_utf8_lossy(&job.body);
    let payload = body.split_once("\"payload\":").unwrap().1;
    let digits = payload.split(|c: char| !c.is_ascii_digit()).next();
    digits.unwrap().parse().unwrap()
}

/// Runs jobs until `is_over`, and prints their numbers.
#[tokio::main]
async fn work(file: &str, is_over: impl Fn() -> bool) {
    let driver = connect(file).await;
    let driver: &dyn Driver = &driver;
    let mut done = Vec::new();
    while !is_over() {
        let shares = vec![QueueShare::new(queue(), 500)];
        let mut request = ReserveRequest::new(shares, 500, Duration::from_secs(30));
        request.wait = Duration::from_millis(200);
        let began = Instant::now();
        let jobs = driver.reserve(request).await.unwrap();
        assert!(
            began.elapsed() < LONGEST,
            "reserve took {:?}",
            began.elapsed()
        );
        done.extend(jobs.iter().map(number));
        let acks = jobs.into_iter().map(|job| Settlement {
            lease: job.lease,
            verdict: Verdict::Ack,
        });
        let began = Instant::now();
        let outcomes = driver.settle(acks.collect()).await.unwrap();
        assert!(
            began.elapsed() < LONGEST,
            "settle took {:?}",
            began.elapsed()
        );
        assert!(
            outcomes
                .iter()
                .all(|outcome| *outcome == LeaseOutcome::Done)
        );
    }
    for number in done {
        println!("job {number}");
    }
}

/// Writes a table of its own in long transactions, until `is_over`.
#[allow(clippy::disallowed_methods, reason = "there is no runtime")]
fn shop(file: &str, is_over: impl Fn() -> bool) {
    let mut connection = Connection::open(file).unwrap();
    // Only the calls of goqueue have to be quick.
    connection.busy_timeout(LONGEST * 12).unwrap();
    let create = "CREATE TABLE orders (id INTEGER PRIMARY KEY)";
    connection.execute(create, []).unwrap();
    while !is_over() {
        let immediate = TransactionBehavior::Immediate;
        let transaction = connection.transaction_with_behavior(immediate).unwrap();
        let insert = "INSERT INTO orders DEFAULT VALUES";
        transaction.execute(insert, []).unwrap();
        sleep(Duration::from_millis(200));
        transaction.commit().unwrap();
        sleep(Duration::from_millis(1));
    }
}

/// Enqueues jobs until it is killed, and prints their numbers after they are stored.
#[tokio::main]
async fn push(file: &str) {
    let queue = Queue::new(connect(file).await);
    for number in 0_u64.. {
        enqueue(&queue, number).await;
        println!("job {number}");
    }
}

async fn enqueue(queue: &Queue, number: u64) {
    let job = queue.enqueue_raw("count", number.to_string()).queue("q");
    job.await.unwrap();
}

fn queue() -> QueueName {
    QueueName::new("q").unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_sees_a_locked_file() {
    const CALLERS: u64 = 500;
    const JOBS: u64 = 20_000;

    let folder = Folder::new();
    let driver = folder.driver().await;
    let queues = Queue::new(driver.clone());
    let programs = ["shop", "work", "work"].map(|program| start(program, &folder));
    let mut callers = JoinSet::new();
    for first in 0..CALLERS {
        let queue = queues.clone();
        callers.spawn(async move {
            for number in (first..JOBS).step_by(CALLERS as usize) {
                let began = Instant::now();
                enqueue(&queue, number).await;
                assert!(
                    began.elapsed() < LONGEST,
                    "enqueue took {:?}",
                    began.elapsed()
                );
            }
        });
    }
    callers.join_all().await;
    let inspect = driver.inspect().unwrap();
    while inspect.stats(&queue()).await.unwrap() != QueueStats::default() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let jobs: Vec<_> = programs.into_iter().flat_map(end).collect();
    assert_eq!(jobs.len() as u64, JOBS, "each job runs once");
    assert_eq!(BTreeSet::from_iter(jobs).len() as u64, JOBS);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_program_loses_no_job_that_it_stored() {
    let folder = Folder::new();
    for milliseconds in [300, 350, 400] {
        let mut program = start("push", &folder);
        tokio::time::sleep(Duration::from_millis(milliseconds)).await;
        program.kill().unwrap();
        let output = program.wait_with_output().unwrap();
        let printed = String::from_utf8(output.stdout).unwrap();
        let stored = printed.matches("\njob ").count() as u64;
        let driver = folder.driver().await;
        let inspect = driver.inspect().unwrap();
        let stats = inspect.stats(&queue()).await.unwrap();
        // The last job may have been stored, but not printed.
        assert!(
            stored > 0 && (stored..=stored + 1).contains(&stats.ready),
            "{stored}, {stats:?}"
        );
        assert_eq!(inspect.purge(&queue()).await.unwrap(), stats.ready);
    }
}
