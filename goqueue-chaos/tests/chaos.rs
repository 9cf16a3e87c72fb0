//! A short run on every backend, and runs with faulty drivers that the checker must detect.

use std::{path::Path, time::Duration};

use goqueue_chaos::{
    actor::Planted,
    check::{Claims, check},
    faults::Cast,
    ledger::{Event, Line},
    run::{Plan, Verdict, figures, folder, run},
    scenario::Scenario,
};

fn plan(driver: &str, seed: u64, seconds: u64) -> Plan {
    Plan {
        driver: driver.into(),
        seed,
        length: Duration::from_secs(seconds),
        scenario: Scenario::Mixed,
        recovery: Duration::from_secs(180),
        is_enough: None,
        pace: 1,
        job_pace: 12,
        patience: Duration::from_secs(180),
        cast: Cast {
            producers: 2,
            workers: 2,
        },
        planted: None,
        program: env!("CARGO_BIN_EXE_goqueue-chaos").into(),
        folder: folder(Path::new(env!("CARGO_TARGET_TMPDIR")), driver, seed),
    }
}

async fn verdict(plan: &Plan) -> Verdict {
    let verdict = run(plan).await;
    verdict.unwrap_or_else(|error| panic!("{error}; see {}", plan.folder.display()))
}

async fn passes(plan: &Plan) -> Verdict {
    let verdict = verdict(plan).await;
    assert_eq!(
        verdict.violations,
        [],
        "{:#?}\nsee {}",
        verdict.faults,
        plan.folder.display()
    );
    verdict
}

async fn keeps_the_contract(driver: &str) {
    let mut plan = plan(driver, 4, 8);
    plan.is_enough = Some(|lines| figures(lines).stored.min(figures(lines).runs) > 50);
    let figures = passes(&plan).await.figures;
    assert!(figures.faults > 8, "{figures}");
}

#[tokio::test]
async fn memory_keeps_the_contract() {
    let mut plan = plan("memory", 4, 4);
    plan.is_enough = Some(|lines| {
        let seen = figures(lines);
        seen.runs > 50
            && seen.scheduled > 2
            && seen.cancelled > 0
            && seen.pauses > 0
            && seen.batches > 2
            && seen.limited > 20
    });
    passes(&plan).await;
}

#[tokio::test]
async fn redis_keeps_the_contract() {
    keeps_the_contract("redis").await;
}

#[tokio::test]
async fn postgres_keeps_the_contract() {
    keeps_the_contract("postgres").await;
}

#[tokio::test]
async fn sqlite_keeps_the_contract() {
    keeps_the_contract("sqlite").await;
}

#[tokio::test]
async fn mysql_keeps_the_contract() {
    keeps_the_contract("mysql").await;
}

#[tokio::test]
async fn mysql9_keeps_the_contract() {
    keeps_the_contract("mysql9").await;
}

#[tokio::test]
async fn sqs_keeps_the_contract() {
    keeps_the_contract("sqs").await;
}

#[tokio::test]
async fn sqs_fifo_keeps_the_contract() {
    keeps_the_contract("sqs-fifo").await;
}

async fn work_resumes(driver: &str, seed: u64, scenario: Scenario) {
    let cast = Cast {
        producers: 1,
        workers: 1,
    };
    let plan = Plan {
        scenario,
        cast,
        job_pace: 30,
        ..plan(driver, seed, 1)
    };
    assert!(passes(&plan).await.resumed.is_some());
}

#[tokio::test]
async fn work_resumes_after_a_failover_of_a_redis_cluster() {
    work_resumes("redis", 6, Scenario::Failover).await;
}

#[tokio::test]
async fn work_resumes_after_a_failover_of_postgres() {
    work_resumes("postgres", 6, Scenario::Failover).await;
}

#[tokio::test]
async fn a_slow_backend_delays_jobs_and_pauses() {
    work_resumes("redis", 7, Scenario::Slow).await;
}

