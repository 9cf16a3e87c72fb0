//! Stores, lists and deletes the runs of finished jobs.

use async_trait::async_trait;
use goqueue_core::{
    JobId, Result,
    driver::{FinishedStore, RunField, RunHead, RunPosition, StoredRun},
};
use sqlx::{AssertSqlSafe, postgres::PgRow};
use uuid::Uuid;

use crate::{
    PostgresDriver,
    connections::{column, rare},
    sql::{RUNS, RUNS_OF_JOBS, RUNS_WITH, RUNS_WITH_TAG},
};

const READ: &str = "read finished jobs";

#[async_trait]
impl FinishedStore for PostgresDriver {
    async fn add_runs(&self, runs: &[StoredRun]) -> Result<()> {
        let heads = || runs.iter().map(|run| &run.head);
        let add = || {
            sqlx::query(sql!("add_runs"))
                .bind(Vec::from_iter(
                    heads().map(|run| run.position.ended_at.cast_signed()),
                ))
                .bind(Vec::from_iter(heads().map(|run| bytes_of(run.id))))
                .bind(Vec::from_iter(heads().map(|run| &*run.name)))
                .bind(Vec::from_iter(heads().map(|run| &*run.queue)))
                .bind(Vec::from_iter(heads().map(|run| &*run.outcome)))
                .bind(Vec::from_iter(runs.iter().map(|run| run.tags.join("\n"))))
                .bind(Vec::from_iter(runs.iter().map(|run| &*run.details)))
                .bind(Vec::from_iter(
                    runs.iter().map(|run| run.payload.as_deref()),
                ))
                .bind(Vec::from_iter(runs.iter().map(|run| run.output.as_deref())))
        };

        self.connections()
            .rows("store finished jobs", add)
            .await
            .map(drop)
    }

    async fn list_runs(
        &self,
        with: Option<(RunField, &str)>,
        before: RunPosition,
        limit: usize,
    ) -> Result<Vec<RunHead>> {
        let by = |field: RunField, condition| {
            RUNS_WITH
                .replace("{column}", field.as_str())
                .replace("{condition}", condition)
        };
        let statement = match with {
            None => RUNS.into(),
            Some((RunField::Tag, _)) => RUNS_WITH_TAG.into(),
            Some((field @ RunField::Outcome, _)) => by(field, "AND outcome <> 'succeeded'"),
            Some((field, _)) => by(field, ""),
        };

        let list = || {
            sqlx::query(AssertSqlSafe(statement.clone()))
                .persistent(false)
                .bind(before.ended_at.cast_signed())
                .bind(before.seq.cast_signed())
                .bind(limit as i64)
                .bind(with.map(|(_, value)| value))
        };

        self.connections()
            .rows(READ, list)
            .await?
            .iter()
            .map(head)
            .collect()
    }

    async fn read_runs(&self, jobs: &[JobId], most: usize) -> Result<Vec<StoredRun>> {
        let ids = || Vec::from_iter(jobs.iter().copied().map(bytes_of));
        let read = || rare(RUNS_OF_JOBS).bind(ids()).bind(most as i64);
        self.connections()
            .rows(READ, read)
            .await?
            .iter()
            .map(run)
            .collect()
    }

    async fn old_runs(
        &self,
        ended_before: u64,
        keep: u64,
        limit: usize,
    ) -> Result<Vec<RunPosition>> {
        let find = || {
            rare(sql!("old_runs"))
                .bind(ended_before.cast_signed())
                .bind(keep.cast_signed())
                .bind(limit as i64)
        };

        self.connections()
            .rows(READ, find)
            .await?
            .iter()
            .map(position)
            .collect()
    }

    async fn delete_runs(&self, runs: &[RunPosition]) -> Result<u64> {
        let seqs = || Vec::from_iter(runs.iter().map(|at| at.seq.cast_signed()));
        let delete = || rare(sql!("delete_runs")).bind(seqs());
        let rows = self
            .connections()
            .rows("delete finished jobs", delete)
            .await?;
        rows.iter().map(|row| number(row, "deleted")).sum()
    }
}

fn bytes_of(id: JobId) -> [u8; 16] {
    id.as_uuid().into_bytes()
}

fn number(row: &PgRow, name: &str) -> Result<u64> {
    column(row, name).map(i64::cast_unsigned)
}

fn position(row: &PgRow) -> Result<RunPosition> {
    Ok(RunPosition::new(
        number(row, "millis")?,
        number(row, "seq")?,
    ))
}

fn head(row: &PgRow) -> Result<RunHead> {
    let id = Uuid::from_bytes(column(row, "job")?).into();
    let name = column(row, "name")?;
    let queue = column(row, "queue")?;

    Ok(RunHead::new(
        position(row)?,
        id,
        name,
        queue,
        column(row, "outcome")?,
    ))
}

fn run(row: &PgRow) -> Result<StoredRun> {
    let bytes = |name| column::<Option<Vec<u8>>>(row, name).map(|bytes| bytes.map(Into::into));
    let mut run = StoredRun::new(head(row)?, column(row, "tags")?, column(row, "details")?);
    (run.payload, run.output) = (bytes("payload")?, bytes("output")?);
    Ok(run)
}
