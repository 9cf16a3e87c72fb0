//! Reads and removes jobs that move to another backend.

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::try_join_all;
use goqueue_core::{
    DeadLetters, Error, JobId, Priority, QueueName, Result,
    driver::{
        AttemptsById, Export, ExportedJob, JobInfo, JobState, MovedJob, NewJob, PushOutcome,
        Transfer, UniqueKey,
    },
    job::Route,
};

use crate::{
    RedisDeadLetters, RedisDriver,
    driver::{Inner, NAME},
    lookup::{Action, SEARCHES},
    record::Record,
    scripts::{EXPORT, EXPORT_REMOVE, FRONT, MOVE},
};

/// The place of a scheduled job; see `lua/export.lua`.
const SCHEDULED: i64 = -1;

/// The place, the stored value, the record, and whether it has a newer format.
type Listed = (i64, Bytes, Record, bool);

#[async_trait]
impl Transfer for RedisDriver {
    async fn export(&self, queue: &QueueName) -> Result<Option<Box<dyn Export>>> {
        // Jobs whose lease has expired are not running anymore.
        self.0.catch_up(queue).await?;

        Ok(Some(Box::new(Pass {
            inner: Arc::clone(&self.0),
            queue: queue.clone(),
            kept_ready: 0,
            kept_scheduled: 0,
            has_more: true,
            page: Vec::new(),
            removed: Vec::new(),
        })))
    }

    async fn import(&self, jobs: &[NewJob], attempts: &AttemptsById) -> Result<Vec<PushOutcome>> {
        match jobs.first() {
            Some(first) => {
                self.0
                    .push_any(&first.queue, jobs.iter().collect(), attempts, None)
                    .await
            }
            None => Ok(Vec::new()),
        }
    }

    fn sink(&self) -> Box<dyn DeadLetters> {
        Box::new(RedisDeadLetters::from(self.clone()))
    }

    async fn move_jobs(&self, from: &QueueName, to: &QueueName, jobs: &[MovedJob]) -> Result<bool> {
        if self.0.is_cluster {
            return Err(Error::Unsupported {
                driver: NAME,
                capability: "moving jobs to another queue in a cluster",
            });
        }
        if jobs.is_empty() {
            return Ok(true);
        }

        let mut command = MOVE.on_both(&self.0.prefix, [from, to]);
        command.arg(format!("\"{from}\"")).arg(format!("\"{to}\""));
        for job in jobs {
            command
                .arg(job.id.as_uuid().as_bytes())
                .arg(job.name_from_end);
        }

        // A negative reply means that the source queue has no index of ids.
        let mut reply: i8 = self.0.run_push(to, &MOVE, &command).await?;
        if reply < 0 {
            self.0.build_index(from).await;
            reply = self.0.run_push(to, &MOVE, &command).await?;
        }

        if reply < 0 {
            return Err(Error::Backend {
                driver: NAME,
                operation: "move jobs",
                transient: true,
                source: "the queue has no index of ids, as after a purge or on a full server; try again in a minute".into(),
            });
        }

        Ok(reply == 1)
    }

    async fn move_to_front(
        &self,
        queue: &QueueName,
        priority: Priority,
        ids: &[JobId],
    ) -> Result<()> {
        let mut command = FRONT.command(&self.0.prefix, queue);
        command.arg(priority.steps());
        for id in ids {
            command.arg(id.as_uuid().as_bytes());
        }
        self.0.connection.run("move jobs", &FRONT, &command).await
    }

    async fn set_priority(
        &self,
        queue: &QueueName,
        ids: &[JobId],
        priority: Priority,
    ) -> Result<u64> {
        let action = match priority {
            Priority::High => Action::SetHigh,
            Priority::Low => Action::SetLow,
            _ => Action::SetNormal,
        };
        let has_changed = |job: &JobInfo| {
            job.state != JobState::Running && Route::with_priority(&job.body, priority).is_some()
        };

        let mut changed = 0;
        for ids in ids.chunks(SEARCHES) {
            let found = try_join_all(Vec::from_iter(
                ids.iter().map(|id| self.0.find(queue, *id, action)),
            ))
            .await?;
            changed += found.into_iter().flatten().filter(has_changed).count() as u64;
        }

        Ok(changed)
    }
}

/// One pass of an export over a queue.
struct Pass {
    inner: Arc<Inner>,
    queue: QueueName,
    /// The numbers of jobs that were listed and not removed, which the next page skips.
    kept_ready: usize,
    kept_scheduled: usize,
    has_more: bool,
    /// The place and the stored value of each job that was not removed.
    page: Vec<Option<(i64, Bytes)>>,
    /// The positions that the last removal has deleted, in ascending order.
    removed: Vec<usize>,
}

#[async_trait]
impl Export for Pass {
    async fn next(&mut self) -> Result<Vec<ExportedJob>> {
        if !self.has_more {
            return Ok(Vec::new());
        }

        for (place, _) in self.page.drain(..).flatten() {
            self.kept_ready += usize::from(place >= 0);
            self.kept_scheduled += usize::from(place == SCHEDULED);
        }

        let mut command = EXPORT.command(&self.inner.prefix, &self.queue);
        command.arg(self.kept_ready).arg(self.kept_scheduled);
        command
            .arg(ExportedJob::PAGE_JOBS)
            .arg(ExportedJob::PAGE_BYTES);
        let reply = self.inner.connection.run("export jobs", &EXPORT, &command);
        let (now, is_full, listed): (u64, bool, Vec<Listed>) = reply.await?;
        self.has_more = is_full;

        let exported = |(place, value, record, is_newer): Listed| {
            self.page.push(Some((place, value)));

            let key = |key: String| Some(key).filter(|key| !key.is_empty());
            // The time of a ready job may be from the clock of its producer.
            let due = if place >= 0 { now } else { record.due };
            let job = NewJob {
                id: record.id,
                queue: self.queue.clone(),
                body: record.body,
                delay: Duration::from_millis(due.saturating_sub(now)),
                ordering_key: key(record.ordering_key),
                unique: key(record.unique_key).map(UniqueKey::new),
            };

            let mut exported = ExportedJob::new(job, record.due);
            exported.set_attempts(record.attempts, record.lost.into(), key(record.error));
            exported.must_stay = is_newer;
            exported
        };

        Ok(listed.into_iter().map(exported).collect())
    }

    async fn remove(&mut self, positions: &[usize]) -> Result<usize> {
        let mut command = EXPORT_REMOVE.command(&self.inner.prefix, &self.queue);
        let mut sent = Vec::new();
        for at in positions {
            if let Some((place, value)) = self.page[*at].take() {
                command.arg(place).arg(&value[..]);
                sent.push(*at);
            }
        }

        let connection = &self.inner.connection;
        let reply = connection.run("remove moved jobs", &EXPORT_REMOVE, &command);
        let deleted: Vec<usize> = reply.await?;

        self.removed = Vec::from_iter(deleted.iter().filter_map(|nth| sent.get(*nth).copied()));
        Ok(self.removed.len())
    }

    fn has_removed(&self, position: usize) -> bool {
        self.removed.binary_search(&position).is_ok()
    }
}
