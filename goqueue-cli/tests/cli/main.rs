//! Runs the command as a program, against real servers.

#![expect(
    clippy::unwrap_used,
    reason = "all of this is test code, the helpers as well"
)]

mod away;
#[cfg(unix)]
mod aws_profiles;
mod batches;
mod control;
mod dead;
mod doctor;
mod encryption;
mod escapes;
mod finished;
#[cfg(unix)]
mod fleet;
#[cfg(unix)]
mod full_redis;
mod gate;
mod golden;
mod groups;
mod health;
mod history;
mod input;
#[cfg(unix)]
mod interrupt;
mod jobs;
#[cfg(unix)]
mod languages;
mod limits;
mod log;
mod moving;
mod no_database;
#[cfg(unix)]
mod pipelines;
mod places;
mod problems;
#[cfg(target_os = "linux")]
mod process_one;
mod program;
#[cfg(target_os = "linux")]
mod providers;
mod queues;
mod references;
mod released;
mod reserved;
mod run_now;
mod schedules;
mod schema;
mod secrets;
mod selecting;
#[cfg(unix)]
mod serve;
mod settings;
mod sqs;
#[cfg(unix)]
mod strict_sqs;
#[cfg(target_os = "linux")]
mod tenants;
mod terminal;
mod usage;
mod waits;
mod walkthrough;
#[cfg(unix)]
mod web;
