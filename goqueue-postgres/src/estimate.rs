//! Counts small backlogs, and estimates large ones from a sample of the table.
//!
//! A table of counters would add writes to every job, and the planner's statistics are out of date
//! just when a backlog grows.

use goqueue_core::{
    QueueName, Result,
    driver::{QuickStats, StateSample},
};

use crate::{
    PostgresDriver,
    connections::{column, rare},
    inspect::stats_of,
};

/// The most pages of the table in a sample.
const PAGES: i64 = 1_000;

impl PostgresDriver {
    /// Counts or estimates the jobs of a queue. Returns `None` if the caller has to count all of
    /// them.
    pub(crate) async fn estimate(&self, queue: &QueueName) -> Result<Option<QuickStats>> {
        let read = |statement, limit: i64| {
            let query = move || rare(statement).bind(queue.as_str()).bind(limit);
            self.connections().rows("count jobs", query)
        };

        let rows = read(sql!("limited_stats"), QuickStats::LIMIT.cast_signed()).await?;
        let counted = QuickStats::limited(stats_of(&rows)?);
        if counted.is_exact() {
            return Ok(Some(counted));
        }

        let mut sample = Vec::new();
        for row in &read(sql!("sample"), PAGES).await? {
            let number = |name| column(row, name).map(i64::unsigned_abs);
            let state = column::<&str>(row, "state")?.parse()?;
            sample.push(StateSample::new(state, number("jobs")?, number("hits")?));
        }

        Ok(counted.with_sample(&sample))
    }
}
