//! The traits that connect goqueue to a backend. You need them to write a driver, or to wrap one.
//!
//! Most programs only choose a driver by its URL. [`Capabilities`] tells them what it supports:
//!
//! ```
//! # fn example(queue: &goqueue_core::Queue) {
//! let capabilities = queue.capabilities();
//! if !capabilities.durable {
//!     println!("driver `{}` does not keep jobs over a restart", capabilities.driver);
//! }
//! # }
//! ```
//!
//! Guide: `docs/src/writing-a-driver.md`, which has a complete [`Driver`]. `docs/src/backends.md`
//! compares the included ones.
//!
//! # What a driver does
//!
//! A driver stores bytes, reserves them under leases and counts deliveries. It makes no decisions:
//! the worker decides whether and when a job is retried or dead-lettered, and the driver records
//! it. The contract lists the guarantees of a driver, and the conformance suite checks all of them.

mod administer;
mod blocking;
mod calls;
mod capabilities;
mod finished;
mod gate;
mod inspect;
mod lease;
mod patch;
mod polling;
mod quick_stats;
mod routing;
mod setup;
mod state;
mod texts;
mod token;
pub(crate) mod transaction;
mod transfer;
mod url;

use std::{any::Any, fmt, time::Duration};

use async_trait::async_trait;

pub(crate) use self::calls::is_extra;
pub use administer::{
    DiagnoseFuture, Finding, FindingStatus, MigrateFuture, SchemaChange, check, check_exists,
    diagnose, migrate, migration_sql, unsupported,
};
pub use blocking::{Blocking, GroupCounts, ReadyCounts, Standing};
pub use calls::{
    Claim, ClaimRequest, LeaseOutcome, Maintenance, NewJob, Position, PushOutcome, QueueShare,
    Settlement, UniqueKey, Verdict,
};
pub use capabilities::{
    BatchLimits, Capabilities, Clock, DelayLimits, InspectCapability, UniqueCapability,
};
pub use finished::{FinishedStore, RunField, RunHead, RunPosition, StoredRun};
pub use gate::Gate;
pub use inspect::{
    ConnectionLimits, DeadLetterInfo, FilteredPage, Inspect, JobInfo, JobState, Page, PageRequest,
    QueueStats, Removal, Selection,
};
pub use lease::{Lease, LeaseToken, Reserved};
pub use patch::RecordPatch;
pub use polling::Polling;
pub use quick_stats::{QuickStats, StateSample};
pub use routing::{Feature, KeyHolder, KeySearch, ReadyPriorities, Routing};
pub(crate) use setup::Setup;
pub use state::{
    Announcements, DueRecords, Lifetime, MAX_RECORD, Record, RecordKey, RecordWrite, StateStore,
    WriteCondition, WriteOutcome,
};
pub use token::random_token;
pub use transfer::{Attempts, AttemptsById, Export, ExportedJob, MovedJob, Transfer};
pub(crate) use url::tables;
pub use url::{ConnectFuture, DriverEntry, DriverUrl};

pub use crate::dispatch::{Dispatcher, ReserveRequest};
use crate::{
    error::Result,
    job::{JobId, QueueName},
};

/// A backend. Its methods never wait for a job to arrive, though one may take several calls, and
/// pause briefly to repeat one that has met a lock. What callers use instead of
/// [`claim`](Driver::claim) and [`push`](Driver::push) is built on top of them, once for all
/// backends: see [`reserve`](#method.reserve) and [`push_one`](#method.push_one).
///
/// Batch methods return one result per item, in order. All queue handles and workers of a program
/// share one driver, so methods take `&self` and may run concurrently. After dropping a future of
/// [`push`](Driver::push), [`claim`](Driver::claim) or [`settle`](Driver::settle) it is unknown
/// whether the call took effect. Workers never drop them.
#[async_trait]
pub trait Driver: Any + fmt::Debug + Send + Sync {
    /// Returns the capabilities of the backend. They never change during the life of the driver.
    fn capabilities(&self) -> &Capabilities;

    /// Returns the dispatcher of this driver, which it wakes when jobs become ready. A wrapper
    /// returns that of the wrapped driver, and so also passes on its
    /// [configuration](crate::queue::keep_config).
    fn dispatcher(&self) -> &Dispatcher;

    /// Checks that the backend is reachable.
    ///
    /// # Errors
    /// The reason why the backend is unavailable.
    async fn ping(&self) -> Result<()>;

    /// Stores up to [`BatchLimits::jobs`] jobs in order.
    ///
    /// # Errors
    /// If the call failed as a whole. Errors of single jobs are returned in their [`PushOutcome`].
    async fn push(&self, jobs: Vec<NewJob>) -> Result<Vec<PushOutcome>>;

