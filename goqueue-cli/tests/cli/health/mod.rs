//! The one test of health, as the first page, the commands and the gauge show it.

mod backends;
mod costs;
mod incidents;
#[cfg(unix)]
mod processes;
#[cfg(unix)]
mod prometheus;
mod random;
mod scene;
mod service;
mod stalls;
