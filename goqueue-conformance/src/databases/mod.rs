//! The tests that the PostgreSQL and MySQL drivers share. Not for other drivers: it may change in
//! any release.

#![allow(
    clippy::unwrap_used,
    clippy::missing_panics_doc,
    clippy::must_use_candidate,
    missing_docs,
    reason = "these are tests, which fail by panicking"
)]

pub mod applications;
pub mod cancellations;
pub mod clients;
pub mod connections;
pub mod copies;
pub mod extra_jobs;
pub mod open_transactions;
pub mod pins;
pub mod receipts;
pub mod shorthands;
pub mod skipped_jobs;
mod template;
pub mod unique_keys;

use goqueue_core::{Config, driver::Driver, transaction::SqlClient};

pub use template::from_template;

/// An empty database for one test. Its methods panic if they fail.
pub trait Database: Sized + 'static {
    type Driver: Driver;
    /// A connection beside those of the driver.
    type Connection;
    type Session: copies::Session;

    /// Inserts a job with the body `late` into the queue `q`, before all other jobs.
    const INSERT_LATE_JOB: &str;
    /// Returns the statements that begin a transaction at an isolation level.
    fn begin_at(level: &str) -> String;
    /// Returns the settings that change what an isolation level means, as statements that end with
    /// a semicolon.
    fn session_settings() -> &'static [&'static str] {
        &[""]
    }

    fn create() -> impl Future<Output = Self>;
    fn remove(self) -> impl Future<Output = ()>;
    fn config(&self) -> Config;
    /// Returns the host and port of the server.
    fn address(&self) -> String;
    /// Returns the URL of the database behind a proxy on this local port.
    fn url_through(&self, port: u16) -> String;
    fn driver(config: &Config) -> impl Future<Output = Self::Driver>;
    fn connection(&self) -> impl Future<Output = Self::Connection>;
    fn execute(connection: &mut Self::Connection, sql: &'static str) -> impl Future<Output = ()>;
    fn session(&self) -> impl Future<Output = Self::Session>;
    fn client(connection: &mut Self::Connection) -> impl SqlClient;
}

/// Defines the shared tests for a [`Database`].
#[doc(hidden)]
#[macro_export]
macro_rules! database_tests {
    ($database:ty) => {
        $crate::database_tests! {
            $database:
            applications::the_printed_statements_create_the_current_tables
            cancellations::a_committed_cancellation_ends_the_batch
            cancellations::a_refused_cancellation_changes_nothing
            cancellations::a_second_cancellation_waits_for_the_first
            cancellations::a_transaction_moves_a_reminder
            cancellations::an_open_cancellation_holds_up_no_other_job
            cancellations::only_committed_cancellations_keep_due_jobs_from_running
            clients::a_large_job_arrives_whole
            clients::a_client_that_drops_the_rows_gets_an_error
            connections::losing_all_connections_fails_at_most_one_call
            connections::one_timeout_is_enough_to_leave_a_silent_primary
            extra_jobs::a_selection_by_key_cancels_extra_jobs
            extra_jobs::an_urgent_job_raises_the_extra_jobs_before_it
            extra_jobs::extra_jobs_for_one_time_are_merged
            open_transactions::a_cancelled_job_that_is_pinned_holds_up_no_other
            open_transactions::a_job_starts_although_transactions_with_its_key_keep_overlapping
            open_transactions::a_move_leaves_the_job_whose_key_a_transaction_has_taken
            open_transactions::a_purge_waits_only_with_the_job_that_is_pinned
            open_transactions::a_transaction_needs_no_connection_of_the_driver
            open_transactions::a_worker_does_not_fail_a_transaction_that_has_read
            open_transactions::an_urgent_duplicate_in_a_transaction_raises_the_priority
            open_transactions::callers_that_wait_for_keys_leave_connections_to_others
            open_transactions::calls_with_the_same_keys_in_opposite_order_do_not_deadlock
            open_transactions::the_work_of_an_extra_job_precedes_later_jobs_of_its_ordering_key
            open_transactions::transactions_with_other_keys_do_not_meet
            open_transactions::unique_until_started_waits_for_no_transaction
            pins::a_running_job_ends_beside_a_transaction_with_its_key
            pins::a_unique_job_that_succeeds_after_its_lease_was_lost_does_not_run_again
            pins::a_waiting_job_starts_after_the_transaction_that_has_dropped_its_duplicate
            pins::an_old_snapshot_drops_no_job_for_one_that_has_started
            pins::an_outbox_keeps_a_job_until_the_transaction_that_relies_on_it_ends
            pins::copies_of_rows_are_current_at_read_committed
            pins::copies_of_rows_are_current_at_repeatable_read
            pins::copies_of_rows_are_current_at_serializable
            pins::copies_of_rows_are_current_through_an_outbox
            receipts::a_worker_that_is_lost_after_the_commit_does_not_repeat_the_effect
            receipts::of_two_live_deliveries_one_has_the_effect_at_each_isolation_level
            skipped_jobs::a_drain_finds_a_job_before_the_scan_start
            skipped_jobs::a_drain_waits_for_a_locked_job_and_takes_others_meanwhile
            skipped_jobs::a_purge_waits_for_a_locked_job
            unique_keys::a_job_that_is_pushed_twice_is_its_own_duplicate
        }
    };
    ($database:ty: $($module:ident::$test:ident)+) => {$(
        #[tokio::test]
        async fn $test() {
            $crate::databases::$module::$test::<$database>().await;
        }
    )+};
}
