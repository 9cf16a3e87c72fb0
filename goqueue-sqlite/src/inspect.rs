//! Administration: counts, lists and changes jobs and dead letters.

use async_trait::async_trait;
use bytes::Bytes;
use goqueue_core::{
    Error, JobId, QueueName, Result,
    dead_letter::DeadReason,
    driver::{
        Blocking, DeadLetterInfo, FilteredPage, Inspect, JobInfo, JobState, Page, PageRequest,
        QueueStats, QuickStats, Removal, Selection,
    },
};
use rusqlite::{Connection, OptionalExtension, Row, params, types::Type};

use crate::{
    SqliteDriver,
    column::{count, text},
    estimate::estimate,
    push::job_id,
    time,
    writer::Tx,
};

/// The maximum number of jobs that one transaction changes.
const CHUNK: usize = 1_000;
/// How many jobs a listing skips per page at most. A search skips those without its text. Without
/// a text, a listing of running jobs skips scheduled ones, since both states share a range of
/// the index.
const WINDOW: i64 = 10_000;

#[async_trait]
impl Inspect for SqliteDriver {
    fn blocking(&self) -> Option<&dyn Blocking> {
        Some(self)
    }

    async fn queues(&self) -> Result<Vec<QueueName>> {
        self.read("list queues", queues).await
    }

    async fn stats(&self, queue: &QueueName) -> Result<QueueStats> {
        let queue = queue.clone();
        self.read("count jobs", move |connection| stats(connection, &queue))
            .await
    }

    async fn quick_stats(&self, queue: &QueueName) -> Result<QuickStats> {
        let name = queue.clone();
        let estimate = self.read("count jobs", move |connection| estimate(connection, &name));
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

    async fn job(&self, queue: &QueueName, id: JobId) -> Result<Option<JobInfo>> {
        let queue = queue.clone();
        let find = move |connection: &_| find(connection, time::now(), &queue, id);
        self.read("look up a job", find).await
    }

    async fn run_now(&self, queue: &QueueName, ids: &[JobId]) -> Result<u64> {
        self.change_each("run jobs now", queue, ids, run_now).await
    }

    async fn remove(&self, queue: &QueueName, id: JobId) -> Result<Removal> {
        let queue = queue.clone();
        let remove = move |tx: &mut Tx<'_>| remove(tx, &queue, id, false);
        self.writer().run("remove a job", remove).await
    }

    async fn remove_keeping_hold(&self, queue: &QueueName, id: JobId) -> Result<Removal> {
        let queue = queue.clone();
        let remove = move |tx: &mut Tx<'_>| remove(tx, &queue, id, true);
        self.writer().run("remove a job", remove).await
    }

    async fn dead_letters(
        &self,
        queue: &QueueName,
        page: PageRequest,
    ) -> Result<Page<DeadLetterInfo>> {
        self.dead_page(queue, &page, sql!("dead_letters"), [0; 16])
            .await
    }

    async fn newest_dead_letters(
        &self,
        queue: &QueueName,
        page: PageRequest,
    ) -> Result<Page<DeadLetterInfo>> {
        self.dead_page(queue, &page, sql!("newest_dead_letters"), [0xff; 16])
            .await
    }

    async fn dead_letter(&self, queue: &QueueName, id: JobId) -> Result<Option<DeadLetterInfo>> {
        let queue = queue.clone();
        let find = move |connection: &Connection| {
            let params = params![queue.as_str(), id.as_uuid().into_bytes()];
            let letter =
                connection.query_row(sql!("find_dead_letter"), params, |row| letter(row, &queue));
            letter.optional()
        };

        self.read("read a dead letter", find).await
    }

    async fn requeue_dead(&self, queue: &QueueName, which: Selection) -> Result<u64> {
        self.change_dead("requeue dead letters", queue, which, requeue)
            .await
    }

    async fn delete_dead(&self, queue: &QueueName, which: Selection) -> Result<u64> {
        self.change_dead("delete dead letters", queue, which, delete)
            .await
    }

    async fn purge(&self, queue: &QueueName) -> Result<u64> {
        let mut purged = 0;
        loop {
            let queue = queue.clone();
            let chunk = self
                .writer()
                .run("purge", move |tx| purge(tx, &queue))
                .await?;

            purged += chunk as u64;
            if chunk < CHUNK {
                return Ok(purged);
            }
        }
    }
}

impl SqliteDriver {
    /// Returns the page that `list` selects. `start` is before the first id in its order.
    async fn dead_page(
        &self,
        queue: &QueueName,
        page: &PageRequest,
        list: &'static str,
        start: [u8; 16],
    ) -> Result<Page<DeadLetterInfo>> {
        let after = match &page.after {
            None => start,
            Some(after) => {
                let id: JobId = after.parse().map_err(|_| not_a_page(after))?;
                id.as_uuid().into_bytes()
            }
        };

        let queue = queue.clone();
        let limit = page.limit;
        let list = move |connection: &_| dead_letters(connection, list, &queue, &after, limit);
        self.read("list dead letters", list).await
    }

