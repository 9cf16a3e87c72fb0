//! The tests that run in the second tier, since they repeat what the first has checked or are slow.

use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use super::build::{Kind, Test};

/// A test with one of these texts in its name is a repetition.
const REPETITIONS: &[&str] = &[
    // With a fault at each call in turn. The conformance suite has the same faults at chosen calls.
    "memory c27_endings::every_cause_reaches_every_listener_if_the_caller_is_lost_at_any_call",
    "runtime batches::crashes::a_batch_survives",
    "runtime batches::crashes::a_workflow_survives",
    "runtime batches::duplicates::the_late_cancellation_of_a_failed_batch",
    "runtime batches::keys::a_batch_is_continued_after_a_kill_at_every_point",
    "runtime memory_bound::the_results",
    "runtime prefetch_releases::a_claim_that_hangs",
    "runtime prefetch_releases::a_release_that_hangs",
    "runtime prefetch_releases::jobs_without_a_slot",
    "runtime selections::a_job_that_is_leased_for_a_moment",
    "runtime set_schedules::a_caller_that_is_lost_at_any_call",
    "runtime waits::children::a_child_runs_once_wherever",
    "runtime waits::messages::the_sender_and_the_worker_may_be_lost_at_each_call",
    "runtime waits::given_up::a_step_that_has_timed_out_does_not_run_after",
    "runtime waits::restarts::a_worker_may_be_lost_at_each_call",
    // With many seeds.
    "cli health::random::",
    "memory c26_generated::",
    "runtime shares::busy_queues_get_their_weights",
    "runtime suspects::exactly_the_jobs_that_kill_workers",
    "runtime suspects::deliveries::only_the_killer_dies",
    "runtime waits::identity::two_waits_for_one_key",
    // At a size that shows how the costs grow.
    "c28_selections::a_cancellation_starts_and_fails_no_job",
    "cli health::costs::the_calls_of_a_scrape",
    "cli strict_sqs::costs::overviews_cost_the_same_beside_thousands",
    "facade scale::",
    "log consumers::a_backlog_of_keys",
    "memory c12_bulk::failures_within_a_batch",
    "memory c20_batches::a_batch_waits_for_the_members_that_members_add",
    "memory c21_workflows::a_job_runs_once_with_the_outputs",
    "memory c22_limits::no_more_jobs_run_than_the_limit_while_workers_die",
    "memory c26_waits::sleeping_jobs_hold_no_slot",
    "middleware circuit_breaker::of_many_that_wait",
    "middleware limits::a_backlog_over",
    "middleware limits::short_jobs_follow_each_other",
    "runtime attempts::a_worker_creates_a_thousand_records",
    "runtime batches::costs::",
    "runtime codecs::repeats::a_batch_with_a_key_is_completed",
    "runtime endings::leftovers::a_member_behind_a_rate",
    "runtime finished::story::neither_wakes_nor_snoozes",
    "runtime fleet::",
    "runtime held_groups::a_held_backlog",
    "runtime limit_fleets::",
    "runtime limit_shares::a_small_worker",
    "runtime reserving_ahead::an_urgent_job",
    "runtime reserving_ahead::jobs_of_a_second",
    "runtime reserving_ahead::large_jobs",
    "runtime reserving_ahead::no_priority_starves",
    "runtime reserving_ahead::rapid_claims",
    "runtime reserving_ahead::slots_stay_busy",
    "runtime reserving_ahead::the_jobs_of_a_large_claim",
    "runtime set_schedules::the_calls_of_an_idle_worker",
    "runtime siblings::the_backlog_of_a_busy_sibling",
    "runtime waits::costs::",
    "runtime waits::identity::a_tolerated_failure",
    "runtime waits::messages::unread_messages_have_a_bound",
    "runtime waits::restarts::a_job_that_starts_afresh_handles_each_message",
    "web dashboard::selecting::a_filtered_list_of_batches",
    "web dashboard::work::only_the_members_of_a_batch",
    // With a worker that runs for hours of virtual time.
    "log handlers::a_handler_that_hangs",
    "runtime batches::duplicates::rows_stay_unique",
    "runtime incidents::crashes::a_job_that_takes_long",
    "runtime incidents::crashes::long_jobs_survive",
    "runtime incidents::crashes::long_neighbours_survive",
    "runtime incidents::crashes::mails_go_on_beside_long",
    "runtime incidents::crashes::the_killer_is_found",
    "runtime waits::given_up::a_pinned_step",
    // In real time, with the default lease and grace period.
    "facade incidents::",
    // In real time, with the minute by which the counts of SQS lag.
    "cli interrupt::a_scan_that_is_stopped",
    "cli strict_sqs::commands::a_retry_fails_if",
    "cli strict_sqs::lag::a_move",
    "cli strict_sqs::lag::the_rest",
    "sweeps::dead_letters_that_another_process_holds",
    "sweeps::the_count_may_be_too_high",
    // On each backend, after it has run in memory.
    "facade plain::pairs::no_job_disappears_on_any_backend",
    // At the other isolation levels, and through an outbox.
    "shared::copies_of_rows_are_current_at_repeatable_read",
    "shared::copies_of_rows_are_current_at_serializable",
    "shared::copies_of_rows_are_current_through_an_outbox",
    // The conformance suite once more, on the drivers that check the suite itself.
    "suite mutants::every_",
];