    /// Stores one job that is due now and has no keys, already under a lease. If earlier jobs of
    /// its queue are ready, stores it behind them without a lease and returns `None`.
    ///
    /// Only called with the capability [`direct_dispatch`](Capabilities::direct_dispatch).
    ///
    /// # Errors
    /// As for [`push`](Driver::push).
    async fn push_leased(&self, job: NewJob, _lease: Duration) -> Result<Option<Reserved>> {
        match self.push(vec![job]).await?.pop() {
            Some(PushOutcome::Refused(error)) => Err(error),
            _ => Ok(None),
        }
    }

    /// Stores jobs as [`push`](Driver::push) does, but in the program's open transaction. For
    /// drivers with the capability [`transactional_enqueue`](Capabilities::transactional_enqueue).
    ///
    /// # Errors
    /// As for [`push`](Driver::push). The default returns
    /// [`Unsupported`](crate::Error::Unsupported).
    async fn push_in(
        &self,
        _connection: &mut transaction::Connection<'_>,
        _jobs: &[NewJob],
    ) -> Result<Vec<PushOutcome>> {
        let driver = self.capabilities().driver;
        let capability = if self.capabilities().transactional_enqueue {
            "enqueue_in through a wrapped driver (forward `Driver::push_in` in the wrapper)"
        } else {
            "enqueue_in"
        };

        Err(crate::error::Error::Unsupported { driver, capability })
    }

    /// Removes a job as [`Inspect::remove`] does, but in the program's open transaction. Waits
    /// while another transaction has locked the job, and leaves no lock on a job that stays.
    ///
    /// # Errors
    /// That of [`check_removable`](transaction::check_removable), before anything has changed, or
    /// that of the backend. The default returns [`Unsupported`](crate::Error::Unsupported).
    async fn remove_in(
        &self,
        _connection: &mut transaction::Connection<'_>,
        _queue: &QueueName,
        _id: JobId,
    ) -> Result<Removal> {
        let driver = self.capabilities().driver;
        let capability = if self.capabilities().transactional_enqueue {
            "cancel_in through a wrapped driver (forward `Driver::remove_in` in the wrapper)"
        } else {
            "cancel_in"
        };

        Err(crate::error::Error::Unsupported { driver, capability })
    }

    /// Checks that the backend accepts new work, before a batch or workflow with jobs for these
    /// queues is stored. For backends that can be full, and then still store records and
    /// [promised](NewJob::is_promised) jobs.
    ///
    /// # Errors
    /// If the backend is full.
    async fn check_room(&self, _queues: &[QueueName]) -> Result<()> {
        Ok(())
    }

    /// Tries whether the server would store a job, and stores none. Returns the server's reason and
    /// a fix if it refuses, for example because its disk is full or it has become read-only.
    ///
    /// The test of health calls it every few seconds. A user who may only read is no refusal, since
    /// a dashboard may have such a user. A finding that is only a warning says why the check cannot be
    /// made.
    ///
    /// # Errors
    /// If the server does not answer.
    async fn check_writes(&self) -> Result<Option<Finding>> {
        Ok(None)
    }

    /// Stores jobs as [`push`](Driver::push) does, although the backend is full. They are the
    /// successors of running jobs, and the caller bounds their size.
    ///
    /// Only called after `push` has failed with [`BackendFull`](crate::error::BackendFull).
    ///
    /// # Errors
    /// As for [`push`](Driver::push), which the default calls.
    async fn push_past_limit(
        &self,
        jobs: Vec<NewJob>,
        _position: Position,
    ) -> Result<Vec<PushOutcome>> {
        self.push(jobs).await
    }

    /// Takes ready jobs of each queue, up to its limit, under a lease, and increments their
    /// attempts. Returns one claim per queue. Never waits for a job.
    ///
    /// # Errors
    /// If the backend cannot be reached and no job was claimed.
    async fn claim(&self, request: ClaimRequest) -> Result<Vec<Claim>>;

    /// Returns whether one of the queues has a ready job that [`claim`](Driver::claim) has skipped,
    /// for example because its row is locked. If so, a reservation that does not wait claims again
    /// instead of returning nothing. The default is for drivers that never skip a job.
    ///
    /// # Errors
    /// If the backend cannot be reached.
    async fn has_skipped_jobs(&self, _queues: &[QueueName]) -> Result<bool> {
        Ok(false)
    }

    /// Extends each lease to `by` from now, by the backend's clock.
    ///
    /// # Errors
    /// If the call failed as a whole.
    async fn extend(&self, leases: Vec<Lease>, by: Duration) -> Result<Vec<LeaseOutcome>>;

