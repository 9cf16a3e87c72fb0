//! Every clause of the log has cases and a mutant.

use goqueue_conformance::log::{LOG_CASES, LOG_MUTANTS, LogCase, LogClause};

#[test]
fn every_clause_has_a_case_and_a_mutant() {
    for clause in LogClause::ALL {
        let is_checked = LOG_CASES.iter().any(|case| case.clause == *clause);
        assert!(is_checked, "no case checks {clause}");
        let is_broken = LOG_MUTANTS.iter().any(|mutant| mutant.clause == *clause);
        assert!(is_broken, "no mutant violates {clause}");
    }
    for mutant in LOG_MUTANTS {
        let case = LogCase::named(mutant.clause, mutant.case);
        assert!(
            case.is_some(),
            "{mutant:?} names a case that does not exist"
        );
    }
}
