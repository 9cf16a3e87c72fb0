//! Counts small backlogs, and estimates large ones from a sample of the table.
//!
//! A table of counters would add writes to every job, and the planner's statistics are out of date
//! just when a backlog grows.

use goqueue_core::{
    QueueName,
    driver::{JobState, QueueStats, QuickStats, StateSample},
};
use rusqlite::{Connection, OptionalExtension, Result, Row, params};

use crate::time;

/// Counts or estimates the jobs of a queue. Returns `None` if the caller has to count all of them.
pub(crate) fn estimate(connection: &Connection, queue: &QueueName) -> Result<Option<QuickStats>> {
    let queue = queue.as_str();
    let now = time::now();
    let limit = QuickStats::LIMIT.cast_signed();

    let mut limited = connection.prepare_cached(sql!("limited_stats"))?;
    let counted = limited.query_row(params![queue, now, limit], |row| {
        let since: Option<i64> = row.get("since")?;
        Ok(QuickStats::limited(QueueStats {
            ready: number(row, "ready")?,
            scheduled: number(row, "scheduled")?,
            running: number(row, "running")?,
            dead: number(row, "dead")?,
            oldest_ready: since.map(|since| time::until(now, since)),
        }))
    })?;
    if counted.is_exact() {
        return Ok(Some(counted));
    }

    let mut range = connection.prepare_cached(sql!("sample_range"))?;
    let range = range.query_row([], |row| Ok((number(row, "low")?, number(row, "high")?)));
    let Some((low, high)) = range.optional()? else {
        return Ok(None);
    };

    let (weight, rows) = StateSample::rows(low, high);
    let mut sample = connection.prepare_cached(sql!("sample"))?;
    let low = low.cast_signed();
    let rows = format!("{rows:?}");
    let weight = weight.cast_signed();

    let sample = sample.query_map(params![queue, now, low, rows, weight], |row| {
        let state = row
            .get::<_, String>("state")?
            .parse()
            .unwrap_or(JobState::Running);
        Ok(StateSample::new(
            state,
            number(row, "jobs")?,
            number(row, "hits")?,
        ))
    })?;

    Ok(counted.with_sample(&sample.collect::<Result<Vec<_>>>()?))
}

fn number(row: &Row<'_>, column: &str) -> Result<u64> {
    row.get(column).map(i64::unsigned_abs)
}
