//! The lease durations and tolerances that the cases use on a backend.

use std::time::Duration;

use tokio::runtime::{Handle, RuntimeFlavor};

/// The longest wait for an event on the real clock.
pub(crate) const PATIENCE: Duration = Duration::from_secs(90);

/// The time scale of a backend.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Timing {
    /// The duration of leases that expire. Other times of a case are multiples of it, so it has
    /// to be a multiple of the backend's granularity.
    pub lease: Duration,
    /// How late a due job or an expired lease may become visible: the poll interval of the backend.
    /// It is checked on a paused clock only.
    pub tolerance: Duration,
    /// Whether the runtime has a paused clock, so that waiting takes no time.
    pub is_virtual: bool,
    /// The maximum number of calls per second that an idle worker makes: 2, or more for a driver
    /// that polls.
    pub idle_calls: u32,
    /// The number of random histories that are compared with the reference model.
    pub histories: u32,
}

impl Timing {
    /// For drivers that use only tokio's clock, on a paused runtime.
    pub const VIRTUAL: Self = Self {
        lease: Duration::from_secs(10),
        tolerance: Duration::from_millis(500),
        is_virtual: true,
        idle_calls: 2,
        histories: 300,
    };

    /// For backends with a clock of their own, reached over the network.
    pub const REAL: Self = Self {
        lease: Duration::from_secs(2),
        tolerance: Duration::from_millis(1500),
        is_virtual: false,
        idle_calls: 2,
        histories: 4,
    };

    /// Returns how late an event may be. Only a paused clock can show that a bound is kept; on the
    /// real clock, the limit only ends a case that hangs.
    pub(crate) fn late(self) -> Duration {
        if self.is_virtual {
            self.tolerance
        } else {
            PATIENCE
        }
    }

    /// Returns a lease that has to be renewed in time, and whose end a case can still wait for.
    pub(crate) fn renewable(self) -> Duration {
        self.lease.max(Self::VIRTUAL.lease)
    }

    /// Returns the time scale for the current runtime. Some cases need several threads and the real
    /// clock on every backend.
    pub(crate) fn on_this_runtime(self) -> Self {
        if self.is_virtual && Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread {
            let lease = Duration::from_secs(1);
            return Self {
                lease,
                ..Self::REAL
            };
        }

        self
    }
}
