//! Finding and changing many jobs.
//!
//! [`Queue::jobs`] returns a [`JobSelection`]. Narrow it with conditions, and then list, count or
//! change its jobs. The command, the dashboard and the HTTP API use the same selection.
//!
//! ```
//! use goqueue_core::{Queue, Result, select::State};
//!
//! async fn withdraw_order(queue: &Queue) -> Result<()> {
//!     let order = queue.jobs().tag("order:7");
//!     let mut failing = order.clone().state(State::Retrying).list();
//!     while let Some(job) = failing.next().await {
//!         let job = job?;
//!         println!("{} has failed: {:?}", job.id(), job.error());
//!     }
//!     println!("cancelled {} jobs", order.cancel().await?.done);
//!     Ok(())
//! }
//! ```
//!
//! Guide: `docs/src/managing-jobs.md`.
//!
//! # Cost
//!
//! [`ids`](JobSelection::ids) and [`unique_keys`](JobSelection::unique_keys) use an index. With any
//! other condition, all jobs of the selected queues and states are read. Most calls read them
//! twice, because a job may change its state during the first pass. A selection keeps one page of
//! jobs and up to 250,000 ids in memory.
//!
//! With a [`tag`](JobSelection::tag), a [`group`](JobSelection::group), an
//! [`ordering_key`](JobSelection::ordering_key) or a [`name`](JobSelection::name), Redis and the SQL
//! backends search the waiting jobs themselves, and return only those that contain the text or have
//! more than 16 KiB. PostgreSQL has an index for a tag that up to 10,000 jobs have.
//!
//! A job that has started with `unique_until_started`, or was replaced while it ran, no longer
//! holds its unique key. `unique_keys` finds it by its ordering key. Redis and the memory driver
//! have no index for that, so they read the queue until they meet the job.
//!
//! If the selected jobs are at least a tenth of their queue, [`cancel`](JobSelection::cancel)
//! removes them in pages of 500. Otherwise each takes two calls, and so do children and jobs with
//! an ordering key or a group.
//!
//! SQS can only list and change dead letters, so select [`State::Dead`] there. Other calls return
//! [`Error::Unsupported`](crate::Error::Unsupported).

// The files:
//
// - Selecting: `condition.rs` and `state.rs` say which jobs are meant, `words.rs` matches texts,
//   and `job.rs` is one result.
// - Reading: `reader.rs` goes through the *lists*, one for each queue and state, and `cursor.rs` is
//   its position. `page.rs` reads one page, `filter.rs` lets the backend shorten it, and
//   `by_key.rs` looks up unique keys.
// - Listing and counting: `list.rs`, `summary.rs` and `retries.rs`.
// - Changing: `change.rs` runs the steps, `action.rs` orders the jobs, `chosen.rs` holds them, and
//   `position.rs` is the progress.
// - Parts of single actions: `moving.rs` for moves, `followed.rs` for retries, and `workflows.rs`
//   for cancellations.

mod action;
mod by_key;
mod change;
mod chosen;
mod condition;
mod cursor;
pub(crate) mod filter;
mod followed;
mod job;
mod list;
mod moving;
mod page;
mod position;
mod reader;
mod retries;
mod state;
mod summary;
mod words;
mod workflows;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    sync::Arc,
    time::Duration,
};

#[doc(hidden)]
pub use self::{
    action::Action,
    change::Details,
    condition::{PayloadValue, Redaction},
    followed::{Followed, OnFollowed, RetryAdvice},
    list::Listing,
    reader::Reader,
    retries::Retries,
    summary::Summary,
    words::has_words,
};
pub use self::{
    change::{Change, Changed},
    job::SelectedJob,
    list::JobList,
    state::State,
};
use self::{condition::Condition, state::States};
pub use crate::worker::monitor::runs::JobRun;
use crate::{
    dead_letter::DeadReason,
    error::Result,
    job::{JobId, Priority, shorten_key},
    queue::{Queue, former_keys},
    registry::note_linked_aliases,
};

/// Jobs that meet conditions, from [`Queue::jobs`].
///
/// Each method narrows the selection, also if you call it twice. So `.tag("a").tag("b")` selects
/// the jobs that have both tags. An invalid condition is reported by the call that reads the jobs.
#[derive(Clone, Debug)]
#[must_use = "a selection does nothing until its jobs are listed, counted or changed"]
pub struct JobSelection {
    backend: Queue,
    queues: BTreeSet<String>,
    states: States,
    conditions: Vec<Condition>,
    redaction: Option<Redaction>,
}

