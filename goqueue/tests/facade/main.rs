//! The integration tests of this crate, in one program so that they are linked once.

#[cfg(feature = "memory")]
mod applications;
#[cfg(feature = "memory")]
mod bulk;
#[cfg(feature = "memory")]
#[path = "../../../rigs/capture.rs"]
mod capture;
#[cfg(feature = "memory")]
mod deploys;
mod driver_swap;
mod fleet;
mod incidents;
#[cfg(all(feature = "memory", feature = "metrics"))]
mod layers_on_redis;
#[cfg(feature = "log")]
mod log;
#[cfg(feature = "memory")]
mod mistakes;
mod moving;
mod once;
#[cfg(feature = "memory")]
mod outputs;
#[cfg(feature = "memory")]
mod paths;
#[cfg(all(feature = "memory", feature = "middleware"))]
mod plain;
mod refusals;
mod retry_trace;
#[cfg(feature = "memory")]
mod routing;
mod scale;
mod sinks;
mod state_url;
mod support;
mod type_options;
#[cfg(feature = "memory")]
mod values;
#[cfg(all(feature = "memory", feature = "middleware"))]
mod wrong_results;
