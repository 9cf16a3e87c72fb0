//! Reads the status and the result of one job, and cancels or stops it.

use std::time::Duration;

use serde::de::DeserializeOwned;
use tokio::time::Instant;

use super::{JobRecord, JobStatus, Outcome, Progress, outcome_key};
use crate::{
    batch::{
        BatchId, BatchState,
        end::{
            cancel::was_cancelled,
            removal::member_in,
            workflow_job::{WorkflowJob, is_left_out},
        },
        records::{head::Head, ledger::Ledger},
    },
    control::cancel_running,
    driver::{JobInfo, JobState, Removal},
    ending::{Cause, repair::finish_earlier},
    error::{Error, Result, capability},
    job::{Envelope, JobId, QueueName},
    queue::{Queue, WaitForJob},
    remote::{heartbeat_key, progress_in},
    store::decode,
};

/// A reference to one job, from [`Queue::job`].
///
/// ```
/// # use {goqueue_core::{Job, Queue}, std::time::Duration};
/// # async fn example(queue: Queue, job: impl Job) -> Result<(), goqueue_core::BoxError> {
/// let hour = Duration::from_secs(3600);
/// let id = queue.enqueue(job).queue("reports").tracked(hour).await?.id();
/// let pages: u32 = queue.job("reports", id).result(Duration::from_secs(30)).await?;
/// # Ok(()) }
/// ```
///
/// The outcome of a tracked job is stored before the job leaves its queue. If the worker is lost in
/// between, the next one finds the outcome, and does not run the job. Tracking costs one read of
/// the state store before the job starts, and one write and a notification at its end. Jobs that
/// end together share these calls.
#[derive(Clone, Debug)]
pub struct JobRef {
    pub(crate) queue: Queue,
    pub(crate) name: String,
    id: JobId,
}

/// What cancelling a job did.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cancelled {
    /// The job was waiting. It does not run, and its keys are free.
    Cancelled,
    /// The job is running. Its handler is told within two seconds and dropped shortly afterwards.
    /// On a backend that cannot look up jobs, the job may also be waiting, and then does not start.
    Stopping,
    /// The job has ended already.
    Ended(JobStatus),
    /// There is no such job.
    Gone,
}

impl Queue {
    /// Returns a reference to a job, by its queue and its id as returned by `enqueue`.
    #[doc(alias("AsyncResult", "getJob"))]
    #[must_use]
    pub fn job(&self, queue: impl Into<String>, id: JobId) -> JobRef {
        JobRef {
            queue: self.clone(),
            name: queue.into(),
            id,
        }
    }
}

impl JobRef {
    /// Returns the id of the job.
    #[must_use]
    pub fn id(&self) -> JobId {
        self.id
    }

    /// Returns the job as it is stored, if it is waiting or running, also in a queue to which it
    /// has moved.
    ///
    /// # Errors
    /// An invalid queue name, [`Error::Unsupported`] if the backend cannot look up jobs, or its
    /// error.
    pub async fn info(&self) -> Result<Option<JobInfo>> {
        let name = QueueName::new(&self.name)?;
        Ok(self.locate(&name).await?.map(|(_, job)| job))
    }

    /// Like [`info`](Self::info), and also returns the queue that the job is in. `name` is the
    /// queue of the reference.
    pub(crate) async fn locate(&self, name: &QueueName) -> Result<Option<(QueueName, JobInfo)>> {
        if !self.queue.can_look_up() {
            return Err(self.queue.unsupported("looking up a job"));
        }

        let (name, mut job) = self.queue.follow(name, self.id).await?.unzip();
        if let Err(error) = self.queue.correct_errors(job.as_mut_slice()).await {
            tracing::debug!(%error, job = %self.id, "failed to check whether a job is in a wait");
        }

        Ok(name.zip(job))
    }

