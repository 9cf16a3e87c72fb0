//! Rejects new calls of a closed driver, and waits for those in flight.

use tokio_util::{
    sync::CancellationToken,
    task::{TaskTracker, task_tracker::TaskTrackerToken},
};

use crate::error::{Error, Result};

/// A gate that admits calls until it is closed and then waits for those in flight. Drivers use it
/// to implement [`close`](super::Driver::close).
#[derive(Debug)]
pub struct Gate {
    driver: &'static str,
    closed: CancellationToken,
    inside: TaskTracker,
}

impl Gate {
    /// Creates an open gate for the driver with this name.
    #[must_use]
    pub fn new(driver: &'static str) -> Self {
        Self {
            driver,
            closed: CancellationToken::new(),
            inside: TaskTracker::new(),
        }
    }

    /// Enters the gate. The returned token must be kept until the call ends.
    ///
    /// # Errors
    /// [`Error::Closed`] if the gate is closed.
    pub fn enter(&self) -> Result<TaskTrackerToken> {
        // Taken before the check, so that `close` either waits for this call or rejects it.
        let pass = self.inside.token();
        if self.closed.is_cancelled() {
            return Err(Error::Closed {
                driver: self.driver,
            });
        }

        Ok(pass)
    }

    /// Returns a token that is cancelled when the gate closes.
    #[must_use]
    pub fn closed(&self) -> &CancellationToken {
        &self.closed
    }

    /// Closes the gate and waits for calls in flight.
    pub async fn close(&self) {
        self.closed.cancel();
        self.inside.close();
        self.inside.wait().await;
    }
}
