//! Erases what is stored of the jobs, batches and workflows with a tag.
//!
//! Records are deleted before the job or batch through which they are found, so an interrupted call
//! can be repeated. Only finished jobs have an index of tags. Queues, dead letters and the state
//! store are read in full.

mod records;

use std::collections::BTreeSet;

use self::records::may_be_retried;
use crate::{
    attempts,
    batch::{BatchId, creation::start::visit_jobs, records::head::Kind},
    driver::{Inspect, InspectCapability, JobState, RunField, RunPosition, Selection},
    error::Result,
    finished::FinishedOutcome,
    job::{Envelope, JobId, QueueName, check_tag},
    outcome::outcome_key,
    queue::Queue,
    select::filter::peek_with_tag,
    step,
    store::{Pages, Write},
    wait::family,
};

/// The number of items per call.
const CHUNK: usize = 500;

/// What [`Queue::erase`] has deleted, and what is still live.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Erased {
    /// The number of dead letters that were deleted.
    pub dead_letters: u64,
    /// The number of finished jobs that were deleted.
    pub finished_jobs: u64,
    /// The number of batches that were deleted.
    pub batches: u64,
    /// The number of workflows that were deleted.
    pub workflows: u64,
    /// The jobs with the tag that wait or run, with their queues. Also those with steps that are
    /// not known to have ended, since they may be in another backend with the same state store.
    pub live_jobs: Vec<(QueueName, JobId)>,
    /// The batches with the tag that have not ended, or whose jobs are still in a queue.
    pub live_batches: Vec<BatchId>,
    /// The workflows with the tag that have not ended, or whose jobs are still in a queue.
    pub live_workflows: Vec<BatchId>,
    /// Whether the queues were searched for live jobs. SQS cannot list them.
    pub has_searched_queues: bool,
}

impl Erased {
    /// Returns whether something with the tag is known to be left. Erase again when it has ended.
    #[must_use]
    pub fn has_live(&self) -> bool {
        !(self.live_jobs.is_empty()
            && self.live_batches.is_empty()
            && self.live_workflows.is_empty())
    }
}

/// Returns whether a job has a tag, or is a `BatchStart` that contains a job with the tag.
fn has_tag(body: &[u8], tag: &str) -> bool {
    let mut has_tag = false;
    if let Ok(job) = Envelope::decode(body) {
        visit_jobs(&job, &mut |job| {
            has_tag |= job.tags.iter().any(|own| own == tag);
        });
    }
    has_tag
}

impl Queue {
    /// Deletes the dead letters, finished jobs, and ended batches and workflows with a tag, and the
    /// results, errors and steps of all jobs with it that have ended. Children and added members
    /// have the tags of their parents. What has not ended stays, and is reported. Safe to repeat.
    ///
    /// It reads all dead letters and records, and searches the queues as a selection by tag does.
    /// It also deletes the payloads and outputs of tagged jobs in batches and workflows that lack
    /// the tag.
    ///
    /// ```
    /// # async fn example(queue: goqueue_core::Queue) -> goqueue_core::Result<()> {
    /// let erased = queue.erase("customer:7").await?;
    /// if erased.has_live() {
    ///     println!("{} jobs have not ended yet", erased.live_jobs.len());
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// An invalid tag, [`Error::Unsupported`](crate::Error::Unsupported) if the backend cannot list
    /// dead letters, or the error of a backend. Then a part may have been erased.
    pub async fn erase(&self, tag: impl AsRef<str>) -> Result<Erased> {
        let tag = tag.as_ref();
        let inspect = self.inspect()?;
        check_tag(tag)?;

        let mut erased = Erased {
            has_searched_queues: self.capabilities().inspect == InspectCapability::Full,
            ..Erased::default()
        };

        // Batches and workflows come before the queues, since erasing a cancelled one removes its
        // jobs.
        if self.optional_store().is_some() {
            // Workflows first, since the batches into which they fan out stay as long as they do.
            (erased.workflows, erased.live_workflows) =
                self.erase_batches(Kind::Workflow, tag).await?;
            (erased.batches, erased.live_batches) = self.erase_batches(Kind::Batch, tag).await?;
        }

        // Live jobs are read before dead letters and finished jobs, so that a job which ends
        // meanwhile is either reported or erased.
        for name in inspect.queues().await? {
            if erased.has_searched_queues {
                let live = live_jobs(inspect, &name, tag).await?;
                erased
                    .live_jobs
                    .extend(live.into_iter().map(|id| (name.clone(), id)));
            }
            erased.dead_letters += self.erase_dead_letters(inspect, &name, tag).await?;
        }

        // The children of dead letters may have been cancelled since they were listed.
        let mut live = Vec::new();
        for (name, id) in std::mem::take(&mut erased.live_jobs) {
            if erased.dead_letters == 0 || self.has_job(&name, id).await? {
                live.push((name, id));
            }
        }
        erased.live_jobs = live;

        if self.has_finished_store() {
            let live = BTreeSet::from_iter(erased.live_jobs.iter().map(|(_, id)| *id));
            erased.finished_jobs = self.erase_finished(tag, &live).await?;
        }
        self.erase_tagged_records(tag, &mut erased).await?;

        // Wipe even if nothing was found: the deleted row of a job that has succeeded may still be in
        // the backend's files.
        let others = self
            .state_lender()
            .into_iter()
            .chain(self.finished_lender());
        for backend in Vec::from_iter(others.chain([&**self.driver()])) {
            backend.wipe_deleted().await?;
        }
        Ok(erased)
    }

