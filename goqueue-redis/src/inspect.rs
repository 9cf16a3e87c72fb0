//! Administration: counts, lists and changes jobs and dead letters.

use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::try_join_all;
use goqueue_core::{
    Error, JobId, QueueName, Result,
    dead_letter::DeadReason,
    driver::{
        Blocking, DeadLetterInfo, FilteredPage, Inspect, JobInfo, JobState, Page, PageRequest,
        QueueStats, Removal, Selection,
    },
};
use redis::cmd;

use crate::{
    RedisDriver,
    driver::Inner,
    id::StoredId,
    lookup::{Action, SEARCHES},
    record::Record,
    scripts::{DEAD_DELETE, DEAD_READ, DEAD_REQUEUE, FIND, PEEK, PURGE, STATS, Script, key},
};

/// The maximum number of items of a page, and of dead letters per call.
const PAGE: usize = 500;
/// How many jobs are made due at the same time.
const AT_ONCE: usize = 100;

/// Returns what a deletion has done with the job that it has found.
fn removal(found: Option<JobInfo>) -> Removal {
    match found {
        None => Removal::Missing,
        Some(job) if job.state == JobState::Running => Removal::Running,
        Some(job) => Removal::Removed(job.body),
    }
}

#[async_trait]
impl Inspect for RedisDriver {
    fn blocking(&self) -> Option<&dyn Blocking> {
        Some(self)
    }

    async fn queues(&self) -> Result<Vec<QueueName>> {
        let mut smembers = cmd("SMEMBERS");
        smembers.arg(self.0.queues_key());
        let names: Vec<Bytes> = self.0.connection.send("list queues", &smembers).await?;

        let names = names
            .into_iter()
            .filter_map(|name| QueueName::new(str::from_utf8(&name).ok()?).ok());
        let mut names: Vec<_> = names.collect();
        names.sort_unstable();
        Ok(names)
    }

    async fn stats(&self, queue: &QueueName) -> Result<QueueStats> {
        let command = STATS.command(&self.0.prefix, queue);
        let reply = self
            .0
            .connection
            .run("read stats", &STATS, &command)
            .await?;

        let (ready, scheduled, running, dead, oldest_ready): (_, _, _, _, Option<u64>) = reply;
        Ok(QueueStats {
            ready,
            scheduled,
            running,
            dead,
            oldest_ready: oldest_ready.map(Duration::from_millis),
        })
    }

    async fn peek(
        &self,
        queue: &QueueName,
        state: JobState,
        page: PageRequest,
    ) -> Result<Page<JobInfo>> {
        Ok(self.peek_containing(queue, state, "", page).await?.page)
    }

    async fn peek_containing(
        &self,
        queue: &QueueName,
        state: JobState,
        text: &str,
        page: PageRequest,
    ) -> Result<FilteredPage> {
        // Moves jobs that became due to their places. Otherwise they are listed after the other
        // ready jobs.
        if !self.0.connection.is_to_replica() {
            self.0.catch_up(queue).await?;
        }

        let after = page.after.as_deref().map(peek_cursor).transpose()?;
        let mut search_from = None;
        let (now, next, records, skipped) = loop {
            let mut command = PEEK.command(&self.0.prefix, queue);
            command.arg(state.to_string()).arg(limit(&page)?);
            command.arg(text).arg(FilteredPage::MAX_COMPARED);
            command.arg(after).arg(search_from);

            let reply = self.0.connection.run("list jobs", &PEEK, &command).await?;
            let (now, next, records, skipped, rest): (_, _, Vec<Record>, _, Option<u64>) = reply;
            if rest.is_none() {
                break (now, next, records, skipped);
            }
            search_from = rest;
        };

        let info = |record: Record| {
            let attempts = record.attempts + u32::from(state == JobState::Running);
            job_info(record, state, attempts, now)
        };
        let items = records.into_iter().map(info).collect();
        Ok(FilteredPage::new(Page { items, next }, skipped))
    }

    async fn job(&self, queue: &QueueName, id: JobId) -> Result<Option<JobInfo>> {
        self.0.find(queue, id, Action::Read).await
    }

