//! Changes the selected jobs in steps.
//!
//! Ids are collected before their jobs are changed. So a change affects what was confirmed, and a retry that fails again is not
//! run until its attempts are used up. What is enqueued after the change has begun is left alone.

use std::collections::{BTreeMap, BTreeSet};

use goqueue_core::{
    Envelope, Error, JobId, Queue, QueueName, Result, driver::Selection, state::Cancelled,
};
use serde::Serialize;
use serde_json::{Value, json};

use super::{Listed, Search, Selector, State, Summary, workflows};
use crate::{
    dashboard::invalid,
    report::{can_page, human::now},
};

/// How many jobs one call changes: few enough to react to an interrupt.
const CHUNK: usize = 200;
/// A job from further in the future than this has a wrong time, in milliseconds.
const WRONG_TIME: u64 = 24 * 3_600_000;

pub(crate) type Jobs = BTreeMap<QueueName, BTreeSet<JobId>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Cancel,
    RunNow,
    Retry,
    Delete,
}

impl Action {
    /// Returns the states of the jobs that it can change.
    pub fn states(self) -> &'static [State] {
        match self {
            Self::Cancel => &State::LIVE,
            Self::RunNow => &[State::Scheduled],
            Self::Retry | Self::Delete => &[State::Dead],
        }
    }

    /// Returns the tag if this cancels all jobs with it, whatever their queue and state.
    pub fn whole_tag<'a>(
        self,
        selector: &'a Selector,
        queue: Option<&QueueName>,
        states: &[State],
    ) -> Option<&'a str> {
        let rest = Selector {
            tag: None,
            ..selector.clone()
        };
        let is_whole =
            self == Self::Cancel && queue.is_none() && states == State::LIVE && rest.is_empty();
        selector.tag.as_deref().filter(|_| is_whole)
    }

    /// Returns what one of those jobs is called.
    pub fn noun(self) -> &'static str {
        match self {
            Self::Cancel | Self::RunNow => "job",
            Self::Retry | Self::Delete => "dead letter",
        }
    }
}

/// What a change has done so far.
#[derive(Clone, Copy, Debug, Default, Serialize)]
#[non_exhaustive]
pub struct Counts {
    pub done: u64,
    /// Running jobs that were told to stop.
    pub stopping: u64,
    /// Jobs that had left their state, and dead letters whose unique key is taken or whose batch is cancelled.
    pub unchanged: u64,
    /// The batches and workflows that were cancelled as a whole.
    pub workflows: u64,
}

/// One action on the jobs of one queue or of all.
#[derive(Debug)]
pub struct Change {
    backend: Queue,
    action: Action,
    queue: Option<QueueName>,
    states: Vec<State>,
    /// When the change began, in milliseconds since the Unix epoch.
    pub(crate) before: u64,
    /// Whether that is when a page was made, on which a person has seen the dead letters.
    pub(crate) is_of_page: bool,
    search: Option<Search>,
    /// Whether the lists are read once more after this search.
    repeats: bool,
    /// The jobs that are chosen, and not changed yet.
    pub(crate) jobs: Jobs,
    /// Likewise the children among the jobs to cancel. They come last, since a parent dies if its child is cancelled first.
    pub(crate) children: Jobs,
    /// The number of jobs that were read.
    pub checked: u64,
    pub summary: Summary,
    pub counts: Counts,
}

impl Change {
    /// Begins a change of these jobs.
    pub fn of_ids(backend: &Queue, action: Action, jobs: Jobs) -> Self {
        Self {
            backend: backend.clone(),
            action,
            queue: None,
            states: Vec::new(),
            before: now(),
            is_of_page: false,
            search: None,
            repeats: false,
            jobs,
            children: Jobs::new(),
            checked: 0,
            summary: Summary::default(),
            counts: Counts::default(),
        }
    }

