//! Each way to end a job has the same result for each kind of job.
//!
//! The rows of the table are the [ways](Way), and its columns the [kinds](Kind). In each cell the
//! job is found, its status is `Cancelled`, its keys are free, and it does not start. A backend
//! that lacks a capability returns an error that names it.

mod kinds;
mod row;

use std::time::Duration;

use futures_util::future::join_all;
use goqueue_core::{Job, JobId, JobStatus, Result, select::JobSelection, state::Cancelled};
use tokio::time::Instant;

use self::{
    kinds::{Kind, Subject},
    row::{Cell, Row},
};
use super::can_look_up;
use crate::{
    check::{not_applicable, promise},
    harness::Harness,
    tools::{parts::Parts, queue_name},
};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Way {
    Reference,
    /// `cancel_in`, and `cancel` after the commit for the jobs that it leaves.
    Transaction,
    /// This and the next three are selections.
    Ids,
    Keys,
    Tag,
    Name,
    CancelNamed,
    Purge,
    Replace,
    Batch,
    Workflow,
    /// `erase` reports the jobs, they are cancelled, and a second call deletes their outcomes.
    Erase,
}

impl Way {
    const ALL: [Self; 12] = [
        Self::Transaction,
        Self::Reference,
        Self::Ids,
        Self::Keys,
        Self::Tag,
        Self::Name,
        Self::CancelNamed,
        Self::Purge,
        Self::Replace,
        Self::Batch,
        Self::Workflow,
        Self::Erase,
    ];

    fn is_of_batch(self) -> bool {
        matches!(self, Self::Batch | Self::Workflow)
    }

    /// `replace` only ends the job that holds its key, and a reserved job only if that job was also
    /// enqueued with `replace`.
    fn applies_to(self, kind: Kind) -> bool {
        self != Self::Replace || !matches!(kind, Kind::Extra | Kind::Started | Kind::ReservedAhead)
    }
}