    /// Returns a reference to the job in the queue to which it has moved, if it has.
    async fn moved(&self, name: &QueueName) -> Result<Option<Self>> {
        let target = self.queue.moved_to(name, self.id);
        let target = self.queue.within_deadline("look up a job", target).await?;
        Ok(target.map(|target| self.queue.job(target.as_str(), self.id)))
    }

    /// Cancels the job, also if it still waits for other jobs of its workflow.
    ///
    /// A job that has succeeded keeps that outcome, even if its worker was lost before it left its
    /// queue. If a job fails or snoozes at the moment of its cancellation, its worker removes it
    /// within two seconds. It has its keys until then.
    ///
    /// If the caller is lost after it has removed the job, a worker does the rest about 20 seconds
    /// later, such as cancelling its children. The metrics of workers do not count a job that is
    /// removed while it waits.
    ///
    /// # Errors
    /// An invalid queue name, [`Error::Unsupported`] if there is no store to tell other workers, or
    /// the error of the backend.
    #[doc(alias("revoke", "cancel_job"))]
    pub async fn cancel(&self) -> Result<Cancelled> {
        let name = QueueName::new(&self.name)?;
        let can_remove = self.queue.can_look_up();
        let remove = async || {
            if can_remove {
                self.queue.end_job(&name, self.id, Cause::Cancelled).await
            } else {
                Ok(Removal::Missing)
            }
        };

        let mut removal = remove().await?;
        let in_workflow = match removal {
            Removal::Missing => WorkflowJob::find(&self.queue, &name, self.id, true).await?,
            _ => None,
        };

        if let Some(job) = &in_workflow {
            if job.cancel().await? {
                return Ok(Cancelled::Cancelled);
            }
            // The workflow may have pushed the job in the meantime.
            removal = remove().await?;
        }

        match removal {
            Removal::Removed(body) => return self.removed(&body).await,
            Removal::Missing if can_remove => {
                if let Some(moved) = self.moved(&name).await? {
                    return Box::pin(moved.cancel()).await;
                }

                finish_earlier(&self.queue, self.id).await?;
                let status = self.status_outside(&name, in_workflow.is_some());
                return Ok(match status.await? {
                    JobStatus::Gone => Cancelled::Gone,
                    JobStatus::Waiting if self.cancel_batch().await? => Cancelled::Cancelled,
                    ended => Cancelled::Ended(ended),
                });
            }
            Removal::Missing => match self.outcome().await? {
                Some(JobStatus::Waiting) if self.cancel_batch().await? => {
                    return Ok(Cancelled::Cancelled);
                }
                Some(ended) => return Ok(Cancelled::Ended(ended)),
                // A packed job would only notice at its next poll, while its jobs go on.
                None if BatchId::of_packed_job(self.id).is_some() => {
                    self.cancel_batch().await?;
                }
                None => {}
            },
            Removal::Running => {}
        }

        cancel_running(&self.queue, &name, self.id).await?;
        // The job may have failed before its worker could know. After an error, the list still
        // keeps it from running.
        match remove().await {
            Ok(Removal::Removed(body)) => self.removed(&body).await,
            _ => Ok(Cancelled::Stopping),
        }
    }

    /// Cancels the batch of a packed job that cannot be removed from its queue. Returns false for
    /// any other job.
    async fn cancel_batch(&self) -> Result<bool> {
        let stored = self.record().await?.and_then(|record| record.batch);
        match stored.or(BatchId::of_packed_job(self.id)) {
            Some(batch) => Box::pin(Ledger::new(&self.queue, batch).cancel()).await,
            None => Ok(false),
        }
    }

