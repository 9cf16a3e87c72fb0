//! Administration: counts, lists and changes jobs and dead letters.

use std::{collections::BTreeSet, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use goqueue_core::{
    Error, JobId, QueueName, Result,
    dead_letter::DeadReason,
    driver::{
        Blocking, ConnectionLimits, DeadLetterInfo, FilteredPage, Inspect, JobInfo, JobState, Page,
        PageRequest, QueueStats, QuickStats, Removal, Selection,
    },
};
use sqlx::postgres::PgRow;
use tokio::time::{Instant, sleep};

use crate::{
    PostgresDriver,
    connections::{column, rare},
    push::job_id,
};

/// The maximum number of rows that one statement changes.
const CHUNK: usize = 1_000;
/// How many jobs a listing skips per page at most. A search skips those without its text. Without
/// a text, a listing of running jobs skips scheduled ones, since both states share a range of
/// the index.
const WINDOW: i64 = 10_000;
/// Below all ids.
const FIRST_ID: &str = "00000000-0000-0000-0000-000000000000";
const LAST_ID: &str = "ffffffff-ffff-ffff-ffff-ffffffffffff";

#[async_trait]
impl Inspect for PostgresDriver {
    fn blocking(&self) -> Option<&dyn Blocking> {
        Some(self)
    }

    async fn connection_limits(&self) -> Result<Option<ConnectionLimits>> {
        if self.settings().pooler {
            return Ok(None);
        }

        // The pool, plus one connection for notifications.
        let process = u64::from(self.settings().max_connections) + 1;
        let read = || rare(sql!("connection_limit"));
        let rows = self.connections().rows("diagnose", read).await?;

        let server = rows.first().map(|row| column::<i32>(row, "most"));
        let limits = |server: i32| ConnectionLimits::new(process, server.unsigned_abs().into());
        Ok(server.transpose()?.map(limits))
    }

    async fn queues(&self) -> Result<Vec<QueueName>> {
        let rows = self
            .connections()
            .rows("list queues", || rare(sql!("queues")));
        let names: Result<Vec<String>> =
            rows.await?.iter().map(|row| column(row, "queue")).collect();

        // Skip invalid names, which can only have been inserted by hand.
        Ok(names?
            .iter()
            .filter_map(|name| QueueName::new(name).ok())
            .collect())
    }

    async fn stats(&self, queue: &QueueName) -> Result<QueueStats> {
        let count = || rare(sql!("stats")).bind(queue.as_str());
        let rows = self.connections().rows("count jobs", count).await?;
        stats_of(&rows)
    }

    async fn quick_stats(&self, queue: &QueueName) -> Result<QuickStats> {
        match self.estimate(queue).await? {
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
        self.jobs_page(queue, state, &page, None).await
    }

    async fn peek_containing(
        &self,
        queue: &QueueName,
        state: JobState,
        text: &str,
        page: PageRequest,
    ) -> Result<FilteredPage> {
        if text.is_empty() {
            let page = self.jobs_page(queue, state, &page, Some(WINDOW)).await?;
            return Ok(FilteredPage::new(page, 0));
        }

        self.filtered_page(queue, state, text, &page, WINDOW).await
    }

    async fn peek_tagged(
        &self,
        queue: &QueueName,
        state: JobState,
        tag: &str,
        page: PageRequest,
    ) -> Result<Option<Page<JobInfo>>> {
        self.tagged_page(queue, state, tag, &page, WINDOW).await
    }

    async fn job(&self, queue: &QueueName, id: JobId) -> Result<Option<JobInfo>> {
        let find = || {
            sqlx::query(sql!("job"))
                .bind(queue.as_str())
                .bind(id.to_string())
        };
        let rows = self.connections().rows("look up a job", find).await?;

        let state = |row| column::<String>(row, "state")?.parse();
        rows.first().map(|row| job(row, state(row)?)).transpose()
    }

    async fn run_now(&self, queue: &QueueName, ids: &[JobId]) -> Result<u64> {
        let mut changed = 0;
        for chunk in ids.chunks(CHUNK) {
            let ids: Vec<String> = chunk.iter().map(JobId::to_string).collect();
            let change = || sqlx::query(sql!("run_now")).bind(queue.as_str()).bind(&ids);
            let rows = self.connections().rows("run jobs now", change).await?;

            // A job may be stored twice.
            let jobs = rows.iter().map(|row| column::<String>(row, "id"));
            changed += jobs.collect::<Result<BTreeSet<_>>>()?.len() as u64;

            if !rows.is_empty() {
                self.wake([queue]).await;
            }
        }

        Ok(changed)
    }

    async fn remove(&self, queue: &QueueName, id: JobId) -> Result<Removal> {
        self.remove_with(crate::sql::REMOVE_JOB, queue, id).await
    }

    async fn remove_many(&self, queue: &QueueName, ids: &[JobId]) -> Result<Vec<JobId>> {
        let remove = || {
            rare(crate::sql::REMOVE_JOBS)
                .bind(queue.as_str())
                .bind(Vec::from_iter(ids.iter().map(JobId::to_string)))
        };
        let rows = self.connections().rows("remove a job", remove).await?;

        if !rows.is_empty() {
            self.wake_after_removal(queue).await;
        }
        rows.iter().map(job_id).collect()
    }

    async fn remove_keeping_hold(&self, queue: &QueueName, id: JobId) -> Result<Removal> {
        self.remove_with(crate::sql::REMOVE_JOB_KEEPING_HOLD, queue, id)
            .await
    }

    async fn dead_letters(
        &self,
        queue: &QueueName,
        page: PageRequest,
    ) -> Result<Page<DeadLetterInfo>> {
        self.dead_page(queue, &page, sql!("dead_letters"), FIRST_ID)
            .await
    }

    async fn newest_dead_letters(
        &self,
        queue: &QueueName,
        page: PageRequest,
    ) -> Result<Page<DeadLetterInfo>> {
        self.dead_page(queue, &page, sql!("newest_dead_letters"), LAST_ID)
            .await
    }

    async fn dead_letter(&self, queue: &QueueName, id: JobId) -> Result<Option<DeadLetterInfo>> {
        let find = || {
            rare(sql!("dead_letter"))
                .bind(queue.as_str())
                .bind(id.to_string())
        };
        let rows = self.connections().rows("read a dead letter", find).await?;
        rows.first().map(|row| letter(queue, row)).transpose()
    }

    async fn requeue_dead(&self, queue: &QueueName, which: Selection) -> Result<u64> {
        let requeue = sql!("requeue");
        let requeued = self
            .change_dead("requeue dead letters", requeue, queue, which)
            .await?;
        self.wake([queue]).await;
        Ok(requeued)
    }

    async fn delete_dead(&self, queue: &QueueName, which: Selection) -> Result<u64> {
        let delete = sql!("delete_dead");
        self.change_dead("delete dead letters", delete, queue, which)
            .await
    }

    async fn purge(&self, queue: &QueueName) -> Result<u64> {
        let mut purged = 0;
        let mut last_pass = None;

        loop {
            let purge = || {
                rare(crate::sql::PURGE)
                    .bind(queue.as_str())
                    .bind(CHUNK as i64)
            };
            let rows = self.connections().rows("purge", purge).await?;

            let chunk: i64 = rows.first().map_or(Ok(0), |row| column(row, "purged"))?;
            purged += chunk.unsigned_abs();

            if chunk < CHUNK as i64
                && !self
                    .pause_if_locked("purge", &rows, *last_pass.get_or_insert_with(Instant::now))
                    .await?
            {
                return Ok(purged);
            }
        }
    }
}

impl PostgresDriver {
    /// Removes a job with one of the statements from `remove_job.sql`.
    async fn remove_with(
        &self,
        statement: &'static str,
        queue: &QueueName,
        id: JobId,
    ) -> Result<Removal> {
        let remove = || {
            let remove = sqlx::query(statement).bind(queue.as_str());
            remove.bind(id.to_string())
        };

        let began = Instant::now();
        let rows = loop {
            let rows = self.connections().rows("remove a job", remove).await?;
            if !self.pause_if_locked("remove a job", &rows, began).await? {
                break rows;
            }
        };

        let Some(row) = rows.first() else {
            return Ok(Removal::Missing);
        };
        let Some(body) = column::<Option<Vec<u8>>>(row, "body")? else {
            return Ok(Removal::Running);
        };

        self.wake_after_removal(queue).await;
        Ok(Removal::Removed(body.into()))
    }

    /// The next job of an ordering key or a group may be ready, at its former place in the queue.
    async fn wake_after_removal(&self, queue: &QueueName) {
        self.scan_starts().reset([queue]);
        self.wake([queue]).await;
    }

    /// Returns whether a statement has skipped a locked job, and is to be repeated. Fails once
    /// `answer_timeout` has passed.
    pub(crate) async fn pause_if_locked(
        &self,
        operation: &'static str,
        rows: &[PgRow],
        since: Instant,
    ) -> Result<bool> {
        if !rows
            .first()
            .map_or(Ok(false), |row| column(row, "is_locked"))?
        {
            return Ok(false);
        }

        if since.elapsed() >= self.settings().answer_timeout {
            return Err(Error::Backend {
                driver: crate::driver::NAME,
                operation,
                transient: true,
                source: "another transaction keeps a job locked; try again".into(),
            });
        }

        sleep((since.elapsed() / 2).min(Duration::from_millis(100))).await;
        Ok(true)
    }

    /// Returns the page that `list` selects. `start` is before the first id in its order.
    async fn dead_page(
        &self,
        queue: &QueueName,
        page: &PageRequest,
        list: &'static str,
        start: &str,
    ) -> Result<Page<DeadLetterInfo>> {
        let after = page.after.as_deref().unwrap_or(start);
        let after: JobId = after.parse().map_err(|_| not_a_page(after))?;

        let list = || {
            let list = rare(list).bind(queue.as_str());
            list.bind(after.to_string()).bind(limit(page))
        };
        let rows = self.connections().rows("list dead letters", list).await?;

        paged(page, &rows, |row| {
            let letter = letter(queue, row)?;
            let cursor = letter.id.to_string();
            Ok((letter, cursor))
        })
    }

    /// Runs a statement for all chosen dead letters, a chunk at a time. Returns how many it
    /// changed.
    async fn change_dead(
        &self,
        operation: &'static str,
        statement: &'static str,
        queue: &QueueName,
        which: Selection,
    ) -> Result<u64> {
        let ids: Vec<String> = match which {
            Selection::Ids(ids) => ids.iter().map(JobId::to_string).collect(),
            Selection::All => {
                let list = || rare(sql!("dead_ids")).bind(queue.as_str());
                let rows = self.connections().rows(operation, list).await?;
                rows.iter()
                    .map(|row| column(row, "id"))
                    .collect::<Result<_>>()?
            }
        };

        let mut changed = 0;
        for chunk in ids.chunks(CHUNK) {
            let change = || rare(statement).bind(queue.as_str()).bind(chunk);
            changed += self.connections().rows(operation, change).await?.len() as u64;
        }

        Ok(changed)
    }
}

/// Reads the result of `stats.sql` or `limited_stats.sql`.
pub(crate) fn stats_of(rows: &[PgRow]) -> Result<QueueStats> {
    let Some(row) = rows.first() else {
        return Ok(QueueStats::default());
    };

    let count = |name| column::<i64>(row, name).map(i64::unsigned_abs);
    Ok(QueueStats {
        ready: count("ready")?,
        scheduled: count("scheduled")?,
        running: count("running")?,
        dead: count("dead")?,
        oldest_ready: column::<Option<f64>>(row, "oldest_ready")?.map(duration),
    })
}

pub(crate) fn job(row: &PgRow, state: JobState) -> Result<JobInfo> {
    Ok(JobInfo {
        id: job_id(row)?,
        state,
        attempts: column::<i32>(row, "attempt")?.unsigned_abs(),
        due_in: duration(column::<Option<f64>>(row, "due_in")?.unwrap_or_default()),
        last_error: column(row, "last_error")?,
        body: Bytes::from(column::<Vec<u8>>(row, "body")?),
    })
}

fn letter(queue: &QueueName, row: &PgRow) -> Result<DeadLetterInfo> {
    let reason: String = column(row, "reason")?;
    let died_at = duration(column(row, "died_at")?).as_millis();

    Ok(DeadLetterInfo {
        id: job_id(row)?,
        queue: queue.clone(),
        // A newer version may have stored another reason.
        reason: reason.parse().unwrap_or(DeadReason::Exhausted),
        error: column(row, "error")?,
        attempts: column::<i32>(row, "attempts")?.unsigned_abs(),
        died_at: u64::try_from(died_at).unwrap_or(u64::MAX),
        body: Bytes::from(column::<Vec<u8>>(row, "body")?),
    })
}

/// Returns the `LIMIT` of a page: one row more than its size, to see whether there is another page.
pub(crate) fn limit(page: &PageRequest) -> i64 {
    i64::try_from(page.limit).map_or(i64::MAX, |limit| limit.saturating_add(1))
}

/// Makes a page of rows. `item` returns an item and the cursor after it.
pub(crate) fn paged<T>(
    page: &PageRequest,
    rows: &[PgRow],
    item: impl Fn(&PgRow) -> Result<(T, String)>,
) -> Result<Page<T>> {
    let items = rows.iter().take(page.limit).map(item);
    let (items, cursors): (Vec<T>, Vec<String>) =
        items.collect::<Result<Vec<_>>>()?.into_iter().unzip();

    let next = cursors
        .into_iter()
        .last()
        .filter(|_| rows.len() > page.limit);
    Ok(Page { items, next })
}

pub(crate) fn not_a_page(given: &str) -> Error {
    Error::Invalid {
        what: "page cursor",
        given: given.into(),
        allowed: "the `next` of the previous page",
    }
}

/// Rounds to the server's microseconds: as a float, a whole millisecond may be slightly less.
pub(crate) fn duration(secs: f64) -> Duration {
    let near = Duration::try_from_secs_f64(secs.max(0.0)).unwrap_or_default();
    let micros = (near.subsec_nanos() + 500) / 1_000;
    Duration::new(near.as_secs(), micros * 1_000)
}
