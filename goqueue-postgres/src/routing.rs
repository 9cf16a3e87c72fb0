//! Priorities, and the calls for debouncing.
//!
//! While a job with high or low priority is ready, it is stored with a time far in the past. So
//! each priority has its own range of the index. Keys and counts see an ordinary ready job, and the
//! plain claim serves a queue until two priorities compete.

use async_trait::async_trait;
use bytes::Bytes;
use goqueue_core::{
    JobId, Priority, QueueName, Result,
    driver::{Feature, KeyHolder, KeySearch, NewJob, ReadyPriorities, Routing},
    job::Route,
};

use crate::{
    PostgresDriver,
    connections::column,
    holders,
    push::{job_id, secs},
    sql,
};

/// The most jobs that one call sorts.
const MOST: i64 = 1_000;

/// Returns how many seconds in the past the ready jobs of a priority are; see `0006_routes.sql`.
pub(crate) fn offset(priority: Priority) -> f64 {
    1e9 * f64::from(priority.steps())
}

/// Returns the seconds from now to the `visible_after` of a new job.
pub(crate) fn visible_in(job: &NewJob) -> f64 {
    if job.delay.is_zero() {
        0.0 - offset(Route::of(&job.body).priority)
    } else {
        secs(job.delay)
    }
}

#[async_trait]
impl Routing for PostgresDriver {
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
        let sort = || sqlx::query(sql::SORT).bind(queue.as_str()).bind(MOST);
        let row = &self.connections().rows("claim", sort).await?[0];

        let [high, normal, low] = ["high", "normal", "low"].map(|name| column(row, name));
        Ok(ReadyPriorities::new(
            [high?, normal?, low?],
            column::<i64>(row, "sorted")? == MOST,
        ))
    }

    async fn key_holder(&self, queue: &QueueName, key: &str) -> Result<Option<JobId>> {
        let find = || {
            sqlx::query(sql::KEY_HOLDERS)
                .bind(vec![queue.as_str()])
                .bind(vec![key])
                .bind(vec![0_i64])
        };
        let row = &self.connections().rows("read a unique key", find).await?[0];
        Ok(holders::id_in(column(row, "value")?))
    }

    async fn keys_taken_in(
        &self,
        connection: &mut goqueue_core::transaction::Connection<'_>,
        keys: &[(QueueName, String)],
    ) -> Result<Option<Vec<bool>>> {
        self.find_keys_in(connection, keys).await.map(Some)
    }

    async fn search_keys(&self, search: &KeySearch<'_>) -> Result<Vec<JobId>> {
        let queue = search.queue.as_str();
        let find = || {
            sqlx::query(sql!("without_key"))
                .bind(queue)
                .bind(search.ordering_key)
        };

        let mut ids = Vec::new();
        for row in self.connections().rows("read a unique key", find).await? {
            if search.matches(column(&row, "body")?) {
                ids.push(job_id(&row)?);
            }
        }

        Ok(ids)
    }

    /// Ignores `waits`: once a job is claimed or postponed, or has lost its key, no further
    /// transaction pins it (see `holders.rs`).
    async fn start_holders(&self, jobs: &[KeyHolder], _waits: bool) -> Result<Vec<bool>> {
        let start = || {
            sqlx::query(sql!("start_holders"))
                .bind(Vec::from_iter(jobs.iter().map(|job| job.queue.as_str())))
                .bind(Vec::from_iter(jobs.iter().map(|job| job.id.to_string())))
                .bind(Vec::from_iter(jobs.iter().map(|job| job.key.as_str())))
                .bind(Vec::from_iter(jobs.iter().map(|job| job.frees_key)))
        };
        let row = &self.connections().rows("read a unique key", start).await?[0];

        let pinned: Vec<i64> = column(row, "pinned")?;
        Ok((1..)
            .take(jobs.len())
            .map(|place| !pinned.contains(&place))
            .collect())
    }

    async fn blocked_jobs(
        &self,
        queue: &QueueName,
        ordering_key: &str,
        limit: usize,
    ) -> Result<Vec<Bytes>> {
        let list = || {
            sqlx::query(sql!("blocked_jobs"))
                .bind(queue.as_str())
                .bind(ordering_key)
                .bind(limit as i64)
        };

        let rows = self.connections().rows("list jobs", list).await?;
        rows.iter()
            .map(|row| column::<Vec<u8>>(row, "body").map(Bytes::from))
            .collect()
    }

    async fn remove_blocked(&self, queue: &QueueName, ids: &[JobId]) -> Result<usize> {
        let remove = || {
            sqlx::query(sql!("remove_blocked"))
                .bind(queue.as_str())
                .bind(Vec::from_iter(ids.iter().map(JobId::to_string)))
        };
        Ok(self.connections().rows("remove a job", remove).await?.len())
    }

    async fn free_key(&self, queue: &QueueName, key: &str, holder: JobId) -> Result<()> {
        let free = || {
            sqlx::query(sql!("free_key"))
                .bind(queue.as_str())
                .bind(key)
                .bind(holder.to_string())
        };
        self.connections().rows("push", free).await.map(drop)
    }
}
