//! Stores and reads finished jobs. Each call is one round trip, unless it is large.

use std::fmt::Write;

use async_trait::async_trait;
use goqueue_core::{
    JobId, Result,
    driver::{FinishedStore, RunField, RunHead, RunPosition, StoredRun},
};
use sqlx::mysql::MySqlRow;

use crate::{
    MysqlDriver,
    error::Fault,
    row,
    sql::{BEGIN, COMMIT, Hex, Message, chunks, joined, list, sql},
};

const READ: &str = "read finished jobs";
/// The most runs per statement. The tags of all these runs go into one `UNION`.
const MAX_ROWS: usize = 100;

#[async_trait]
impl FinishedStore for MysqlDriver {
    async fn add_runs(&self, runs: &[StoredRun]) -> Result<()> {
        let shared = self.shared();

        let mut message = Message::new();
        message.add(BEGIN);
        for runs in chunks(runs, MAX_ROWS, StoredRun::size) {
            message.add(sql!("add_runs", shared.settings.prefix, rows = rows(runs)));
            let tags = tags(runs);
            if !tags.is_empty() {
                message.add(sql!("add_run_tags", shared.settings.prefix, tags = tags));
            }
        }
        message.add(COMMIT);

        let add = shared.ask(|| message.clone());
        shared.call("store finished jobs", add).await.map(drop)
    }

    async fn list_runs(
        &self,
        with: Option<(RunField, &str)>,
        before: RunPosition,
        limit: usize,
    ) -> Result<Vec<RunHead>> {
        let prefix = &self.shared().settings.prefix;
        let ended_at = before.ended_at;
        let seq = before.seq;

        let by = |index: &str, condition: String| {
            sql!(
                "runs",
                prefix,
                index = index,
                condition = condition,
                ended_at = ended_at,
                seq = seq,
                limit = limit
            )
        };

        let statement = match with.map(|(field, value)| (field, Hex(value.as_bytes()))) {
            None => by("time", "TRUE".into()),
            Some((RunField::Tag, tag)) => {
                sql!(
                    "runs_with_tag",
                    prefix,
                    tag = tag,
                    ended_at = ended_at,
                    seq = seq,
                    limit = limit
                )
            }
            Some((field, value)) => by(field.as_str(), format!("{} = {value}", field.as_str())),
        };

        self.read_rows([statement], head).await
    }

    async fn read_runs(&self, jobs: &[JobId], most: usize) -> Result<Vec<StoredRun>> {
        let prefix = &self.shared().settings.prefix;
        let of_job = |id: &JobId| {
            sql!(
                "runs_of_job",
                prefix,
                id = Hex(id.as_uuid().as_bytes()),
                limit = most
            )
        };

        self.read_rows(Vec::from_iter(jobs.iter().map(of_job)), run)
            .await
    }

    async fn old_runs(
        &self,
        ended_before: u64,
        keep: u64,
        limit: usize,
    ) -> Result<Vec<RunPosition>> {
        let prefix = &self.shared().settings.prefix;
        let statement = sql!(
            "old_runs",
            prefix,
            ended_before = ended_before,
            keep = keep,
            limit = limit
        );

        self.read_rows([statement], position).await
    }

    async fn delete_runs(&self, runs: &[RunPosition]) -> Result<u64> {
        if runs.is_empty() {
            return Ok(0);
        }

        let shared = self.shared();
        let mut message = Message::new();
        let seqs = list(runs.iter().map(|at| at.seq));
        message.add(BEGIN);
        let deleted = message.add(sql!("delete_runs", shared.settings.prefix, seqs = seqs));
        message.add(COMMIT);

        let delete = shared.ask(|| message.clone());
        Ok(shared.call("delete finished jobs", delete).await?[deleted].matched)
    }
}

impl MysqlDriver {
    /// Returns the rows of all statements.
    async fn read_rows<T>(
        &self,
        statements: impl IntoIterator<Item = String>,
        read: fn(&MySqlRow) -> Result<T, Fault>,
    ) -> Result<Vec<T>> {
        let shared = self.shared();
        let mut message = Message::new();
        for statement in statements {
            message.add(statement);
        }
        if message.is_empty() {
            return Ok(Vec::new());
        }

        let rows = async {
            let answers = shared.ask(|| message.clone()).await?;
            answers
                .iter()
                .flat_map(|answer| &answer.rows)
                .map(read)
                .collect()
        };
        shared.call(READ, rows).await
    }
}

fn rows(runs: &[StoredRun]) -> String {
    joined(runs, ",", |text, run| {
        let head = &run.head;
        let tags = run.tags.join("\n");

        write!(
            text,
            "({},{}",
            head.position.ended_at,
            Hex(head.id.as_uuid().as_bytes())
        )?;
        for value in [&head.name, &head.queue, &head.outcome, &tags, &run.details] {
            write!(text, ",{}", Hex(value.as_bytes()))?;
        }
        for value in [&run.payload, &run.output] {
            match value {
                Some(bytes) => write!(text, ",{}", Hex(bytes))?,
                None => text.push_str(",NULL"),
            }
        }

        write!(text, ")")
    })
}

fn tags(runs: &[StoredRun]) -> String {
    let tags = runs
        .iter()
        .flat_map(|run| run.tags.iter().map(|tag| (&run.head, tag)));

    joined(tags, " UNION ALL ", |text, (run, tag)| {
        let id = run.id.as_uuid();
        let ended_at = run.position.ended_at;
        let id = Hex(id.as_bytes());
        let tag = Hex(tag.as_bytes());

        write!(
            text,
            "SELECT {id} AS id, {ended_at} AS ended_at, {tag} AS tag"
        )
    })
}

fn position(row: &MySqlRow) -> Result<RunPosition, Fault> {
    let number = |column| row::get(row, column).map(i64::cast_unsigned);
    Ok(RunPosition::new(number("ended_at")?, number("seq")?))
}

fn head(row: &MySqlRow) -> Result<RunHead, Fault> {
    let text = |column| row::get(row, column);
    Ok(RunHead::new(
        position(row)?,
        row::id(row)?,
        text("name")?,
        text("queue")?,
        text("outcome")?,
    ))
}

fn run(row: &MySqlRow) -> Result<StoredRun, Fault> {
    let tags = row::get::<&str>(row, "tags")?
        .lines()
        .map(Into::into)
        .collect();
    let bytes =
        |column| row::get::<Option<Vec<u8>>>(row, column).map(|bytes| bytes.map(Into::into));

    let mut run = StoredRun::new(head(row)?, tags, row::get(row, "details")?);
    (run.payload, run.output) = (bytes("payload")?, bytes("output")?);
    Ok(run)
}