    async fn erase_dead_letters(
        &self,
        inspect: &dyn Inspect,
        name: &QueueName,
        tag: &str,
    ) -> Result<u64> {
        let mut pages = Pages::of(CHUNK);
        let mut found = Vec::new();
        while let Some(letters) = pages.next(|page| inspect.dead_letters(name, page)).await? {
            found.extend(
                letters
                    .iter()
                    .filter(|one| has_tag(&one.body, tag))
                    .map(|one| one.id),
            );
        }

        let mut erased = 0;
        for ids in found.chunks(CHUNK) {
            if let Some(store) = self.optional_store() {
                // Children go on when their parent dies.
                family::leave(
                    self,
                    step::index::indexed(store, ids)
                        .await?
                        .into_iter()
                        .collect(),
                    &[],
                )
                .await?;
            }

            self.erase_records(ids).await?;
            erased += inspect
                .delete_dead(name, Selection::Ids(ids.to_vec()))
                .await?;
        }

        Ok(erased)
    }

    /// Deletes the runs with the tag, including the earlier attempts of live jobs. Returns the
    /// number of finished jobs.
    async fn erase_finished(&self, tag: &str, live: &BTreeSet<JobId>) -> Result<u64> {
        const ERASE: &str = "erase finished jobs";

        let store = self.finished_store().await?;
        let mut ended = BTreeSet::new();
        let mut before = RunPosition::new(RunPosition::MAX, 0);

        loop {
            let list = store.list_runs(Some((RunField::Tag, tag)), before, CHUNK);
            let runs = self.within_deadline(ERASE, list).await?;
            let Some(last) = runs.last() else {
                return Ok(ended.len() as u64);
            };
            before = last.position;

            let ends = runs
                .iter()
                .filter(|run| FinishedOutcome::of(&run.outcome).is_some());
            // Runs are listed newest first, so this is the last end of each job.
            let mut last_ends = Vec::from_iter(ends.filter(|run| ended.insert(run.id)));
            last_ends.retain(|run| !live.contains(&run.id));

            if let Some(records) = self.optional_store() {
                let dead = last_ends
                    .iter()
                    .filter(|run| FinishedOutcome::of(&run.outcome) == Some(FinishedOutcome::Dead));
                let dead = Vec::from_iter(dead.map(|run| run.id));
                let kept = may_be_retried(records, &dead).await?;
                last_ends.retain(|run| !kept.contains(&run.id));
            }

            let ids = Vec::from_iter(last_ends.iter().map(|run| run.id));
            self.erase_records(&ids).await?;

            let positions = Vec::from_iter(runs.iter().map(|run| run.position));
            self.within_deadline(ERASE, store.delete_runs(&positions))
                .await?;
        }
    }

    /// Deletes what the state store has of jobs that have ended.
    async fn erase_records(&self, jobs: &[JobId]) -> Result<()> {
        let Some(store) = self.optional_store() else {
            return Ok(());
        };

        let jobs = Vec::from_iter(BTreeSet::from_iter(jobs.iter().copied()));
        for job in step::index::indexed(store, &jobs).await? {
            family::delete_records(self, job).await?;
        }

        let keys = jobs
            .iter()
            .flat_map(|id| [outcome_key(*id), attempts::key(*id)]);
        let deletions = Vec::from_iter(keys.map(Write::delete));
        store.write(deletions).await.map(drop)
    }
}

async fn live_jobs(inspect: &dyn Inspect, name: &QueueName, tag: &str) -> Result<BTreeSet<JobId>> {
    use JobState::{Ready, Running, Scheduled};

    let mut found = BTreeSet::new();
    // A job that fails meanwhile goes from running to scheduled.
    for state in [Running, Scheduled, Ready, Running] {
        let peek = async |page| Ok(peek_with_tag(inspect, name, state, tag, page).await?.page);
        let mut pages = Pages::of(CHUNK);
        while let Some(jobs) = pages.next(&peek).await? {
            found.extend(
                jobs.iter()
                    .filter(|job| has_tag(&job.body, tag))
                    .map(|job| job.id),
            );
        }
    }

    Ok(found)
}
