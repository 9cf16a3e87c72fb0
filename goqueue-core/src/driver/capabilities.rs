//! What a backend supports, and its limits.

use std::time::Duration;

/// The capabilities of a backend.
///
/// The queue rejects calls that need a missing capability with
/// [`Error::Unsupported`](crate::Error::Unsupported), without calling the driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Capabilities {
    /// The driver's name, which is also its URL scheme and its Cargo feature.
    pub driver: &'static str,
    /// Whether jobs outlive the process.
    pub durable: bool,
    /// The clock that decides which jobs are due.
    pub clock: Clock,
    /// The limits of delays.
    pub delay: DelayLimits,
    /// The limits of one call.
    pub batch: BatchLimits,
    /// The maximum size of an encoded job in bytes.
    pub max_payload: usize,
    /// Whether `ordering_key` is supported.
    pub ordering: bool,
    /// How `unique_key` is supported.
    pub unique: UniqueCapability,
    /// Whether jobs can be enqueued in the caller's transaction.
    pub transactional_enqueue: bool,
    /// Whether [`push_leased`](super::Driver::push_leased) stores a job directly under a lease.
    /// Saves a round trip if a worker of the same process waits for it.
    pub direct_dispatch: bool,
    /// Whether a released or snoozed job gets its attempt back.
    pub release_without_attempt: bool,
    /// Whether deliveries whose worker was lost are distinguished from failed ones
    /// ([`Reserved::lost`](super::Reserved::lost)). Otherwise both count as attempts.
    pub lost_deliveries: bool,
    /// Whether settling under a lost lease is always detected.
    pub stale_settle: bool,
    /// The supported administrative calls.
    pub inspect: InspectCapability,
}

impl Capabilities {
    /// Returns the capabilities of a backend without optional ones, with delays of up to a year,
    /// 1,000 jobs per call and jobs of up to 1 MiB. Drivers add theirs with
    /// `..Capabilities::minimal("name")`.
    #[must_use]
    pub const fn minimal(driver: &'static str) -> Self {
        Self {
            driver,
            durable: false,
            clock: Clock::Process,
            delay: DelayLimits {
                max: Some(Duration::from_secs(365 * 24 * 3600)),
                granularity: Duration::from_millis(1),
            },
            batch: BatchLimits {
                jobs: 1000,
                bytes: usize::MAX,
                full_call: 1,
                single_pushes: usize::MAX,
            },
            max_payload: 1024 * 1024,
            ordering: false,
            unique: UniqueCapability::None,
            transactional_enqueue: false,
            direct_dispatch: false,
            release_without_attempt: false,
            lost_deliveries: false,
            stale_settle: false,
            inspect: InspectCapability::None,
        }
    }
}

/// The clock that decides which jobs are due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Clock {
    /// The clock of the process.
    Process,
    /// The clock of the backend.
    Server,
}

/// The limits of delays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DelayLimits {
    /// The longest delay; `None` means no limit.
    pub max: Option<Duration>,
    /// Delays are rounded up to a multiple of this.
    pub granularity: Duration,
}

/// The limits of one call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchLimits {
    /// Jobs per push.
    pub jobs: usize,
    /// Total bytes of all bodies per push.
    pub bytes: usize,
    /// The number of jobs that one billed call can reserve or settle. With a backlog, a worker
    /// waits briefly until it can fill such a call. 1 if calls are not billed.
    pub full_call: usize,
    /// The number of pushes of single jobs that each runtime has in progress at once. Further
    /// single jobs are sent together when one of these ends. `usize::MAX` sends each job
    /// immediately, for backends where calls are cheap.
    pub single_pushes: usize,
}

impl BatchLimits {
    /// Returns a test for the jobs of one push, in order: given the size of the next body, it says
    /// whether that job still fits. The first job always fits. Once a job does not fit, no later
    /// one does.
    pub(crate) fn fitting(self) -> impl FnMut(usize) -> bool {
        let mut jobs = 0;
        let mut bytes = 0;

        move |size| {
            (jobs, bytes) = (jobs + 1, bytes + size);
            jobs == 1 || (jobs <= self.jobs && bytes <= self.bytes)
        }
    }
}

/// Support for unique keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UniqueCapability {
    /// Held for exactly as long as the contract requires.
    Exact,
    /// Held only for this long after enqueuing.
    Window(Duration),
    /// Not supported.
    None,
}

/// Support for administrative calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InspectCapability {
    /// All of [`Inspect`](super::Inspect).
    Full,
    /// Counts and dead letters. Waiting jobs cannot be listed, and scheduled jobs may be counted as
    /// ready or running.
    CountsAndDeadLetters,
    /// None.
    None,
}
