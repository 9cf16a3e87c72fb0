//! Reads a bounded part of several lists of jobs, and notes how far it got in each.
//!
//! Lists and searches both use it. It reads a page of each list in turn.

use std::{collections::VecDeque, time::Duration};

use goqueue_core::{
    Error, QueueName, Result,
    driver::{JobState, PageRequest},
};
use serde::Serialize;
use tokio::time::Instant;

use crate::{
    causes::PageSize,
    dashboard::{RequestContext, invalid},
    filter::Filter,
    report::{
        can_page,
        json::{DeadLetter, Job},
    },
    secrets::{redacted_dead_letter, redacted_job},
};

/// No call starts after this time.
pub(crate) const READ_TIME: Duration = Duration::from_secs(3);

/// The lists of a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum State {
    Dead,
    Running,
    Ready,
    Scheduled,
    /// The scheduled jobs that have failed.
    Retrying,
}

impl State {
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let all = [
            Self::Dead,
            Self::Running,
            Self::Ready,
            Self::Scheduled,
            Self::Retrying,
        ];
        let expected = "`ready`, `scheduled`, `retrying`, `running` or `dead`";
        let found = all.into_iter().find(|state| state.as_str() == text);
        found.ok_or_else(|| invalid("job state", Some(text), expected))
    }

    pub(crate) fn of(state: JobState, job: &Job) -> Self {
        match state {
            JobState::Running => Self::Running,
            JobState::Ready => Self::Ready,
            JobState::Scheduled if job.last_error.is_some() => Self::Retrying,
            JobState::Scheduled => Self::Scheduled,
        }
    }

    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Dead => "dead",
            Self::Running => "running",
            Self::Ready => "ready",
            Self::Scheduled => "scheduled",
            Self::Retrying => "retrying",
        }
    }

    /// Returns the state that the driver lists these jobs in.
    pub(crate) fn stored(self) -> Option<JobState> {
        match self {
            Self::Dead => None,
            Self::Running => Some(JobState::Running),
            Self::Ready => Some(JobState::Ready),
            Self::Scheduled | Self::Retrying => Some(JobState::Scheduled),
        }
    }

    /// Returns the list that is read to find these jobs.
    pub(crate) fn listed(self) -> Self {
        if self == Self::Retrying {
            Self::Scheduled
        } else {
            self
        }
    }

    pub(crate) fn can_run_now(self) -> bool {
        self.stored() == Some(JobState::Scheduled)
    }
}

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

    /// Returns these lists of all queues. Those that were last seen empty come last.
    pub(crate) async fn all(cx: &RequestContext<'_>, states: &[State]) -> Result<Vec<Self>> {
        let queues = cx.queue().inspect()?.queues().await?;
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
            State::Scheduled | State::Retrying => line.scheduled,
        })
    }
}

/// A live job as it may be shown.
#[derive(Debug, Serialize)]
pub(crate) struct Row {
    pub(crate) queue: QueueName,
    pub(crate) state: State,
    #[serde(flatten)]
    pub(crate) job: Job,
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
        source: &mut Source,
        limit: usize,
    ) -> Result<Vec<usize>> {
        let (inspect, filter) = (cx.queue().inspect()?, Filter::new(cx));
        let request = PageRequest {
            limit,
            after: source.next.clone(),
        };
        let Some(state) = source.state.stored() else {
            let page = inspect.newest_dead_letters(&source.queue, request).await?;
            let letters = page
                .items
                .iter()
                .filter(|one| filter.has_cause(&one.body, &one.error));
            let letters = letters.map(|one| redacted_dead_letter(cx, one));
            self.dead_letters
                .extend(letters.filter(|one| filter.has_text(&one.id, &one.error, &one.content)));
            source.next = page.next;
            return Ok(page
                .items
                .iter()
                .map(|one| one.body.len() + one.error.len())
                .collect());
        };
        let page = inspect.quick_peek(&source.queue, state, request).await?;
        let mut sizes = Vec::new();
        for info in &page.items {
            let error = info.last_error.as_deref();
            sizes.push(info.body.len() + error.map_or(0, str::len));
            if source.state == State::Retrying && error.is_none()
                || !filter.has_cause(&info.body, error.unwrap_or_default())
            {
                continue;
            }
            let job = redacted_job(cx, info);
            if filter.has_text(
                &job.id,
                job.last_error.as_deref().unwrap_or_default(),
                &job.content,
            ) {
                self.jobs.push(Row {
                    queue: source.queue.clone(),
                    state: State::of(state, &job),
                    job,
                });
            }
        }
        source.next = page.next;
        Ok(sizes)
    }
}

/// Finds the jobs that match the filter of the request. Reads a page of each list in turn, so that a long one hides no other.
pub(crate) async fn scan(
    cx: &RequestContext<'_>,
    mut lists: Vec<Source>,
    limits: Limits,
) -> Result<Found> {
    let (started, can_page) = (Instant::now(), can_page(cx.queue()));
    let (mut found, mut calls, mut bytes) = (Found::default(), 0, 0);
    let mut unread: VecDeque<_> = lists
        .iter_mut()
        .map(|list| (list, PageSize::new()))
        .collect();
    while found.matches() < limits.enough
        && found.checked < limits.checked
        && calls < limits.calls
        && bytes < limits.bytes
        && (calls == 0 || started.elapsed() < READ_TIME)
        && let Some((source, mut size)) = unread.pop_front()
    {
        let (room, left) = (
            limits.matches - found.matches(),
            limits.checked - found.checked,
        );
        let limit = match can_page {
            true => size.within(room.min(left)),
            false if Filter::new(cx).is_empty() => room,
            // Each call reads all dead letters.
            false => left,
        };
        calls += 1;
        let sizes = match found.read(cx, source, limit).await {
            Err(error) if !error.is_transient() => {
                source.error = Some(error.to_string());
                source.refusal = Some(error);
                continue;
            }
            sizes => sizes?,
        };
        source.checked += sizes.len();
        source.complete = source.next.is_none();
        found.checked += sizes.len();
        bytes += sizes.iter().sum::<usize>();
        // For a short page of running jobs, the backend has passed thousands of scheduled ones.
        let is_sparse = source.state == State::Running && sizes.len() < limit;
        if !source.complete && !is_sparse {
            size.adapt(sizes.into_iter());
            unread.push_back((source, size));
        }
    }
    found.complete = lists.iter().all(|list| list.complete);
    Ok(Found { lists, ..found })
}
