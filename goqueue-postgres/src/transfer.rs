//! Reads and removes jobs that move to another backend.

use std::time::Duration;

use async_trait::async_trait;
use goqueue_core::{
    DeadLetters, QueueName, Result,
    driver::{Export, ExportedJob, NewJob, Transfer, UniqueKey},
};
use sqlx::postgres::PgRow;

use crate::{
    PostgresDeadLetters, PostgresDriver,
    connections::{column, rare},
    push::job_id,
};

const EXPORT: &str = "export jobs";
/// The rows of all queues that one statement covers. Without statistics, the server sorts all of them.
const WINDOW: i64 = 2_000;

#[async_trait]
impl Transfer for PostgresDriver {
    async fn export(&self, queue: &QueueName) -> Result<Option<Box<dyn Export>>> {
        let range = || rare(sql!("export_range")).bind(queue.as_str());
        let rows = self.connections().rows(EXPORT, range).await?;
        let (Some(next), Some(last)) = (seq(&rows, "first")?, seq(&rows, "last")?) else {
            return Ok(None);
        };
        Ok(Some(Box::new(Pass {
            driver: self.clone(),
            queue: queue.clone(),
            next,
            last,
            page: Vec::new(),
        })))
    }

    fn sink(&self) -> Box<dyn DeadLetters> {
        Box::new(PostgresDeadLetters::from(self.clone()))
    }
}

struct Pass {
    driver: PostgresDriver,
    queue: QueueName,
    /// The first row that was not read yet.
    next: i64,
    /// The last row at the start. A later job may have to follow one that was not committed yet when the
    /// pass came by.
    last: i64,
    page: Vec<i64>,
}

#[async_trait]
impl Export for Pass {
    async fn next(&mut self) -> Result<Vec<ExportedJob>> {
        let connections = self.driver.connections();
        while self.next <= self.last {
            let end = self.last.min(self.next + WINDOW);
            let read = || {
                rare(sql!("export"))
                    .bind(self.queue.as_str())
                    .bind(self.next)
                    .bind(end)
                    .bind(ExportedJob::PAGE_JOBS as i64)
                    .bind(ExportedJob::PAGE_BYTES as i64)
            };
            let rows = connections.rows(EXPORT, read).await?;
            self.page = rows
                .iter()
                .map(|row| column(row, "seq"))
                .collect::<Result<_>>()?;
            if let Some(last) = self.page.last() {
                self.next = last + 1;
                return rows.iter().map(|row| exported(row, &self.queue)).collect();
            }
            let skip = || rare(sql!("export_skip")).bind(end);
            self.next = seq(&connections.rows(EXPORT, skip).await?, "seq")?.unwrap_or(i64::MAX);
        }
        Ok(Vec::new())
    }

    async fn remove(&mut self, positions: &[usize]) -> Result<usize> {
        let seqs: Vec<_> = positions.iter().map(|at| self.page[*at]).collect();
        let remove = || rare(sql!("export_remove")).bind(seqs.clone());
        let removed = self
            .driver
            .connections()
            .rows("remove moved jobs", remove)
            .await?;
        Ok(removed.len())
    }
}

fn seq(rows: &[PgRow], name: &str) -> Result<Option<i64>> {
    rows.first().map_or(Ok(None), |row| column(row, name))
}

fn exported(row: &PgRow, queue: &QueueName) -> Result<ExportedJob> {
    let due_in = column::<f64>(row, "due_in")?.max(0.0);
    let job = NewJob {
        id: job_id(row)?,
        queue: queue.clone(),
        body: column::<Vec<u8>>(row, "body")?.into(),
        delay: Duration::try_from_secs_f64(due_in).unwrap_or(Duration::MAX),
        ordering_key: column(row, "ordering_key")?,
        unique: column::<Option<String>>(row, "unique_key")?.map(UniqueKey::new),
    };
    let mut exported = ExportedJob::new(job, column::<i64>(row, "seq")?.unsigned_abs());
    exported.has_attempts = column(row, "has_attempts")?;
    exported.must_stay = column(row, "is_running")?;
    Ok(exported)
}