/// The starts of the names of slow tests, one on each line.
const SLOW: &str = include_str!("slow.txt");

/// The clauses of the conformance suite for features that the core builds on the driver's calls.
const OF_THE_CORE: &[&str] = &[
    "::c04_", "::c07_", "::c08_", "::c09_", "::c13_", "::c17_", "::c18_", "::c19_", "::c20_",
    "::c21_", "::c22_", "::c26_", "::c27_", "::c28_",
];

/// The last part of the name of a test of the command, if it runs on several backends.
const BACKENDS: &[&str] = &[
    "redis",
    "mysql",
    "postgres",
    "sqlite",
    "sqs",
    "sqs_with_state",
];

fn slow() -> impl Iterator<Item = &'static str> {
    SLOW.lines().filter(|line| !line.starts_with('#'))
}

/// Marks the repetitions and the slow tests among these tests of the first tier.
///
/// A test of the command or of the core's features that is declared for several backends stays in
/// the first tier on one of them. Its name decides on which, so all backends get a share.
pub(super) fn mark<'a>(tests: impl Iterator<Item = &'a mut Test>) {
    let mut alike = HashMap::<String, Vec<&mut Test>>::new();
    for test in tests {
        test.is_repetition = REPETITIONS.iter().any(|text| test.name.contains(text));
        test.is_slow = test.kind == Kind::Unit || slow().any(|start| test.name.starts_with(start));
        if let Some(subject) = subject(&test.name) {
            alike.entry(subject.into()).or_default().push(test);
        }
    }
    let hasher = BuildHasherDefault::<DefaultHasher>::new();
    for mut tests in alike.into_values() {
        tests.sort_by_key(|test| hasher.hash_one(&test.name));
        for test in &mut tests[1..] {
            test.is_repetition = true;
        }
    }
}

/// Returns the part of a name that is the same on all backends, if the test needs only one of them.
pub(super) fn subject(name: &str) -> Option<&str> {
    if name.contains(" conformance::") {
        let clause = OF_THE_CORE.iter().find_map(|clause| name.find(clause))?;
        return Some(&name[clause..]);
    }
    let (subject, backend) = name.strip_prefix("cli ")?.rsplit_once("::")?;
    BACKENDS.contains(&backend).then_some(subject)
}

/// Returns a text of the lists that none of these tests has in its name.
pub(super) fn outdated(tests: &[Test]) -> Option<&'static str> {
    let is_unused = |text: &&str| !tests.iter().any(|test| test.name.contains(text));
    REPETITIONS.iter().copied().chain(slow()).find(is_unused)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kept(names: &[&str]) -> usize {
        let test = |name: &&str| Test::named("", Kind::Integration, name);
        let mut tests = Vec::from_iter(names.iter().map(test));
        mark(tests.iter_mut());
        tests.iter().filter(|test| !test.is_repetition).count()
    }

    #[test]
    fn only_the_contract_of_drivers_runs_on_every_backend() {
        let of_drivers = [
            "redis conformance::single::c02_one_holder::a",
            "mysql conformance::c02_one_holder::a",
        ];
        assert_eq!(kept(&of_drivers), 2);
        let of_core = [
            "redis conformance::single::c26_waits::a",
            "mysql conformance::c26_waits::a",
            "mysql conformance::c26_waits::b",
            "memory c26_waits::a",
        ];
        assert_eq!(kept(&of_core), 3);
        assert_eq!(kept(&["cli dead::a::redis", "cli dead::a::sqs"]), 1);
        assert_eq!(kept(&["cli dead::a", "cli dead::b::sqs"]), 2);
        assert_eq!(kept(&["facade scale::a"]), 0);
    }
}