/// The checks that have failed, each with its column.
type Failures = Vec<(Kind, &'static str)>;

impl Row<'_> {
    /// Ends all jobs of the row. Returns the jobs that were found, if this way reports them.
    async fn end(&self) -> Result<Option<Vec<JobId>>> {
        let queue = &self.p.queue;
        let cells = self.cells.iter();
        let jobs = queue.jobs().queue(&self.queue);

        match self.way {
            Way::Reference => return self.cancel_by_reference().await.map(Some),
            Way::Transaction => return self.cancel_in_transactions().await.map(Some),
            Way::Ids => return cancel(jobs.ids(cells.map(|cell| cell.job.id()))).await,
            Way::Keys => {
                return cancel(jobs.unique_keys(cells.map(|cell| &cell.subject.key))).await;
            }
            Way::Tag => return cancel(jobs.tag(&self.tag)).await,
            Way::Name => return cancel(jobs.name(Subject::NAME)).await,
            Way::CancelNamed => queue.cancel_named(&self.queue, Subject::NAME).await?,
            Way::Purge => drop(queue.inspect()?.purge(&queue_name(&self.queue)).await?),
            Way::Replace => {
                for cell in cells {
                    cell.subject.successor(queue).await?;
                }
            }
            Way::Batch => {
                for id in cells.filter_map(|cell| cell.owner) {
                    queue.batch_by_id(id).cancel().await?;
                }
            }
            Way::Workflow => {
                for id in cells.filter_map(|cell| cell.owner) {
                    queue.workflow_by_id(id).cancel().await?;
                }
            }
            Way::Erase => {
                let erased = queue.erase(&self.tag).await?;
                self.cancel_by_reference().await?;

                let mut live = erased.live_jobs;
                live.retain(|(name, _)| name.as_str() == self.queue);
                let ids = Vec::from_iter(live.iter().map(|(_, id)| *id));
                return Ok(erased.has_searched_queues.then_some(ids));
            }
        }

        Ok(None)
    }

    /// Cancels each job through its `JobRef`, and returns the jobs that every call has found.
    async fn cancel_by_reference(&self) -> Result<Vec<JobId>> {
        let mut found = Vec::new();
        for Cell { subject, job, .. } in &self.cells {
            let mut is_found = !can_look_up(self.p) || job.info().await?.is_some();
            if (self.way, subject.kind) == (Way::Reference, Kind::Moved) {
                is_found &= job.run_now().await?;
            }

            is_found &= matches!(
                job.cancel().await?,
                Cancelled::Cancelled | Cancelled::Stopping
            );
            found.extend(is_found.then_some(job.id()));
        }

        Ok(found)
    }

    /// Returns the jobs for which `cancel_in` has the result that their kind should have.
    async fn cancel_in_transactions(&self) -> Result<Vec<JobId>> {
        let bench = &self.p.b;
        let mut found = Vec::new();

        for Cell {
            subject,
            job,
            lease,
            ..
        } in &self.cells
        {
            let result = bench.harness.cancel_in_transaction(&bench.store, job).await;
            let is_right = match (&result, subject.kind.option_outside_transactions()) {
                (None, _) => true,
                (Some(Ok(is_removed)), None) => *is_removed == lease.is_none(),
                (Some(Err(error)), Some(option)) => error.to_string().contains(option),
                _ => false,
            };
            found.extend(is_right.then_some(job.id()));

            if !matches!(result, Some(Ok(true))) {
                job.cancel().await?;
            }
        }

        Ok(found)
    }

    /// Returns whether the job is gone when the call returns, without the help of a worker.
    fn ends_at_once(&self, cell: &Cell) -> bool {
        can_look_up(self.p) && cell.lease.is_none()
    }

    async fn is_cancelled(cell: &Cell) -> bool {
        matches!(cell.job.status().await, Ok(JobStatus::Cancelled))
    }

    /// Enqueues a job with the keys of a cell. Returns false for a duplicate.
    async fn follow(&self, cell: &Cell) -> bool {
        let mut subject = cell.subject.clone();
        subject.is_unique &= self.has_exact_keys();
        let follower = subject.follower(&self.p.queue).await;
        !follower.expect("the call succeeds").is_duplicate()
    }

    /// Returns whether a condition comes true. It does not panic, so that one run shows all cells
    /// that fail.
    async fn eventually(&self, mut holds: impl AsyncFnMut() -> bool) -> bool {
        let bench = &self.p.b;
        let since = Instant::now();

        while !holds().await {
            if since.elapsed() > bench.patience() {
                return false;
            }
            bench.elapse(bench.timing.tolerance / 20).await;
        }

        true
    }

    async fn check(&self) -> Failures {
        let found = match self.end().await {
            Err(error) if self.is_refusal(&error) => return Vec::new(),
            found => found.unwrap_or_else(|error| panic!("{:?} failed: {error}", self.way)),
        };

        let mut failures = Failures::new();
        for cell in &self.cells {
            if found
                .as_ref()
                .is_some_and(|ids| !ids.contains(&cell.job.id()))
            {
                failures.push((cell.subject.kind, "is not found"));
            }
            if let Some(lease) = &cell.lease {
                self.client().release(lease, Duration::ZERO).await;
            }
        }

        if self.way == Way::Purge {
            // A purge leaves reserved jobs, so the guide pauses the queue first. Workers then
            // release them.
            self.end().await.expect("the queue is purged");
        }

        let followed = self.check_without_worker(&mut failures).await;
        let _worker = self.worker(&self.queue);
        for cell in &self.cells {
            let is_followed = followed.contains(&cell.subject.kind);
            self.check_with_worker(cell, is_followed, &mut failures)
                .await;
        }

        for Cell { subject, .. } in &self.cells {
            if self.p.notes.count(&subject.ran()) > 0 {
                failures.push((subject.kind, "starts"));
            }
        }
        if self.way == Way::Erase {
            self.check_erased(&mut failures).await;
        }

        failures
    }

    /// Returns the kinds whose followers are stored.
    async fn check_without_worker(&self, failures: &mut Failures) -> Vec<Kind> {
        let mut followed = Vec::new();
        for cell in self.cells.iter().filter(|cell| self.ends_at_once(cell)) {
            let kind = cell.subject.kind;
            // These ways record the end later, and only promise that the keys of the jobs can be
            // taken.
            let is_lazy =
                matches!(self.way, Way::CancelNamed | Way::Transaction) || self.way.is_of_batch();
            if !is_lazy && !Self::is_cancelled(cell).await {
                failures.push((kind, "is not cancelled at once"));
            }

            // After `replace`, the new job has the key until it has run.
            if self.way == Way::Replace {
                continue;
            }
            if self.follow(cell).await {
                followed.push(kind);
            } else {
                failures.push((kind, "does not free its unique key at once"));
            }
        }

        followed
    }

    async fn check_with_worker(&self, cell: &Cell, is_followed: bool, failures: &mut Failures) {
        let subject = &cell.subject;
        let notes = &self.p.notes;
        if Kind::SUSPENDED.contains(&subject.kind) {
            let signal = self.p.queue.signal(&subject.key, ()).await;
            signal.expect("the signal is sent");
        }

        if !self
            .eventually(async || Self::is_cancelled(cell).await)
            .await
        {
            failures.push((subject.kind, "does not end as cancelled"));
        }

        let has_followed = async || notes.count(&subject.followed()) > 0;
        if !is_followed && !self.eventually(async || self.follow(cell).await).await {
            failures.push((subject.kind, "keeps its unique key"));
        } else if !self.eventually(has_followed).await {
            failures.push((subject.kind, "blocks the next job"));
        }
    }

    async fn check_erased(&self, failures: &mut Failures) {
        let is_all_erased = async || {
            let erased = self.p.queue.erase(&self.tag).await;
            !erased.expect("the tag is erased").has_live()
        };
        let is_all_erased = self.eventually(is_all_erased).await;

        for cell in &self.cells {
            let status = cell.job.status().await;
            if !is_all_erased || !matches!(status, Ok(JobStatus::Gone | JobStatus::Unknown)) {
                failures.push((cell.subject.kind, "is not erased"));
            }
        }
    }
}

/// Cancels the jobs of a selection, and returns the jobs that the selection listed beforehand.
async fn cancel(jobs: JobSelection) -> Result<Option<Vec<JobId>>> {
    let mut list = jobs.list();
    let mut found = Vec::new();
    while let Some(job) = list.next().await {
        found.push(job?.id());
    }

    jobs.cancel().await?;
    Ok(Some(found))
}

pub(crate) async fn every_way_to_end_a_job_has_one_result_for_every_kind(h: &dyn Harness) {
    let p = Parts::new(h).await;
    if p.queue.inspect().is_err() {
        return not_applicable("no inspection");
    }

    let check = async |way: Way| {
        let failures = Row::new(&p, way).await.check().await.into_iter();
        Vec::from_iter(failures.map(|(kind, what)| format!("{way:?} × {kind:?}: the job {what}")))
    };

    let is_possible = |way: &Way| *way != Way::Transaction || p.b.can().transactional_enqueue;
    let failures = join_all(Way::ALL.into_iter().filter(is_possible).map(check))
        .await
        .concat();
    promise!(failures.is_empty(), "all cells pass"; "\n{}", failures.join("\n"));
}