/// Checks that a fault of a driver is reported, in a run that lasts until the fault has affected some jobs.
async fn is_found(
    driver: &str,
    seed: u64,
    planted: Planted,
    expected: [&str; 2],
    is_enough: fn(&[Line]) -> bool,
) {
    let plan = Plan {
        planted: Some(planted),
        is_enough: Some(is_enough),
        ..plan(driver, seed, 2)
    };
    let found = verdict(&plan).await.violations;
    let [clause, text] = expected;
    assert!(
        found
            .iter()
            .any(|found| found.clause == clause && found.text.contains(text)),
        "expected {planted:?} to violate {clause}, found: {found:#?}"
    );
}

/// Returns whether several runs had an outcome.
fn several_were(lines: &[Line], expected: &str) -> bool {
    let is_it =
        |line: &&Line| matches!(&line.event, Event::Settled { outcome, .. } if outcome == expected);
    lines.iter().filter(is_it).count() >= 8
}

/// Returns whether a clause is violated several times so far. Later events may explain a single one.
fn several_violate(lines: &[Line], clause: &str) -> bool {
    let found = check(
        lines,
        Claims {
            stale_settle: true,
            lost_deliveries: true,
        },
    );
    found.iter().filter(|found| found.clause == clause).count() >= 5
}

#[tokio::test]
async fn jobs_that_are_acked_before_they_run_are_missed() {
    let is_enough = |lines: &[Line]| several_were(lines, "retried");
    is_found(
        "redis",
        101,
        Planted::AckBeforeRun,
        ["C1", "is lost"],
        is_enough,
    )
    .await;
}

#[tokio::test]
async fn jobs_that_are_acked_before_they_run_are_missed_on_sqs_too() {
    let is_enough = |lines: &[Line]| several_were(lines, "retried");
    is_found(
        "sqs",
        107,
        Planted::AckBeforeRun,
        ["C1", "is lost"],
        is_enough,
    )
    .await;
}

#[tokio::test]
async fn a_job_that_is_handed_out_twice_is_seen() {
    let is_enough = |lines: &[Line]| several_violate(lines, "C2");
    is_found(
        "redis",
        102,
        Planted::HandOutTwice,
        ["C2", "attempt"],
        is_enough,
    )
    .await;
}

#[tokio::test]
async fn attempts_that_are_not_counted_are_seen() {
    let is_enough = |lines: &[Line]| several_violate(lines, "C3");
    is_found(
        "redis",
        103,
        Planted::ForgetAttempts,
        ["C3", "attempt"],
        is_enough,
    )
    .await;
}

#[tokio::test]
async fn errors_that_are_not_kept_are_missed() {
    let is_enough = |lines: &[Line]| several_were(lines, "dead");
    is_found(
        "redis",
        104,
        Planted::ForgetErrors,
        ["C6", "has the error"],
        is_enough,
    )
    .await;
}

#[tokio::test]
async fn jobs_out_of_order_are_seen() {
    let is_enough = |lines: &[Line]| several_violate(lines, "C10");
    is_found(
        "redis",
        105,
        Planted::IgnoreOrder,
        ["C10", "ran before"],
        is_enough,
    )
    .await;
}

#[tokio::test]
async fn a_second_job_of_a_unique_key_is_seen() {
    let is_enough = |lines: &[Line]| several_violate(lines, "C11");
    is_found(
        "redis",
        106,
        Planted::IgnoreUnique,
        ["C11", "was alive"],
        is_enough,
    )
    .await;
}

#[tokio::test]
async fn jobs_that_start_during_a_pause_are_seen() {
    let is_enough = |lines: &[Line]| several_violate(lines, "C18");
    is_found(
        "memory",
        204,
        Planted::ForgetPauses,
        ["C18", "was paused"],
        is_enough,
    )
    .await;
}

#[tokio::test]
async fn a_unique_key_that_stays_taken_is_seen() {
    let is_enough = |lines: &[Line]| figures(lines).duplicates >= 10;
    is_found(
        "memory",
        108,
        Planted::KeepUnique,
        ["C11", "is taken"],
        is_enough,
    )
    .await;
}
