//! Priorities, and the calls for debouncing.
//!
//! While a job with high or low priority is ready, it is stored with a time far in the past. So
//! each priority has its own range of the index. Keys and counts see an ordinary ready job, and the
//! plain claim serves a queue until two priorities compete.

use async_trait::async_trait;
use goqueue_core::{
    JobId, Priority, QueueName, Result,
    driver::{Feature, KeySearch, ReadyPriorities, Routing},
};
use rusqlite::{Connection, OptionalExtension, params};

use crate::{SqliteDriver, push::job_id, time, writer::Tx};

/// The distance between the ranges of two priorities; see `0005_routes.sql`.
const STEP: i64 = 100_000_000_000_000_000;
/// The most jobs that one call sorts.
const MOST: usize = 1_000;

/// Returns what is subtracted from `visible_after` of a ready job.
pub(crate) fn offset(priority: Priority) -> i64 {
    STEP * i64::from(priority.steps())
}

/// Returns the first and the last `visible_after` of the ready jobs with a priority, or with any.
pub(crate) fn range(priority: Option<Priority>, now: i64) -> (i64, i64) {
    priority.map_or((i64::MIN, now), |priority| {
        let zero = -offset(priority);
        (zero - STEP / 2, now.min(zero + STEP / 2))
    })
}

fn ready_priorities(tx: &Tx<'_>, queue: &str) -> rusqlite::Result<ReadyPriorities> {
    let sorted = tx.execute(sql!("sort"), params![queue, tx.now, MOST as i64])?;

    let mut any = tx.connection.prepare_cached(sql!("any_between"))?;
    let [high, normal, low] = [Priority::High, Priority::Normal, Priority::Low].map(|priority| {
        let (first, last) = range(Some(priority), tx.now);
        any.exists(params![queue, first, last])
    });
    Ok(ReadyPriorities::new([high?, normal?, low?], sorted == MOST))
}

/// Returns the job that has a unique key.
pub(crate) fn holder_of(
    connection: &Connection,
    queue: &str,
    key: &str,
) -> rusqlite::Result<Option<JobId>> {
    let mut find = connection.prepare_cached(sql!("key_holder"))?;
    let holder = find.query_row(params![queue, key, time::now()], |row| row.get(0));
    Ok(holder.optional()?.map(job_id))
}

#[async_trait]
impl Routing for SqliteDriver {
    fn supports(&self, feature: Feature) -> bool {
        matches!(
            feature,
            Feature::Groups
                | Feature::GroupLimits
                | Feature::Priorities
                | Feature::Replace
                | Feature::Pins
        )
    }

    async fn ready_priorities(&self, queue: &QueueName) -> Result<ReadyPriorities> {
        let queue = queue.clone();
        self.writer()
            .run("claim", move |tx| ready_priorities(tx, queue.as_str()))
            .await
    }

    async fn key_holder(&self, queue: &QueueName, key: &str) -> Result<Option<JobId>> {
        let queue = queue.to_string();
        let key = key.to_owned();

        // Not through the writer, which would wait for the caller's own transaction.
        let find = move |connection: &Connection| holder_of(connection, &queue, &key);
        self.read("read a unique key", find).await
    }

    async fn search_keys(&self, search: &KeySearch<'_>) -> Result<Vec<JobId>> {
        let queue = search.queue.to_string();
        let key = search.ordering_key.to_owned();
        let read = move |connection: &Connection| {
            let mut find = connection.prepare_cached(sql!("without_key"))?;
            let mut jobs = Vec::new();
            let mut rows = find.query(params![queue, key])?;
            while let Some(row) = rows.next()? {
                let body = row.get_ref("body")?.as_bytes()?.to_vec();
                jobs.push((job_id(row.get("id")?), body));
            }
            Ok(jobs)
        };

        let mut jobs = self.read("read a unique key", read).await?;
        jobs.retain(|(_, body)| search.matches(body));
        Ok(jobs.into_iter().map(|(id, _)| id).collect())
    }

    async fn free_key(&self, queue: &QueueName, key: &str, holder: JobId) -> Result<()> {
        let queue = queue.to_string();
        let key = key.to_owned();
        let id = holder.as_uuid().into_bytes();

        let free = self.writer().run("push", move |tx| {
            tx.execute(sql!("drop_key"), params![queue, key, id])?;
            tx.execute(sql!("free_key"), params![queue, key, id])
        });
        free.await.map(drop)
    }
}
