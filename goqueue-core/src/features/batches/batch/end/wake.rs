//! Passes the end of a batch on to the packed jobs that wait for it. `running/packed.rs` has their
//! side, and `records/mod.rs` explains the terms.
//!
//! Each side writes first and reads afterwards. The caller that ends the batch writes the head, and
//! then makes the job due, which does nothing while the job runs. The job's worker releases the
//! job, and then reads the head. If the caller is lost, the one that repairs the batch wakes the
//! job.

use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use crate::{
    batch::{
        BatchId, BatchState,
        records::{
            head::{Head, ON_END, ON_SUCCESS},
            ledger::Ledger,
            marks::Mark,
        },
        running::advance::{End, NO_REPAIR},
    },
    codec::StoredValue,
    driver::JobState,
    ending::Cause,
    error::Result,
    job::{Envelope, JobId, Priority, QueueName, membership::Role, parent::Parent},
    queue::Queue,
    wait::{family::end_calls_now, record::Ending, wake::run_now},
};

/// What waits for a packed job.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Caller {
    /// It is a child.
    Parent(Parent),
    /// It is a job of this workflow.
    Workflow(BatchId, Role),
}

impl Caller {
    pub(crate) fn of(packed: &Envelope) -> Option<Self> {
        match (&packed.parent, &packed.batch) {
            (Some(parent), _) => Some(Self::Parent(Parent::clone(parent))),
            (None, Some(of)) if of.role != Role::Start => Some(Self::Workflow(of.id, of.role)),
            _ => None,
        }
    }
}

impl Ledger {
    /// Lets the packed jobs of a batch that has ended end too. Safe to repeat. Boxed, since their
    /// ends may end further batches.
    pub(crate) fn wake_packed_jobs<'a>(&'a self, head: &'a Head) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let mut is_any_woken = false;
            if self.queue.can_look_up() {
                for (queue, job) in head.packed_jobs() {
                    is_any_woken |= self.wake(queue, *job, head.state).await?;
                }
            }

            // The packed job may have ended as dead already, after a failure or the deadline. It
            // does not run again by itself, so its caller has to be told here.
            let may_be_late = head.has_failure || !is_any_woken;
            if head.state == BatchState::Succeeded && may_be_late {
                self.report_success(head).await?;
            }
            Ok(())
        })
    }

    /// Wakes the packed jobs if the batch has ended. This follows each way in which one comes to wait,
    /// since an end just before that has found no job to wake.
    pub(crate) async fn wake_if_ended(&self) -> Result<()> {
        let Some(head) = self.head().await? else {
            return Ok(());
        };
        // The caller that has ended the batch is still pushing a callback, and wakes the job afterwards.
        // A job that came back now would push a second copy of that callback.
        let is_unpushed = |callback| head.dependents.get(callback) == Mark::Released;
        if is_unpushed(ON_SUCCESS) || is_unpushed(ON_END) {
            return Ok(());
        }

        // Waking it during a retry would only bring it back here, in a loop.
        if !self.goes_on(&head).await? {
            self.wake_packed_jobs(&head).await?;
        }
        Ok(())
    }

    /// Returns whether the job was found.
    pub(crate) async fn wake(
        &self,
        queue: &QueueName,
        job: JobId,
        state: BatchState,
    ) -> Result<bool> {
        let Some((queue, found)) = self.queue.follow(queue, job).await? else {
            return Ok(false);
        };
        if state == BatchState::Cancelled {
            // This needs no worker, and frees the keys of a job that is delayed or blocked.
            let cause = Cause::BatchCancelled;
            self.queue.end_job(&queue, job, cause).await?;
            return Ok(true);
        }

        if found.state == JobState::Scheduled {
            run_now(&self.queue, &queue, &[job]).await?;
        }
        // A job that is ready has become due for a check, and may be behind a backlog too.
        if found.state != JobState::Running {
            let priority = Envelope::decode(&found.body).map(|job| job.priority);
            let priority = priority.unwrap_or_default();
            self.queue.move_to_front(&queue, priority, &[job]).await;

            // A worker ends it even if it cannot be reserved (`running/packed_end.rs`).
            match &self.ended {
                Some(worker) => drop(worker.send((queue, job))),
                None => drop(self.check_at(self.now().await?).await?),
            }
        }
        Ok(true)
    }

    async fn report_success(&self, head: &Head) -> Result<()> {
        match (&head.caller, &head.unpacked_by) {
            (Some(Caller::Parent(parent)), Some((_, job))) => {
                let success = Ending::of(StoredValue::default()).of_child(*job);
                end_calls_now(&self.queue, vec![(parent.clone(), success)]).await
            }
            (Some(Caller::Workflow(id, role)), _) => {
                let outer = self.other(*id);
                outer
                    .record(&[End::new(*role, Mark::Succeeded)], NO_REPAIR)
                    .await
            }
            _ => Ok(()),
        }
    }
}

impl Queue {
    /// Lets jobs go before the backlog of a queue, since a job that stood for them has waited for its
    /// turn already. If that fails, they wait a second time.
    pub(crate) async fn move_to_front(
        &self,
        queue: &QueueName,
        priority: Priority,
        jobs: &[JobId],
    ) {
        let Some(transfer) = self.driver().transfer().filter(|_| !jobs.is_empty()) else {
            return;
        };

        let call = transfer.move_to_front(queue, priority, jobs);
        if let Err(error) = self.within_deadline("move jobs", call).await {
            tracing::debug!(%error, %queue, "failed to move jobs to the front of their queue");
        }
    }
}
