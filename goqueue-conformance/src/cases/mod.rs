//! The cases, in a module per clause. The name of a case is the promise that it checks.
//!
//! A case branches on a capability, never on a driver's name. Where a backend does not support a
//! feature, the case checks that it is refused.

pub(crate) mod c01_at_least_once;
pub(crate) mod c01_changing_listings;
pub(crate) mod c01_listings;
pub(crate) mod c01_quick_counts;
pub(crate) mod c01_runtimes;
pub(crate) mod c02_one_holder;
pub(crate) mod c03_attempts;
pub(crate) mod c03_earlier_errors;
pub(crate) mod c04_retry_schedule;
pub(crate) mod c05_never_early;
pub(crate) mod c05_run_now;
pub(crate) mod c06_dead_letters;
pub(crate) mod c07_answers;
pub(crate) mod c07_bulk_handlers;
pub(crate) mod c08_long_jobs;
pub(crate) mod c09_shutdown;
pub(crate) mod c10_next_of_key;
pub(crate) mod c10_order;
pub(crate) mod c11_by_key;
pub(crate) mod c11_replace;
pub(crate) mod c11_unique;
pub(crate) mod c11_until_started;
pub(crate) mod c12_bulk;
pub(crate) mod c13_weights;
pub(crate) mod c14_honest_failure;
pub(crate) mod c15_secrets;
pub(crate) mod c16_understood;
pub(crate) mod c17_schedules;
pub(crate) mod c17_set_at_run_time;
pub(crate) mod c18_cancel_races;
pub(crate) mod c18_copies;
pub(crate) mod c18_pause_and_cancel;
pub(crate) mod c19_one_outcome;
pub(crate) mod c20_batches;
pub(crate) mod c20_repeated;
pub(crate) mod c21_workflows;
pub(crate) mod c22_limits;
pub(crate) mod c23_groups;
pub(crate) mod c23_held_groups;
pub(crate) mod c24_priorities;
pub(crate) mod c26_attempts;
pub(crate) mod c26_generated;
pub(crate) mod c26_restarts;
pub(crate) mod c26_waits;
pub(crate) mod c27_endings;
pub(crate) mod c28_selections;
pub(crate) mod finished_jobs;
pub(crate) mod finished_store;
pub(crate) mod state_changes;
pub(crate) mod state_store;