    async fn run_now(&self, queue: &QueueName, ids: &[JobId]) -> Result<u64> {
        let mut changed = 0;
        for ids in ids.chunks(AT_ONCE) {
            let (done, count) = match ids {
                [_] => (0, 0),
                _ => self.0.run_indexed_now(queue, ids).await?,
            };

            // Search for the next job alone, since that search builds the index if the queue can
            // have one.
            let (next, rest) = ids[done..].split_at((ids.len() - done).min(1));
            changed += count + self.0.run_each_now(queue, next).await?;
            for ids in rest.chunks(SEARCHES) {
                changed += self.0.run_each_now(queue, ids).await?;
            }
        }

        Ok(changed)
    }

    async fn remove(&self, queue: &QueueName, id: JobId) -> Result<Removal> {
        self.0.find(queue, id, Action::Delete).await.map(removal)
    }

    async fn remove_keeping_hold(&self, queue: &QueueName, id: JobId) -> Result<Removal> {
        self.0
            .find(queue, id, Action::DeleteKeepingHold)
            .await
            .map(removal)
    }

    async fn dead_letters(
        &self,
        queue: &QueueName,
        page: PageRequest,
    ) -> Result<Page<DeadLetterInfo>> {
        self.0.dead_page(queue, &page, false).await
    }

    async fn newest_dead_letters(
        &self,
        queue: &QueueName,
        page: PageRequest,
    ) -> Result<Page<DeadLetterInfo>> {
        self.0.dead_page(queue, &page, true).await
    }

    async fn dead_letter(&self, queue: &QueueName, id: JobId) -> Result<Option<DeadLetterInfo>> {
        Ok(self.0.dead_records(queue, &[id]).await?.pop())
    }

    async fn requeue_dead(&self, queue: &QueueName, which: Selection) -> Result<u64> {
        self.0.for_dead(queue, which, &DEAD_REQUEUE).await
    }

    async fn delete_dead(&self, queue: &QueueName, which: Selection) -> Result<u64> {
        self.0.for_dead(queue, which, &DEAD_DELETE).await
    }

    async fn purge(&self, queue: &QueueName) -> Result<u64> {
        // Jobs whose lease has expired are not running anymore.
        self.0.catch_up(queue).await?;

        // Stop at the present number of jobs, so that concurrent pushes cannot keep the purge from
        // ending.
        let stats = self.stats(queue).await?;
        let mut deleted = 0;
        while deleted < stats.ready + stats.scheduled {
            let command = PURGE.command(&self.0.prefix, queue);
            match self.0.connection.run("purge", &PURGE, &command).await? {
                0 => break,
                number => deleted += number,
            }
        }

        Ok(deleted)
    }
}

impl Inner {
    /// Runs maintenance until there is nothing left to do.
    pub(crate) async fn catch_up(&self, queue: &QueueName) -> Result<()> {
        while self.maintain_queue(queue).await?.next.is_zero() {}
        Ok(())
    }

    /// Makes jobs due with a search for each, and returns how many were not due before.
    async fn run_each_now(&self, queue: &QueueName, ids: &[JobId]) -> Result<u64> {
        let finds = Vec::from_iter(ids.iter().map(|id| self.find(queue, *id, Action::RunNow)));
        let found = try_join_all(finds).await?.into_iter().flatten();
        Ok(found.filter(|job| job.state == JobState::Scheduled).count() as u64)
    }

    /// Makes jobs due with one call, as long as the index knows their ids. Returns how many ids it
    /// has handled, and how many jobs were not due before.
    async fn run_indexed_now(&self, queue: &QueueName, ids: &[JobId]) -> Result<(usize, u64)> {
        let mut command = FIND.command(&self.prefix, queue);
        // Action 3 of `find.lua` takes its ids after the other arguments.
        command.arg("").arg(3).arg(1).arg(0).arg(false);
        for id in ids {
            command.arg(id.as_uuid().as_bytes());
        }
        self.connection.run("find a job", &FIND, &command).await
    }

    async fn dead_page(
        &self,
        queue: &QueueName,
        page: &PageRequest,
        is_newest_first: bool,
    ) -> Result<Page<DeadLetterInfo>> {
        let after = page.after.as_deref().map(cursor).transpose()?;
        let limit = limit(page)?;
        let ids = self.dead_ids(queue, is_newest_first, after, limit).await?;

        let next = ids
            .last()
            .filter(|_| ids.len() == limit)
            .map(JobId::to_string);
        let items = self.dead_records(queue, &ids).await?;
        Ok(Page { items, next })
    }