    /// Stops the current run of the job, for example because its handler hangs. Returns false if
    /// the job is not running. A backend that cannot look up jobs always returns true.
    ///
    /// The handler is told within two seconds, and dropped shortly afterwards. Unless it still
    /// succeeds, the run counts as a failed attempt with the error
    /// `the run was stopped by an operator`. So the job is retried after its backoff, or becomes a
    /// dead letter if that was its last attempt. A job with a [thread](crate::JobContext::blocking)
    /// waits for that to end.
    ///
    /// # Errors
    /// An invalid queue name, [`Error::Unsupported`] if there is no state store,
    /// [`Error::InvalidSetting`] after 1,000 runs of one queue within a minute, or the error of the
    /// backend.
    pub async fn stop_run(&self) -> Result<bool> {
        let mut name = QueueName::new(&self.name)?;
        if self.queue.can_look_up() {
            match self.locate(&name).await? {
                Some((current, job)) if job.state == JobState::Running => name = current,
                _ => return Ok(false),
            }
        }

        self.queue.stop_runs(&name, &[self.id]).await?;
        Ok(true)
    }

    /// Returns the result for a job that was removed. Its last worker may have been lost after it
    /// had stored an outcome.
    async fn removed(&self, body: &[u8]) -> Result<Cancelled> {
        if Envelope::decode(body).is_ok_and(|job| job.tracked_for.is_some())
            && let Some(ended @ (JobStatus::Done | JobStatus::Discarded(_))) =
                self.outcome().await?
        {
            return Ok(Cancelled::Ended(ended));
        }
        Ok(Cancelled::Cancelled)
    }

    /// Returns the status of the job.
    ///
    /// # Errors
    /// An invalid queue name, or the error of the backend.
    pub async fn status(&self) -> Result<JobStatus> {
        self.status_with(&|_| {}).await
    }

    /// Returns the status, and passes the job to `see`, if it is in its queue.
    pub(super) async fn status_with(&self, see: &(dyn Fn(&JobInfo) + Sync)) -> Result<JobStatus> {
        let name = QueueName::new(&self.name)?;
        let in_workflow = WorkflowJob::find(&self.queue, &name, self.id, false).await?;
        if in_workflow.as_ref().is_some_and(|job| job.is_waiting) {
            return Ok(JobStatus::Waiting);
        }

        let (outcome, at_endpoint) = self.outcome_and_heartbeat().await?;
        if !self.queue.can_look_up() {
            return match outcome.or(at_endpoint) {
                Some(status) => Ok(status),
                None => self.status_if_left_out().await,
            };
        }

        // A dead letter may have been requeued.
        if let Some(ended) = outcome
            && !matches!(ended, JobStatus::Dead { .. })
        {
            return Ok(ended);
        }

        if let Some(job) = self.queue.look_up(&name, self.id).await? {
            see(&job);
            return Ok(match job.state {
                JobState::Running if at_endpoint.is_none() => {
                    JobStatus::Running(self.stored_progress().await?)
                }
                _ if self.is_in_cancelled_batch(&job).await? => JobStatus::Cancelled,
                _ => at_endpoint.unwrap_or(JobStatus::Waiting),
            });
        }

        // No job has ever moved out of most queues. The move targets and the status are read
        // concurrently, so the check costs these queues no time.
        let targets = self.queue.move_targets(std::slice::from_ref(&name));
        let targets = self.queue.within_deadline("look up a job", targets);
        let (targets, outside) =
            futures_util::future::join(targets, self.status_outside(&name, in_workflow.is_some()))
                .await;
        if targets?.is_empty() {
            return outside;
        }

        if let Some(moved) = self.moved(&name).await? {
            return Box::pin(moved.status_with(see)).await;
        }
        self.status_outside(&name, in_workflow.is_some()).await
    }

    /// Returns whether a worker will drop a waiting job. Until its batch has ended, a worker may
    /// not know of the cancellation.
    async fn is_in_cancelled_batch(&self, job: &JobInfo) -> Result<bool> {
        let member = member_in(&job.body).filter(|_| self.queue.optional_store().is_some());
        let Some(of) = member else {
            return Ok(false);
        };

        let head = Ledger::new(&self.queue, of.id).head().await?;
        let is_cancelled =
            |head: &Head| head.state == BatchState::Cancelled && head.cancels(of.role);
        Ok(head.as_deref().is_some_and(is_cancelled))
    }

