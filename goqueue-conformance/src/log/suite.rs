//! The list of the log's test cases, and functions to run them.

use std::fmt;

use futures_util::future::LocalBoxFuture;

use super::{clause::LogClause, harness::LogHarness};
use crate::real_time_runtime;
use crate::suite::{check_table_between, quietly, run_to_the_end, table_of};

/// Calls a macro with every case: `clause module { name, name: real_time, … }`.
#[doc(hidden)]
#[macro_export]
macro_rules! for_each_log_case {
    ([$($then:tt)*] [$($with:tt)*]) => {
        $($then)*! {
            [$($with)*]

            S1 s01_at_least_once {
                a_published_message_is_delivered,
                new_subscribers_get_earlier_messages,
                all_of_many_partitions_are_read,
                a_delayed_message_is_never_early,
                concurrent_publishers_lose_nothing: real_time,
                a_crashed_subscriber_loses_nothing,
                a_restarted_backend_keeps_its_messages,
                publish_errors_name_the_invalid_value,
            }
            S2 s02_idempotent {
                a_duplicate_is_reported,
                a_duplicate_within_a_batch_is_reported,
                duplicates_in_a_large_call_are_reported,
                ids_are_compared_within_a_partition_of_a_topic,
                one_of_many_concurrent_duplicates_is_stored: real_time,
            }
            S3 s03_order {
                a_partition_is_delivered_in_order,
                a_slow_partition_delays_no_other,
                a_batch_of_one_is_strictly_serial,
                a_serial_partition_waits_for_a_retry,
                a_new_holder_keeps_the_serial_order,
            }
            S3 s03_consumer {
                a_consumer_keeps_the_order_of_keys_with_slow_and_failing_messages,
                a_failed_message_holds_its_key_for_the_next_consumer,
                a_drain_ends_when_no_message_is_due,
                retries_can_be_made_due_at_once,
                released_messages_are_not_overtaken_by_ones_that_timed_out,
            }
            S3 s03_takeover {
                only_the_message_that_crashes_its_consumer_spends_attempts,
                later_messages_wait_for_those_of_a_crashed_reader,
                the_next_reader_waits_for_an_open_delivery,
                a_consumer_that_hangs_loses_its_partitions,
            }
            S4 s04_answers {
                an_unsettled_message_is_redelivered_after_its_timeout,
                an_extended_message_stays_hidden_and_keeps_its_attempt,
                a_nack_hides_the_message_for_its_delay,
                a_nack_without_a_delay_follows_the_schedule,
                a_nack_does_not_block_other_messages,
                a_postponed_message_blocks_its_partition,
                a_postponed_message_blocks_fetched_messages,
                an_acked_message_is_never_redelivered,
                attempts_survive_a_crash,
            }
            S5 s05_dead_letters {
                a_message_that_keeps_failing_becomes_a_dead_letter,
                a_rejected_message_is_dead_lettered_immediately,
                a_message_that_is_never_settled_becomes_a_dead_letter,
                without_dead_letters_a_message_is_dropped,
                dead_letters_can_be_read_like_any_topic,
                a_requeued_dead_letter_is_delivered_to_its_group_only,
                a_message_can_be_dead_lettered_again,
                a_dead_letter_of_a_dead_letter_can_be_requeued,
            }
            S6 s06_groups {
                every_group_reads_everything,
                subscribers_of_a_group_share_the_messages,
                the_state_of_groups_is_independent,
            }
            S7 s07_watermark {
                the_watermark_is_contiguous,
                what_every_group_has_acked_is_collected,
                a_subscription_collects_automatically,
                a_gap_does_not_stop_the_watermark,
            }
            S7 s07_leftovers {
                acked_messages_behind_a_delayed_one_are_removed_and_not_counted,
                retention_removes_unread_messages_behind_a_delayed_one,
                finished_keys_expire_and_can_be_used_again,
                retention_applies_if_subscribers_live_briefly,
                acked_messages_behind_many_delayed_ones_are_removed,
                an_expired_message_behind_a_delayed_one_frees_its_key,
                a_key_with_a_dead_letter_keeps_its_offsets,
            }
            S8 s08_fair_share {
                shares_settle_even,
                shares_settle_odd,
                shares_settle_with_more_subscribers_than_partitions,
                the_partitions_of_a_closed_subscriber_are_taken_over,
                the_partitions_of_a_crashed_subscriber_are_taken_over,
                the_partitions_of_an_inactive_subscriber_are_taken_over,
                a_drained_partition_is_released,
                rebalancing_loses_nothing,
            }
            S9 s09_shutdown {
                a_closed_subscription_leaves_nothing_behind,
                messages_that_were_not_delivered_are_released,
                a_delivery_can_be_settled_after_the_close,
                a_dropped_subscription_is_closed,
                the_stream_ends_when_the_backend_is_closed,
            }
            S10 s10_admin {
                topics_and_messages_are_listed,
                a_message_is_found_with_its_state,
                a_deleted_message_is_not_delivered,
                a_purged_topic_is_empty_and_usable,
                lag_is_reported_per_group_and_partition,
                an_offset_can_be_reset,
                leases_can_be_listed_and_released,
            }
            S10 s10_groups {
                a_group_that_comes_later_gets_the_acked_messages,
                kept_messages_are_delivered_again_after_a_reset,
                retention_also_removes_kept_messages,
                a_deleted_group_no_longer_keeps_messages,
                a_running_subscriber_registers_its_lost_group_again,
                lag_is_reported_per_group,
            }
            S10 s10_replay {
                a_reset_or_a_purge_empties_the_buffers,
                a_replay_delivers_the_messages_since_its_time,
                a_tail_returns_new_messages_and_changes_nothing,
            }
            L1 l1_commit_order {
                a_slow_transaction_loses_nothing,
                readers_never_see_a_lower_offset: real_time,
            }
            L2 l2_starvation {
                a_stuck_message_does_not_block_others,
                invisible_messages_do_not_block_others,
            }
            L3 l3_other_groups {
                a_dead_letter_does_not_affect_other_groups,
                two_groups_create_two_dead_letters,
            }
            L4 l4_fencing {
                an_ack_after_a_redelivery_is_refused,
                an_ack_after_a_lost_lease_is_valid_until_a_redelivery,
                a_fetch_needs_the_lease,
                an_extension_after_a_redelivery_is_refused,
            }
            L5 l5_room {
                fetches_are_limited_to_the_free_buffer,
                buffered_messages_do_not_time_out,
            }
            L5 l5_bounds {
                partitions_beyond_the_bound_take_turns,
                partitions_with_only_invisible_messages_make_room,
                the_buffer_is_bounded_in_bytes,
            }
            L6 l6_round_trips {
                calls_do_not_grow_with_the_messages,
                an_idle_partition_causes_no_calls,
                a_partition_is_ready_when_a_fetch_finds_something,
            }
            L7 l7_new_groups {
                a_new_group_starts_at_its_configured_position,
                a_new_group_holds_back_collection,
                an_abandoned_group_does_not_prevent_collection,
            }
            L8 l8_turns {
                the_key_that_has_waited_longest_goes_first,
                keys_that_were_not_served_keep_their_place,
                an_idle_subscriber_takes_the_backlog_of_a_busy_one,
            }
            L8 l8_discovery {
                discovery_does_not_read_messages: real_time,
            }
        }
    };
}

