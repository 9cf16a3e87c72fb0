//! The integration tests of this crate, in one program so that they are linked once.

mod envelope_golden;
mod figures;
mod hooks;
mod leases;
mod life_cycle;
mod middleware;
mod outcome_model;
mod parsers;
mod presence;
mod pushes;
mod reaching;
mod schedules;
mod settling;
mod sinks;
mod starting;
mod suspects;
