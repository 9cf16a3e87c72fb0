//! The list of cases, from which the table of cases and the tests of [`suite!`](crate::suite) are
//! generated.

use super::Case;
use crate::clause::Clause;

/// Calls a macro with every case: `clause module { name, name: real_time, … }`.
///
/// `real_time` marks the cases that need several threads and the real clock.
#[doc(hidden)]
#[macro_export]
macro_rules! for_each_case {
    ([$($then:tt)*] [$($with:tt)*]) => {
        $($then)*! {
            [$($with)*]

            C1 c01_at_least_once {
                a_stored_job_is_visible_to_all_clients,
                bodies_are_delivered_unchanged,
                a_retried_job_is_redelivered,
                a_released_job_is_redelivered,
                a_drain_leaves_no_due_job,
                a_job_pushed_while_a_wait_ends_is_not_lost,
                a_dropped_push_leases_no_job,
                a_crashed_worker_loses_nothing,
                a_killed_process_loses_nothing,
                a_restarted_backend_keeps_its_jobs,
                a_lost_push_reply_is_an_error,
                a_lost_reservation_is_redelivered,
                a_settlement_can_be_repeated,
                a_failed_settlement_is_retried,
                a_worker_survives_lost_replies,
                random_faults_lose_nothing,
                random_histories_match_the_model,
            }
            C1 c01_changing_listings {
                pages_skip_no_job_when_earlier_ones_leave,
            }
            C1 c01_listings {
                pages_list_each_job_once_in_its_state,
                a_search_for_a_text_leaves_out_no_job_that_has_it,
            }
            C1 c01_quick_counts {
                quick_counts_of_a_short_queue_are_exact,
            }
            C1 c01_runtimes {
                one_queue_serves_runtimes_that_come_and_go: real_time,
                a_runtime_that_stands_still_holds_up_no_other: real_time,
            }
            C2 c02_one_holder {
                a_leased_job_is_not_delivered_again,
                a_stale_ack_changes_nothing,
                a_stale_retry_changes_nothing,
                a_stale_release_changes_nothing,
                a_stale_dead_letter_changes_nothing,
                a_stale_extension_changes_nothing,
                a_stale_lease_next_to_the_current_one_is_lost,
                a_settled_lease_is_lost,
                an_unknown_lease_is_lost,
                an_expired_lease_returns_what_happened_to_the_job,
                a_batch_returns_one_outcome_per_lease,
                a_claim_ends_at_its_size_and_leaves_the_other_jobs_ready,
                an_extended_lease_holds,
                an_extension_counts_from_now,
                two_clients_never_lease_the_same_job: real_time,
                no_job_is_leased_twice_under_load: real_time,
                two_workers_run_each_job_once: real_time,
                an_ack_delayed_by_a_lost_connection_is_refused,
                an_ack_of_a_frozen_worker_is_refused,
            }
            C3 c03_attempts {
                attempts_count_deliveries,
                attempts_survive_lost_leases,
                lost_deliveries_are_distinguished_from_failures,
                attempts_are_counted_per_job,
                a_release_does_not_count_an_attempt,
                a_job_that_kills_its_workers_is_dead_lettered,
                the_last_attempt_runs,
                a_lost_worker_is_not_a_failure,
                only_the_job_that_kills_workers_is_dead_lettered,
                one_lost_worker_costs_no_concurrency,
                suspects_run_one_at_a_time,
                a_requeued_job_starts_over,
            }
            C3 c03_earlier_errors {
                the_last_errors_stay_with_a_dead_letter,
            }
            C4 c04_retry_schedule {
                exponential_retry_delays_are_exact,
                jittered_retry_delays_are_exact,
                constant_retry_delays_are_exact,
                max_attempts_counts_every_run,
                the_retry_policy_of_a_job_overrides_the_workers,
                retry_delays_saturate,
            }
            C5 c05_never_early {
                a_delayed_job_is_never_early,
                a_retried_job_is_never_early,
                a_released_job_is_never_early,
                the_shortest_delay_is_rounded_up,
                a_delay_beyond_the_limit_is_refused,
                a_time_in_the_past_is_due_now,
                a_waiting_reservation_gets_a_new_job_at_once,
                a_waiting_reservation_gets_a_job_when_it_is_due,
                a_waiting_reservation_gets_a_job_whose_lease_ends,
                a_wait_ends_on_time,
                a_wait_can_be_cancelled,
                many_due_jobs_do_not_delay_a_claim,
                an_idle_worker_does_not_spin,
            }
            C5 c05_run_now {
                run_now_changes_only_the_due_time,
                run_now_keeps_the_order_of_a_key,
                run_now_reaches_a_waiting_reservation,
            }
            C6 c06_dead_letters {
                a_dead_letter_keeps_everything,
                an_exhausted_job_becomes_a_dead_letter,
                discarded_dead_letters_are_logged,
                a_failing_sink_never_loses_the_job,
                a_panicking_sink_never_loses_the_job,
                shutdown_releases_a_job_whose_sink_hangs,
                a_failed_dead_letter_is_retried,
                requeueing_twice_moves_once,
                requeueing_skips_taken_unique_keys,
                dead_letters_are_listed_in_pages,
                the_newest_dead_letters_can_be_listed_first,
                dead_letters_with_the_same_key_are_all_listed,
                deleted_dead_letters_are_gone,
                a_purge_keeps_dead_letters_and_running_jobs,
                jobs_are_listed_in_every_state,
            }
            C7 c07_answers {
                success_ends_the_job,
                any_error_is_retried,
                an_error_can_set_the_retry_delay,
                a_permanent_error_is_not_retried,
                a_snooze_does_not_count_an_attempt,
                a_discard_is_logged,
                a_panic_is_a_failure,
                a_timeout_drops_the_handler,
                the_workers_timeout_is_the_default,
                a_blocking_handler_is_timed_out: real_time,
                a_panicking_callback_does_not_affect_jobs,
                an_unknown_job_waits_for_a_worker_with_its_handler,
                an_unknown_job_is_dead_lettered_after_its_timeout,
                an_undecodable_job_is_dead_lettered_immediately,
                the_last_error_is_stored_with_the_job,
            }
            C7 c07_bulk_handlers {
                one_bad_job_of_a_bulk_call_dies_alone,
            }
            C8 c08_long_jobs {
                a_job_longer_than_its_lease_runs_once,
                many_long_jobs_keep_their_leases,
                a_failed_extension_is_retried,
                an_endless_extension_is_accepted_or_refused,
                a_lost_lease_cancels_the_job,
                a_late_ack_is_refused,
                a_job_that_ignores_a_lost_lease_is_dropped,
            }
            C9 c09_shutdown {
                running_jobs_finish_and_others_stay_queued,
                shutdown_ends_a_waiting_reservation,
                unfinished_jobs_are_released_after_the_grace_period,
                a_job_that_ignores_cancellation_is_released,
                a_cancelled_job_can_still_succeed,
                nothing_is_reserved_after_the_signal,
                jobs_that_were_not_started_are_released,
                shutdown_without_grace_period_loses_no_reservation,
                a_dropped_worker_releases_its_jobs,
                a_dropped_worker_reserves_no_more_jobs,
                a_dropped_worker_loses_no_reservation,
                short_lived_workers_lose_nothing: real_time,
                an_abort_does_not_wait_for_jobs,
                a_hanging_backend_does_not_delay_shutdown,
                a_second_signal_aborts: real_time,
            }
            C10 c10_order {
                a_queue_is_first_in_first_out,
                waiting_reservations_get_jobs_in_order,
                a_leased_push_does_not_overtake,
                jobs_of_a_key_run_one_at_a_time_in_order,
                a_reservation_gets_one_job_per_key,
                a_retried_job_blocks_its_key,
                a_delayed_job_blocks_its_key,
                a_released_job_keeps_its_position_in_its_key,
                a_job_with_a_lost_lease_keeps_its_position_in_its_key,
                a_dead_job_frees_its_key,
                keys_do_not_block_each_other,
                a_released_job_goes_to_the_front,
                workers_keep_the_order_of_each_key,
            }
            C10 c10_next_of_key {
                the_next_job_of_a_key_runs_before_later_jobs,
            }
            C11 c11_unique {
                a_key_is_taken_in_every_state,
                a_done_job_frees_its_key,
                a_dead_job_frees_its_key,
                a_discarded_job_frees_its_key,
                a_purged_job_frees_its_key,
                a_key_with_a_hold_outlives_its_job,
                a_short_hold_does_not_free_a_live_job,
                keys_are_compared_exactly_and_per_queue,
                duplicates_within_a_batch_are_found,
                one_of_many_concurrent_duplicates_is_stored: real_time,
                batches_share_keys_without_errors: real_time,
                a_duplicate_returns_the_existing_job,
            }
            C11 c11_replace {
                payload_and_time_of_a_waiting_job_are_replaced,
                one_more_run_follows_a_running_job,
                many_concurrent_replacements_leave_one_job,
                the_last_of_concurrent_replacements_runs_last,
            }
            State c11_by_key {
                a_job_that_has_started_is_found_by_its_key,
                a_running_job_that_was_replaced_is_found_by_its_key,
            }
            C11 c11_until_started {
                one_job_waits_behind_the_one_that_has_started,
            }
            C12 c12_bulk {
                thousands_are_stored_in_order,
                a_full_batch_is_stored,
                a_batch_is_split_by_its_bytes,
                failures_within_a_batch_are_reported,
                a_failed_call_ends_the_batch,
                a_lost_reply_ends_the_batch,
                many_long_errors_are_settled_together,
            }
            C13 c13_weights {
                full_queues_are_served_by_weight,
                weights_hold_for_many_slots,
                weights_hold_beside_an_empty_queue,
                a_full_queue_leaves_the_slots_to_the_others,
                no_queue_starves,
                the_share_of_an_empty_queue_goes_to_the_others,
                queues_get_their_shares,
                blocked_jobs_do_not_reduce_a_share,
                strict_order_serves_the_highest_weight_first,
            }
            C13 c23_groups {
                a_group_without_limits_runs,
                a_snoozed_job_gives_up_its_place_in_a_group_with_a_rate,
                a_backlog_delays_another_group_by_its_concurrency,
                jobs_that_get_places_together_keep_their_order,
                a_place_is_only_kept_while_a_job_is_ready_or_running,
                jobs_that_become_due_ask_for_a_place,
                a_new_concurrency_applies_to_later_jobs,
                cancelled_and_purged_jobs_free_their_places,
                moved_jobs_keep_their_group_and_priority,
                workers_and_producers_together_keep_the_concurrency,
                a_rate_holds_over_all_workers_and_only_for_its_group,
            }
            C13 c23_held_groups {
                ready_jobs_are_counted_by_what_blocks_them,
                a_waiting_job_has_its_reason,
                the_largest_groups_are_listed,
                a_large_group_is_counted_and_found_among_many,
                a_parked_job_keeps_its_place_until_its_group_is_woken,
                a_held_group_waits_while_the_others_run,
            }
            C13 c24_priorities {
                priorities_are_served_16_to_4_to_1,
                strict_priorities_are_served_in_order,
                a_job_keeps_its_priority,
                an_urgent_duplicate_raises_the_priority,
                keys_and_counts_belong_to_the_queue,
                each_priority_is_listed_in_the_order_of_its_runs,
                jobs_move_to_the_front_of_their_priority_or_stay,
            }
            C14 c14_honest_failure {
                an_unreachable_backend_is_an_error,
                a_hanging_backend_causes_a_timeout,
                a_worker_resumes_automatically,
                a_worker_backs_off_from_an_unreachable_backend,
                a_job_that_finishes_without_a_connection_is_settled_later,
                a_worker_reconnects_to_a_restarted_backend,
                an_oversized_payload_is_refused_without_a_call,
                a_closed_driver_returns_closed,
                a_closed_driver_stops_the_worker_with_an_error,
            }
            C15 c15_secrets {
                urls_contain_no_secret,
                debug_output_contains_no_secret,
                errors_and_logs_contain_no_secret,
            }
            C16 c16_understood {
                a_job_that_requires_a_newer_worker_waits_for_it,
                a_word_that_is_understood_does_not_delay_a_job,
            }
            C17 c17_schedules {
                each_time_has_one_job,
                missed_times_follow_the_setting,
                overlapping_runs_are_skipped,
                a_schedule_can_be_paused_and_run_by_hand,
                a_change_does_not_repeat_a_run,
                a_lost_schedule_is_stored_again,
            }
            C17 c17_set_at_run_time {
                setting_a_schedule_in_a_loop_misses_and_doubles_no_time,
                a_new_rule_or_job_applies_from_the_next_time,
                late_times_and_a_backfill_run_once_and_in_order,
                set_schedules_are_listed_in_pages_and_leave_no_record,
            }
            C18 c18_pause_and_cancel {
                one_job_can_be_looked_up,
                a_removed_job_frees_its_keys,
                a_paused_queue_starts_no_job,
                a_pause_ends_by_itself_and_survives_restarts,
                a_waiting_job_is_cancelled,
                a_running_job_is_cancelled,
                jobs_are_cancelled_by_name,
                a_cancelled_job_stays_cancelled_if_it_is_retried,
            }
            C18 c18_cancel_races {
                a_job_that_fails_after_its_cancellation_is_cancelled,
                a_requeued_dead_letter_is_no_longer_cancelled,
                many_running_jobs_are_cancelled_at_once,
            }
            C18 c18_copies {
                each_copy_of_a_job_is_removed,
                a_removal_of_many_tells_which_jobs_are_gone,
                a_removed_job_can_keep_the_hold_of_its_key,
                an_export_tells_which_jobs_it_has_removed,
                a_job_is_running_while_one_of_its_copies_is,
                each_copy_of_a_job_becomes_due,
            }
            C19 c19_one_outcome {
                a_result_is_returned_to_everybody,
                each_end_has_its_status,
                an_outcome_expires,
                progress_is_stored_once_a_second,
                progress_continues_after_a_lost_reply,
                a_stored_outcome_is_final,
                a_requeued_dead_letter_gets_a_new_outcome,
                a_requeued_dead_letter_has_not_ended_and_can_be_cancelled,
                the_first_outcome_wins,
            }
            State c20_batches {
                a_redelivered_member_counts_and_runs_once,
                a_batch_waits_for_the_members_that_members_add,
                every_end_of_the_last_member_ends_its_batch,
                purged_members_end_their_batch,
                a_batch_ends_at_its_deadline_and_is_deleted_later,
            }
            State c20_repeated {
                concurrent_calls_with_one_key_make_one_batch,
                a_repeated_batch_runs_the_rows_of_a_cancelled_one,
                the_records_of_added_members_go_with_their_batch,
                a_purge_counts_a_member_that_becomes_due,
                a_delay_does_not_count_towards_the_deadline,
            }
            State c21_workflows {
                a_job_runs_once_with_the_outputs_that_it_waited_for,
                a_retried_dead_letter_continues_its_workflow,
                a_waiting_job_is_in_no_queue,
                a_killed_handler_continues_after_its_last_step,
            }
            State c22_limits {
                no_more_jobs_run_than_the_limit_while_workers_die,
                no_window_has_more_starts_than_the_rate,
                a_drain_waits_for_a_limit_only_while_there_are_jobs,
            }
            State c26_generated {
                generated_handlers_agree_with_one_that_is_never_stopped,
                generated_handlers_agree_although_calls_stall,
            }
            State c26_restarts {
                a_job_that_starts_afresh_keeps_its_id_and_its_place,
            }
            State c26_attempts {
                run_now_ends_the_pause_of_a_step,
            }
            State c26_waits {
                sleeping_jobs_hold_no_slot_and_spend_no_attempt,
                a_signal_is_received_whenever_it_is_sent,
                a_signal_survives_a_crash_of_its_sender,
                a_signal_survives_a_crash_of_the_worker,
                every_end_of_a_child_reaches_its_parent,
                joined_calls_finish_on_one_slot,
                cancelling_a_parent_cancels_its_children,
                the_key_of_a_child_is_free_when_its_call_returns,
                steps_that_are_not_polled_hold_no_connection,
                each_message_goes_to_one_call_in_the_order_of_sending,
                retrying_a_parent_takes_up_its_dead_child,
            }
            State c27_endings {
                every_cause_reaches_every_listener,
                every_cause_reaches_every_listener_if_the_caller_is_lost_at_any_call,
                every_way_to_end_a_job_has_one_result_for_every_kind,
                erasing_leaves_no_data_of_jobs_however_they_ended,
            }
            State c28_selections {
                a_selection_has_exactly_its_jobs,
                a_tag_is_found_however_its_job_is_encoded,
                pages_skip_no_job_that_becomes_due,
                only_a_job_whose_last_run_has_failed_is_retrying,
                a_cancellation_starts_and_fails_no_job,
                a_cancelled_grandchild_does_not_fail_its_parent,
                a_purge_starts_and_fails_no_job,
                only_the_selected_jobs_run_now,
                only_the_selected_dead_letters_are_retried,
                a_moved_job_keeps_its_attempts_and_keys,
                a_moved_job_keeps_its_batch_and_its_waits,
                jobs_that_move_beside_workers_run_once_and_in_order,
                a_job_gets_another_priority_and_keeps_its_turn,
            }
            State finished_jobs {
                each_kind_of_end_is_found_by_id_tag_name_and_time,
                a_job_that_has_ended_twice_is_listed_once,
                erasing_a_tag_deletes_what_has_ended_and_reports_the_rest,
                workers_delete_the_finished_jobs_beyond_their_number,
            }
            State finished_store {
                runs_are_read_as_added,
                runs_are_listed_by_each_field_in_pages,
                old_runs_are_found_and_deleted,
            }
            State state_changes {
                a_patch_changes_a_record_that_is_as_expected,
                concurrent_patches_are_not_lost: real_time,
                an_announcement_reaches_all_subscribers,
            }
            State state_store {
                records_are_read_as_written,
                a_write_depends_on_its_condition,
                a_repeated_write_is_done,
                concurrent_changes_are_not_lost: real_time,
                a_record_expires,
                a_due_record_goes_to_one_caller,
                concurrent_callers_share_the_due_records: real_time,
                records_are_listed_in_pages,
            }
        }
    };
}

macro_rules! table_of_cases {
    (
        []
        $($clause:ident $module:ident { $($name:ident $(: $clock:ident)?,)+ })+
    ) => {
        /// All cases, clause by clause.
        pub const CASES: &[Case] = &[
            $($(
                Case {
                    clause: Clause::$clause,
                    name: stringify!($name),
                    is_real_time: false $(|| table_of_cases!(@$clock))?,
                    run: |harness| Box::pin(crate::cases::$module::$name(harness)),
                },
            )+)+
        ];
    };
    (@real_time) => { true };
}

crate::for_each_case! { [table_of_cases] [] }