    /// Returns the ids of dead letters in order.
    async fn dead_ids(
        &self,
        queue: &QueueName,
        is_newest_first: bool,
        after: Option<JobId>,
        limit: usize,
    ) -> Result<Vec<JobId>> {
        let (range, first, last) = if is_newest_first {
            ("ZREVRANGEBYLEX", "+", "-")
        } else {
            ("ZRANGEBYLEX", "-", "+")
        };
        let start = match after {
            Some(id) => [b"(", &id.as_uuid().as_bytes()[..]].concat(),
            None => first.into(),
        };

        let mut range = cmd(range);
        range.arg(key(&self.prefix, queue, "dead_ids"));
        range.arg(start).arg(last).arg("LIMIT").arg(0).arg(limit);
        let ids: Vec<StoredId> = self.connection.send("list dead letters", &range).await?;
        Ok(ids.into_iter().map(JobId::from).collect())
    }

    async fn dead_records(&self, queue: &QueueName, ids: &[JobId]) -> Result<Vec<DeadLetterInfo>> {
        let mut records: Vec<Option<Record>> = Vec::new();
        while records.len() < ids.len() {
            let mut command = DEAD_READ.command(&self.prefix, queue);
            for id in &ids[records.len()..] {
                command.arg(id.as_uuid().as_bytes());
            }

            let read = self
                .connection
                .run("list dead letters", &DEAD_READ, &command);
            records.append(&mut read.await?);
        }

        let records = records.into_iter().flatten();
        Ok(records.map(|record| dead_letter(queue, record)).collect())
    }

    /// Runs a script on the selected dead letters, a bounded number per call.
    async fn for_dead(
        &self,
        queue: &QueueName,
        which: Selection,
        script: &'static Script,
    ) -> Result<u64> {
        let run = async |ids: &[JobId]| -> Result<u64> {
            let mut command = script.command(&self.prefix, queue);
            for id in ids {
                command.arg(id.as_uuid().as_bytes());
            }
            self.connection
                .run("change dead letters", script, &command)
                .await
        };

        let mut number = 0;
        match which {
            Selection::Ids(ids) => {
                for ids in ids.chunks(PAGE) {
                    number += run(ids).await?;
                }
            }
            Selection::All => {
                let mut after = None;
                loop {
                    let ids = self.dead_ids(queue, false, after, PAGE).await?;
                    after = ids.last().copied();
                    if after.is_none() {
                        break;
                    }
                    number += run(&ids).await?;
                }
            }
        }

        Ok(number)
    }
}

pub(crate) fn job_info(record: Record, state: JobState, attempts: u32, now: u64) -> JobInfo {
    JobInfo {
        id: record.id,
        state,
        attempts,
        due_in: Duration::from_millis(record.due.saturating_sub(now)),
        last_error: Some(record.error).filter(|error| !error.is_empty()),
        body: record.body,
    }
}

fn dead_letter(queue: &QueueName, record: Record) -> DeadLetterInfo {
    let (reason, error) = record.error.split_once('\n').unwrap_or_default();
    DeadLetterInfo {
        id: record.id,
        queue: queue.clone(),
        reason: reason.parse().unwrap_or(DeadReason::Undecodable),
        error: error.into(),
        attempts: record.attempts,
        died_at: record.due,
        body: record.body,
    }
}

/// Parses the `next` value of the previous page into the parts of a cursor of `lua/peek.lua`.
fn peek_cursor(text: &str) -> Result<(u8, u32, u64, f64)> {
    let parse = || {
        let mut parts = text.splitn(4, '.');
        Some((
            parts.next()?.parse().ok().filter(|part| *part > 0)?,
            parts.next()?.parse().ok()?,
            parts.next()?.parse().ok()?,
            parts
                .next()?
                .parse()
                .ok()
                .filter(|score: &f64| !score.is_nan())?,
        ))
    };

    parse().ok_or_else(|| not_a_cursor(text))
}

pub(crate) fn cursor<T: std::str::FromStr>(text: &str) -> Result<T> {
    text.parse().map_err(|_| not_a_cursor(text))
}

fn not_a_cursor(text: &str) -> Error {
    Error::Invalid {
        what: "page cursor",
        given: text.into(),
        allowed: "the `next` value of the previous page",
    }
}

pub(crate) fn limit(page: &PageRequest) -> Result<usize> {
    if page.limit == 0 {
        return Err(Error::InvalidSetting {
            setting: "limit",
            given: "0".into(),
            allowed: "at least 1",
        });
    }

    Ok(page.limit.min(PAGE))
}
