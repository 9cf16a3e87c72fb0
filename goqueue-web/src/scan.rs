//! Reads a bounded part of several lists of jobs, and notes how far it got in each.
//!
//! Lists and searches both use it. It reads a page of each list in turn.

use std::{collections::VecDeque, time::Duration};

use goqueue_core::{
    Error, QueueName, Result,
    select::{Reader, SelectedJob, State},
};
use serde::Serialize;
use tokio::time::Instant;

use crate::{
    dashboard::RequestContext,
    filter::Filter,
    report::{
        can_page,
        json::{DeadLetter, Row},
    },
    secrets::{redacted_dead_letter, redacted_job},
};

/// No call starts after this time.
pub(crate) const READ_TIME: Duration = Duration::from_secs(3);

/// One list, and how far it was read.
#[derive(Debug, Serialize)]
pub(crate) struct Source {
    pub(crate) queue: QueueName,
    pub(crate) state: State,
    pub(crate) checked: usize,
    pub(crate) complete: bool,
    /// The cursor of the next page.
    pub(crate) next: Option<String>,
    /// Why the backend refuses to list it.
    pub(crate) error: Option<String>,
    #[serde(skip)]
    pub(crate) refusal: Option<Error>,
}

impl Source {
    pub(crate) fn new(queue: &QueueName, state: State) -> Self {
        Self {
            queue: queue.clone(),
            state,
            checked: 0,
            complete: false,
            next: None,
            error: None,
            refusal: None,
        }
    }

    /// Returns a list for each of `states` in every queue, or only in the queue that the parameter
    /// `in` names. Lists that were empty at the last count come last.
    pub(crate) async fn all(cx: &RequestContext<'_>, states: &[State]) -> Result<Vec<Self>> {
        let queues = match cx.params.typed("in") {
            Some(queue) => vec![QueueName::new(queue)?],
            None => cx.queue().inspect()?.queues().await?,
        };

        let all = states
            .iter()
            .flat_map(|state| queues.iter().map(|queue| Self::new(queue, *state)));
        let mut all: Vec<_> = all.collect();
        all.sort_by_cached_key(|source| source.size(cx) == Some(0));
        Ok(all)
    }

    /// Returns the number of jobs to check, as last counted.
    pub(crate) fn size(&self, cx: &RequestContext<'_>) -> Option<u64> {
        let line = &cx.sample.queue(self.queue.as_str())?.line;
        Some(match self.state {
            State::Dead => line.dead,
            State::Running => line.running,
            State::Ready => line.ready,
            _ => line.scheduled,
        })
    }
}

/// A scan ends when it reaches any of these.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) enough: usize,
    /// The last page may bring more than enough matches, up to this number.
    pub(crate) matches: usize,
    pub(crate) checked: usize,
    pub(crate) calls: usize,
    pub(crate) bytes: usize,
}

impl Limits {
    pub(crate) const PAGE: Self = Self {
        enough: 50,
        matches: 200,
        checked: 5_000,
        calls: 200,
        bytes: 8 << 20,
    };
}

/// The matches of a scan.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Found {
    pub(crate) jobs: Vec<Row>,
    pub(crate) dead_letters: Vec<DeadLetter>,
    pub(crate) checked: usize,
    pub(crate) complete: bool,
    pub(crate) lists: Vec<Source>,
}

impl Found {
    pub(crate) fn matches(&self) -> usize {
        self.jobs.len() + self.dead_letters.len()
    }

    /// Adds the matches of the next page. Returns the size of each job on it.
    async fn read(
        &mut self,
        cx: &RequestContext<'_>,
        filter: &Filter<'_>,
        source: &mut Source,
        reader: &mut Reader,
        limit: usize,
    ) -> Result<Vec<usize>> {
        let listed = reader.next_page(limit).await?;

        let has_state =
            |job: &SelectedJob| source.state != State::Retrying || job.state() == State::Retrying;
        for job in listed
            .iter()
            .filter(|job| has_state(job) && filter.finds(job))
        {
            self.dead_letters
                .extend(job.dead().map(|one| redacted_dead_letter(cx, one)));
            self.jobs
                .extend(Row::of(job, |info| redacted_job(cx, info)));
        }

        source.next = reader.position();
        Ok(listed.iter().map(SelectedJob::size).collect())
    }
}

/// Finds the jobs that match the filter of the request. Reads a page of each list in turn, so that
/// a long one hides no other.
pub(crate) async fn scan(
    cx: &RequestContext<'_>,
    mut lists: Vec<Source>,
    limits: Limits,
) -> Result<Found> {
    if cx.wants_json {
        cx.read_deployed().await;
    }

    let started = Instant::now();
    let can_page = can_page(cx.queue());
    let filter = Filter::new(cx)?;
    let mut found = Found::default();
    let mut calls = 0;
    // The jobs that the backend has returned. Those that it has skipped cost little.
    let mut fetched = 0;
    let mut bytes = 0;

    let mut unread = VecDeque::new();
    for list in &mut lists {
        let mut jobs = cx
            .queue()
            .jobs()
            .queue(list.queue.as_str())
            .state(list.state);
        if let Some(tag) = &filter.exact.tag {
            jobs = jobs.tag(tag);
        }
        let mut reader = jobs.reader(list.next.as_deref()).await?;
        reader.is_newest_first = true;
        unread.push_back((list, reader));
    }

    while found.matches() < limits.enough
        && fetched < limits.checked
        && calls < limits.calls
        && bytes < limits.bytes
        && (calls == 0 || started.elapsed() < READ_TIME)
        && let Some((source, mut reader)) = unread.pop_front()
    {
        let room = limits.matches - found.matches();
        let left = limits.checked - fetched;
        let limit = match can_page {
            true => reader.page_size(room.min(left)),
            false if !Filter::is_in(&cx.params) => room,
            // Each call reads all dead letters.
            false => left,
        };

        calls += 1;
        let checked_before = reader.checked;
        let sizes = match found.read(cx, &filter, source, &mut reader, limit).await {
            Err(error) if !error.is_transient() => {
                source.error = Some(error.to_string());
                source.refusal = Some(error);
                continue;
            }
            sizes => sizes?,
        };

        let checked = (reader.checked - checked_before) as usize;
        source.checked += checked;
        source.complete = source.next.is_none();
        found.checked += checked;
        fetched += sizes.len();
        bytes += sizes.iter().sum::<usize>();

        // A short page of running jobs means that the backend has skipped thousands of scheduled
        // jobs, so the scan of this list stops.
        let is_sparse = source.state == State::Running && sizes.len() < limit;
        if !source.complete && !is_sparse {
            unread.push_back((source, reader));
        }
    }

    found.complete = lists.iter().all(|list| list.complete);
    Ok(Found { lists, ..found })
}