impl Queue {
    /// Selects the waiting jobs, running jobs and dead letters of all queues. The module
    /// [`select`](crate::select) has an example.
    ///
    /// A job that waits for other jobs of its workflow is in no queue yet, and is not selected.
    #[doc(alias("getJobs", "DeadSet", "RetrySet", "cancel_all_jobs", "retry_all_jobs"))]
    pub fn jobs(&self) -> JobSelection {
        JobSelection {
            backend: self.clone(),
            queues: BTreeSet::new(),
            states: States::ALL,
            conditions: Vec::new(),
            redaction: None,
        }
    }
}

impl JobSelection {
    fn with(mut self, condition: Condition) -> Self {
        self.conditions.push(condition);
        self
    }

    /// Selects the jobs of one queue.
    pub fn queue(mut self, name: impl Into<String>) -> Self {
        self.queues.insert(name.into());
        self
    }

    /// Selects the jobs in one state. [`State::Scheduled`] includes those that are
    /// [retrying](State::Retrying).
    pub fn state(self, state: State) -> Self {
        self.states([state])
    }

    /// Selects the jobs in any of these states, such as [`State::LIVE`].
    pub fn states(mut self, states: impl IntoIterator<Item = State>) -> Self {
        self.states = self.states.and(States::of(states));
        self
    }

    /// Selects the jobs with any of these ids.
    pub fn ids(self, ids: impl IntoIterator<Item = JobId>) -> Self {
        let ids = Vec::from_iter(BTreeSet::from_iter(ids));
        self.with(Condition::Ids(Arc::from(ids)))
    }

    /// Selects the jobs that were enqueued with any of these unique keys, also those that do not
    /// hold their key: a job with `unique_until_started` that has started, an extra job, or a
    /// running job that was replaced.
    ///
    /// The key of a job with `unique_by` is `NAME#VALUE`. It also selects the jobs that were
    /// stored under an [alias](crate::Job::ALIASES) of a type of this program.
    pub fn unique_keys(self, keys: impl IntoIterator<Item = impl Into<String>>) -> Self {
        note_linked_aliases();
        let stored_forms = |mut key: String| {
            let mut forms = former_keys(&key);
            shorten_key(&mut key);
            forms.push(key);
            forms
        };

        let keys = BTreeSet::from_iter(keys.into_iter().map(Into::into).flat_map(stored_forms));
        self.with(Condition::UniqueKeys(Arc::from(Vec::from_iter(keys))))
    }

    /// Selects the jobs with this ordering key.
    pub fn ordering_key(self, key: impl Into<String>) -> Self {
        self.with(Condition::OrderingKey(key.into()))
    }

    /// Selects the jobs that were enqueued with this name, such as `SendMail::NAME`.
    pub fn name(self, name: impl Into<String>) -> Self {
        self.with(Condition::Name(name.into()))
    }

    /// Selects the jobs that have exactly this tag.
    pub fn tag(self, tag: impl Into<String>) -> Self {
        self.with(Condition::Tag(tag.into()))
    }

    /// Selects the jobs of the group with this key.
    pub fn group(self, key: impl Into<String>) -> Self {
        self.with(Condition::Group(key.into()))
    }

    /// Selects the live jobs that were enqueued at least this long ago, and the dead letters that
    /// have died that long ago.
    pub fn older_than(self, age: Duration) -> Self {
        self.with(Condition::OlderThan(age))
    }

    /// Selects the live jobs that were enqueued at most this long ago, and the dead letters that
    /// have died since then.
    pub fn newer_than(self, age: Duration) -> Self {
        self.with(Condition::NewerThan(age))
    }

    /// Selects the running jobs whose [run](SelectedJob::run) has lasted at least this long. This
    /// needs a state store.
    pub fn running_for(self, least: Duration) -> Self {
        self.state(State::Running)
            .with(Condition::RunningFor(least))
    }

    /// Selects the jobs whose [error](SelectedJob::error) contains this text, ignoring case.
    ///
    /// A part of a number, a tag or a key does not count. So `limit of 100` is not in
    /// `limit of 100,000`.
    pub fn error(self, text: impl Into<String>) -> Self {
        self.with(Condition::Error(text.into()))
    }

