//! Drivers that wrap another driver, to add faults or to record its calls.

mod faults;
mod faulty;
mod spy;

use std::{fmt, sync::Arc, time::Duration};

use async_trait::async_trait;
use goqueue_core::{
    QueueName, Result,
    driver::{
        Capabilities, Claim, ClaimRequest, Dispatcher, Driver, Finding, Inspect, Lease,
        LeaseOutcome, LongPoll, Maintenance, NewJob, Position, PushOutcome, Reserved, Settlement,
        StateStore, Transfer,
    },
};

pub use faults::{FaultControl, Faults, Op};
pub use faulty::FaultyDriver;
pub use spy::{Call, Spy};

/// A change to a driver. Methods that are not overridden call the wrapped driver.
///
/// [`Wrapped`] turns it into a driver.
#[async_trait]
pub trait Around: fmt::Debug + Send + Sync + 'static {
    /// Returns the wrapped driver.
    fn inner(&self) -> &Arc<dyn Driver>;

    /// [`Driver::capabilities`]
    fn capabilities(&self) -> &Capabilities {
        self.inner().capabilities()
    }

    /// [`Driver::dispatcher`]
    fn dispatcher(&self) -> &Dispatcher {
        self.inner().dispatcher()
    }

    /// [`Driver::ping`]
    async fn ping(&self) -> Result<()> {
        self.inner().ping().await
    }

    /// [`Driver::push`]
    async fn push(&self, jobs: Vec<NewJob>) -> Result<Vec<PushOutcome>> {
        self.inner().push(jobs).await
    }

    /// [`Driver::push_leased`]
    async fn push_leased(&self, job: NewJob, lease: Duration) -> Result<Option<Reserved>> {
        self.inner().push_leased(job, lease).await
    }

    /// [`Driver::claim`]
    async fn claim(&self, request: ClaimRequest) -> Result<Vec<Claim>> {
        self.inner().claim(request).await
    }

    /// [`Driver::extend`]
    async fn extend(&self, leases: Vec<Lease>, by: Duration) -> Result<Vec<LeaseOutcome>> {
        self.inner().extend(leases, by).await
    }

    /// [`Driver::settle`]
    async fn settle(&self, settlements: Vec<Settlement>) -> Result<Vec<LeaseOutcome>> {
        self.inner().settle(settlements).await
    }

    /// [`Driver::maintain`]
    async fn maintain(&self, queues: &[QueueName]) -> Result<Maintenance> {
        self.inner().maintain(queues).await
    }

    /// [`Driver::inspect`]
    fn inspect(&self) -> Option<&dyn Inspect> {
        self.inner().inspect()
    }

    /// [`Driver::state`]
    fn state(&self) -> Option<&dyn StateStore> {
        self.inner().state()
    }

    /// [`Driver::finished`]
    fn finished(&self) -> Option<&dyn goqueue_core::driver::FinishedStore> {
        self.inner().finished()
    }

    /// Replaces [`Driver::polling`]. The default returns `None`, so that each poll goes through
    /// [`claim`](Self::claim).
    fn polling(&self) -> Option<&dyn goqueue_core::driver::Polling> {
        None
    }

    /// [`Driver::long_poll`]
    fn long_poll(&self) -> Option<&dyn LongPoll> {
        self.inner().long_poll()
    }

    /// [`Driver::close`]
    async fn close(&self) -> Result<()> {
        self.inner().close().await
    }
}

/// The driver for an [`Around`].
#[derive(Debug)]
pub struct Wrapped<A>(pub A);

#[async_trait]
impl<A: Around> Driver for Wrapped<A> {
    fn capabilities(&self) -> &Capabilities {
        self.0.capabilities()
    }

    fn dispatcher(&self) -> &Dispatcher {
        self.0.dispatcher()
    }

    async fn ping(&self) -> Result<()> {
        self.0.ping().await
    }

    async fn push(&self, jobs: Vec<NewJob>) -> Result<Vec<PushOutcome>> {
        self.0.push(jobs).await
    }

    async fn push_leased(&self, job: NewJob, lease: Duration) -> Result<Option<Reserved>> {
        self.0.push_leased(job, lease).await
    }

    async fn claim(&self, request: ClaimRequest) -> Result<Vec<Claim>> {
        self.0.claim(request).await
    }

    async fn restart(&self, lease: &Lease, body: bytes::Bytes) -> Result<LeaseOutcome> {
        self.0.inner().restart(lease, body).await
    }

    async fn push_past_limit(
        &self,
        jobs: Vec<NewJob>,
        position: Position,
    ) -> Result<Vec<PushOutcome>> {
        self.0.inner().push_past_limit(jobs, position).await
    }

    async fn check_room(&self, queues: &[QueueName]) -> Result<()> {
        self.0.inner().check_room(queues).await
    }

    async fn check_writes(&self) -> Result<Option<Finding>> {
        self.0.inner().check_writes().await
    }

    async fn has_skipped_jobs(&self, queues: &[QueueName]) -> Result<bool> {
        self.0.inner().has_skipped_jobs(queues).await
    }

    async fn extend(&self, leases: Vec<Lease>, by: Duration) -> Result<Vec<LeaseOutcome>> {
        self.0.extend(leases, by).await
    }

    async fn settle(&self, settlements: Vec<Settlement>) -> Result<Vec<LeaseOutcome>> {
        self.0.settle(settlements).await
    }

    async fn maintain(&self, queues: &[QueueName]) -> Result<Maintenance> {
        self.0.maintain(queues).await
    }

    fn inspect(&self) -> Option<&dyn Inspect> {
        self.0.inspect()
    }

    fn state(&self) -> Option<&dyn StateStore> {
        self.0.state()
    }

    fn finished(&self) -> Option<&dyn goqueue_core::driver::FinishedStore> {
        self.0.finished()
    }

    fn routing(&self) -> Option<&dyn goqueue_core::driver::Routing> {
        self.0.inner().routing()
    }

    fn transfer(&self) -> Option<&dyn Transfer> {
        self.0.inner().transfer()
    }

    fn polling(&self) -> Option<&dyn goqueue_core::driver::Polling> {
        self.0.polling()
    }

    fn share_state_through(&self, backend: Arc<dyn Driver>) {
        self.0.inner().share_state_through(backend);
    }

    fn test_time(&self) -> Option<std::time::SystemTime> {
        self.0.inner().test_time()
    }

    fn long_poll(&self) -> Option<&dyn LongPoll> {
        self.0.long_poll()
    }

    async fn close(&self) -> Result<()> {
        self.0.close().await
    }
}