/// A test case of the log.
#[derive(Clone, Copy)]
pub struct LogCase {
    /// The clause that it tests.
    pub clause: LogClause,
    /// The name, which states the guarantee.
    pub name: &'static str,
    /// Whether it needs several threads and the real clock, whatever the harness's runtime.
    pub is_real_time: bool,
    run: for<'h> fn(&'h dyn LogHarness) -> LocalBoxFuture<'h, ()>,
}

impl LogCase {
    /// Returns the case with this name.
    #[must_use]
    pub fn named(clause: LogClause, name: &str) -> Option<&'static Self> {
        LOG_CASES
            .iter()
            .find(|case| case.clause == clause && case.name == name)
    }
}

impl fmt::Debug for LogCase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}::{}", self.clause, self.name)
    }
}

macro_rules! table_of_log_cases {
    (
        []
        $($clause:ident $module:ident { $($name:ident $(: $clock:ident)?,)+ })+
    ) => {
        /// All cases, by clause.
        pub const LOG_CASES: &[LogCase] = &[
            $($(
                LogCase {
                    clause: LogClause::$clause,
                    name: stringify!($name),
                    is_real_time: false $(|| table_of_log_cases!(@$clock))?,
                    run: |harness| Box::pin(super::cases::$module::$name(harness)),
                },
            )+)+
        ];
    };
    (@real_time) => { true };
}

