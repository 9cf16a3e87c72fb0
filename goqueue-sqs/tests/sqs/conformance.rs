//! The conformance suite, on standard and on FIFO queues. `cargo xtask test` starts the services.
//!
//! ministack runs every case. LocalStack enforces limits and delivers about seventy messages a
//! second; it runs all but the cases that move hundreds of jobs.
//!
//! The cases run concurrently, each on its own queues: SQS counts in seconds, so most of a case is
//! waiting.

use crate::support;
/// The most concurrent cases.
const AT_ONCE: usize = 16;

mod standard {
    use super::{
        AT_ONCE,
        support::{Kind, MINISTACK, SqsHarness},
    };

    fn harness() -> SqsHarness {
        SqsHarness::new(MINISTACK, Kind::Standard)
    }

    #[test]
    fn every_case_holds() {
        goqueue_conformance::run_all(harness, |_| true, AT_ONCE);
    }

    #[test]
    fn child_entry() {
        goqueue_conformance::child_entry(&harness());
    }
}

mod fifo {
    use super::{
        AT_ONCE,
        support::{Kind, MINISTACK, SqsHarness},
    };

    fn harness() -> SqsHarness {
        SqsHarness::new(MINISTACK, Kind::Fifo)
    }

    #[test]
    fn every_case_holds() {
        goqueue_conformance::run_all(harness, |_| true, AT_ONCE);
    }

    #[test]
    fn child_entry() {
        goqueue_conformance::child_entry(&harness());
    }
}

mod strict {
    use goqueue_conformance::{Case, Clause};

    use super::{
        AT_ONCE,
        support::{Kind, LOCALSTACK, SqsHarness},
    };

    /// Cases that move hundreds of jobs or megabytes, or measure each call.
    const HEAVY: [&str; 9] = [
        "a_batch_is_split_by_its_bytes",
        "random_faults_lose_nothing",
        "no_job_is_leased_twice_under_load",
        "many_due_jobs_do_not_delay_a_claim",
        "many_long_jobs_keep_their_leases",
        "random_histories_match_the_model",
        "thousands_are_stored_in_order",
        "two_clients_never_lease_the_same_job",
        "two_workers_run_each_job_once",
    ];

    fn is_light(case: &Case) -> bool {
        case.clause != Clause::C13 && !HEAVY.contains(&case.name)
    }

    #[test]
    fn every_light_case_holds_on_a_standard_queue() {
        let harness = || SqsHarness::new(LOCALSTACK, Kind::Standard);
        goqueue_conformance::run_all(harness, is_light, AT_ONCE);
    }

    #[test]
    fn child_entry() {
        goqueue_conformance::child_entry(&SqsHarness::new(LOCALSTACK, Kind::Standard));
    }
}