    /// Returns the status of a job that was just found not to be in its queue.
    async fn status_outside(&self, name: &QueueName, is_in_workflow: bool) -> Result<JobStatus> {
        // The outcome of a job that has run is stored before the job leaves its queue.
        if let Some(ended) = self.outcome().await? {
            return Ok(ended);
        }

        let dead = self.queue.inspect()?.dead_letter(name, self.id);
        let dead = self.queue.within_deadline("read the status", dead).await?;
        if let Some(dead) = dead {
            return Ok(JobStatus::Dead {
                reason: dead.reason,
                error: dead.error,
            });
        }

        // A packed job leaves no dead letter. Like any job that is not tracked, it is gone after
        // another end.
        if let Some(batch) = BatchId::of_packed_job(self.id)
            && self.queue.optional_store().is_some()
            && let Some(status @ (JobStatus::Dead { .. } | JobStatus::Waiting)) =
                Box::pin(self.status_of_batch(batch)).await?
        {
            return Ok(status);
        }

        // A job of a workflow is in no queue between its release and its push. Read again, since it
        // may have ended by now.
        if is_in_workflow
            && let Some(job) = WorkflowJob::find(&self.queue, name, self.id, false).await?
            && job.is_enqueued
        {
            return Ok(JobStatus::Waiting);
        }

        let never_runs =
            was_cancelled(&self.queue, self.id).await? || is_left_out(&self.queue, self.id).await?;
        Ok(if never_runs {
            JobStatus::Cancelled
        } else {
            JobStatus::Gone
        })
    }

    /// Returns the status of a job without an outcome, as far as its workflow tells it.
    async fn status_if_left_out(&self) -> Result<JobStatus> {
        Ok(if is_left_out(&self.queue, self.id).await? {
            JobStatus::Cancelled
        } else {
            JobStatus::Unknown
        })
    }

    pub(super) async fn record(&self) -> Result<Option<JobRecord>> {
        let key = outcome_key(self.id);
        match self.queue.optional_store() {
            Some(store) => decode(&key, store.read_shared(&key).await?.as_ref()),
            None => Ok(None),
        }
    }

    pub(super) async fn stored_progress(&self) -> Result<Option<Progress>> {
        Ok(self
            .record()
            .await?
            .and_then(|record| record.into_progress(self.queue.codecs())))
    }

    pub(crate) async fn outcome(&self) -> Result<Option<JobStatus>> {
        self.outcome_in(self.record().await?).await
    }

    /// Returns the outcome in a record.
    ///
    /// For a packed job, its batch decides while that is kept: a retry may have healed it, and
    /// old data has a success from the moment of the unpacking. The job may then be waiting.
    async fn outcome_in(&self, record: Option<JobRecord>) -> Result<Option<JobStatus>> {
        let Some(record) = record.filter(|record| !record.is_requeued) else {
            return Ok(None);
        };

        let of_batch = match record.batch {
            Some(batch) => Box::pin(self.status_of_batch(batch)).await?,
            None => None,
        };
        let outcome = self.queue.codecs().reveal(record.outcome);
        Ok(of_batch.or(outcome.map(JobStatus::from)))
    }

    async fn status_of_batch(&self, batch: BatchId) -> Result<Option<JobStatus>> {
        let ledger = Ledger::new(&self.queue, batch);
        match ledger.head().await?.filter(|head| !head.is_erased) {
            Some(head) => ledger.status_as_job(&head).await.map(Some),
            None => Ok(None),
        }
    }

    /// Also returns the status of a job whose endpoint reports that it works on it.
    async fn outcome_and_heartbeat(&self) -> Result<(Option<JobStatus>, Option<JobStatus>)> {
        let Some(store) = self.queue.optional_store() else {
            return Ok((None, None));
        };

        let key = outcome_key(self.id);
        let beat = heartbeat_key(self.id);
        let records = store.poll_shared(vec![key.clone(), beat]).await?;

        let running = |beat| JobStatus::Running(progress_in(&self.queue, self.id, beat));
        let outcome = self.outcome_in(decode(&key, records[0].as_ref())?).await?;
        Ok((outcome, records[1].as_ref().map(running)))
    }

