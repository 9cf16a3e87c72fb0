//! Runs many cases concurrently within one test.

use std::{
    sync::atomic::{AtomicUsize, Ordering},
    thread,
};

use parking_lot::Mutex;

use super::{CASES, Case, verdict};
use crate::harness::Harness;

/// Restricts [`run_all`] to cases whose name contains its value.
const ONLY: &str = "GOQUEUE_TEST_CASE";

/// Runs many cases concurrently, for backends whose cases mostly wait: with a clock that counts in
/// seconds, running them one after the other would take most of an hour.
///
/// `make` creates a harness for each case, `wanted` selects the cases, and `at_once` is the number
/// of concurrent cases. `GOQUEUE_TEST_CASE` restricts the run to cases whose name contains its
/// value.
///
/// # Panics
/// When a case fails, and when no case is selected.
pub fn run_all<H: Harness>(
    make: impl Fn() -> H + Sync,
    wanted: impl Fn(&Case) -> bool,
    at_once: usize,
) {
    let only = std::env::var(ONLY).unwrap_or_default();
    let cases: Vec<_> = CASES
        .iter()
        .filter(|case| wanted(case) && case.name.contains(&only))
        .collect();
    assert!(
        !cases.is_empty() || !only.is_empty(),
        "none of the {} cases was selected",
        CASES.len()
    );

    let name = make().name().to_owned();
    let broken = at_a_time(&make, &cases, at_once);
    println!(
        "{name}: {} of {} cases passed",
        cases.len() - broken.len(),
        cases.len()
    );

    let told: Vec<_> = broken.into_iter().map(|(_, told)| told).collect();
    assert!(told.is_empty(), "{}", told.join("\n"));
}

/// Runs cases on several threads and returns those that failed.
fn at_a_time<'c, H: Harness>(
    make: &(impl Fn() -> H + Sync),
    cases: &[&'c Case],
    threads: usize,
) -> Vec<(&'c Case, String)> {
    let next = AtomicUsize::new(0);
    let failed = Mutex::new(Vec::new());
    let work = || {
        while let Some(case) = cases.get(next.fetch_add(1, Ordering::Relaxed)) {
            if let Err(broken) = verdict(&make(), case) {
                let mut failed = failed.lock();
                failed.push((*case, broken));
            }
        }
    };

    thread::scope(|scope| {
        for _ in 0..threads.min(cases.len()) {
            scope.spawn(work);
        }
    });
    failed.into_inner()
}