for_each_log_case! { [table_of_log_cases] [] }

/// Runs a case on a backend.
///
/// # Panics
/// If the backend violates the guarantee, or there is no such case.
pub fn run_log(harness: &dyn LogHarness, clause: LogClause, name: &str) {
    let Some(case) = LogCase::named(clause, name) else {
        panic!("no case `{name}` in {clause}")
    };

    if let Err(broken) = attempt(harness, case) {
        panic!("{broken}");
    }
}

/// Runs a case on a backend and returns its result, without printing.
///
/// # Errors
/// The violated clause, what was expected and what happened.
pub fn log_verdict(harness: &dyn LogHarness, case: &LogCase) -> Result<(), String> {
    quietly(|| attempt(harness, case))
}

fn attempt(harness: &dyn LogHarness, case: &LogCase) -> Result<(), String> {
    let runtime = if case.is_real_time {
        real_time_runtime()
    } else {
        harness.runtime()
    };

    let outcome = run_to_the_end(runtime, (case.run)(harness), harness.clean_up());
    outcome.map_err(|panic| {
        let clause = case.clause;
        let name = case.name;
        let harness = harness.name();
        format!("{harness} violates {clause}, case `{name}`\n{panic}")
    })
}

/// The markers around the table of the log's cases in a document.
pub const LOG_MARKS: [&str; 2] = ["<!-- log cases: begin -->", "<!-- log cases: end -->"];

/// Compares the table in a document with the log's cases.
///
/// # Panics
/// As for [`check_table`](crate::check_table).
pub fn check_log_table(document: &std::path::Path) {
    let rows = LogClause::ALL.iter().map(|clause| {
        let cases = LOG_CASES.iter().filter(|case| case.clause == *clause);
        let names = cases.map(|case| case.name).collect();
        (format!("{clause:?} {}", clause.title()), names)
    });
    check_table_between(document, LOG_MARKS, &table_of(rows));
}

/// Turns every case of the log into an ordinary test on the backend of a harness, in a module per
/// clause. The expression makes a harness; it is evaluated in every test.
#[macro_export]
macro_rules! log_suite {
    ($harness:expr) => {
        $crate::for_each_log_case! { [$crate::log_suite_of_tests] [$harness] }
    };
}

/// Part of [`log_suite!`](crate::log_suite).
#[doc(hidden)]
#[macro_export]
macro_rules! log_suite_of_tests {
    (
        [$harness:expr]
        $($clause:ident $module:ident { $($name:ident $(: $clock:ident)?,)+ })+
    ) => {
        $(
            mod $module {
                #[allow(unused_imports, reason = "the harness may be named by a path")]
                use super::*;

                $(
                    #[test]
                    fn $name() {
                        $crate::log::run_log(
                            &$harness,
                            $crate::log::LogClause::$clause,
                            stringify!($name),
                        );
                    }
                )+
            }
        )+
    };
}
