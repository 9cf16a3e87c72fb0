//! A driver wrapper that simulates connection faults.

use std::{future::Future, sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use goqueue_core::{
    Error, QueueName, Result,
    driver::{
        Announcements, Capabilities, Claim, ClaimRequest, Dispatcher, Driver, DueRecords, Inspect,
        Lease, LeaseOutcome, Lifetime, LongPoll, Maintenance, NewJob, Page, PageRequest, Position,
        PushOutcome, Record, RecordKey, RecordPatch, RecordWrite, ReserveRequest, Reserved,
        Settlement, StateStore, WriteOutcome,
    },
};

use super::faults::{Fate, FaultControl, Op};

/// A wrapper for any driver with a connection that fails, loses replies or is slow.
///
/// Administrative calls always work, so that a case can inspect the backend during a fault.
#[derive(Debug)]
pub struct FaultyDriver {
    inner: Arc<dyn Driver>,
    control: FaultControl,
}

impl FaultyDriver {
    /// Wraps a driver, without any faults.
    #[must_use]
    pub fn new(inner: Arc<dyn Driver>) -> Self {
        Self {
            inner,
            control: FaultControl::new(),
        }
    }

    /// Returns the control of the faults.
    #[must_use]
    pub fn faults(&self) -> FaultControl {
        self.control.clone()
    }

    /// Applies the faults to a call. A call that is not polled does not reach the backend.
    async fn through<T>(&self, op: Op, call: impl Future<Output = Result<T>>) -> Result<T> {
        match self.control.slowness(op) {
            Duration::ZERO => {}
            Duration::MAX => std::future::pending().await,
            by => tokio::time::sleep(by).await,
        }

        match self.control.fate(op) {
            Fate::Fail => Err(self.failure(op, "no connection")),
            Fate::LoseReply => {
                // The reply is lost, whatever it is.
                let _ = call.await;
                Err(self.failure(op, "connection lost before the reply"))
            }
            Fate::Pass => {
                let reply = call.await;
                if self.control.is_cut() {
                    return Err(self.failure(op, "connection lost before the reply"));
                }
                reply
            }
        }
    }

    fn failure(&self, op: Op, what: &'static str) -> Error {
        Error::Backend {
            driver: self.capabilities().driver,
            operation: op.as_str(),
            transient: true,
            source: what.into(),
        }
    }
}

#[async_trait]
impl Driver for FaultyDriver {
    fn capabilities(&self) -> &Capabilities {
        self.inner.capabilities()
    }

    fn dispatcher(&self) -> &Dispatcher {
        self.inner.dispatcher()
    }

    async fn ping(&self) -> Result<()> {
        self.through(Op::Ping, self.inner.ping()).await
    }

    async fn push(&self, jobs: Vec<NewJob>) -> Result<Vec<PushOutcome>> {
        self.through(Op::Push, self.inner.push(jobs)).await
    }

    async fn push_leased(&self, job: NewJob, lease: Duration) -> Result<Option<Reserved>> {
        self.through(Op::Push, self.inner.push_leased(job, lease))
            .await
    }

    async fn claim(&self, request: ClaimRequest) -> Result<Vec<Claim>> {
        self.through(Op::Claim, self.inner.claim(request)).await
    }

    async fn has_skipped_jobs(&self, queues: &[QueueName]) -> Result<bool> {
        self.inner.has_skipped_jobs(queues).await
    }

    async fn extend(&self, leases: Vec<Lease>, by: Duration) -> Result<Vec<LeaseOutcome>> {
        self.through(Op::Extend, self.inner.extend(leases, by))
            .await
    }

    async fn push_past_limit(
        &self,
        jobs: Vec<NewJob>,
        position: Position,
    ) -> Result<Vec<PushOutcome>> {
        self.through(Op::Push, self.inner.push_past_limit(jobs, position))
            .await
    }

    async fn restart(&self, lease: &Lease, body: Bytes) -> Result<LeaseOutcome> {
        self.through(Op::Settle, self.inner.restart(lease, body))
            .await
    }

    async fn settle(&self, settlements: Vec<Settlement>) -> Result<Vec<LeaseOutcome>> {
        self.through(Op::Settle, self.inner.settle(settlements))
            .await
    }

    async fn maintain(&self, queues: &[QueueName]) -> Result<Maintenance> {
        self.through(Op::Maintain, self.inner.maintain(queues))
            .await
    }

    fn inspect(&self) -> Option<&dyn Inspect> {
        self.inner.inspect()
    }

    fn finished(&self) -> Option<&dyn goqueue_core::driver::FinishedStore> {
        self.inner.finished()
    }

    fn routing(&self) -> Option<&dyn goqueue_core::driver::Routing> {
        self.inner.routing()
    }

    fn transfer(&self) -> Option<&dyn goqueue_core::driver::Transfer> {
        self.inner.transfer()
    }

    fn state(&self) -> Option<&dyn StateStore> {
        self.inner.state().map(|_| self as &dyn StateStore)
    }

    fn long_poll(&self) -> Option<&dyn LongPoll> {
        self.inner.long_poll().map(|_| self as &dyn LongPoll)
    }

    async fn close(&self) -> Result<()> {
        self.inner.close().await
    }
}

impl FaultyDriver {
    fn records(&self) -> Result<&dyn StateStore> {
        let missing = || self.failure(Op::State, "no state store");
        self.inner.state().ok_or_else(missing)
    }
}

#[async_trait]
impl StateStore for FaultyDriver {
    async fn read(&self, keys: Vec<RecordKey>) -> Result<Vec<Option<Record>>> {
        self.through(Op::State, self.records()?.read(keys)).await
    }

    async fn write(&self, writes: Vec<RecordWrite>) -> Result<Vec<WriteOutcome>> {
        self.through(Op::StateWrite, self.records()?.write(writes))
            .await
    }

    async fn patch(&self, patch: RecordPatch) -> Result<Option<Record>> {
        self.through(Op::StateWrite, self.records()?.patch(patch))
            .await
    }

    fn ordered_writes(&self) -> usize {
        self.records().map_or(1, StateStore::ordered_writes)
    }

    async fn announce_changes(&self, text: String) -> Result<()> {
        if self.control.is_cut() {
            Err(self.failure(Op::StateWrite, "no connection"))
        } else {
            self.records()?.announce_changes(text).await
        }
    }

    async fn announcements(&self) -> Result<Option<Box<dyn Announcements>>> {
        self.records()?.announcements().await
    }

    async fn due(&self, keys: Vec<RecordKey>, hold: Duration) -> Result<DueRecords> {
        self.through(Op::State, self.records()?.due(keys, hold))
            .await
    }

    async fn insert_in(
        &self,
        connection: &mut goqueue_core::transaction::Connection<'_>,
        key: &RecordKey,
        record: &Record,
        lifetime: Lifetime,
    ) -> Result<bool> {
        // No fault applies, since the call uses the program's own connection.
        let store = self.records()?;
        store.insert_in(connection, key, record, lifetime).await
    }

    async fn read_in(
        &self,
        connection: &mut goqueue_core::transaction::Connection<'_>,
        key: &RecordKey,
    ) -> Result<Option<Record>> {
        self.records()?.read_in(connection, key).await
    }

    async fn read_found_in(
        &self,
        connection: &mut goqueue_core::transaction::Connection<'_>,
        key: &RecordKey,
    ) -> Result<Option<Record>> {
        self.records()?.read_found_in(connection, key).await
    }

    async fn scan(&self, page: PageRequest) -> Result<Page<RecordWrite>> {
        self.through(Op::State, self.records()?.scan(page)).await
    }

    async fn list(&self, kind: &'static str, page: PageRequest) -> Result<Page<(String, Record)>> {
        self.through(Op::State, self.records()?.list(kind, page))
            .await
    }
}

#[async_trait]
impl LongPoll for FaultyDriver {
    async fn wait_for_jobs(&self, request: ReserveRequest) -> Result<Vec<Reserved>> {
        let Some(long_poll) = self.inner.long_poll() else {
            return Ok(Vec::new());
        };

        // A cut ends a waiting call by cancelling it, not by dropping it: the jobs that it has
        // already reserved stay reserved, and only the reply is lost.
        let cancel = request.cancel.child_token();
        let request = ReserveRequest {
            cancel: cancel.clone(),
            ..request
        };
        let hang_up = async {
            self.control.until_cut().await;
            cancel.cancel();
            std::future::pending().await
        };

        tokio::select! {
            reply = self.through(Op::Claim, long_poll.wait_for_jobs(request)) => reply,
            never = hang_up => never,
        }
    }

    fn room(&self, request: &ReserveRequest) -> usize {
        let inner = self.inner.long_poll();
        inner.map_or(request.max, |inner| inner.room(request))
    }

    async fn end(&self) {
        if let Some(long_poll) = self.inner.long_poll() {
            long_poll.end().await;
        }
    }
}
