//! Cancels what has a tag and is in no queue: batches, workflows, and the jobs that wait in workflows.
//!
//! This comes before any job leaves its queue. A workflow that lost one of its jobs first would fail
//! instead, and start its `after_end` jobs.

use std::time::Duration;

use parking_lot::Mutex;

use super::{JobSelection, SelectedJob, chosen::Chosen};
use crate::{
    backlog::few_at_a_time,
    batch::{
        BatchId, BatchState,
        end::workflow_job::WorkflowJob,
        list::CHUNK,
        records::{
            head::{Head, Kind},
            ledger::Ledger,
        },
    },
    driver::{JobInfo, JobState},
    error::Result,
    job::Envelope,
    outcome::Cancelled,
    queue::Queue,
    store::Pages,
};

/// A cancellation by tag.
pub(super) struct ByTag<'a> {
    pub(super) selection: &'a JobSelection,
    pub(super) tag: &'a str,
    /// When the change began. What was created later is left alone.
    pub(super) began: u64,
    /// The jobs that the change has found in queues.
    pub(super) chosen: &'a Chosen,
    pub(super) is_dry: bool,
    /// Gets the single jobs as they are cancelled, so that they also count after an error.
    pub(super) reached: &'a Mutex<Vec<(SelectedJob, Cancelled)>>,
}

impl ByTag<'_> {
    /// Returns the batches and workflows that are cancelled as a whole. Their jobs stay in the queues,
    /// for the caller to remove and count.
    pub(super) async fn cancel(&self) -> Result<Vec<BatchId>> {
        let queue = &self.selection.backend;
        let mut cancelled = Vec::new();
        if queue.state_store().is_none() {
            return Ok(cancelled);
        }

        let kinds: &[Kind] = if self.selection.is_whole_tag() {
            &[Kind::Workflow, Kind::Batch]
        } else {
            &[Kind::Workflow]
        };
        for &kind in kinds {
            let mut pages = Pages::of(CHUNK);
            while !pages.is_done() {
                let mut heads = queue.next_heads(kind, &mut pages).await?;
                // A fan-out is cancelled with its workflow.
                heads.retain(|(_, head)| head.parent.is_none() && head.created_at <= self.began);

                let whole = Vec::from_iter(heads.extract_if(.., |(_, head)| self.is_whole(head)));
                let cancels = whole.iter().map(|(ledger, _)| self.cancel_whole(ledger));
                cancelled.extend(
                    few_at_a_time(Vec::from_iter(cancels))
                        .await?
                        .into_iter()
                        .flatten(),
                );

                heads.retain(|(_, head)| self.goes_on(head));
                let jobs = WorkflowJob::with_tag(&heads, self.tag).await?;
                let by_workflow = jobs.chunk_by(|a, b| a.0.workflow() == b.0.workflow());
                few_at_a_time(Vec::from_iter(
                    by_workflow.map(|jobs| self.cancel_jobs(jobs)),
                ))
                .await?;
            }
        }

        Ok(cancelled)
    }

    fn is_whole(&self, head: &Head) -> bool {
        self.selection.is_whole_tag()
            && head.state == BatchState::Running
            && head.tags.iter().any(|own| own == self.tag)
    }

    /// Returns whether this is a workflow that may still release jobs after the change. One whose packed
    /// job is chosen ends with that job, and must release none before.
    fn goes_on(&self, head: &Head) -> bool {
        let packed = head.unpacked_by.as_ref();
        head.kind == Kind::Workflow
            && matches!(head.state, BatchState::Running | BatchState::Expired)
            && head.cancelled_at.is_none()
            && !packed.is_some_and(|(queue, id)| self.chosen.has(queue, *id))
    }

    async fn cancel_whole(&self, ledger: &Ledger) -> Result<Option<BatchId>> {
        let is_cancelled = self.is_dry || ledger.cancel_leaving_jobs().await?;
        Ok(is_cancelled.then_some(ledger.id))
    }

    /// Cancels the selected jobs of one workflow in their order, so that none releases another.
    async fn cancel_jobs(&self, jobs: &[(WorkflowJob, Envelope)]) -> Result<()> {
        let mut selected = Vec::new();
        for (job, declared) in jobs {
            if let Some(found) = self.select(job, declared).await? {
                selected.push((job, found));
            }
        }

        let by_queue = selected.chunk_by(|a, b| a.1.queue() == b.1.queue());
        for chunk in by_queue.flat_map(|jobs| jobs.chunks(CHUNK)) {
            let jobs = Vec::from_iter(chunk.iter().map(|(job, _)| *job));
            let are_cancelled = self.is_dry || WorkflowJob::cancel_together(&jobs).await?;

            for (_, job) in chunk {
                let result = if are_cancelled {
                    Cancelled::Cancelled
                } else {
                    // The workflow has pushed one of them.
                    let queue = &self.selection.backend;
                    queue.job(job.queue().as_str(), job.id()).cancel().await?
                };
                if matches!(result, Cancelled::Cancelled | Cancelled::Stopping) {
                    self.reached.lock().push((job.clone(), result));
                }
            }
        }
        Ok(())
    }

    /// Returns the job if it meets the conditions, and the change does not find it in a queue.
    async fn select(&self, job: &WorkflowJob, declared: &Envelope) -> Result<Option<SelectedJob>> {
        let queue = &self.selection.backend;
        let name = &declared.queue;
        let queues = &self.selection.queues;
        let is_in_other_queue = !queues.is_empty() && !queues.contains(name.as_str());
        if is_in_other_queue || self.chosen.has(name, declared.id) {
            return Ok(None);
        }

        let info = if job.is_waiting {
            JobInfo {
                id: declared.id,
                state: JobState::Scheduled,
                attempts: 0,
                due_in: Duration::ZERO,
                last_error: None,
                body: declared.encode(),
            }
        } else {
            let Some(info) = queue.look_up(name, declared.id).await? else {
                return Ok(None);
            };
            info
        };
        let selected = SelectedJob::of_live(queue, name, info, None);

        // The search of the queues misses a job that waits. It also misses one that the workflow has
        // enqueued since the change began, as while a person was confirming it.
        let is_missed = job.is_waiting || selected.since() >= Some(self.began);
        let is_match = self.selection.matches(&selected, self.began) == Some(true);
        Ok((is_missed && is_match).then_some(selected))
    }
}

/// Ends the jobs that these cancelled batches still have, as `Batch::cancel` does. Workers do the
/// same a few seconds later.
pub(super) async fn finish(queue: &Queue, cancelled: &[BatchId]) -> Result<()> {
    let finish = async |id: BatchId| Ledger::new(queue, id).cancel().await;
    let all = Vec::from_iter(cancelled.iter().copied().map(finish));
    few_at_a_time(all).await.map(drop)
}
