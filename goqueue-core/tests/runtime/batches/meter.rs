//! A backend that is 10 ms away, and counts what is sent to it.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use async_trait::async_trait;
use goqueue_core::{
    Queue, Result,
    driver::{
        Announcements, Capabilities, Claim, ClaimRequest, Driver, DueRecords, Lease, LeaseOutcome,
        NewJob, Page, PageRequest, PushOutcome, Record, RecordKey, RecordPatch, RecordWrite,
        Settlement, StateStore, WriteOutcome,
    },
};
use tokio::time::sleep;

use crate::wrap::{Around, Wrapped};

pub(super) const ROUND_TRIP: Duration = Duration::from_millis(10);

#[derive(Debug, Default)]
pub(super) struct Count(AtomicUsize);

impl Count {
    fn add(&self, count: usize) {
        self.0.fetch_add(count, Relaxed);
    }

    /// Returns the count since the last time.
    pub(super) fn take(&self) -> usize {
        self.0.swap(0, Relaxed)
    }
}

#[derive(Debug, Default)]
pub(super) struct Meter {
    pub(super) calls: Count,
    pub(super) reads: Count,
    pub(super) conflicts: Count,
    /// Those of jobs, and of the keys and values of records.
    pub(super) bytes: Count,
    /// Whether announcements get lost.
    pub(super) is_silent: AtomicBool,
}

impl Meter {
    /// Returns the handle of a new process.
    pub(super) fn connect(self: &Arc<Self>, to: &Queue) -> Queue {
        let mut can = to.driver().capabilities().clone();
        // As on a server, further single jobs share a call.
        can.batch.single_pushes = 4;
        Queue::new(Wrapped(Line(
            Arc::clone(to.driver()),
            Arc::clone(self),
            can,
        )))
    }
}

#[derive(Debug)]
struct Line(Arc<dyn Driver>, Arc<Meter>, Capabilities);

impl Line {
    async fn call<T>(&self, call: impl Future<Output = T>) -> T {
        self.1.calls.add(1);
        sleep(ROUND_TRIP / 2).await;
        let reply = call.await;
        sleep(ROUND_TRIP / 2).await;
        reply
    }

    fn store(&self) -> &dyn StateStore {
        self.0.state().unwrap()
    }

    fn weigh(&self, key: &RecordKey, record: Option<&Record>) {
        let value = record.map_or(0, |record| record.value.len());
        self.1.bytes.add(key.kind.len() + key.id.len() + value);
    }
}

#[async_trait]
impl Around for Line {
    fn inner(&self) -> &Arc<dyn Driver> {
        &self.0
    }

    fn capabilities(&self) -> &Capabilities {
        &self.2
    }

    fn state(&self) -> Option<&dyn StateStore> {
        Some(self)
    }

    async fn push(&self, jobs: Vec<NewJob>) -> Result<Vec<PushOutcome>> {
        jobs.iter().for_each(|job| self.1.bytes.add(job.body.len()));
        self.call(self.0.push(jobs)).await
    }

    async fn claim(&self, request: ClaimRequest) -> Result<Vec<Claim>> {
        let claims = self.call(self.0.claim(request)).await?;
        let jobs = claims.iter().flat_map(|claim| &claim.jobs);
        jobs.for_each(|job| self.1.bytes.add(job.body.len()));
        Ok(claims)
    }

    async fn extend(&self, leases: Vec<Lease>, by: Duration) -> Result<Vec<LeaseOutcome>> {
        self.call(self.0.extend(leases, by)).await
    }

    async fn settle(&self, settlements: Vec<Settlement>) -> Result<Vec<LeaseOutcome>> {
        self.call(self.0.settle(settlements)).await
    }
}

#[async_trait]
impl StateStore for Line {
    async fn read(&self, keys: Vec<RecordKey>) -> Result<Vec<Option<Record>>> {
        self.1.reads.add(1);
        let records = self.call(self.store().read(keys.clone())).await?;
        for (key, record) in keys.iter().zip(&records) {
            self.weigh(key, record.as_ref());
        }
        Ok(records)
    }

    async fn write(&self, writes: Vec<RecordWrite>) -> Result<Vec<WriteOutcome>> {
        for write in &writes {
            self.weigh(&write.key, write.record.as_ref());
        }
        let outcomes = self.call(self.store().write(writes)).await?;
        let failed = outcomes.iter().filter(|one| **one != WriteOutcome::Done);
        self.1.conflicts.add(failed.count());
        Ok(outcomes)
    }

    async fn patch(&self, patch: RecordPatch) -> Result<Option<Record>> {
        self.weigh(&patch.key, Some(&patch.record));
        let record = self.call(self.store().patch(patch.clone())).await?;
        self.weigh(&patch.key, record.as_ref());
        self.1.conflicts.add(record.is_none().into());
        Ok(record)
    }

    fn ordered_writes(&self) -> usize {
        self.store().ordered_writes()
    }

    async fn announce_changes(&self, text: String) -> Result<()> {
        if self.1.is_silent.load(Relaxed) {
            return Ok(());
        }
        self.call(self.store().announce_changes(text)).await
    }

    async fn announcements(&self) -> Result<Option<Box<dyn Announcements>>> {
        let texts = self.call(self.store().announcements()).await?;
        Ok(texts.map(|texts| Box::new(Distant(texts)) as _))
    }

    async fn due(&self, keys: Vec<RecordKey>, hold: Duration) -> Result<DueRecords> {
        self.call(self.store().due(keys, hold)).await
    }

    async fn list(&self, kind: &'static str, page: PageRequest) -> Result<Page<(String, Record)>> {
        self.call(self.store().list(kind, page)).await
    }
}

struct Distant(Box<dyn Announcements>);

#[async_trait]
impl Announcements for Distant {
    async fn next(&mut self) -> Option<String> {
        let text = self.0.next().await;
        sleep(ROUND_TRIP / 2).await;
        text
    }
}
