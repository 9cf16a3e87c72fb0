//! The error of a workflow that has failed, and that with which a packed job ends.
//!
//! A dead letter cannot provide it: that is only stored after the end of the batch, and may go to a
//! sink. So the worker of a dead job stores the error before the job's mark.

use serde::{Deserialize, Serialize};

use super::{
    head::{CALLBACKS, Head, Kind},
    kinds,
    ledger::Ledger,
    marks::Mark,
};
use crate::{
    batch::{BatchId, BatchState},
    context::RunningJob,
    dead_letter::DeadReason,
    driver::RecordKey,
    error::Result,
    job::{JobId, membership::Role, status::JobStatus},
    store::Write,
    worker::shortened,
};

#[derive(Serialize, Deserialize)]
struct Failure {
    /// The batch with the job's mark. For a part, that is its fan-out.
    batch: BatchId,
    role: Role,
    job: JobId,
    name: String,
    /// `None` if the handler has discarded the job.
    reason: Option<DeadReason>,
    error: String,
    /// Whether the job has a tag that its batch lacks.
    has_own_tag: bool,
}

impl Ledger {
    /// Returns the keys of the first and the last death, and of the first discarded job. The last
    /// death is for a batch whose first dead job has been retried and has succeeded.
    pub(crate) fn failure_keys(&self) -> [RecordKey; 3] {
        ["first", "last", "discarded"].map(|which| self.key(kinds::FAILURE, which))
    }

    /// Returns the key under which an old batch keeps a packed job that has ended as dead.
    pub(crate) fn ended_key(&self) -> RecordKey {
        self.key(kinds::FAILURE, "job")
    }

    /// Returns the keys of all that a failure stores.
    pub(crate) fn failure_records(&self) -> [RecordKey; 4] {
        let [first, last, discarded] = self.failure_keys();
        [first, last, discarded, self.ended_key()]
    }

    /// Stores the error of a job of this batch, if it belongs to a workflow or a packed job waits
    /// for it. A discarded job has no `reason`.
    pub(crate) async fn note_failure(
        &self,
        job: &RunningJob,
        reason: Option<DeadReason>,
        error: String,
    ) -> Result<()> {
        let (Some(member), Ok(envelope)) = (job.member(), job.envelope()) else {
            return Ok(());
        };

        let head = &member.head;
        let workflow = match head.kind {
            Kind::Workflow if !member.role.is_callback() => Some(self.id),
            _ => head.parent.map(|(workflow, _)| workflow),
        };
        let Some(whole) = workflow.or(reason.and(member.awaited_batch())) else {
            return Ok(());
        };

        let failure = Failure {
            batch: self.id,
            role: member.role,
            job: envelope.id,
            name: envelope.name.clone(),
            reason,
            error: self.queue.codecs().conceal(shortened(error)),
            has_own_tag: envelope.tags.iter().any(|tag| !head.tags.contains(tag)),
        };
        let [first, last, discarded] = self.other(whole).failure_keys();
        let writes = match reason {
            Some(_) => vec![Write::insert(first, &failure), Write::set(last, &failure)],
            None => vec![Write::insert(discarded, &failure)],
        };

        // They expire, since a job of a cancelled batch may end after the batch was deleted.
        let keep = head.keeps_choices();
        let writes = writes
            .into_iter()
            .map(|write| write.tagged(&envelope.tags).expires_in(keep));
        self.store()?.write(Vec::from_iter(writes)).await.map(drop)
    }

    /// Returns which job has let a workflow fail, and why.
    pub(crate) async fn workflow_error(&self, head: &Head) -> Result<Option<String>> {
        let jobs = &self.graph().await?.0;
        let positions = || (CALLBACKS..).zip(jobs);

        if let Some(failure) = self.failure().await? {
            let end = match failure.reason {
                Some(_) => "is dead",
                None => "was discarded",
            };
            let Failure { name, error, .. } = &failure;

            for (at, job) in positions() {
                if failure.role == Role::Dependent(at) {
                    return Ok(Some(format!("job `{}` {end}: {error}", job.name)));
                }
                if failure.batch == self.fan(at).id {
                    let part = format!("part `{name}` ({}) of job `{}`", failure.job, job.name);
                    return Ok(Some(format!("{part} {end}: {error}")));
                }
            }
        }

        // The job has ended outside a worker, or its error has expired or was erased.
        Ok(positions().find_map(|(at, job)| {
            let end = match head.dependents.get(at) {
                Mark::Dead => "is dead",
                Mark::FanFailed => "or one of its parts has not succeeded",
                Mark::Cancelled => "was cancelled",
                Mark::Void => "has not run, because another job had its unique key",
                _ => return None,
            };
            Some(format!("job `{}` {end}", job.name))
        }))
    }

    /// Returns the status of a packed job that stands for this batch.
    pub(crate) async fn status_as_job(&self, head: &Head) -> Result<JobStatus> {
        let what = format!("{} `{}` ({})", head.kind.as_str(), head.name, self.id);
        let (reason, error) = match head.state {
            BatchState::Running if head.cancelled_at.is_some() => return Ok(JobStatus::Cancelled),
            BatchState::Running => return Ok(JobStatus::Waiting),
            BatchState::Succeeded => return Ok(JobStatus::Done),
            BatchState::Cancelled => return Ok(JobStatus::Cancelled),
            BatchState::Expired => (
                DeadReason::Permanent,
                format!("{what} made no progress until its deadline"),
            ),
            BatchState::Failed => match self.failure().await? {
                Some(
                    dead @ Failure {
                        reason: Some(reason),
                        ..
                    },
                ) => {
                    // The packed job copies the error into its own records, which `erase` only finds
                    // by the tags of the batch.
                    let error = if dead.has_own_tag {
                        "its dead letter has the error"
                    } else {
                        &dead.error
                    };
                    let job = format!("job `{}` ({})", dead.name, dead.job);
                    (reason, format!("{job} of {what} is dead: {error}"))
                }
                _ => {
                    let (counts, _) = self.count(head).await?;
                    let error = format!(
                        "{what} has failed: {} dead, {} cancelled, {} skipped",
                        counts.dead, counts.cancelled, counts.skipped
                    );
                    (DeadReason::Permanent, error)
                }
            },
        };

        let error = shortened(error);
        Ok(JobStatus::Dead { reason, error })
    }

    /// Returns a stored failure whose job has not succeeded since.
    async fn failure(&self) -> Result<Option<Failure>> {
        let stored = self.store()?.get_all(&self.failure_keys()).await?;
        for failure in stored.into_iter().flatten() {
            let Failure { batch, role, .. } = failure;
            let ledger = self.other(batch);
            let mark = failure.reason.map_or(Mark::Cancelled, |_| Mark::Dead);
            if let Some(head) = ledger.head().await?
                && ledger.mark_of_job(&head, role).await? == mark
            {
                let error = self.queue.codecs().reveal(failure.error);
                return Ok(Some(Failure { error, ..failure }));
            }
        }
        Ok(None)
    }
}
