//! Backends that lack a capability, or refuse chosen calls.

use goqueue_core::{
    Error, Result, async_trait,
    driver::{
        Capabilities, Claim, ClaimRequest, Driver, DueRecords, NewJob, Page, PushOutcome, Record,
        RecordKey, RecordWrite, Reserved, StateStore, WriteOutcome,
    },
};

use super::*;
use crate::wrap::{Around, Wrapped};

#[derive(Debug)]
struct Limited(Arc<dyn Driver>, Capabilities);

#[async_trait]
impl Around for Limited {
    fn inner(&self) -> &Arc<dyn Driver> {
        &self.0
    }

    fn capabilities(&self) -> &Capabilities {
        &self.1
    }

    async fn claim(&self, request: ClaimRequest) -> Result<Vec<Claim>> {
        let mut claims = self.0.claim(request).await?;
        if !self.1.lost_deliveries {
            for job in claims.iter_mut().flat_map(|claim| &mut claim.jobs) {
                job.lost = 0;
            }
        }
        Ok(claims)
    }
}

/// A call that a test lets fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Refused {
    Push,
    /// A read of the record with this name, of any job.
    Read(&'static str),
    /// Likewise for a write.
    Write(&'static str),
}

/// The name of the record that has the history of a job.
pub(super) const HISTORY: &str = "\u{7f}";

/// The calls that are still to fail, each with its error.
#[derive(Clone, Debug, Default)]
pub(super) struct Refusals(Arc<Mutex<Vec<(Refused, Error)>>>);

impl Refusals {
    /// Lets the next such call fail.
    pub(super) fn add(&self, call: Refused, error: Error) {
        self.0.lock().push((call, error));
    }

    /// Lets a call of the store fail with an error that is not transient. That takes two refusals,
    /// since a shared call is repeated alone after such an error.
    pub(super) fn deny(&self, call: Refused) {
        self.add(call, denied());
        self.add(call, denied());
    }

    pub(super) fn have_all_happened(&self) -> bool {
        self.0.lock().is_empty()
    }

    fn check(&self, is_meant: impl Fn(Refused) -> bool) -> Result<()> {
        let mut left = self.0.lock();
        match left.iter().position(|(call, _)| is_meant(*call)) {
            Some(at) => Err(left.remove(at).1),
            None => Ok(()),
        }
    }
}

fn backend_error(transient: bool, text: &str) -> Error {
    Error::Backend {
        driver: "memory",
        operation: "serve a call",
        transient,
        source: text.into(),
    }
}

/// Returns an error that is not transient.
pub(super) fn denied() -> Error {
    backend_error(false, "access denied")
}

/// Returns a transient error.
pub(super) fn outage() -> Error {
    backend_error(true, "no connection")
}

fn has_name(key: &RecordKey, name: &str) -> bool {
    key.kind == "step" && key.id.split_once('/').is_some_and(|(_, own)| own == name)
}

#[derive(Debug)]
struct Refusing(Arc<dyn Driver>, Refusals);

impl Refusing {
    fn records(&self) -> &dyn StateStore {
        self.0.state().unwrap()
    }
}

#[async_trait]
impl Around for Refusing {
    fn inner(&self) -> &Arc<dyn Driver> {
        &self.0
    }

    async fn push(&self, jobs: Vec<NewJob>) -> Result<Vec<PushOutcome>> {
        self.1.check(|call| call == Refused::Push)?;
        self.0.push(jobs).await
    }

    async fn push_leased(&self, job: NewJob, lease: Duration) -> Result<Option<Reserved>> {
        self.1.check(|call| call == Refused::Push)?;
        self.0.push_leased(job, lease).await
    }

    fn state(&self) -> Option<&dyn StateStore> {
        Some(self)
    }
}

#[async_trait]
impl StateStore for Refusing {
    async fn read(&self, keys: Vec<RecordKey>) -> Result<Vec<Option<Record>>> {
        let reads = |name| keys.iter().any(|key| has_name(key, name));
        self.1
            .check(|call| matches!(call, Refused::Read(name) if reads(name)))?;
        self.records().read(keys).await
    }

    async fn write(&self, writes: Vec<RecordWrite>) -> Result<Vec<WriteOutcome>> {
        let has = |name| writes.iter().any(|write| has_name(&write.key, name));
        self.1
            .check(|call| matches!(call, Refused::Write(name) if has(name)))?;
        self.records().write(writes).await
    }

    async fn due(&self, keys: Vec<RecordKey>, hold: Duration) -> Result<DueRecords> {
        self.records().due(keys, hold).await
    }

    async fn list(&self, kind: &'static str, page: PageRequest) -> Result<Page<(String, Record)>> {
        self.records().list(kind, page).await
    }

    async fn scan(&self, page: PageRequest) -> Result<Page<RecordWrite>> {
        self.records().scan(page).await
    }
}

impl Stage {
    /// Changes the capabilities of the backend.
    pub(super) fn limit(&mut self, change: impl FnOnce(&mut Capabilities)) {
        let mut capabilities = self.queue.capabilities().clone();
        change(&mut capabilities);
        let driver = Limited(Arc::clone(self.queue.driver()), capabilities);
        self.queue = Queue::new(Wrapped(driver));
    }

    pub(super) fn refusals(&mut self) -> Refusals {
        let refusals = Refusals::default();
        let driver = Refusing(Arc::clone(self.queue.driver()), refusals.clone());
        self.queue = Queue::new(Wrapped(driver));
        refusals
    }

    /// Returns the stored history of a job.
    pub(super) async fn history(&self, job: JobId) -> Option<serde_json::Value> {
        let key = RecordKey::new("step", format!("{job}/{HISTORY}"));
        let read = self.test.queue().state_store().unwrap().read(vec![key]);
        let record = read.await.unwrap().remove(0)?;
        Some(serde_json::from_slice(&record.value).unwrap())
    }
}
