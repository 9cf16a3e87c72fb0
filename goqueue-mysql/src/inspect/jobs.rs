//! Counts and finds jobs.

use std::fmt::Write;

use goqueue_core::{
    JobId, QueueName,
    driver::{JobInfo, JobState, QueueStats},
};
use sqlx::mysql::MySqlRow;

use super::body;
use crate::{
    clock::{self, HELD, HELD_FROM},
    driver::Shared,
    error::Fault,
    row,
    session::Answer,
    sql::{Hex, Message, Name, joined, sql},
};

impl Shared {
    pub(super) async fn stats(&self, queue: &QueueName) -> Result<QueueStats, Fault> {
        let answers = self
            .ask(|| {
                let mut message = Message::new();
                message.add(sql!(
                    "stats",
                    self.settings.prefix,
                    queue = Name(queue),
                    held = HELD,
                    held_from = HELD_FROM
                ));
                message
            })
            .await?;

        stats_of(&answers)
    }

    pub(super) async fn job(&self, queue: &QueueName, id: JobId) -> Result<Option<JobInfo>, Fault> {
        let answers = self
            .ask(|| {
                let mut message = Message::new();
                message.add(self.find_job(queue, id, ""));
                message
            })
            .await?;

        let job = answers[0].rows.first();
        job.map(|row| job_info(row, state_of(row)?)).transpose()
    }

    /// Returns the statement that finds a job. `lock` is `FOR UPDATE` or nothing.
    pub(super) fn find_job(&self, queue: &QueueName, id: JobId, lock: &str) -> String {
        sql!(
            "find_job",
            self.settings.prefix,
            queue = Name(queue),
            id = Hex(id.as_uuid().as_bytes()),
            held = HELD,
            held_from = HELD_FROM,
            lock = lock
        )
    }

    /// Returns the statement that finds the rows of jobs.
    pub(crate) fn find_seqs(&self, queue: &QueueName, ids: &[JobId]) -> String {
        let ids = joined(ids, ",", |text, id| {
            write!(text, "{}", Hex(id.as_uuid().as_bytes()))
        });
        sql!(
            "find_seqs",
            self.settings.prefix,
            queue = Name(queue),
            ids = ids
        )
    }
}

/// Adds up the rows of `stats.sql` or `limited_stats.sql`.
pub(super) fn stats_of(answers: &[Answer]) -> Result<QueueStats, Fault> {
    let mut stats = QueueStats::default();
    for row in answers.iter().flat_map(|answer| &answer.rows) {
        stats.ready += count(row, "ready")?;
        stats.scheduled += count(row, "scheduled")?;
        stats.running += count(row, "running")?;
        let waited: Option<i64> = row::get(row, "waited")?;
        stats.oldest_ready = stats.oldest_ready.max(waited.map(clock::duration));
        stats.dead += count(row, "dead")?;
    }

    Ok(stats)
}

fn count(row: &MySqlRow, column: &str) -> Result<u64, Fault> {
    Ok(u64::try_from(row::get::<i64>(row, column)?).unwrap_or_default())
}

pub(super) fn job_info(row: &MySqlRow, state: JobState) -> Result<JobInfo, Fault> {
    Ok(JobInfo {
        id: row::id(row)?,
        state,
        attempts: row::get(row, "attempt")?,
        due_in: clock::duration(row::get(row, "due_in")?),
        last_error: row::get(row, "last_error")?,
        body: body(row)?,
    })
}

/// Returns the state of a job that `find_job.sql` has found.
pub(super) fn state_of(row: &MySqlRow) -> Result<JobState, Fault> {
    Ok(if row::get::<i64>(row, "running")? != 0 {
        JobState::Running
    } else if row::get::<i64>(row, "due_in")? > 0 {
        JobState::Scheduled
    } else {
        JobState::Ready
    })
}
