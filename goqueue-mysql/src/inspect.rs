//! Administrative calls.

mod blocking;
mod estimate;
mod jobs;
mod letters;
mod moving;
mod peek;
mod remove;
mod remove_in;
mod run_now;
mod transfer;

use async_trait::async_trait;
use bytes::Bytes;
use goqueue_core::{
    JobId, QueueName, Result,
    driver::{
        Blocking, ConnectionLimits, DeadLetterInfo, FilteredPage, Inspect, JobInfo, JobState, Page,
        PageRequest, QueueStats, QuickStats, Removal, Selection,
    },
};
use sqlx::mysql::MySqlRow;

use crate::{
    MysqlDriver,
    driver::Shared,
    error::Fault,
    row,
    sql::{Message, sql},
};

/// How many jobs or dead letters one transaction removes or moves.
const CHUNK: usize = 500;
/// The most items per page.
const MAX_PAGE: usize = 1_000;
/// How many jobs a listing skips per page at most. A search skips those without its text. Without
/// a text, a listing of running jobs skips scheduled ones, since both states share a range of
/// the index.
const WINDOW: i64 = 10_000;

#[async_trait]
impl Inspect for MysqlDriver {
    fn blocking(&self) -> Option<&dyn Blocking> {
        Some(self)
    }

    async fn connection_limits(&self) -> Result<Option<ConnectionLimits>> {
        let shared = self.shared();
        let read = async {
            let statement = sql!("connection_limit", shared.settings.prefix);
            let answers = shared.ask(|| Message::of(&statement)).await?;
            let first = answers.iter().flat_map(|answer| &answer.rows).next();
            first.map(|first| row::get(first, "most")).transpose()
        };

        let process = shared.settings.max_connections.into();
        let server = shared.call("diagnose", read).await?;
        Ok(server.map(|server| ConnectionLimits::new(process, server)))
    }

    async fn queues(&self) -> Result<Vec<QueueName>> {
        self.shared()
            .call("list queues", self.shared().queues())
            .await
    }

    async fn stats(&self, queue: &QueueName) -> Result<QueueStats> {
        self.shared()
            .call("count jobs", self.shared().stats(queue))
            .await
    }

    async fn quick_stats(&self, queue: &QueueName) -> Result<QuickStats> {
        let estimate = self
            .shared()
            .call("count jobs", self.shared().estimate(queue));
        match estimate.await? {
            Some(counts) => Ok(counts),
            None => self.stats(queue).await.map(QuickStats::exact),
        }
    }

    async fn peek(
        &self,
        queue: &QueueName,
        state: JobState,
        page: PageRequest,
    ) -> Result<Page<JobInfo>> {
        self.shared()
            .call("list jobs", self.shared().peek(queue, state, &page, None))
            .await
    }

    async fn peek_containing(
        &self,
        queue: &QueueName,
        state: JobState,
        text: &str,
        page: PageRequest,
    ) -> Result<FilteredPage> {
        if text.is_empty() {
            let peek = self.shared().peek(queue, state, &page, Some(WINDOW));
            let page = self.shared().call("list jobs", peek).await?;
            return Ok(FilteredPage::new(page, 0));
        }

        let peek = self
            .shared()
            .peek_containing(queue, state, text, &page, WINDOW);
        self.shared().call("list jobs", peek).await
    }

    async fn job(&self, queue: &QueueName, id: JobId) -> Result<Option<JobInfo>> {
        self.shared()
            .call("read a job", self.shared().job(queue, id))
            .await
    }

    async fn run_now(&self, queue: &QueueName, ids: &[JobId]) -> Result<u64> {
        self.shared()
            .call("run jobs now", self.shared().run_now(queue, ids))
            .await
    }

    async fn remove(&self, queue: &QueueName, id: JobId) -> Result<Removal> {
        self.shared()
            .call("remove a job", self.shared().remove(queue, id, false))
            .await
    }

    async fn remove_many(&self, queue: &QueueName, ids: &[JobId]) -> Result<Vec<JobId>> {
        self.shared()
            .call("remove a job", self.shared().remove_many(queue, ids))
            .await
    }

    async fn remove_keeping_hold(&self, queue: &QueueName, id: JobId) -> Result<Removal> {
        self.shared()
            .call("remove a job", self.shared().remove(queue, id, true))
            .await
    }

    async fn dead_letters(
        &self,
        queue: &QueueName,
        page: PageRequest,
    ) -> Result<Page<DeadLetterInfo>> {
        self.shared()
            .call(
                "list dead letters",
                self.shared().letters(queue, &page, false),
            )
            .await
    }

    async fn newest_dead_letters(
        &self,
        queue: &QueueName,
        page: PageRequest,
    ) -> Result<Page<DeadLetterInfo>> {
        self.shared()
            .call(
                "list dead letters",
                self.shared().letters(queue, &page, true),
            )
            .await
    }

    async fn dead_letter(&self, queue: &QueueName, id: JobId) -> Result<Option<DeadLetterInfo>> {
        self.shared()
            .call("read a dead letter", self.shared().letter(queue, id))
            .await
    }

    async fn requeue_dead(&self, queue: &QueueName, which: Selection) -> Result<u64> {
        self.shared()
            .call("requeue dead letters", self.shared().requeue(queue, &which))
            .await
    }

    async fn delete_dead(&self, queue: &QueueName, which: Selection) -> Result<u64> {
        self.shared()
            .call(
                "delete dead letters",
                self.shared().delete_letters(queue, &which),
            )
            .await
    }

    async fn purge(&self, queue: &QueueName) -> Result<u64> {
        self.shared()
            .call("purge", self.shared().purge(queue))
            .await
    }
}

impl Shared {
    async fn queues(&self) -> Result<Vec<QueueName>, Fault> {
        let answers = self
            .ask(|| {
                let mut message = Message::new();
                message.add(sql!("queues", self.settings.prefix));
                message
            })
            .await?;

        // Skip rows with invalid queue names, written by other programs.
        let rows = answers.iter().flat_map(|answer| &answer.rows);
        Ok(rows.filter_map(|row| row::queue(row).ok()).collect())
    }
}

fn body(row: &MySqlRow) -> Result<Bytes, Fault> {
    let body: &[u8] = row::get(row, "body")?;
    Ok(Bytes::copy_from_slice(body))
}
