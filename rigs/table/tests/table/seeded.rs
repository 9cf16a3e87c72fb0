//! Runs columns in memory and on virtual time, where a seed gives the same results every time.
//!
//! Each column has its own backend for each seed. So a failure repeats if only that column runs, and
//! a new column leaves the delays of the others as they are.

use std::{
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    ops::Range,
    thread,
    time::{Duration, UNIX_EPOCH},
};

use tokio::runtime::Builder;

use super::{
    backend::Driver,
    report::Report,
    rows::Row,
    table::{self, Check, Column, Miss},
};

/// How many seeds run by default, on a backend whose calls take time.
const SEEDS: u64 = 2;

/// The columns that watch the moment in which work ends, or runs again. Several workers and callers
/// change the same records then, and some races show in only one seed of twenty.
const CONTENDED: [(Driver, &str); 6] = [
    (Driver::Delayed, "fails_as_a_job_of_a_workflow"),
    (Driver::Delayed, "hook_sees_stored_jobs"),
    (Driver::Delayed, "metrics"),
    (Driver::Delayed, "retry_at_once"),
    (Driver::Delayed, "retry_that_fails_again"),
    // The other races need the wake of a packed job, which SQS does not have.
    (Driver::LikeSqs, "retry_that_fails_again"),
];
/// How many times as many seeds these get.
const MORE_IF_CONTENDED: u64 = 20;

/// The wall clock at the start of each run: the first of January 2030.
const START: Duration = Duration::from_secs(1_893_456_000);

/// Prints the refusals and the counts, and panics with all cells that fail and their seeds.
pub(super) fn run(driver: Driver, columns: &[Column]) {
    let mut report = Report::new(driver);

    for column in table::selected(columns) {
        for seed in seeds(driver, column) {
            for (name, row, mut result) in check(driver, column, seed) {
                if let Err(Miss::Failed(problem)) = &mut result {
                    *problem = format!("seed {seed}: {problem}");
                }
                report.add(name, row, result);
            }
        }
    }
    report.finish();
}

fn seeds(driver: Driver, column: &Column) -> Range<u64> {
    let number = |variable: &str| Some(std::env::var(variable).ok()?.parse().unwrap());
    let first = number("GOQUEUE_TEST_FIRST_SEED").unwrap_or(1);

    let usual = match CONTENDED.contains(&(driver, column.name)) {
        true => MORE_IF_CONTENDED * SEEDS,
        false => SEEDS,
    };
    let count = match driver {
        // Without delays, a seed only decides the ids.
        Driver::Memory => 1,
        _ => number("GOQUEUE_TEST_SEEDS").unwrap_or(usual),
    };
    first..first + count
}

fn check(driver: Driver, column: &Column, seed: u64) -> Vec<(&'static str, Row, Check)> {
    // Otherwise a row would have the same slow calls in all columns.
    let hasher = BuildHasherDefault::<DefaultHasher>::new();
    let of_column = hasher.hash_one((seed, column.name));

    let run = || {
        let mut runtime = Builder::new_current_thread();
        let runtime = runtime.enable_time().start_paused(true).build().unwrap();

        runtime.block_on(async {
            goqueue_core::system::simulate(of_column, UNIX_EPOCH + START);
            table::check_all(driver, &[column]).await
        })
    };

    // In a thread of its own, since the library counts some random draws per thread.
    thread::scope(|scope| scope.spawn(run).join().unwrap())
}
