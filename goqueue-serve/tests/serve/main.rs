//! Tests of the HTTP services.

mod api;
#[path = "../../../rigs/capture.rs"]
mod capture;
mod forward;
mod probes;
