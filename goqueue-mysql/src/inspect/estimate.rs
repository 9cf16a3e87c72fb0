//! Counts small backlogs, and estimates large ones from a sample of the table.
//!
//! A table of counters would add writes to every job, and the planner's statistics are out of date
//! just when a backlog grows.

use goqueue_core::{
    QueueName,
    driver::{QuickStats, StateSample},
};

use super::jobs::stats_of;
use crate::{
    clock::{HELD, HELD_FROM},
    driver::Shared,
    error::Fault,
    row,
    sql::{Message, Name, list, sql},
};

impl Shared {
    /// Returns `None` if the jobs have to be counted.
    pub(super) async fn estimate(&self, queue: &QueueName) -> Result<Option<QuickStats>, Fault> {
        let prefix = &self.settings.prefix;
        let queue = Name(queue);

        let count = sql!(
            "limited_stats",
            prefix,
            queue = queue,
            limit = QuickStats::LIMIT,
            held = HELD,
            held_from = HELD_FROM
        );
        let counted = QuickStats::limited(stats_of(&self.ask(|| Message::of(&count)).await?)?);
        if counted.is_exact() {
            return Ok(Some(counted));
        }

        let range = self
            .ask(|| Message::of(&sql!("sample_range", prefix)))
            .await?;
        let Some(range) = range[0].rows.first() else {
            return Ok(None);
        };

        let low = row::get(range, "low")?;
        let (weight, seqs) = StateSample::rows(low, row::get(range, "high")?);
        let read = sql!(
            "sample",
            prefix,
            queue = queue,
            low = low,
            weight = weight,
            seqs = list(seqs),
            held = HELD,
            held_from = HELD_FROM
        );

        let mut sample = Vec::new();
        for row in &self.ask(|| Message::of(&read)).await?[0].rows {
            let state = row::get::<String>(row, "state")?.parse()?;
            sample.push(StateSample::new(
                state,
                row::get(row, "jobs")?,
                row::get(row, "hits")?,
            ));
        }

        Ok(counted.with_sample(&sample))
    }
}