    /// Begins a change of jobs in these states, or goes on at the [`position`](Self::position) of an earlier request.
    pub async fn new(
        backend: &Queue,
        action: Action,
        queue: Option<&QueueName>,
        states: &[State],
        position: Option<&str>,
    ) -> Result<Self> {
        if states
            .iter()
            .any(|state| !action.states().contains(&state.listed()))
        {
            let given = Vec::from_iter(states.iter().map(|state| state.as_str())).join(", ");
            return Err(invalid(
                "job state",
                Some(&given),
                "one that this action can change",
            ));
        }
        if action == Action::RunNow {
            // A backend that cannot do it says so before it is asked for a list.
            backend
                .run_now(queue.map_or("default", QueueName::as_str), &[])
                .await?;
        }
        let mut change = Self::of_ids(backend, action, Jobs::new());
        // A job that moves to an earlier list, or to an earlier place in its list, is found the second time.
        change.repeats = action == Action::Cancel;
        let mut at = None;
        if let Some(position) = position {
            let parts = position.split_once('/').and_then(|(before, rest)| {
                let (repeats, at) = rest.split_once('/')?;
                Some((before.parse().ok()?, repeats == "1", at))
            });
            let unknown = || invalid("cursor", Some(position), "the `next` of an earlier request");
            let (before, repeats, rest) = parts.ok_or_else(unknown)?;
            (change.before, change.repeats) = (before, repeats);
            at = Some(rest).filter(|at| !at.is_empty());
        }
        change.search = Some(Search::new(backend, queue, states, at).await?);
        (change.queue, change.states) = (queue.cloned(), states.into());
        Ok(change)
    }

    /// Reads each list only once, for a caller that only counts.
    pub fn search_once(&mut self) {
        self.repeats = false;
    }

    /// Reads no further.
    pub(crate) fn end_search(&mut self) {
        (self.search, self.repeats) = (None, false);
    }

    /// Returns whether the page that is read next is read again later.
    pub(crate) fn repeats(&self) -> bool {
        self.repeats && self.search.as_ref().is_some_and(|search| !search.is_done())
    }

    pub fn is_searching(&self) -> bool {
        self.repeats || self.search.as_ref().is_some_and(|search| !search.is_done())
    }

    /// Returns where the search would go on, unless it has ended.
    pub fn position(&self) -> Option<String> {
        let search = self.search.as_ref().filter(|_| self.is_searching())?;
        let (repeats, at) = (self.repeats(), search.position());
        Some(format!(
            "{}/{}/{}",
            self.before,
            u8::from(repeats),
            at.unwrap_or_default()
        ))
    }

    /// Returns the number of jobs that are chosen, and not changed yet.
    pub fn left(&self) -> u64 {
        let all = self.jobs.values().chain(self.children.values());
        all.map(|ids| ids.len() as u64).sum()
    }

    /// Returns those of one queue.
    pub fn ids(&self, queue: &QueueName) -> Vec<JobId> {
        Vec::from_iter(self.jobs.get(queue).into_iter().flatten().copied())
    }

    /// Reads one page, and chooses its jobs that are meant. `is_meant` also gets the time at which ages count, and returns `None`
    /// if it cannot tell.
    pub async fn choose(
        &mut self,
        mut is_meant: impl FnMut(&Listed, u64) -> Option<bool> + Send,
    ) -> Result<()> {
        let Some(search) = &mut self.search else {
            return Ok(());
        };
        if search.is_done() && self.repeats {
            *search = Search::new(&self.backend, self.queue.as_ref(), &self.states, None).await?;
            self.repeats = false;
        }
        let (before, checked, unreadable) =
            (self.before, search.checked, &mut self.summary.unreadable);
        let later = before.saturating_add(1)..now().saturating_add(WRONG_TIME);
        // A job that dies again keeps its place in the list, and the clock of the backend may be ahead.
        let takes_later_deaths = !self.is_of_page && can_page(&self.backend);
        let is_last_pass = !self.repeats;
        let mut is_meant = |job: &Listed| {
            let is_meant = match job.since() {
                Some(since)
                    if later.contains(&since) && !(takes_later_deaths && job.dead().is_some()) =>
                {
                    Some(false)
                }
                _ => is_meant(job, before),
            };
            *unreadable += u64::from(is_last_pass && is_meant.is_none());
            is_meant == Some(true)
        };
        for job in search.next(usize::MAX, Some(&mut is_meant)).await? {
            let chosen = match job.envelope.as_ref().is_some_and(Envelope::is_child) {
                true if self.action == Action::Cancel => &mut self.children,
                _ => &mut self.jobs,
            };
            if chosen.entry(job.queue.clone()).or_default().insert(job.id) {
                self.summary.add(&job);
            }
        }
        self.checked += search.checked - checked;
        Ok(())
    }

