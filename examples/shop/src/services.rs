//! Simulates what the jobs call: the bank, the carrier, the tenants' servers and so on.
//!
//! A real application has its database pool and its HTTP clients here.

use std::{
    collections::{HashSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;

const KEPT_CALLS: usize = 1000;

/// The state that all handlers share. Clones use the same services.
#[derive(Clone, Debug, Default)]
pub struct Services {
    down: Arc<Mutex<HashSet<String>>>,
    calls: Arc<Mutex<VecDeque<String>>>,
}

/// The error of a service that is down.
#[derive(Debug, thiserror::Error)]
#[error("{0} is unavailable: connection refused")]
pub struct Unavailable(String);

impl Services {
    /// Sends a request, and returns the service's reference for it.
    ///
    /// A job may run twice. A real service recognizes the repeated request by its idempotency key.
    pub async fn call(
        &self,
        service: &str,
        idempotency_key: impl std::fmt::Display,
        request: &str,
    ) -> Result<String, Unavailable> {
        tracing::info!(service, "{request}");
        tokio::time::sleep(Duration::from_millis(fastrand::u64(100..900))).await;
        if self.down.lock().contains(service) {
            return Err(Unavailable(service.to_owned()));
        }

        let mut calls = self.calls.lock();
        if calls.len() == KEPT_CALLS {
            calls.pop_front();
        }
        calls.push_back(format!("{service}: {request}"));

        Ok(format!("{service}-{idempotency_key}"))
    }

    /// Makes these services fail, and all others work.
    pub fn set_down(&self, services: &[&str]) {
        *self.down.lock() = services.iter().map(ToString::to_string).collect();
    }

    /// Returns the latest successful calls as `SERVICE: REQUEST`, oldest first.
    pub fn calls(&self) -> Vec<String> {
        self.calls.lock().iter().cloned().collect()
    }
}
