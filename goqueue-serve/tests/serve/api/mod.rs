//! The HTTP API.
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests too")]

mod administration;
mod client;
mod connections;
mod description;
mod enqueue;
mod events;
mod guards;
mod mistakes;
mod reserved;
mod selecting;
mod tenants;
mod work;