    /// Waits for the result of a tracked job: the [output](crate::OutputHandler) of its handler,
    /// or `null` if it has none. Returns after `wait` at the latest, and immediately if the outcome
    /// is stored. A job without an outcome is only looked for at the end, since it may still be in
    /// a transaction or an outbox.
    ///
    /// If a job is not tracked but its type has an [output](crate::HasOutput), its worker tries to
    /// keep the value of a success for ten minutes.
    ///
    /// In a handler, use [`child`](crate::JobContext::child) instead. This call keeps the handler's
    /// slot, which the other job may need, and so it warns once.
    ///
    /// It polls, with pauses that double from 20 ms to half a second. A notification ends the
    /// pause, and the result then arrives three round trips after the handler has returned. If the
    /// notification is lost, the next poll finds the outcome.
    ///
    /// # Errors
    /// [`Error::NoResult`] with the status of the job if it has not ended in time, did not succeed,
    /// or is gone; [`Error::Record`] if the output is not a `T`; [`Error::Codec`] if it cannot be
    /// decoded; or the error of the backend.
    #[doc(alias("waitUntilFinished"))]
    pub async fn result<T: DeserializeOwned>(&self, wait: Duration) -> Result<T> {
        self.queue.store(capability::RESULTS)?;

        let began = Instant::now();
        let mut polling = self.queue.polling(&outcome_key(self.id));
        let mut in_handler = None;
        loop {
            let left = wait.saturating_sub(began.elapsed());
            match self.poll_result(left.is_zero()).await {
                Ok(Polled::Done(record)) => return self.output(&record),
                Ok(Polled::Other(status)) if left.is_zero() || status.has_ended() => {
                    return Err(Error::NoResult {
                        id: self.id,
                        status: Box::new(status),
                    });
                }
                Err(error) if left.is_zero() || !error.is_transient() => return Err(error),
                Ok(_) | Err(_) => {}
            }

            in_handler.get_or_insert_with(WaitForJob::begin);
            polling.pause(left).await;
        }
    }

    /// Reads the record. Looks for the job itself only the last time, or if it was a dead letter,
    /// which may have been requeued.
    async fn poll_result(&self, is_last: bool) -> Result<Polled> {
        let record = self.record().await?.unwrap_or_default();
        let status = match record.outcome {
            Some(_) if record.batch.is_some() => self.status().await?,
            Some(Outcome::Done) => return Ok(Polled::Done(Box::new(record))),
            None if !is_last => self.status_if_left_out().await?,
            None | Some(Outcome::Dead { .. }) => self.status().await?,
            Some(outcome) => self.queue.codecs().reveal(outcome).into(),
        };
        if status != JobStatus::Done {
            return Ok(Polled::Other(status));
        }

        // The job has ended since the first read.
        let record = self.record().await?.map(Box::new);
        Ok(record.map_or(Polled::Other(JobStatus::Gone), Polled::Done))
    }

    fn output<T: DeserializeOwned>(&self, record: &JobRecord) -> Result<T> {
        let output = record.output().unwrap_or_default();
        output.read(self.queue.codecs(), format!("output of job {}", self.id))
    }
}

/// What one poll for a result has found.
enum Polled {
    Done(Box<JobRecord>),
    Other(JobStatus),
}

impl From<Outcome> for JobStatus {
    fn from(outcome: Outcome) -> Self {
        match outcome {
            Outcome::Done => Self::Done,
            Outcome::Discarded { reason } => Self::Discarded(reason),
            Outcome::Cancelled => Self::Cancelled,
            Outcome::Dead { reason, error, .. } => Self::Dead { reason, error },
        }
    }
}
