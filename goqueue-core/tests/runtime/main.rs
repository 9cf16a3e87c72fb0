//! The integration tests of this crate, in one program so that they are linked once.

mod admission;
mod attempts;
mod batches;
mod budgets;
mod bulk;
mod bulk_failures;
mod by_name;
mod cancel_lists;
#[path = "../../../rigs/capture.rs"]
mod capture;
#[cfg(all(feature = "compression", feature = "encryption"))]
mod codecs;
mod deploys;
mod direct_dispatch;
mod dormancy;
mod endings;
mod envelope_golden;
mod figures;
mod finished;
mod fleet;
mod floors;
mod follow_ups;
mod formats;
mod group_rates;
mod held_groups;
mod history;
mod hooks;
mod idle;
mod in_place;
mod incidents;
mod inspecting;
mod kept_slots;
mod kinds;
mod leases;
mod life_cycle;
mod limit_fleets;
mod limit_shares;
mod limits;
mod long_waits;
mod meddling;
mod memory_bound;
mod meter;
mod middleware;
mod outcome_model;
mod owed_runs;
mod parsers;
mod payloads;
mod prefetch;
mod prefetch_refusals;
mod prefetch_releases;
mod presence;
mod pushes;
mod queue_slots;
mod raw_handlers;
mod reaching;
mod repairs;
mod reserving_ahead;
mod resizing;
mod results;
mod returned_jobs;
mod rig;
mod run_ends;
mod schedule_bounds;
mod schedules;
#[cfg(feature = "encryption")]
mod selection_rules;
mod selections;
mod set_schedules;
mod settling;
mod shared_calls;
mod shares;
mod siblings;
mod silent_runs;
mod sinks;
mod slow_backend;
mod starting;
mod stopped_runs;
mod suspects;
mod units;
mod unknown_jobs;
mod unserved;
mod waits;
mod warnings;
mod watching;
mod worker_options;

// Included by path, so that these tests do not wait for the cases of the conformance suite to
// compile.
#[path = "../../../goqueue-conformance/src/wrap/mod.rs"]
#[allow(
    dead_code,
    unused_imports,
    unreachable_pub,
    reason = "a module of another crate"
)]
mod wrap;