    /// Selects the jobs with this value in their payload, as in `.payload("user.id", 42)`. A number
    /// in the path is a position in an array.
    ///
    /// The value is compared as text, and a JSON string without its quotes. A job whose payload
    /// cannot be decoded is not selected.
    pub fn payload(self, path: impl Into<String>, value: impl Display) -> Self {
        self.payload_value(PayloadValue::new(path.into(), value.to_string()))
    }

    /// Like [`payload`](Self::payload), for a condition that was parsed.
    #[doc(hidden)]
    pub fn payload_value(self, value: PayloadValue) -> Self {
        self.with(Condition::Payload(value))
    }

    /// Selects the dead letters with this reason.
    pub fn reason(self, reason: DeadReason) -> Self {
        self.with(Condition::Reason(reason))
    }

    /// Applies the conditions to errors and payloads as they are shown.
    #[doc(hidden)]
    pub fn redacted(mut self, redaction: Redaction) -> Self {
        self.redaction = Some(redaction);
        self
    }

    /// Cancels the live jobs, each as [`JobRef::cancel`](crate::JobRef::cancel) does.
    ///
    /// The order ensures that no selected job starts or fails because another one is cancelled
    /// first. A selection by tag without a state also has the jobs that still wait for others in a
    /// workflow. If the tag is the only condition and no queue is named, the batches and workflows
    /// with that tag are cancelled as a whole.
    pub fn cancel(&self) -> Change {
        self.change(Action::Cancel)
    }

    /// Stops the runs of the running jobs, each as [`JobRef::stop_run`](crate::JobRef::stop_run)
    /// does. Returns their number.
    ///
    /// # Errors
    /// An invalid condition, [`Error::Unsupported`](crate::Error::Unsupported) if the backend
    /// cannot list jobs, or as for [`JobRef::stop_run`](crate::JobRef::stop_run).
    pub async fn stop_runs(&self) -> Result<u64> {
        let mut running = self.clone().state(State::Running).list();
        let mut found = BTreeMap::<_, Vec<_>>::new();
        while let Some(job) = running.next().await.transpose()? {
            found.entry(job.queue().clone()).or_default().push(job.id());
        }

        for (queue, jobs) in &found {
            self.backend.stop_runs(queue, jobs).await?;
        }

        Ok(found.values().map(|jobs| jobs.len() as u64).sum())
    }

    /// Makes the scheduled and retrying jobs due now, as [`Queue::run_now`] does.
    pub fn run_now(&self) -> Change {
        self.change(Action::RunNow)
    }

    /// Puts the dead letters back into their queues, with all their attempts.
    ///
    /// A dead letter stays if a live job has its unique key, if its batch is cancelled, or if its
    /// deadline has passed.
    pub fn retry(&self) -> Change {
        self.change(Action::Retry)
    }

    /// Moves the waiting jobs to the end of another queue.
    ///
    /// A job keeps its id, its attempts, its due time, its keys, its steps and its place in a batch
    /// or workflow. A [`JobRef`](crate::JobRef) with the former queue still finds it. Each job
    /// moves in one atomic step, so a crash neither loses nor repeats it.
    ///
    /// These jobs stay, and count as [`unchanged`](Changed::unchanged):
    ///
    /// - A job whose unique key is taken in the other queue.
    /// - The jobs of an ordering key, unless all of them are selected and none is running. They
    ///   move together, since they would otherwise run out of order. Those of one key may be up to
    ///   10,000 jobs and 16 MiB.
    /// - A job that is cancelled, cannot be decoded, or needs a newer version of goqueue.
    ///
    /// Redis Cluster refuses the move, since its queues may be on different servers.
    pub fn move_to_queue(&self, queue: impl Into<String>) -> Change {
        self.change(Action::MoveToQueue(queue.into()))
    }

    /// Gives the waiting jobs another priority. A job keeps its due time, and its place among the
    /// jobs with its ordering key.
    pub fn move_to_priority(&self, priority: Priority) -> Change {
        self.change(Action::MoveToPriority(priority))
    }

    /// Begins any change.
    #[doc(hidden)]
    pub fn change(&self, action: Action) -> Change {
        Change::new(self.clone(), action)
    }
}
