//! Counts what is sent to a backend, which may be 10 ms away.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{
    mem,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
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
use goqueue_memory::MemoryDriver;
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::{
    rig::Rig,
    wrap::{Around, Wrapped},
};

pub(crate) const ROUND_TRIP: Duration = Duration::from_millis(10);

#[derive(Debug, Default)]
pub(crate) struct Counts {
    /// The calls for jobs and for records.
    pub(crate) calls: usize,
    /// Those of jobs, and of the keys and values of records.
    pub(crate) bytes: usize,
    pub(crate) reads: usize,
    /// The bytes of the values that reads have returned.
    pub(crate) bytes_read: usize,
    /// Calls of `due` and `list`.
    pub(crate) queries: usize,
    /// Written records, apart from the reports of workers.
    pub(crate) writes: usize,
    pub(crate) conflicts: usize,
}

#[derive(Debug, Default)]
pub(crate) struct Meter {
    counts: Mutex<Counts>,
    /// Whether announcements get lost.
    pub(crate) is_silent: AtomicBool,
}

impl Meter {
    /// Returns a rig whose calls take no time.
    pub(crate) fn rig() -> (Rig, Arc<Self>) {
        let (meter, backend) = (Arc::<Self>::default(), MemoryDriver::new());
        let line = Line {
            can: backend.capabilities().clone(),
            inner: Arc::new(backend),
            meter: Arc::clone(&meter),
            round_trip: Duration::ZERO,
        };
        (Rig::on(Arc::new(Wrapped(line))), meter)
    }

    /// Returns the handle of a new process, whose calls take [`ROUND_TRIP`].
    pub(crate) fn connect(self: &Arc<Self>, to: &Queue) -> Queue {
        let mut can = to.driver().capabilities().clone();
        // As on a server, further single jobs share a call.
        can.batch.single_pushes = 4;
        Queue::new(Wrapped(Line {
            inner: Arc::clone(to.driver()),
            meter: Arc::clone(self),
            can,
            round_trip: ROUND_TRIP,
        }))
    }

    /// Returns the counts since the last call.
    pub(crate) fn take(&self) -> Counts {
        mem::take(&mut self.counts.lock())
    }
}

#[derive(Debug)]
struct Line {
    inner: Arc<dyn Driver>,
    meter: Arc<Meter>,
    can: Capabilities,
    round_trip: Duration,
}

async fn one_way(round_trip: Duration) {
    if !round_trip.is_zero() {
        sleep(round_trip / 2).await;
    }
}

impl Line {
    fn count(&self, add: impl FnOnce(&mut Counts)) {
        add(&mut self.meter.counts.lock());
    }

    async fn call<T>(&self, call: impl Future<Output = T>) -> T {
        self.count(|counts| counts.calls += 1);
        one_way(self.round_trip).await;
        let reply = call.await;
        one_way(self.round_trip).await;
        reply
    }

    fn store(&self) -> &dyn StateStore {
        self.inner.state().unwrap()
    }

    fn weigh(&self, key: &RecordKey, record: Option<&Record>) {
        let value = record.map_or(0, |record| record.value.len());
        self.count(|counts| counts.bytes += key.kind.len() + key.id.len() + value);
    }
}

#[async_trait]
impl Around for Line {
    fn inner(&self) -> &Arc<dyn Driver> {
        &self.inner
    }

    fn capabilities(&self) -> &Capabilities {
        &self.can
    }

    fn state(&self) -> Option<&dyn StateStore> {
        Some(self)
    }

    async fn push(&self, jobs: Vec<NewJob>) -> Result<Vec<PushOutcome>> {
        jobs.iter()
            .for_each(|job| self.count(|counts| counts.bytes += job.body.len()));
        self.call(self.inner.push(jobs)).await
    }

    async fn claim(&self, request: ClaimRequest) -> Result<Vec<Claim>> {
        let claims = self.call(self.inner.claim(request)).await?;
        let jobs = claims.iter().flat_map(|claim| &claim.jobs);
        jobs.for_each(|job| self.count(|counts| counts.bytes += job.body.len()));
        Ok(claims)
    }

    async fn extend(&self, leases: Vec<Lease>, by: Duration) -> Result<Vec<LeaseOutcome>> {
        self.call(self.inner.extend(leases, by)).await
    }

    async fn settle(&self, settlements: Vec<Settlement>) -> Result<Vec<LeaseOutcome>> {
        self.call(self.inner.settle(settlements)).await
    }
}

#[async_trait]
impl StateStore for Line {
    async fn read(&self, keys: Vec<RecordKey>) -> Result<Vec<Option<Record>>> {
        self.count(|counts| counts.reads += 1);
        let records = self.call(self.store().read(keys.clone())).await?;
        for (key, record) in keys.iter().zip(&records) {
            self.weigh(key, record.as_ref());
            let size = record.as_ref().map_or(0, |record| record.value.len());
            self.count(|counts| counts.bytes_read += size);
        }
        Ok(records)
    }

    async fn write(&self, writes: Vec<RecordWrite>) -> Result<Vec<WriteOutcome>> {
        for write in &writes {
            self.weigh(&write.key, write.record.as_ref());
        }
        let counted = Vec::from_iter(writes.iter().map(|write| write.key.kind != "worker"));
        let outcomes = self.call(self.store().write(writes)).await?;
        for (outcome, _) in outcomes.iter().zip(counted).filter(|(_, is)| *is) {
            self.count(|counts| {
                counts.writes += 1;
                counts.conflicts += usize::from(*outcome == WriteOutcome::Conflict);
            });
        }
        Ok(outcomes)
    }

    async fn patch(&self, patch: RecordPatch) -> Result<Option<Record>> {
        self.weigh(&patch.key, Some(&patch.record));
        let record = self.call(self.store().patch(patch.clone())).await?;
        self.weigh(&patch.key, record.as_ref());
        self.count(|counts| counts.conflicts += usize::from(record.is_none()));
        Ok(record)
    }

    fn ordered_writes(&self) -> usize {
        self.store().ordered_writes()
    }

    async fn announce_changes(&self, text: String) -> Result<()> {
        if self.meter.is_silent.load(Relaxed) {
            return Ok(());
        }
        self.call(self.store().announce_changes(text)).await
    }

    async fn announcements(&self) -> Result<Option<Box<dyn Announcements>>> {
        let texts = self.call(self.store().announcements()).await?;
        Ok(texts.map(|texts| Box::new(Distant(texts, self.round_trip)) as _))
    }

    async fn due(&self, keys: Vec<RecordKey>, hold: Duration) -> Result<DueRecords> {
        self.count(|counts| counts.queries += 1);
        self.call(self.store().due(keys, hold)).await
    }

    async fn list(&self, kind: &'static str, page: PageRequest) -> Result<Page<(String, Record)>> {
        self.count(|counts| counts.queries += 1);
        self.call(self.store().list(kind, page)).await
    }

    async fn scan(&self, page: PageRequest) -> Result<Page<RecordWrite>> {
        self.store().scan(page).await
    }
}

struct Distant(Box<dyn Announcements>, Duration);

#[async_trait]
impl Announcements for Distant {
    async fn next(&mut self) -> Option<String> {
        let text = self.0.next().await;
        one_way(self.1).await;
        text
    }
}
