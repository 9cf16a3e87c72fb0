//! The driver that applies the fault of a mutant to each call.

use std::{collections::HashMap, fmt, sync::Arc, time::Duration};

use async_trait::async_trait;
use futures_util::FutureExt;
use goqueue_core::{
    JobId, QueueName, Result,
    driver::{
        Capabilities, Claim, ClaimRequest, DeadLetterInfo, Dispatcher, Driver, DueRecords, Inspect,
        JobInfo, JobState, Lease, LeaseOutcome, NewJob, Page, PageRequest, PushOutcome, QueueShare,
        QueueStats, Record, RecordKey, RecordWrite, Removal, Reserved, Selection, Settlement,
        StateStore, Verdict, WriteOutcome,
    },
};
use parking_lot::Mutex;

use crate::wrap::Around;

/// Changes the requests to a store and its replies.
pub(super) type Fault = fn(&mut Memory, Step<'_>);

/// A request to the store or its reply, before it is passed on.
#[derive(Debug)]
pub(super) enum Step<'a> {
    Push(&'a mut Vec<NewJob>),
    Pushed(&'a mut Result<Vec<PushOutcome>>),
    /// How many ready jobs `push_leased` claims in search of the pushed job. With 1, it only finds
    /// a job at the front of the queue.
    PushLeased(&'a mut usize),
    PushedLeased(&'a mut Option<Reserved>),
    Claim(&'a mut ClaimRequest),
    Claimed(&'a mut Vec<Claim>),
    Extend(&'a mut Vec<Lease>, &'a mut Duration),
    Extended(&'a mut Vec<LeaseOutcome>),
    Settle(&'a mut Vec<Settlement>),
    Settled(&'a mut Vec<LeaseOutcome>),
    ListedDead(&'a mut Vec<DeadLetterInfo>),
    RequeueDead(&'a QueueName, &'a Selection),
    Removed(&'a mut Removal),
    RanNow(&'a QueueName, &'a [JobId]),
    ReadRecords(&'a mut Vec<Option<Record>>),
    WriteRecords(&'a mut Vec<RecordWrite>),
    /// How long the records that are due stay with one caller.
    DueRecords(&'a mut Duration),
    /// Whether waiting reservations are woken.
    Wake(&'a mut bool),
    /// The output of `Debug`.
    Debug(&'a mut String),
}

/// What a mutant remembers, and the store that it wraps.
#[derive(Debug)]
pub(super) struct Memory {
    store: Arc<dyn Driver>,
    /// The jobs of the current call.
    pub(super) ids: Vec<JobId>,
    pub(super) counts: HashMap<JobId, u32>,
    pub(super) leases: HashMap<JobId, Lease>,
    pub(super) jobs: Vec<Reserved>,
}

impl Memory {
    /// Stores a job.
    pub(super) fn push(&self, job: NewJob) {
        // The in-memory driver never waits.
        let _ = self.store.push(vec![job]).now_or_never();
    }

    /// Removes a waiting job and pushes its body again, as a new job without keys.
    pub(super) fn push_again(&self, queue: &QueueName, id: JobId) {
        let removal = self
            .store
            .inspect()
            .and_then(|store| store.remove(queue, id).now_or_never());

        if let Some(Ok(Removal::Removed(body))) = removal {
            self.push(NewJob {
                id,
                queue: queue.clone(),
                body,
                delay: Duration::ZERO,
                ordering_key: None,
                unique: None,
            });
        }
    }

    /// Ends a lease.
    pub(super) fn settle(&self, lease: &Lease, verdict: Verdict) {
        let lease = lease.clone();
        let _ = self
            .store
            .settle(vec![Settlement { lease, verdict }])
            .now_or_never();
    }
}

/// An in-memory driver with a fault. It also has direct dispatch and sends concurrent pushes
/// together, so that the suite covers both.
pub(super) struct Mutated {
    inner: Arc<dyn Driver>,
    capabilities: Capabilities,
    fault: Fault,
    memory: Mutex<Memory>,
    /// Replaces the store's dispatcher if reservations are not woken.
    never_woken: Dispatcher,
}

impl Mutated {
    pub(super) fn new(inner: Arc<dyn Driver>, fault: Fault) -> Self {
        let mut capabilities = inner.capabilities().clone();
        capabilities.direct_dispatch = true;
        capabilities.batch.single_pushes = 1;

        let memory = Memory {
            store: Arc::clone(&inner),
            ids: Vec::new(),
            counts: HashMap::new(),
            leases: HashMap::new(),
            jobs: Vec::new(),
        };
        Self {
            inner,
            capabilities,
            fault,
            memory: Mutex::new(memory),
            never_woken: Dispatcher::new(),
        }
    }

    fn apply(&self, step: Step<'_>) {
        (self.fault)(&mut self.memory.lock(), step);
    }

    fn remember(&self, ids: impl Iterator<Item = JobId>) {
        self.memory.lock().ids = ids.collect();
    }

    fn admin(&self) -> &dyn Inspect {
        self.inner
            .inspect()
            .expect("the in-memory driver can be inspected")
    }

    fn records(&self) -> &dyn StateStore {
        self.inner
            .state()
            .expect("the in-memory driver has a store")
    }
}

impl fmt::Debug for Mutated {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = "Mutated".to_owned();
        self.apply(Step::Debug(&mut text));
        f.write_str(&text)
    }
}

#[async_trait]
impl Around for Mutated {
    fn inner(&self) -> &Arc<dyn Driver> {
        &self.inner
    }

    fn capabilities(&self) -> &Capabilities {
        &self.capabilities
    }

    fn dispatcher(&self) -> &Dispatcher {
        let mut are_woken = true;
        self.apply(Step::Wake(&mut are_woken));
        if are_woken {
            self.inner.dispatcher()
        } else {
            &self.never_woken
        }
    }

    async fn push(&self, mut jobs: Vec<NewJob>) -> Result<Vec<PushOutcome>> {
        self.remember(jobs.iter().map(|job| job.id));
        self.apply(Step::Push(&mut jobs));
        let mut outcomes = self.inner.push(jobs).await;
        self.apply(Step::Pushed(&mut outcomes));
        outcomes
    }

    async fn push_leased(&self, job: NewJob, lease: Duration) -> Result<Option<Reserved>> {
        let id = job.id;
        let queue = job.queue.clone();
        let mut limit = 1;
        self.apply(Step::PushLeased(&mut limit));

        self.inner.push(vec![job]).await?;
        let request = ClaimRequest::new(vec![QueueShare::new(queue, limit)], lease);
        let claimed = self.inner.claim(request).await?.pop().unwrap_or_default();
        let (mut own, others): (Vec<_>, Vec<_>) =
            claimed.jobs.into_iter().partition(|job| job.lease.id == id);

        let delay = Duration::ZERO;
        let release = |job: Reserved| Settlement {
            lease: job.lease,
            verdict: Verdict::Release { delay },
        };
        self.inner
            .settle(others.into_iter().map(release).collect())
            .await?;

        let mut reserved = own.pop();
        self.apply(Step::PushedLeased(&mut reserved));
        Ok(reserved)
    }

    async fn claim(&self, mut request: ClaimRequest) -> Result<Vec<Claim>> {
        self.apply(Step::Claim(&mut request));
        let mut claims = self.inner.claim(request).await?;
        self.apply(Step::Claimed(&mut claims));
        Ok(claims)
    }

    async fn extend(&self, mut leases: Vec<Lease>, mut by: Duration) -> Result<Vec<LeaseOutcome>> {
        self.remember(leases.iter().map(|lease| lease.id));
        self.apply(Step::Extend(&mut leases, &mut by));
        let mut outcomes = self.inner.extend(leases, by).await?;
        self.apply(Step::Extended(&mut outcomes));
        Ok(outcomes)
    }

    async fn settle(&self, mut settlements: Vec<Settlement>) -> Result<Vec<LeaseOutcome>> {
        self.remember(settlements.iter().map(|one| one.lease.id));
        self.apply(Step::Settle(&mut settlements));
        let mut outcomes = self.inner.settle(settlements).await?;
        self.apply(Step::Settled(&mut outcomes));
        Ok(outcomes)
    }

    fn inspect(&self) -> Option<&dyn Inspect> {
        Some(self)
    }

    fn state(&self) -> Option<&dyn StateStore> {
        Some(self)
    }
}

#[async_trait]
impl StateStore for Mutated {
    async fn read(&self, keys: Vec<RecordKey>) -> Result<Vec<Option<Record>>> {
        let mut records = self.records().read(keys).await?;
        self.apply(Step::ReadRecords(&mut records));
        Ok(records)
    }

    async fn write(&self, mut writes: Vec<RecordWrite>) -> Result<Vec<WriteOutcome>> {
        self.apply(Step::WriteRecords(&mut writes));
        self.records().write(writes).await
    }

    async fn due(&self, keys: Vec<RecordKey>, mut hold: Duration) -> Result<DueRecords> {
        self.apply(Step::DueRecords(&mut hold));
        self.records().due(keys, hold).await
    }

    async fn list(&self, kind: &'static str, page: PageRequest) -> Result<Page<(String, Record)>> {
        self.records().list(kind, page).await
    }

    async fn scan(&self, page: PageRequest) -> Result<Page<RecordWrite>> {
        self.records().scan(page).await
    }
}

#[async_trait]
impl Inspect for Mutated {
    fn blocking(&self) -> Option<&dyn goqueue_core::driver::Blocking> {
        self.admin().blocking()
    }

    async fn queues(&self) -> Result<Vec<QueueName>> {
        self.admin().queues().await
    }

    async fn stats(&self, queue: &QueueName) -> Result<QueueStats> {
        self.admin().stats(queue).await
    }

    async fn peek(
        &self,
        queue: &QueueName,
        state: JobState,
        page: PageRequest,
    ) -> Result<Page<JobInfo>> {
        self.admin().peek(queue, state, page).await
    }

    async fn job(&self, queue: &QueueName, id: JobId) -> Result<Option<JobInfo>> {
        self.admin().job(queue, id).await
    }

    async fn run_now(&self, queue: &QueueName, ids: &[JobId]) -> Result<u64> {
        let changed = self.admin().run_now(queue, ids).await;
        self.apply(Step::RanNow(queue, ids));
        changed
    }

    async fn remove(&self, queue: &QueueName, id: JobId) -> Result<Removal> {
        let mut removed = self.admin().remove(queue, id).await?;
        self.apply(Step::Removed(&mut removed));
        Ok(removed)
    }

    async fn dead_letters(
        &self,
        queue: &QueueName,
        page: PageRequest,
    ) -> Result<Page<DeadLetterInfo>> {
        let mut page = self.admin().dead_letters(queue, page).await?;
        self.apply(Step::ListedDead(&mut page.items));
        Ok(page)
    }

    async fn newest_dead_letters(
        &self,
        queue: &QueueName,
        page: PageRequest,
    ) -> Result<Page<DeadLetterInfo>> {
        let mut page = self.admin().newest_dead_letters(queue, page).await?;
        self.apply(Step::ListedDead(&mut page.items));
        Ok(page)
    }

    async fn dead_letter(&self, queue: &QueueName, id: JobId) -> Result<Option<DeadLetterInfo>> {
        self.admin().dead_letter(queue, id).await
    }

    async fn requeue_dead(&self, queue: &QueueName, which: Selection) -> Result<u64> {
        self.apply(Step::RequeueDead(queue, &which));
        self.admin().requeue_dead(queue, which).await
    }

    async fn delete_dead(&self, queue: &QueueName, which: Selection) -> Result<u64> {
        self.admin().delete_dead(queue, which).await
    }

    async fn purge(&self, queue: &QueueName) -> Result<u64> {
        self.admin().purge(queue).await
    }
}
