//! Counts what workers ask of the state store, and what they log.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{fmt, mem, sync::Arc, time::Duration};

use async_trait::async_trait;
use goqueue_core::{
    Result,
    driver::{
        Driver, DueRecords, Page, PageRequest, Record, RecordKey, RecordWrite, StateStore,
        WriteOutcome,
    },
};
use goqueue_memory::MemoryDriver;
use parking_lot::Mutex;
use tracing::{Event, Level, Subscriber, field::Field, subscriber::DefaultGuard};
use tracing_subscriber::{Layer, layer::Context, prelude::*};

use crate::{
    rig::Rig,
    wrap::{Around, Wrapped},
};

#[derive(Debug, Default)]
pub(crate) struct Counts {
    pub(crate) reads: usize,
    pub(crate) bytes_read: usize,
    /// Calls of `due` and `list`.
    pub(crate) queries: usize,
    /// Written records, apart from the reports of workers.
    pub(crate) writes: usize,
    pub(crate) conflicts: usize,
}

#[derive(Clone, Debug)]
pub(crate) struct Meter {
    inner: Arc<dyn Driver>,
    counts: Arc<Mutex<Counts>>,
}

impl Meter {
    pub(crate) fn rig() -> (Rig, Self) {
        let meter = Self {
            inner: Arc::new(MemoryDriver::new()),
            counts: Arc::default(),
        };
        (Rig::on(Arc::new(Wrapped(meter.clone()))), meter)
    }

    /// Returns the counts since the last call.
    pub(crate) fn take(&self) -> Counts {
        mem::take(&mut self.counts.lock())
    }

    fn store(&self) -> &dyn StateStore {
        self.inner.state().unwrap()
    }
}

impl Around for Meter {
    fn inner(&self) -> &Arc<dyn Driver> {
        &self.inner
    }

    fn state(&self) -> Option<&dyn StateStore> {
        Some(self)
    }
}

#[async_trait]
impl StateStore for Meter {
    async fn read(&self, keys: Vec<RecordKey>) -> Result<Vec<Option<Record>>> {
        let records = self.store().read(keys).await?;
        let sizes = records.iter().flatten().map(|record| record.value.len());
        let mut counts = self.counts.lock();
        counts.reads += 1;
        counts.bytes_read += sizes.sum::<usize>();
        drop(counts);
        Ok(records)
    }

    async fn write(&self, writes: Vec<RecordWrite>) -> Result<Vec<WriteOutcome>> {
        let counted = Vec::from_iter(writes.iter().map(|write| write.key.kind != "worker"));
        let outcomes = self.store().write(writes).await?;
        for (outcome, _) in outcomes.iter().zip(counted).filter(|(_, is)| *is) {
            let mut counts = self.counts.lock();
            counts.writes += 1;
            counts.conflicts += usize::from(*outcome == WriteOutcome::Conflict);
        }
        Ok(outcomes)
    }

    async fn due(&self, keys: Vec<RecordKey>, hold: Duration) -> Result<DueRecords> {
        self.counts.lock().queries += 1;
        self.store().due(keys, hold).await
    }

    async fn list(&self, kind: &'static str, page: PageRequest) -> Result<Page<(String, Record)>> {
        self.counts.lock().queries += 1;
        self.store().list(kind, page).await
    }
}

/// The messages of this thread's warnings.
#[derive(Clone, Default)]
pub(crate) struct Warnings(pub(crate) Arc<Mutex<Vec<String>>>);

impl Warnings {
    pub(crate) fn collect() -> (Self, DefaultGuard) {
        let warnings = Self::default();
        let subscriber = tracing_subscriber::registry().with(warnings.clone());
        (warnings, tracing::subscriber::set_default(subscriber))
    }
}

impl<S: Subscriber> Layer<S> for Warnings {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        if *event.metadata().level() <= Level::WARN {
            event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
                if field.name() == "message" {
                    self.0.lock().push(format!("{value:?}"));
                }
            });
        }
    }
}
