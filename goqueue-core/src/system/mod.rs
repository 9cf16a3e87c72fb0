//! The wall clock and random values. Not part of the public API.
//!
//! The runtime gets both only from here, so that the simulation can derive them from a seed.

#[cfg(feature = "simulation")]
mod simulated;

use std::time::SystemTime;

use uuid::Uuid;

#[cfg(feature = "simulation")]
pub use simulated::simulate;

/// Returns the time of the wall clock.
#[must_use]
pub fn now() -> SystemTime {
    #[cfg(feature = "simulation")]
    if let Some(time) = simulated::now() {
        return time;
    }
    SystemTime::now()
}

/// Returns the time of the wall clock, in milliseconds since the Unix epoch.
pub(crate) fn now_millis() -> u64 {
    crate::telemetry::unix_millis(now())
}

/// Returns a UUID of version 7 that sorts after all earlier ones of this process.
pub(crate) fn ordered_uuid() -> Uuid {
    #[cfg(feature = "simulation")]
    if let Some(id) = simulated::ordered_uuid() {
        return id;
    }
    Uuid::now_v7()
}

/// Returns a UUID of version 4.
pub(crate) fn random_uuid() -> Uuid {
    #[cfg(feature = "simulation")]
    if let Some(id) = simulated::random_uuid() {
        return id;
    }
    Uuid::new_v4()
}
