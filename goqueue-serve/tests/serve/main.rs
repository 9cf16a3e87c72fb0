//! Tests of the HTTP services.

mod api;
mod forward;
mod probes;
