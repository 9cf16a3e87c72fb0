//! Lets another process act between two calls of a handle, and changes records behind its back.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{fmt, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use goqueue_core::{
    Queue, Result, async_trait,
    driver::{
        Driver, DueRecords, NewJob, Page, PageRequest, PushOutcome, Record, RecordKey, RecordWrite,
        StateStore, WriteCondition, WriteOutcome,
    },
};
use parking_lot::Mutex;
use serde_json::Value;

use crate::wrap::{Around, Wrapped};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Moment {
    Never,
    BeforePush,
    AfterPush,
    /// Before a write of a record that has this kind, and this text in its value.
    BeforeWrite(&'static str, &'static str),
}

/// Returns a handle that awaits `action` when the moment first comes. Its store has only the
/// required calls, and so no `scan`.
pub(crate) fn meddled(
    queue: &Queue,
    moment: Moment,
    action: impl Future<Output = ()> + Send + 'static,
) -> Queue {
    Queue::new(Wrapped(Meddler {
        inner: Arc::clone(queue.driver()),
        moment,
        action: Mutex::new(Some(Box::pin(action))),
    }))
}

struct Meddler {
    inner: Arc<dyn Driver>,
    moment: Moment,
    action: Mutex<Option<BoxFuture<'static, ()>>>,
}

impl Meddler {
    async fn act_if(&self, has_come: bool) {
        let action = self.action.lock().take_if(|_| has_come);
        if let Some(action) = action {
            action.await;
        }
    }

    fn records(&self) -> &dyn StateStore {
        self.inner.state().unwrap()
    }
}

impl fmt::Debug for Meddler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Meddler").finish_non_exhaustive()
    }
}

#[async_trait]
impl Around for Meddler {
    fn inner(&self) -> &Arc<dyn Driver> {
        &self.inner
    }

    async fn push(&self, jobs: Vec<NewJob>) -> Result<Vec<PushOutcome>> {
        self.act_if(self.moment == Moment::BeforePush).await;
        let pushed = self.inner.push(jobs).await;
        self.act_if(self.moment == Moment::AfterPush).await;
        pushed
    }

    fn state(&self) -> Option<&dyn StateStore> {
        Some(self)
    }
}

#[async_trait]
impl StateStore for Meddler {
    async fn read(&self, keys: Vec<RecordKey>) -> Result<Vec<Option<Record>>> {
        self.records().read(keys).await
    }

    async fn write(&self, writes: Vec<RecordWrite>) -> Result<Vec<WriteOutcome>> {
        if let Moment::BeforeWrite(kind, text) = self.moment {
            let has_text = |record: &Record| String::from_utf8_lossy(&record.value).contains(text);
            let is_meant = |write: &RecordWrite| {
                write.key.kind == kind && write.record.as_ref().is_some_and(has_text)
            };
            self.act_if(writes.iter().any(is_meant)).await;
        }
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

/// Returns up to 1,000 records of the store, as far as they have this kind.
pub(crate) async fn records(queue: &Queue, kind: &str) -> Vec<RecordWrite> {
    let all = queue.state_store().unwrap().scan(PageRequest::first(1_000));
    let mut all = all.await.unwrap().items;
    all.retain(|one| one.key.kind == kind);
    all
}

/// Stores a record, or deletes it.
pub(crate) async fn set(queue: &Queue, kind: &'static str, id: String, value: Option<Value>) {
    let record = value.map(|value| Record::new(value.to_string()));
    let write = RecordWrite::new(RecordKey::new(kind, id), WriteCondition::Always, record);
    let store = queue.state_store().unwrap();
    store.write(vec![write]).await.unwrap();
}

/// Changes one field of a record.
pub(crate) async fn edit(queue: &Queue, kind: &'static str, id: String, field: &str, to: Value) {
    let key = RecordKey::new(kind, &*id);
    let stored = queue.state_store().unwrap().read(vec![key]).await.unwrap();
    let mut value: Value = serde_json::from_slice(&stored[0].as_ref().unwrap().value).unwrap();
    value[field] = to;
    set(queue, kind, id, Some(value)).await;
}
