//! Counts and delays the calls of [`Inspect`], which neither a meter nor a faulty driver sees.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use async_trait::async_trait;
use goqueue_core::{
    JobId, QueueName, Result,
    driver::{
        DeadLetterInfo, Driver, FilteredPage, Inspect, JobInfo, JobState, Page, PageRequest,
        QueueStats, Removal, Selection,
    },
};
use tokio::time::sleep;

use crate::{
    meter::ROUND_TRIP,
    wrap::{Around, Wrapped},
};

#[derive(Debug, Default)]
pub(crate) struct Lookups {
    /// The jobs that `peek` has returned.
    pub(crate) listed: AtomicUsize,
    /// The bytes that `peek_containing` has returned, which the reviews of workers use.
    pub(crate) reviewed_bytes: AtomicUsize,
    pub(crate) by_id: AtomicUsize,
}

#[derive(Debug)]
pub(crate) struct Inspecting {
    inner: Arc<dyn Driver>,
    counts: Arc<Lookups>,
    delay: Duration,
}

impl Inspecting {
    /// Returns a driver whose calls of [`Inspect`] take no time, and their counts.
    pub(crate) fn counted(inner: Arc<dyn Driver>) -> (Wrapped<Self>, Arc<Lookups>) {
        let all = Arc::<Lookups>::default();
        let (counts, delay) = (Arc::clone(&all), Duration::ZERO);
        (
            Wrapped(Self {
                inner,
                counts,
                delay,
            }),
            all,
        )
    }

    /// Returns a driver whose calls of [`Inspect`] take a round trip.
    pub(crate) fn distant(inner: &Arc<dyn Driver>) -> Wrapped<Self> {
        Wrapped(Self {
            inner: Arc::clone(inner),
            counts: Arc::default(),
            delay: ROUND_TRIP,
        })
    }

    async fn reach(&self) -> &dyn Inspect {
        if !self.delay.is_zero() {
            sleep(self.delay).await;
        }
        self.inner.inspect().unwrap()
    }
}

impl Around for Inspecting {
    fn inner(&self) -> &Arc<dyn Driver> {
        &self.inner
    }

    fn inspect(&self) -> Option<&dyn Inspect> {
        Some(self)
    }
}

#[async_trait]
impl Inspect for Inspecting {
    async fn peek(
        &self,
        queue: &QueueName,
        state: JobState,
        page: PageRequest,
    ) -> Result<Page<JobInfo>> {
        let page = self.reach().await.peek(queue, state, page).await?;
        self.counts.listed.fetch_add(page.items.len(), Relaxed);
        Ok(page)
    }

    async fn peek_containing(
        &self,
        queue: &QueueName,
        state: JobState,
        _text: &str,
        page: PageRequest,
    ) -> Result<FilteredPage> {
        let page = self.reach().await.peek(queue, state, page).await?;
        let bytes = page.items.iter().map(|job| job.body.len()).sum();
        self.counts.reviewed_bytes.fetch_add(bytes, Relaxed);
        Ok(FilteredPage::new(page, 0))
    }

    async fn job(&self, queue: &QueueName, id: JobId) -> Result<Option<JobInfo>> {
        self.counts.by_id.fetch_add(1, Relaxed);
        self.reach().await.job(queue, id).await
    }

    async fn remove(&self, queue: &QueueName, id: JobId) -> Result<Removal> {
        self.counts.by_id.fetch_add(1, Relaxed);
        self.reach().await.remove(queue, id).await
    }

    async fn run_now(&self, queue: &QueueName, ids: &[JobId]) -> Result<u64> {
        self.reach().await.run_now(queue, ids).await
    }

    async fn queues(&self) -> Result<Vec<QueueName>> {
        self.reach().await.queues().await
    }

    async fn stats(&self, queue: &QueueName) -> Result<QueueStats> {
        self.reach().await.stats(queue).await
    }

    async fn dead_letters(
        &self,
        queue: &QueueName,
        page: PageRequest,
    ) -> Result<Page<DeadLetterInfo>> {
        self.reach().await.dead_letters(queue, page).await
    }

    async fn dead_letter(&self, queue: &QueueName, id: JobId) -> Result<Option<DeadLetterInfo>> {
        self.reach().await.dead_letter(queue, id).await
    }

    async fn requeue_dead(&self, queue: &QueueName, which: Selection) -> Result<u64> {
        self.reach().await.requeue_dead(queue, which).await
    }

    async fn delete_dead(&self, queue: &QueueName, which: Selection) -> Result<u64> {
        self.reach().await.delete_dead(queue, which).await
    }

    async fn purge(&self, queue: &QueueName) -> Result<u64> {
        self.reach().await.purge(queue).await
    }
}
