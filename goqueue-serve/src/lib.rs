//! goqueue over HTTP: handlers in any language, an API, probes and metrics.

mod body;
pub mod forward;
mod probes;
mod problem;

pub use forward::{Callbacks, Endpoint, Forward};
pub use probes::Probes;
