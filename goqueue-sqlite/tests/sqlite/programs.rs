//! Several programs on one file. They are this test binary, started again.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{
    collections::BTreeSet,
    env,
    io::{BufRead, BufReader, Read, stdin},
    process::{Child, Command, Stdio},
    thread::{self, sleep},
    time::Duration,
};

use crate::support::{Folder, HANG, queue_on, until, waiting_for_locks};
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
use tokio::task::JoinSet;

/// The variable with the name of the program to run.
const PROGRAM: &str = "GOQUEUE_TEST_PROGRAM";
const FILE: &str = "GOQUEUE_TEST_FILE";
/// What a program prints when it has opened the file.
const STARTED: &str = "started";

/// Starts a program, and waits until it has opened the file.
fn start(program: &str, folder: &Folder) -> Child {
    let mut child = Command::new(env::current_exe().unwrap())
        .args([
            "programs::programs_wait_for_each_other",
            "--exact",
            "--nocapture",
        ])
        .env(PROGRAM, program)
        .env(FILE, folder.file())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    // Reads nothing beyond the line.
    let output = BufReader::with_capacity(1, child.stdout.as_mut().unwrap());
    let has_started = output.lines().any(|line| line.unwrap().ends_with(STARTED));
    assert!(has_started, "`{program}` did not start");
    child
}

/// Closes the input of a program, which ends it, and returns the numbers that it printed.
fn end(program: Child) -> Vec<u64> {
    let output = program.wait_with_output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{text}");
    let numbers = text.lines().filter_map(|line| line.strip_prefix("job "));
    numbers.map(|number| number.parse().unwrap()).collect()
}

/// Runs one of the programs if this process was started as such, and then exits.
fn become_program() {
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
    std::process::exit(0);
}

async fn connect(file: &str) -> SqliteDriver {
    let config = Config::default().with_driver(&*format!("sqlite://{file}"));
    let driver = waiting_for_locks(|| SqliteDriver::connect(&config)).await;
    println!("{STARTED}");
    driver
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
        let shares = vec![QueueShare::new(queue(), 50)];
        let mut request = ReserveRequest::new(shares, 50, Duration::from_secs(3600));
        request.wait = Duration::from_millis(200);
        let jobs = waiting_for_locks(|| driver.reserve(request.clone())).await;
        done.extend(jobs.iter().map(number));
        let acks = jobs.iter().map(|job| Settlement {
            lease: job.lease.clone(),
            verdict: Verdict::Ack,
        });
        let outcomes = waiting_for_locks(|| driver.settle(acks.clone().collect())).await;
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
    connection.busy_timeout(HANG).unwrap();
    let create = "CREATE TABLE orders (id INTEGER PRIMARY KEY)";
    connection.execute(create, []).unwrap();
    println!("{STARTED}");
    while !is_over() {
        let immediate = TransactionBehavior::Immediate;
        let transaction = connection.transaction_with_behavior(immediate).unwrap();
        let insert = "INSERT INTO orders DEFAULT VALUES";
        transaction.execute(insert, []).unwrap();
        sleep(Duration::from_millis(50));
        transaction.commit().unwrap();
        sleep(Duration::from_millis(10));
    }
}

/// Enqueues jobs until it is killed, and prints their numbers after they are stored.
#[tokio::main]
async fn push(file: &str) {
    let queue = queue_on(connect(file).await);
    for number in 0..=u64::MAX {
        enqueue(&queue, number).await;
        println!("job {number}");
    }
}

async fn enqueue(queue: &Queue, number: u64) {
    waiting_for_locks(|| queue.enqueue_raw("count", number.to_string()).queue("q")).await;
}

fn queue() -> QueueName {
    QueueName::new("q").unwrap()
}

#[test]
fn programs_wait_for_each_other() {
    become_program();
    enqueue_beside_other_programs();
}

#[tokio::main]
async fn enqueue_beside_other_programs() {
    const CALLERS: u64 = 50;
    const JOBS: u64 = 500;

    let folder = Folder::new();
    let driver = folder.driver().await;
    let queues = queue_on(driver.clone());
    let programs = ["work", "work", "shop"].map(|program| start(program, &folder));
    let mut callers = JoinSet::new();
    for first in 0..CALLERS {
        let queue = queues.clone();
        callers.spawn(async move {
            for number in (first..JOBS).step_by(CALLERS as usize) {
                enqueue(&queue, number).await;
            }
        });
    }
    callers.join_all().await;
    let inspect = driver.inspect().unwrap();
    until(async || inspect.stats(&queue()).await.unwrap() == QueueStats::default()).await;
    let jobs: Vec<_> = programs.into_iter().flat_map(end).collect();
    assert_eq!(jobs.len() as u64, JOBS, "each job runs once");
    assert_eq!(BTreeSet::from_iter(jobs).len() as u64, JOBS);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_program_loses_no_job_that_it_stored() {
    let folder = Folder::new();
    for kill_after in [1, 7, 30] {
        let mut program = start("push", &folder);
        let mut stored = 0;
        for line in BufReader::new(program.stdout.take().unwrap()).lines() {
            stored += u64::from(line.unwrap().starts_with("job "));
            if stored == kill_after {
                program.kill().unwrap();
            }
        }
        program.wait().unwrap();
        let driver = folder.driver().await;
        let inspect = driver.inspect().unwrap();
        let stats = inspect.stats(&queue()).await.unwrap();
        // The last job may have been stored, but not printed.
        assert!(
            stored >= kill_after && (stored..=stored + 1).contains(&stats.ready),
            "{stored}, {stats:?}"
        );
        assert_eq!(inspect.purge(&queue()).await.unwrap(), stats.ready);
    }
}
