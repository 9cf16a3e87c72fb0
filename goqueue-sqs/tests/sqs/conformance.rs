//! The conformance suite, on standard and on FIFO queues. `cargo xtask test` starts the services.
//!
//! ministack runs every case. LocalStack enforces limits and delivers about seventy messages a
//! second; it runs all but the cases that move hundreds of jobs.

mod standard {
    use crate::support::{Kind, MINISTACK, SqsHarness};

    goqueue_conformance::suite!(SqsHarness::new(MINISTACK, Kind::Standard).with_state());
}

mod fifo {
    use crate::support::{Kind, MINISTACK, SqsHarness};

    goqueue_conformance::suite!(SqsHarness::new(MINISTACK, Kind::Fifo));
}

mod localstack {
    use goqueue_conformance::Clause;

    use crate::support::{Kind, LOCALSTACK, SqsHarness};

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

    fn run(clause: Clause, name: &str) {
        if clause == Clause::C13 || HEAVY.contains(&name) {
            return println!("\nnot applicable: too many messages for LocalStack");
        }
        goqueue_conformance::run(&SqsHarness::new(LOCALSTACK, Kind::Standard), clause, name);
    }

    macro_rules! tests {
        ([] $($clause:ident $module:ident { $($name:ident $(: $clock:ident)?,)+ })+) => {
            $(mod $module {
                $(#[test]
                fn $name() {
                    super::run(super::Clause::$clause, stringify!($name));
                })+
            })+
        };
    }

    goqueue_conformance::for_each_case! { [tests] [] }

    #[test]
    fn child_entry() {
        goqueue_conformance::child_entry(&SqsHarness::new(LOCALSTACK, Kind::Standard));
    }
}
