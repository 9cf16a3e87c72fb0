//! One program with six configuration files: its handlers see the same on every driver.

#![cfg(feature = "memory")]
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    process::{Command, Output},
    sync::{Arc, Mutex},
    time::Duration,
};

use goqueue::{JobMetrics, JobOutcome, prelude::*};
use serde::{Deserialize, Serialize};

use crate::support::{long_timeouts, sqlite, sqs, unique, url};

// Linked even if their features are off. They register themselves.
use goqueue_mysql as _;
use goqueue_postgres as _;
use goqueue_redis as _;
use goqueue_sqlite as _;
use goqueue_sqs as _;

const JOBS: u32 = 20;
/// Names the configuration file of the program.
const FILE: &str = "GOQUEUE_CONFIG";
/// The test that runs as the program if this variable is set.
const PROGRAM: &str = "driver_swap::a_driver_that_nobody_knows_is_named";
/// The prefix of each line of the handlers' log.
const MARK: &str = "handler: ";
const PATIENCE: Duration = Duration::from_secs(90);

#[derive(Serialize, Deserialize, Job)]
#[job(name = "swap.order", max_attempts = 3)]
struct Order {
    number: u32,
    customer: String,
}

type Log = Arc<Mutex<Vec<String>>>;

impl Handler for Order {
    async fn handle(self, cx: JobContext) -> JobResult {
        let (number, attempt) = (self.number, cx.attempt());
        let header = cx.headers().get("shop").cloned().unwrap_or_default();
        let line = format!(
            "order {number:>2} of {} from {header}, attempt {attempt} of {}",
            self.customer,
            cx.max_attempts()
        );
        cx.state::<Log>()?.lock().unwrap().push(line);
        match number {
            3 | 12 if attempt == 1 => Err("the bank is away".into()),
            7 => Err("the bank is always away".into()),
            15 => Err(JobError::permanent("there is no such article")),
            18 if attempt == 1 => panic!("unexpected"),
            _ => Ok(()),
        }
    }
}

/// Enqueues and processes the orders, and prints the handlers' log.
async fn program() -> goqueue::Result<()> {
    let queue = Queue::connect(&Config::load()?).await?;
    let name = queue.config().worker.queues.keys().next().unwrap().clone();
    for number in 1..=JOBS {
        let customer = format!("customer {}", number % 3);
        let order = Order { number, customer };
        let enqueue = queue.enqueue(order).queue(name.as_str());
        enqueue.header("shop", "amsterdam").await?;
    }
    let log = Log::default();
    let (sender, mut ends) = tokio::sync::mpsc::unbounded_channel();
    let worker = Worker::builder(&queue)
        .state(Arc::clone(&log))
        .on_job_complete(move |run: &JobMetrics| {
            // Other outcomes are retries.
            if matches!(run.outcome, JobOutcome::Succeeded | JobOutcome::Dead(_)) {
                let _ = sender.send(format!("{} after {}", run.outcome.as_str(), run.attempt));
            }
        })
        .build()?;
    let mut outcomes = BTreeMap::<String, u32>::new();
    let all_ended = async {
        for _ in 0..JOBS {
            *outcomes.entry(ends.recv().await.unwrap()).or_default() += 1;
        }
    };
    worker.run_until(all_ended).await?;
    // Sorted, since SQS does not keep the order of jobs.
    let mut lines = std::mem::take(&mut *log.lock().unwrap());
    lines.extend(
        outcomes
            .iter()
            .map(|(end, times)| format!("{times:>2} {end}")),
    );
    lines.sort_unstable();
    for line in lines {
        println!("{MARK}{line}");
    }
    Ok(())
}

/// Writes a configuration file that differs only in the driver.
fn file(name: &str, driver: &str, queue: &str) -> PathBuf {
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{name}-{}.toml", unique()));
    let timeouts = long_timeouts();
    let text = format!(
        "driver = \"{driver}\"\n{timeouts}\
         [worker]\nconcurrency = 4\nlease = \"60s\"\n\
         [worker.queues]\n{queue} = 1\n\
         [retry]\ninitial_delay = \"1s\"\n"
    );
    std::fs::write(&path, text).unwrap();
    path
}

/// Runs this binary as the program, configured only by the file.
async fn run(file: PathBuf) -> Output {
    let mut program = Command::new(std::env::current_exe().unwrap());
    program
        .args(["--exact", PROGRAM, "--nocapture"])
        .env(FILE, &file)
        .env_remove("GOQUEUE_DRIVER");
    let running = tokio::task::spawn_blocking(move || program.output().unwrap());
    let output = tokio::time::timeout(PATIENCE, running).await;
    let output = output.expect("the program ends").unwrap();
    std::fs::remove_file(file).unwrap();
    output
}

async fn handler_log(file: PathBuf) -> Vec<String> {
    let output = run(file).await;
    let said = String::from_utf8(output.stdout).unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{said}{error}");
    let lines = said.lines().filter_map(|line| line.split_once(MARK));
    lines.map(|(_, line)| line.to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a server: `cargo xtask test`"]
async fn one_program_has_one_handler_log_whatever_its_file_says() {
    let queue = format!("swap-{}", unique());
    let drivers = [
        ("memory", "memory://".to_owned()),
        ("redis", url("GOQUEUE_TEST_REDIS_URL")),
        ("postgres", url("GOQUEUE_TEST_POSTGRES_URL")),
        ("mysql", url("GOQUEUE_TEST_MYSQL_URL")),
        ("sqlite", sqlite(&queue)),
        ("sqs", sqs(&queue[5..25], false)),
    ];
    let runs = drivers.iter().map(|(name, driver)| {
        let file = file(name, driver, &queue);
        async move { (*name, handler_log(file).await) }
    });
    let logs = futures_util::future::join_all(runs).await;

    // 15 succeed at the first attempt and 3 at the second; one fails three times, one permanently.
    let (_, expected) = &logs[0];
    println!("{}", expected.join("\n"));
    let ends: Vec<_> = expected[..4].iter().map(String::as_str).collect();
    let planned = [
        " 1 dead after 1",
        " 1 dead after 3",
        " 3 succeeded after 2",
        "15 succeeded after 1",
    ];
    assert_eq!(ends, planned);
    assert_eq!(
        expected[4],
        "order  1 of customer 1 from amsterdam, attempt 1 of 3"
    );
    assert_eq!(expected.len(), 4 + 20 + 3 + 2, "every delivery once");
    for (name, log) in &logs {
        println!("{name}: {} lines", log.len());
        assert_eq!(log, expected, "on {name}");
    }
}

/// Also runs as the program itself if the variable is set.
#[tokio::test(flavor = "multi_thread")]
async fn a_driver_that_nobody_knows_is_named() {
    if std::env::var_os(FILE).is_some() {
        if let Err(error) = program().await {
            eprintln!("error: {error}");
            std::process::exit(1);
        }
        return;
    }
    let file = file("unknown", "rabbit://user:hunter2@localhost", "swap");
    let output = run(file.clone()).await;
    assert_eq!(output.status.code(), Some(1));
    let said = String::from_utf8(output.stderr).unwrap();
    let expected = format!(
        "error: unknown driver `rabbit` ({}): expected one of memory://, mysql://, \
         postgres://, postgresql://, redis://, redis+unix://, redis-cluster://, redis-sentinel://, rediss://, \
         rediss-cluster://, rediss-sentinel://, sqlite://, sqs://\n",
        file.display()
    );
    assert!(said.ends_with(&expected), "{said}");
    assert!(!said.contains("hunter2"), "{said}");
}
