//! Selects many workflows. `repair.rs` changes them.

use std::{collections::BTreeMap, time::Duration};

use serde::Serialize;

use super::repair::{Action, Repair};
use crate::{
    batch::{
        BatchFilter, BatchId, BatchStart, BatchState,
        list::CHUNK,
        records::{
            head::{Head, Kind},
            ledger::Ledger,
        },
    },
    driver::JobState,
    error::{Error, Result, capability},
    job::{Envelope, QueueName},
    queue::Queue,
    store::{Pages, millis},
};

/// Workflows that meet conditions, from [`Queue::select_workflows`].
///
/// Each method narrows the selection, also if you call it twice. No condition has an index, so the
/// calls read all workflows that are kept, 250 at a time.
#[derive(Clone, Debug)]
#[must_use = "a selection does nothing until its workflows are counted or changed"]
pub struct WorkflowSelection {
    pub(super) queue: Queue,
    pub(super) conditions: Vec<Condition>,
}

#[derive(Clone, Debug, Serialize)]
pub(super) enum Condition {
    Name(String),
    NameContains(String),
    Tag(String),
    State(BatchState),
    OlderThan(Duration),
    NewerThan(Duration),
}

impl Condition {
    /// Ages count back from `now`.
    fn filter(&self, now: u64) -> Result<BatchFilter> {
        let mut filter = BatchFilter::default();
        let ago = |age: &Duration| Some(now.saturating_sub(millis(*age)));

        match self {
            // An empty text most likely comes from an unset variable.
            Self::Name(text) | Self::NameContains(text) | Self::Tag(text)
                if text.trim().is_empty() =>
            {
                return Err(Error::Invalid {
                    what: "condition",
                    given: text.clone(),
                    allowed: "some text for a name or a tag",
                });
            }
            Self::Name(name) => filter.name = Some(name.clone()),
            Self::NameContains(text) => filter.name_contains = Some(text.clone()),
            Self::Tag(tag) => filter.tag = Some(tag.clone()),
            Self::State(state) => filter.state = Some(*state),
            Self::OlderThan(age) => filter.created_before = ago(age),
            Self::NewerThan(age) => filter.created_after = ago(age),
        }
        Ok(filter)
    }
}

impl Queue {
    /// Selects all workflows that are kept. Narrow the selection, and then count, rerun, retry or
    /// cancel them.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # async fn example(queue: goqueue_core::Queue) -> goqueue_core::Result<()> {
    /// let day = Duration::from_secs(24 * 3600);
    /// let invoices = queue.select_workflows().name("invoice").newer_than(day);
    /// let repaired = invoices.rerun_from("total").await?;
    /// println!("{} of {} run again", repaired.done, repaired.matched);
    /// # Ok(()) }
    /// ```
    pub fn select_workflows(&self) -> WorkflowSelection {
        WorkflowSelection {
            queue: self.clone(),
            conditions: Vec::new(),
        }
    }
}

impl WorkflowSelection {
    fn with(mut self, condition: Condition) -> Self {
        self.conditions.push(condition);
        self
    }

    /// Selects the workflows with exactly this name.
    pub fn name(self, name: impl Into<String>) -> Self {
        self.with(Condition::Name(name.into()))
    }

    /// Selects the workflows with this text in their name, ignoring case.
    pub fn name_contains(self, text: impl Into<String>) -> Self {
        self.with(Condition::NameContains(text.into()))
    }

    /// Selects the workflows that have exactly this tag.
    pub fn tag(self, tag: impl Into<String>) -> Self {
        self.with(Condition::Tag(tag.into()))
    }

    /// Selects the workflows in this state.
    pub fn state(self, state: BatchState) -> Self {
        self.with(Condition::State(state))
    }

    /// Selects the workflows that were created at least this long ago.
    pub fn older_than(self, age: Duration) -> Self {
        self.with(Condition::OlderThan(age))
    }

    /// Selects the workflows that were created at most this long ago.
    pub fn newer_than(self, age: Duration) -> Self {
        self.with(Condition::NewerThan(age))
    }

