//! Shows which jobs are blocked, and wakes the jobs of a group.

use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use goqueue_core::{
    JobId, QueueName, Result,
    driver::{Blocking, GroupCounts, QuickStats, ReadyCounts, Standing},
    job::GroupId,
};
use sqlx::postgres::PgRow;

use crate::{
    PostgresDriver,
    connections::{column, rare},
    sql,
};

const LIMIT: i64 = QuickStats::LIMIT.cast_signed();

/// Returns the `group_key` of each group, with the suffix `end`. `+` marks the jobs that have a
/// place in the group (see `groups.rs`), and `-` the blocked jobs.
fn keys(queue: &QueueName, groups: &[GroupId], end: &str) -> Vec<String> {
    Vec::from_iter(groups.iter().map(|id| format!("{queue} {id}{end}")))
}

fn number(row: &PgRow, name: &str) -> Result<u64> {
    column(row, name).map(i64::unsigned_abs)
}

#[async_trait]
impl Blocking for PostgresDriver {
    async fn ready_counts(&self, queue: &QueueName, held: &[GroupId]) -> Result<ReadyCounts> {
        let count = || {
            let count = rare(sql!("ready_counts")).bind(queue.as_str());
            count.bind(LIMIT).bind(keys(queue, held, "+"))
        };
        let row = &self.connections().rows("count jobs", count).await?[0];

        let [free, held, by_key, by_group] =
            ["free", "held", "by_key", "by_group"].map(|name| number(row, name));
        Ok(ReadyCounts::limited([free?, held?, by_key?, by_group?]))
    }

    async fn standing(&self, queue: &QueueName, id: JobId) -> Result<Option<Standing>> {
        let find = || {
            rare(sql::STANDING)
                .bind(queue.as_str())
                .bind(id.to_string())
        };
        let rows = self.connections().rows("look up a job", find).await?;
        let Some(row) = rows.first() else {
            return Ok(None);
        };

        let behind: Option<&str> = column(row, "behind")?;
        Ok(Some(match (column(row, "has_place")?, behind) {
            (Some(true), _) => Standing::Placed,
            (Some(false), _) => Standing::BehindGroup,
            (None, Some(id)) => Standing::BehindKey(id.parse().ok()),
            (None, None) => Standing::Free,
        }))
    }

    async fn group_ids(&self, queue: &QueueName, most: usize) -> Result<(Vec<GroupId>, bool)> {
        let list = || {
            let list = rare(sql!("group_ids")).bind(queue.as_str());
            list.bind(most as i64).bind(LIMIT)
        };
        let rows = self.connections().rows("list groups", list).await?;

        let mut ids = Vec::new();
        for row in &rows {
            ids.extend(GroupId::parse(column(row, "id")?));
        }

        Ok((ids, rows.len() < most))
    }

    async fn group_counts(
        &self,
        queue: &QueueName,
        groups: &[GroupId],
        most: u64,
    ) -> Result<Vec<GroupCounts>> {
        let count = || {
            let count = rare(sql!("group_counts")).bind(keys(queue, groups, ""));
            count.bind(i64::try_from(most).unwrap_or(i64::MAX))
        };
        let rows = self.connections().rows("list groups", count).await?;

        let counts = |row| {
            let places = number(row, "places")?;
            let blocked = number(row, "blocked")?;
            Ok(GroupCounts::new(places, blocked, most))
        };
        rows.iter().map(counts).collect()
    }

    async fn group_jobs(
        &self,
        queue: &QueueName,
        groups: &[GroupId],
    ) -> Result<Vec<Option<Bytes>>> {
        let find = || rare(sql!("group_jobs")).bind(keys(queue, groups, ""));
        let rows = self.connections().rows("list groups", find).await?;
        let body = |row| Ok(column::<Option<Vec<u8>>>(row, "body")?.map(Bytes::from));
        rows.iter().map(body).collect()
    }

    async fn wake_group(&self, queue: &QueueName, group: GroupId, _: Duration) -> Result<()> {
        let wake = || rare(sql!("wake_group")).bind(format!("{queue} {group}"));
        let woken = self.connections().rows("resume a group", wake).await?;
        if !woken.is_empty() {
            self.wake([queue]).await;
        }
        Ok(())
    }
}
