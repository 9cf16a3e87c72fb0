//! The integration tests of this crate, in one program so that they are linked once.

mod batches;
mod by_name;
mod deploys;
mod envelope_golden;
mod figures;
mod formats;
mod hooks;
mod leases;
mod life_cycle;
mod middleware;
mod outcome_model;
mod parsers;
mod payloads;
mod prefetch;
mod presence;
mod pushes;
mod reaching;
mod results;
mod rig;
mod schedules;
mod settling;
mod shared_calls;
mod sinks;
mod slow_backend;
mod starting;
mod suspects;
