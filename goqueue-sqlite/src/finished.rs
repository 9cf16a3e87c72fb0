//! Stores, lists and deletes the runs of finished jobs.

use async_trait::async_trait;
use goqueue_core::{
    JobId, Result,
    driver::{FinishedStore, RunField, RunHead, RunPosition, StoredRun},
};
use rusqlite::{Connection, OptionalExtension, Row, params};

use crate::{SqliteDriver, push::job_id, writer::Tx};

const READ: &str = "read finished jobs";

#[async_trait]
impl FinishedStore for SqliteDriver {
    async fn add_runs(&self, runs: &[StoredRun]) -> Result<()> {
        let runs = runs.to_vec();
        let add = move |tx: &mut Tx<'_>| runs.iter().try_for_each(|run| add(tx, run));
        self.writer().run("store finished jobs", add).await
    }

    async fn list_runs(
        &self,
        with: Option<(RunField, &str)>,
        before: RunPosition,
        limit: usize,
    ) -> Result<Vec<RunHead>> {
        let statement = list_statement(with.map(|(field, _)| field));
        let value = with.map(|(_, value)| value.to_owned());

        let list = move |connection: &Connection| {
            let (ended_at, seq) = numbers(before);
            let mut list = connection.prepare(&statement)?;
            list.query_map(params![ended_at, seq, limit as i64, value], head)?
                .collect()
        };
        self.read(READ, list).await
    }

    async fn read_runs(&self, jobs: &[JobId], most: usize) -> Result<Vec<StoredRun>> {
        let jobs = jobs.to_vec();
        let read = move |connection: &Connection| {
            let mut read = connection.prepare(sql!("runs_of_job"))?;
            let mut runs = Vec::new();
            for id in jobs {
                for run in read.query_map(params![id.as_uuid().as_bytes(), most as i64], run)? {
                    runs.push(run?);
                }
            }
            Ok(runs)
        };

        self.read(READ, read).await
    }

    async fn old_runs(
        &self,
        ended_before: u64,
        keep: u64,
        limit: usize,
    ) -> Result<Vec<RunPosition>> {
        // Use the writer's connection, since opening a connection takes longer than this query.
        let find = move |tx: &mut Tx<'_>| {
            let params = [ended_before.cast_signed(), keep.cast_signed(), limit as i64];
            let mut find = tx.connection.prepare_cached(sql!("old_runs"))?;
            find.query_map(params, position)?.collect()
        };

        self.writer().run(READ, find).await
    }

    async fn delete_runs(&self, runs: &[RunPosition]) -> Result<u64> {
        let runs = runs.to_vec();
        let delete = move |tx: &mut Tx<'_>| runs.iter().map(|at| delete(tx, *at)).sum();
        self.writer().run("delete finished jobs", delete).await
    }
}

fn list_statement(field: Option<RunField>) -> String {
    let (index, condition) = match field {
        None => ("time", "?4 IS NULL".into()),
        Some(RunField::Tag) => return sql!("runs_with_tag").into(),
        Some(RunField::Outcome) => ("outcome", "outcome = ?4 AND outcome <> 'succeeded'".into()),
        Some(field) => (field.as_str(), format!("{} = ?4", field.as_str())),
    };
    sql!("runs")
        .replace("{index}", index)
        .replace("{condition}", &condition)
}

fn add(tx: &Tx<'_>, run: &StoredRun) -> rusqlite::Result<()> {
    let head = &run.head;
    let (ended_at, _) = numbers(run.head.position);
    let id = head.id.as_uuid().into_bytes();
    let tags = run.tags.join("\n");
    let payload = run.payload.as_deref();
    let output = run.output.as_deref();

    let row = params![
        ended_at,
        id,
        head.name,
        head.queue,
        head.outcome,
        tags,
        run.details,
        payload,
        output
    ];
    tx.execute(sql!("add_run"), row)?;

    let seq = tx.connection.last_insert_rowid();
    for tag in &run.tags {
        tx.execute(sql!("add_run_tag"), params![tag, ended_at, seq])?;
    }

    Ok(())
}

fn delete(tx: &Tx<'_>, at: RunPosition) -> rusqlite::Result<u64> {
    let (ended_at, seq) = numbers(at);
    let mut delete = tx.connection.prepare_cached(sql!("delete_run"))?;
    let tags: Option<String> = delete
        .query_row([ended_at, seq], |row| row.get(0))
        .optional()?;

    for tag in tags.iter().flat_map(|tags| tags.lines()) {
        tx.execute(sql!("delete_run_tag"), params![tag, ended_at, seq])?;
    }

    Ok(tags.is_some().into())
}

fn numbers(at: RunPosition) -> (i64, i64) {
    (at.ended_at.cast_signed(), at.seq.cast_signed())
}

fn position(row: &Row<'_>) -> rusqlite::Result<RunPosition> {
    let number = |column| row.get(column).map(i64::cast_unsigned);
    Ok(RunPosition::new(number("ended_at")?, number("seq")?))
}

fn head(row: &Row<'_>) -> rusqlite::Result<RunHead> {
    let name = row.get("name")?;
    let queue = row.get("queue")?;
    let outcome = row.get("outcome")?;

    Ok(RunHead::new(
        position(row)?,
        job_id(row.get("id")?),
        name,
        queue,
        outcome,
    ))
}

fn run(row: &Row<'_>) -> rusqlite::Result<StoredRun> {
    let tags = row
        .get::<_, String>("tags")?
        .lines()
        .map(Into::into)
        .collect();
    let bytes = |column| {
        row.get::<_, Option<Vec<u8>>>(column)
            .map(|bytes| bytes.map(Into::into))
    };

    let mut run = StoredRun::new(head(row)?, tags, row.get("details")?);
    (run.payload, run.output) = (bytes("payload")?, bytes("output")?);
    Ok(run)
}

#[cfg(test)]
mod tests {
    use rusqlite::StatementStatus;

    use super::*;
    use crate::migrate::migrate;

    #[test]
    fn a_listing_takes_the_same_steps_among_any_number_of_runs() {
        let steps = |runs: u32| {
            let mut connection = Connection::open_in_memory().unwrap();
            migrate(&mut connection).unwrap();

            // Only the oldest runs have the values that are asked for.
            let fill = format!(
                "WITH RECURSIVE all_runs (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM all_runs WHERE n < {runs}),
                    runs AS (SELECT n, iif(n <= 5, 'x', 'y') AS value FROM all_runs)
                INSERT INTO goqueue_finished SELECT n, n, zeroblob(16), value, value, value, value, '', NULL, NULL FROM runs;
                INSERT INTO goqueue_finished_tags SELECT tags, ended_at, seq FROM goqueue_finished"
            );
            connection.execute_batch(&fill).unwrap();

            let fields = [
                RunField::Tag,
                RunField::Name,
                RunField::Queue,
                RunField::Outcome,
            ];
            let fields = fields.map(Some).into_iter().chain([None]);
            Vec::from_iter(fields.map(|field| {
                let mut list = connection.prepare(&list_statement(field)).unwrap();
                let found = list.query_map(params![1_i64 << 40, 0, 5, field.map(|_| "x")], head);
                assert_eq!(found.unwrap().count(), 5);
                list.get_status(StatementStatus::VmStep)
            }))
        };

        assert_eq!(steps(100), steps(20_000));
    }
}