    /// Replaces the body of a leased job with one that has the same id, keys and route, and counts
    /// this delivery as its first, with no lost ones. The lease stays valid. The change may wait
    /// until the job is released.
    ///
    /// # Errors
    /// If the call failed. The default returns [`Unsupported`](crate::Error::Unsupported).
    async fn restart(&self, _lease: &Lease, _body: bytes::Bytes) -> Result<LeaseOutcome> {
        Err(crate::error::Error::Unsupported {
            driver: self.capabilities().driver,
            capability: "restart_with (a wrapped driver has to forward `Driver::restart`)",
        })
    }

    /// Ends leases, each with its own verdict.
    ///
    /// # Errors
    /// If the call failed as a whole. Settling again is always safe: deliveries that were already
    /// settled return [`LeaseOutcome::Lost`].
    async fn settle(&self, settlements: Vec<Settlement>) -> Result<Vec<LeaseOutcome>>;

    /// Runs one bounded maintenance pass over `queues`: promotion, recovery and retention.
    ///
    /// Workers pass their own queues, and now and then those of [`Inspect::queues`] that no worker
    /// serves.
    ///
    /// # Errors
    /// If the backend cannot be reached.
    async fn maintain(&self, queues: &[QueueName]) -> Result<Maintenance>;

    /// Removes what is left of deleted data from the backend's files, as far as a client can.
    /// [`Queue::erase`](crate::Queue::erase) calls this last. The default does nothing.
    ///
    /// # Errors
    /// If the files could not be cleaned.
    async fn wipe_deleted(&self) -> Result<()> {
        Ok(())
    }

    /// Rejects new calls, wakes waiting reservations, and waits for calls in flight.
    ///
    /// # Errors
    /// If the connection could not be closed cleanly.
    async fn close(&self) -> Result<()>;

    /// Returns the administrative calls if the backend has them.
    fn inspect(&self) -> Option<&dyn Inspect> {
        None
    }

    /// Returns the store for state that processes share, if the backend has one.
    fn state(&self) -> Option<&dyn StateStore> {
        None
    }

    /// Takes the backend that is configured as `state.url`, for a driver that has to share notes
    /// with other processes and cannot store them itself.
    fn share_state_through(&self, _backend: std::sync::Arc<dyn Driver>) {}

    /// Returns the store for finished jobs, if the backend has one.
    fn finished(&self) -> Option<&dyn FinishedStore> {
        None
    }

    /// Returns the calls that move jobs to another backend, if the backend has them.
    fn transfer(&self) -> Option<&dyn Transfer> {
        None
    }

    /// Returns the calls for groups, priorities and debouncing. Without them, jobs with these
    /// options are refused.
    fn routing(&self) -> Option<&dyn Routing> {
        None
    }

    /// Returns the calls with which waiting workers avoid claims from empty queues. Without them,
    /// each poll and each notification makes all of them claim from all their queues.
    fn polling(&self) -> Option<&dyn Polling> {
        None
    }

    /// Returns the time of a clock that a test moves, which [`Queue::now`](crate::Queue::now) then
    /// returns in place of the system's time.
    fn test_time(&self) -> Option<std::time::SystemTime> {
        None
    }

    /// Returns the long poll, if workers have to wait for jobs at the backend. Other backends are
    /// asked again at the time that they have reported for their next job.
    fn long_poll(&self) -> Option<&dyn LongPoll> {
        None
    }
}

/// Waiting for jobs at the backend, which holds the request until there is one.
#[async_trait]
pub trait LongPoll: Send + Sync {
    /// Waits for the first job of any of the queues, until `request.wait` has passed or
    /// `request.cancel` is cancelled. Returns at most `request.max` jobs. Jobs beyond the share of
    /// their queue may be released.
    ///
    /// # Errors
    /// If the backend cannot be reached.
    async fn wait_for_jobs(&self, request: ReserveRequest) -> Result<Vec<Reserved>>;

    /// Returns how many jobs a waiting reservation may claim before it calls
    /// [`wait_for_jobs`](Self::wait_for_jobs). A driver that cannot put jobs back for free keeps
    /// room for those that its earlier polls may still receive. Any other returns `request.max`.
    fn room(&self, request: &ReserveRequest) -> usize;

    /// Waits until the backend can no longer deliver jobs to cancelled requests, and jobs delivered
    /// that way have been released. A worker calls it after its last reservation. Must return in
    /// bounded time.
    async fn end(&self);
}

impl dyn Driver {
    /// Returns the concrete driver, for driver-specific calls. `None` if it is another type or a
    /// wrapper.
    #[must_use]
    pub fn downcast_ref<D: Driver>(&self) -> Option<&D> {
        let driver: &dyn Any = self;
        driver.downcast_ref()
    }
}