    /// Applies `change` to dead letters, and returns how many it changed.
    async fn change_dead(
        &self,
        operation: &'static str,
        queue: &QueueName,
        which: Selection,
        change: fn(&mut Tx<'_>, &QueueName, JobId) -> rusqlite::Result<bool>,
    ) -> Result<u64> {
        let ids = match which {
            Selection::Ids(ids) => ids,
            Selection::All => {
                let queue = queue.clone();
                self.read(operation, move |connection| dead_ids(connection, &queue))
                    .await?
            }
        };

        self.change_each(operation, queue, &ids, change).await
    }

    /// Applies `change` to each id, a chunk per transaction, and returns how many it changed.
    pub(crate) async fn change_each(
        &self,
        operation: &'static str,
        queue: &QueueName,
        ids: &[JobId],
        change: impl Fn(&mut Tx<'_>, &QueueName, JobId) -> rusqlite::Result<bool>
        + Copy
        + Send
        + 'static,
    ) -> Result<u64> {
        let mut changed = 0;
        for chunk in ids.chunks(CHUNK) {
            let queue = queue.clone();
            let chunk = chunk.to_vec();
            let change_all = move |tx: &mut Tx<'_>| {
                let mut changed = 0;
                for id in &chunk {
                    changed += u64::from(change(tx, &queue, *id)?);
                }
                Ok(changed)
            };

            changed += self.writer().run(operation, change_all).await?;
        }

        Ok(changed)
    }
}

fn queues(connection: &Connection) -> rusqlite::Result<Vec<QueueName>> {
    let mut queues = connection.prepare(sql!("queues"))?;
    let queues = queues.query_map([], |row| {
        // No worker can serve a queue with an invalid name.
        Ok(text(row, "queue")?.and_then(|name| QueueName::new(name).ok()))
    })?;
    queues.filter_map(Result::transpose).collect()
}

fn stats(connection: &Connection, queue: &QueueName) -> rusqlite::Result<QueueStats> {
    let now = time::now();
    let mut stats = QueueStats::default();

    let mut states = connection.prepare(sql!("stats"))?;
    let mut states = states.query(params![queue.as_str(), now])?;
    while let Some(row) = states.next()? {
        let state: String = row.get("state")?;
        let jobs: u64 = row.get::<_, i64>("jobs")?.unsigned_abs();
        match &*state {
            "ready" => {
                stats.ready = jobs;
                stats.oldest_ready = Some(time::until(now, row.get("since")?));
            }
            "scheduled" => stats.scheduled = jobs,
            "running" => stats.running = jobs,
            _ => stats.dead = jobs,
        }
    }

    Ok(stats)
}

pub(crate) fn job(row: &Row<'_>, state: JobState, now: i64) -> rusqlite::Result<JobInfo> {
    Ok(JobInfo {
        id: job_id(row.get("id")?),
        state,
        attempts: count(row, "attempt")?,
        due_in: time::until(row.get("due")?, now),
        last_error: text(row, "last_error")?,
        body: body(row)?,
    })
}

fn find(
    connection: &Connection,
    now: i64,
    queue: &QueueName,
    id: JobId,
) -> rusqlite::Result<Option<JobInfo>> {
    let params = params![queue.as_str(), now, id.as_uuid().into_bytes()];
    let found = connection.query_row(sql!("job"), params, |row| {
        let state: String = row.get("state")?;
        let state = state
            .parse()
            .map_err(|error: Error| corrupt(error.into()))?;
        job(row, state, now)
    });
    found.optional()
}

fn run_now(tx: &mut Tx<'_>, queue: &QueueName, id: JobId) -> rusqlite::Result<bool> {
    let params = params![queue.as_str(), id.as_uuid().into_bytes(), tx.now];
    let is_changed = tx.execute(sql!("run_now"), params)? > 0;
    if is_changed {
        tx.wake(queue);
    }
    Ok(is_changed)
}

/// Deletes a job with its unique key, unless it is running.
pub(crate) fn remove(
    tx: &mut Tx<'_>,
    queue: &QueueName,
    id: JobId,
    keeps_hold: bool,
) -> rusqlite::Result<Removal> {
    let Some(job) = find(tx.connection, tx.now, queue, id)? else {
        return Ok(Removal::Missing);
    };
    if job.state == JobState::Running {
        return Ok(Removal::Running);
    }

    let name = queue.as_str();
    let bytes = id.as_uuid().into_bytes();
    if !keeps_hold {
        tx.execute(sql!("free_key_of_job"), params![name, bytes])?;
    }
    tx.execute(sql!("delete_job"), params![name, bytes])?;

    // The next job with its ordering key may be ready.
    tx.wake(queue);
    Ok(Removal::Removed(job.body))
}

fn dead_letters(
    connection: &Connection,
    list: &str,
    queue: &QueueName,
    after: &[u8],
    limit: usize,
) -> rusqlite::Result<Page<DeadLetterInfo>> {
    let mut letters = connection.prepare(list)?;
    let letters = letters.query_map(params![queue.as_str(), after, limit as i64], |row| {
        let letter = letter(row, queue)?;
        let cursor = letter.id.to_string();
        Ok((letter, cursor))
    })?;
    Ok(page(letters.collect::<rusqlite::Result<_>>()?, limit))
}

fn letter(row: &Row<'_>, queue: &QueueName) -> rusqlite::Result<DeadLetterInfo> {
    let reason = text(row, "reason")?.unwrap_or_default();
    Ok(DeadLetterInfo {
        id: job_id(row.get("id")?),
        queue: queue.clone(),
        // A newer version may have stored another reason.
        reason: reason.parse().unwrap_or(DeadReason::Exhausted),
        error: text(row, "error")?.unwrap_or_default(),
        attempts: count(row, "attempts")?,
        died_at: row.get::<_, i64>("died_at")?.unsigned_abs() / 1_000,
        body: body(row)?,
    })
}

fn dead_ids(connection: &Connection, queue: &QueueName) -> rusqlite::Result<Vec<JobId>> {
    let mut ids = connection.prepare(sql!("dead_ids"))?;
    let ids = ids.query_map([queue.as_str()], |row| Ok(job_id(row.get("id")?)))?;
    ids.collect()
}

fn requeue(tx: &mut Tx<'_>, queue: &QueueName, id: JobId) -> rusqlite::Result<bool> {
    let name = queue.as_str();
    let bytes = id.as_uuid().into_bytes();
    if tx.execute(sql!("requeue"), params![name, bytes, tx.now])? == 0 {
        return Ok(false);
    }

    tx.execute(sql!("set_priority"), [tx.now])?;
    tx.execute(sql!("retake_key"), params![name, bytes])?;
    tx.wake(queue);
    delete(tx, queue, id)
}

fn delete(tx: &mut Tx<'_>, queue: &QueueName, id: JobId) -> rusqlite::Result<bool> {
    let params = params![queue.as_str(), id.as_uuid().into_bytes()];
    Ok(tx.execute(sql!("delete_dead_letter"), params)? > 0)
}

/// Deletes up to [`CHUNK`] jobs that are not running, with their unique keys.
fn purge(tx: &mut Tx<'_>, queue: &QueueName) -> rusqlite::Result<usize> {
    let queue = queue.as_str();
    let mut purge = tx.connection.prepare_cached(sql!("purge"))?;
    let purged = purge.query_map(params![queue, tx.now, CHUNK as i64], |row| {
        Ok((row.get("id")?, text(row, "unique_key")?))
    })?;
    let purged: Vec<([u8; 16], Option<String>)> = purged.collect::<rusqlite::Result<_>>()?;

    for (id, key) in &purged {
        if let Some(key) = key {
            tx.execute(sql!("free_key"), params![queue, key, id])?;
        }
    }

    Ok(purged.len())
}

fn body(row: &Row<'_>) -> rusqlite::Result<Bytes> {
    Ok(row.get::<_, Vec<u8>>("body")?.into())
}

/// Returns a page of items, each with its cursor.
pub(crate) fn page<T>(items: Vec<(T, String)>, limit: usize) -> Page<T> {
    let next = match items.last() {
        Some((_, cursor)) if items.len() == limit => Some(cursor.clone()),
        _ => None,
    };
    let items = items.into_iter().map(|(item, _)| item).collect();
    Page { items, next }
}

pub(crate) fn not_a_page(given: &str) -> Error {
    Error::Invalid {
        what: "page",
        given: given.into(),
        allowed: "the `next` of the previous page",
    }
}

fn corrupt(error: goqueue_core::BoxError) -> rusqlite::Error {
    rusqlite::Error::FromSqlConversionFailure(0, Type::Text, error)
}
