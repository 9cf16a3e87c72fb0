//! Cancels what has a tag and is in no queue: batches, workflows, and the jobs that wait in workflows.
//!
//! This comes before any job leaves its queue. A workflow that lost one of its jobs first would fail
//! instead, and start its `after_end` jobs.

use std::time::Duration;

use super::{JobSelection, SelectedJob, chosen::Chosen};
use crate::{
    backlog::few_at_a_time,
    batch::{
        BatchFilter, BatchId, BatchState,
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
}

/// What a cancellation by tag has cancelled, or would in a dry run.
#[derive(Default)]
pub(super) struct Reached {
    /// The batches and workflows. Their jobs stay in the queues, for the caller to remove and count.
    pub(super) whole: Vec<BatchId>,
    /// The jobs of other workflows. A running one is told to stop.
    pub(super) jobs: Vec<(SelectedJob, Cancelled)>,
}

impl ByTag<'_> {
    pub(super) async fn cancel(&self) -> Result<Reached> {
        let queue = &self.selection.backend;
        let mut reached = Reached::default();
        if queue.state_store().is_none() {
            return Ok(reached);
        }

        let running = BatchFilter {
            state: Some(BatchState::Running),
            created_before: Some(self.began),
            ..BatchFilter::default()
        };
        let is_whole = |(_, head): &(Ledger, Head)| {
            self.selection.is_whole_tag() && head.tags.iter().any(|own| own == self.tag)
        };

        for kind in [Kind::Workflow, Kind::Batch] {
            if kind == Kind::Batch && !self.selection.is_whole_tag() {
                break;
            }

            let mut pages = Pages::of(CHUNK);
            while !pages.is_done() {
                let mut heads = queue.next_heads(kind, &mut pages).await?;
                heads.retain(|(_, head)| running.matches(head));
                let (whole, others): (Vec<_>, Vec<_>) = heads.into_iter().partition(is_whole);

                let cancels = whole.iter().map(|(ledger, _)| self.cancel_whole(ledger));
                let cancelled = few_at_a_time(Vec::from_iter(cancels)).await?;
                reached.whole.extend(cancelled.into_iter().flatten());

                if kind == Kind::Workflow {
                    let jobs = WorkflowJob::with_tag(&others, self.tag).await?;
                    let by_workflow = jobs.chunk_by(|a, b| a.0.workflow() == b.0.workflow());
                    let cancels = by_workflow.map(|jobs| self.cancel_jobs(jobs));
                    let cancelled = few_at_a_time(Vec::from_iter(cancels)).await?;
                    reached.jobs.extend(cancelled.into_iter().flatten());
                }
            }
        }

        Ok(reached)
    }

    async fn cancel_whole(&self, ledger: &Ledger) -> Result<Option<BatchId>> {
        let is_cancelled = self.is_dry || ledger.cancel_leaving_jobs().await?;
        Ok(is_cancelled.then_some(ledger.id))
    }

    /// Cancels the selected jobs of one workflow in their order, so that none releases another.
    async fn cancel_jobs(
        &self,
        jobs: &[(WorkflowJob, Envelope)],
    ) -> Result<Vec<(SelectedJob, Cancelled)>> {
        let mut cancelled = Vec::new();
        for (job, declared) in jobs {
            let Some(selected) = self.select(job, declared).await? else {
                continue;
            };

            let result = if self.is_dry || job.cancel().await? {
                Cancelled::Cancelled
            } else {
                let queue = &self.selection.backend;
                let in_queue = queue.job(declared.queue.as_str(), declared.id);
                in_queue.cancel().await?
            };
            if matches!(result, Cancelled::Cancelled | Cancelled::Stopping) {
                cancelled.push((selected, result));
            }
        }
        Ok(cancelled)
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

        // The workflow goes on while a person confirms the change. The search of the queues leaves out
        // what was enqueued since the change began, and finds all else.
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