    /// Counts the workflows.
    ///
    /// # Errors
    /// An empty name or tag, [`Error::Unsupported`] without a state store, or its error.
    pub async fn count(&self) -> Result<u64> {
        let now = self.queue.store(capability::BATCHES)?.now().await?;
        let mut scan = self.scan(now)?;

        let mut count = 0;
        while let Some(heads) = scan.next().await? {
            count += heads.iter().filter(|(_, head)| scan.matches(head)).count() as u64;
        }
        Ok(count)
    }

    /// Runs each workflow again from the job with this name, as
    /// [`Workflow::rerun_from`](super::Workflow::rerun_from) does. One that is still running, or has
    /// no such job, stays as it is. So does a cancelled one, unless the selection names that state.
    pub fn rerun_from(&self, job: impl Into<String>) -> Repair {
        Repair::new(self, Action::RerunFrom(job.into()))
    }

    /// Continues each workflow that has dead letters, as [`Workflow::retry`](super::Workflow::retry)
    /// does.
    #[doc(alias("continue", "resume"))]
    pub fn retry(&self) -> Repair {
        Repair::new(self, Action::Retry)
    }

    /// Cancels each workflow that has not ended, as [`Workflow::cancel`](super::Workflow::cancel)
    /// does. Except on SQS, that includes the packed ones that no worker has unpacked yet, so this also
    /// searches the jobs of all queues.
    pub fn cancel(&self) -> Repair {
        Repair::new(self, Action::Cancel)
    }

    pub(super) fn names_cancelled(&self) -> bool {
        let mut conditions = self.conditions.iter();
        conditions.any(|one| matches!(one, Condition::State(BatchState::Cancelled)))
    }

    /// Begins to read the workflows that were created up to `now`.
    pub(super) fn scan(&self, now: u64) -> Result<Scan<'_>> {
        let mut filters = vec![Condition::OlderThan(Duration::ZERO).filter(now)?];
        for condition in &self.conditions {
            filters.push(condition.filter(now)?);
        }

        Ok(Scan {
            queue: &self.queue,
            filters,
            pages: Pages::of(CHUNK),
        })
    }
}

/// A pass over all workflows, the newest first.
pub(super) struct Scan<'a> {
    queue: &'a Queue,
    filters: Vec<BatchFilter>,
    pages: Pages,
}

impl Scan<'_> {
    /// Returns some more workflows, whether or not they match.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<(Ledger, Head)>>> {
        if self.pages.is_done() {
            return Ok(None);
        }
        let heads = self.queue.next_heads(Kind::Workflow, &mut self.pages);
        heads.await.map(Some)
    }

    /// Returns the matching workflows whose packed jobs are in a queue, with the names of their jobs.
    /// Such a workflow has no head until it is unpacked. `now` is the time of the store.
    pub(super) async fn packed(&self, now: u64) -> Result<BTreeMap<BatchId, Vec<String>>> {
        let mut found = BTreeMap::new();
        if !self.queue.can_look_up() {
            return Ok(found);
        }

        for name in &self.queue.driver_inspect()?.queues().await? {
            // In the order in which a job passes them, so that one that moves is not missed.
            for state in [JobState::Scheduled, JobState::Ready, JobState::Running] {
                let peek = |page| self.queue.packed_jobs(name, state, page);
                let mut pages = Pages::of(CHUNK);
                while let Some(jobs) = pages.next(&peek).await? {
                    found.extend(
                        jobs.iter()
                            .filter_map(|job| self.inside(name, &job.body, now)),
                    );
                }
            }
        }
        Ok(found)
    }

    /// Returns the workflow inside a stored job, if there is one and it matches.
    fn inside(&self, queue: &QueueName, body: &[u8], now: u64) -> Option<(BatchId, Vec<String>)> {
        let job = Envelope::decode(body).ok().filter(Envelope::is_packed)?;
        let start = BatchStart::of(&job, queue).ok()?;
        let id = start.id();

        let (mut head, graph) = start.into_workflow()?;
        // The scan leaves out what was created after `now`, and the producer's clock may be ahead.
        head.created_at = job.enqueued_at.min(now);
        let names = graph.0.into_iter().map(|node| node.name);
        self.matches(&head).then(|| (id, names.collect()))
    }

    pub(super) fn matches(&self, head: &Head) -> bool {
        let is_kept = !head.is_deleted && !head.is_erased;
        is_kept && self.filters.iter().all(|filter| filter.matches(head))
    }
}
