//! Every clause has cases and a mutant.

use std::collections::HashSet;

use goqueue_conformance::{
    CASES, Clause, Mutant,
    mutants::{MUTANTS, STATE_MUTANTS},
};

#[test]
fn every_clause_has_a_case() {
    for clause in Clause::ALL {
        let count = CASES.iter().filter(|case| case.clause == clause).count();
        assert!(count > 0, "no case checks {clause}");
    }
}

#[test]
fn no_case_is_listed_twice() {
    let names: HashSet<_> = CASES.iter().map(|case| (case.clause, case.name)).collect();
    assert_eq!(names.len(), CASES.len());
}

#[test]
fn every_clause_has_a_mutant() {
    for clause in Clause::ALL {
        let violates = |mutant: &Mutant| mutant.cases.iter().any(|(of, _)| *of == clause);
        assert!(
            MUTANTS.iter().chain(STATE_MUTANTS).any(violates),
            "no mutant violates {clause}"
        );
    }
}
