//! Tests of the HTTP services.

mod forward;
mod probes;
