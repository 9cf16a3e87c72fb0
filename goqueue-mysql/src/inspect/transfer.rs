//! Reads and removes jobs that move to another backend.

use std::sync::Arc;

use async_trait::async_trait;
use goqueue_core::{
    DeadLetters, QueueName, Result,
    driver::{Export, ExportedJob, NewJob, Transfer, UniqueKey},
};
use sqlx::mysql::MySqlRow;

use super::body;
use crate::{
    MysqlDeadLetters, MysqlDriver,
    clock::{self, HELD, HELD_FROM},
    driver::Shared,
    error::Fault,
    row,
    sql::{BEGIN, Message, Name, list, sql},
};

const EXPORT: &str = "export jobs";

#[async_trait]
impl Transfer for MysqlDriver {
    async fn export(&self, queue: &QueueName) -> Result<Option<Box<dyn Export>>> {
        let shared = self.shared();
        let range = async {
            let range = sql!("export_range", shared.settings.prefix, queue = Name(queue));
            let answers = shared.ask(|| Message::of(&range)).await?;
            let row = &answers[0].rows[0];
            Ok((row::get(row, "first_seq")?, row::get(row, "last_seq")?))
        };
        let (Some(next), Some(last)) = shared.call(EXPORT, range).await? else {
            return Ok(None);
        };
        Ok(Some(Box::new(Pass {
            shared: Arc::clone(shared),
            queue: queue.clone(),
            next,
            last,
            page: Vec::new(),
        })))
    }

    fn sink(&self) -> Box<dyn DeadLetters> {
        Box::new(MysqlDeadLetters::from(self.clone()))
    }
}

struct Pass {
    shared: Arc<Shared>,
    queue: QueueName,
    /// The first row that was not read yet.
    next: u64,
    /// The last row at the start. A later job may have to follow one that was not committed yet when the
    /// pass came by.
    last: u64,
    page: Vec<u64>,
}

#[async_trait]
impl Export for Pass {
    async fn next(&mut self) -> Result<Vec<ExportedJob>> {
        let jobs = self.shared.call(EXPORT, self.read()).await?;
        self.page = jobs.iter().map(|job| job.stamp).collect();
        self.next = self.page.last().unwrap_or(&self.last) + 1;
        Ok(jobs)
    }

    async fn remove(&mut self, positions: &[usize]) -> Result<usize> {
        let delete = self.shared.transact(|| self.delete(positions));
        self.shared.call("remove moved jobs", delete).await
    }
}

impl Pass {
    async fn read(&self) -> Result<Vec<ExportedJob>, Fault> {
        let prefix = &self.shared.settings.prefix;
        let sizes = sql!(
            "export_sizes",
            prefix,
            queue = Name(&self.queue),
            next = self.next,
            last = self.last,
            limit = ExportedJob::PAGE_JOBS
        );
        let (mut seqs, mut bytes) = (Vec::<u64>::new(), 0);
        for row in &self.shared.ask(|| Message::of(&sizes)).await?[0].rows {
            seqs.push(row::get(row, "seq")?);
            bytes += row::get::<u64>(row, "size")?;
            if bytes >= ExportedJob::PAGE_BYTES as u64 {
                break;
            }
        }
        if seqs.is_empty() {
            return Ok(Vec::new());
        }
        let jobs = sql!(
            "export",
            prefix,
            seqs = list(seqs),
            held = HELD,
            held_from = HELD_FROM
        );
        let answers = self.shared.ask(|| Message::of(&jobs)).await?;
        answers[0]
            .rows
            .iter()
            .map(|row| exported(row, &self.queue))
            .collect()
    }

    async fn delete(&self, positions: &[usize]) -> Result<usize, Fault> {
        let seqs = list(positions.iter().map(|at| self.page[*at]));
        let mut message = Message::new();
        message.add(BEGIN);
        let found = message.add(sql!(
            "export_lock",
            self.shared.settings.prefix,
            seqs = seqs
        ));
        let mut session = self.shared.pool.session().await?;
        let rows = &session.open(message).await?[found].rows;
        let deleted = self.shared.delete_and_commit(session, &self.queue, rows);
        Ok(deleted.await?.count as usize)
    }
}

fn exported(row: &MySqlRow, queue: &QueueName) -> Result<ExportedJob, Fault> {
    let key = |column| -> Result<_, Fault> {
        let key: Option<&[u8]> = row::get(row, column)?;
        Ok(key.map(|key| String::from_utf8_lossy(key).into_owned()))
    };
    let due_in = row::get(row, "due_in")?;
    let job = NewJob {
        id: row::id(row)?,
        queue: queue.clone(),
        body: body(row)?,
        delay: clock::duration(due_in),
        ordering_key: key("ordering_key")?,
        unique: key("unique_key")?.map(UniqueKey::new),
    };
    let mut exported = ExportedJob::new(job, row::get(row, "seq")?);
    exported.has_attempts = row::get::<u32>(row, "attempt")? > 0;
    exported.must_stay = due_in > 0 && row::get::<u8>(row, "leased")? != 0;
    Ok(exported)
}
