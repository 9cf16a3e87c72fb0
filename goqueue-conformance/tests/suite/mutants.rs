//! The suite detects every mutant, and passes without a fault.

use goqueue_conformance::{
    mutants::{MUTANTS, STATE_MUTANTS, without_fault},
    run_all,
};

#[test]
fn every_mutant_is_detected() {
    for mutant in MUTANTS.iter().chain(STATE_MUTANTS) {
        mutant.check();
    }
}

#[test]
fn every_routing_mutant_is_detected() {
    for mutant in goqueue_conformance::mutants::ROUTING_MUTANTS {
        mutant.check();
    }
}

#[test]
fn every_case_passes_without_a_fault() {
    // This case cuts the connection of a worker that waits for jobs. Direct dispatch reaches the
    // worker all the same, since both are in this process.
    let is_possible = |name| name != "a_worker_resumes_automatically";
    run_all(without_fault, |case| is_possible(case.name), 4);
}

#[test]
fn child_entry() {
    goqueue_conformance::child_entry(&without_fault());
}