    /// Changes some of the chosen jobs of one queue. Returns that queue, and how many jobs have changed.
    pub async fn apply(&mut self) -> Result<Option<(QueueName, u64)>> {
        let are_children = self.jobs.is_empty();
        let Some(mut first) = self.jobs.first_entry().or(self.children.first_entry()) else {
            return Ok(None);
        };
        let (queue, name) = (&self.backend, first.key().clone());
        let chunk = if can_page(queue) { CHUNK } else { usize::MAX };
        let ids: Vec<_> = match self.action {
            // The newest first: cancelling the first job of an ordering key would let the next one start.
            Action::Cancel if !are_children => {
                first.get().iter().rev().take(CHUNK).copied().collect()
            }
            _ => first.get().iter().take(chunk).copied().collect(),
        };
        let (which, mut stopping) = (Selection::Ids(ids.clone()), 0);
        let done = match self.action {
            Action::Cancel => {
                let results = queue.cancel_each(&name, &ids).await?;
                let count = |kind| results.iter().filter(|one| **one == kind).count() as u64;
                stopping = count(Cancelled::Stopping);
                count(Cancelled::Cancelled)
            }
            Action::RunNow => queue.run_now(name.as_str(), &ids).await?,
            Action::Retry => match queue.inspect()?.requeue_dead(&name, which).await {
                // These stay, and later pages may have others.
                Err(Error::CancelledBatch(_)) if self.search.is_some() => 0,
                Err(Error::Expired(_)) if self.search.is_some() || self.summary.matched > 1 => 0,
                requeued => requeued?,
            },
            Action::Delete => queue.inspect()?.delete_dead(&name, which).await?,
        };
        for id in &ids {
            first.get_mut().remove(id);
        }
        if first.get().is_empty() {
            first.remove();
        }
        self.counts.done += done;
        self.counts.stopping += stopping;
        self.counts.unchanged += (ids.len() as u64).saturating_sub(done + stopping);
        // Each call there lists as many as fit into memory, in no order. So start again until none is left.
        self.repeats |= done > 0 && !can_page(queue) && self.search.is_some();
        Ok(Some((name, done + stopping)))
    }

    /// Ends a cancellation of all jobs with a tag: cancels the batches and workflows with that tag too. Their next jobs are in
    /// no list, and would start once those that were found have ended.
    pub async fn cancel_workflows(&mut self, tag: Option<&str>, is_dry: bool) -> Result<()> {
        if let Some(tag) = tag {
            self.counts.workflows =
                workflows::cancel(&self.backend, tag, self.before, is_dry).await?;
        }
        Ok(())
    }

    /// Returns what the command prints with `--json`, and the HTTP API replies.
    pub fn json(&self, queue: Option<&QueueName>, dry_run: bool, interrupted: bool) -> Value {
        let mut summary = self.summary.clone();
        summary.keep(100);
        let outcome = Outcome {
            queue: queue.map_or("*", QueueName::as_str),
            matched: summary.matched,
            done: self.counts.done,
            stopping: self.counts.stopping,
            workflows: self.counts.workflows,
            dry_run,
            interrupted,
            queues: summary.queues,
            names: summary.names,
            tags: summary.tags,
            unreadable: summary.unreadable,
        };
        json!(outcome)
    }
}

/// What a change has selected and done.
#[derive(Serialize)]
struct Outcome<'a> {
    /// The queue, or `*` with `--all-queues`.
    queue: &'a str,
    /// The number of jobs that were selected.
    matched: u64,
    /// How many of them were changed. On SQS, after an interruption, it comes from the counts of the service.
    done: u64,
    /// How many others were running, and were told to stop.
    stopping: u64,
    /// How many batches and workflows were cancelled because they have the tag, or would be.
    workflows: u64,
    /// Whether this was a dry run.
    dry_run: bool,
    /// Whether the command was interrupted. The rest is then unchanged.
    interrupted: bool,
    /// How many jobs the conditions have selected, for each of the 100 most frequent queues.
    queues: BTreeMap<String, u64>,
    /// The same for the names of the jobs.
    names: BTreeMap<String, u64>,
    /// The same for their tags.
    tags: BTreeMap<String, u64>,
    /// The jobs that `--payload` has left out, since their payload cannot be decoded.
    unreadable: u64,
}
