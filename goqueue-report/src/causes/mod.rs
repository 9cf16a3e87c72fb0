//! The failures of all queues, grouped by their cause: the name of the job and its error.
//!
//! Only the constant part of an error counts: its first line, without addresses and without words
//! that contain digits. Of a Python traceback, the line with the exception counts. The link to a
//! cause contains this text, so it keeps its meaning over time.

mod seen_job;
mod text;

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    time::Duration,
};

use goqueue_core::{
    Queue, QueueName, Result,
    driver::DeadLetterInfo,
    select::{Reader, SelectedJob, State},
    state::Fleet,
};
use serde::Serialize;
use tokio::time::Instant;

pub use self::{seen_job::SeenJob, text::constant_part};
use crate::{can_page, human::plain, job::content, json::QueueLine, secrets::hide_text};

/// The number of dead letters that are read of each queue, newest first.
const MAX_READ: usize = 2_000;
/// The most different errors that are kept of one cause.
pub const MAX_VARIANTS: usize = 20;
/// The most characters of each.
const VARIANT: usize = 400;
/// The largest page.
const PAGE: usize = 200;
/// The number of scheduled jobs of each queue that are checked for failures.
const RETRIES: usize = 2_000;
/// No more pages are read after this time.
const READ_TIME: Duration = Duration::from_secs(3);

/// The causes of dead letters, and of jobs that wait for a retry.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Causes {
    /// The most frequent first.
    pub causes: Vec<Cause>,
    /// The number of dead letters that were read.
    pub read: u64,
    /// The number of dead letters.
    pub all: u64,
    /// The queues whose scheduled jobs were not all checked for failures.
    pub partly_checked: Vec<String>,
    /// The scheduled jobs that were read, by queue.
    #[serde(skip)]
    pub scheduled: BTreeMap<String, Vec<SeenJob>>,
    /// The error that has left the causes outdated or incomplete.
    pub error: Option<String>,
}

/// Jobs with the same name and the same error, except for its varying parts.
#[derive(Clone, Debug, Serialize)]
pub struct Cause {
    pub name: String,
    pub error: String,
    #[serde(flatten)]
    pub all: FailureCounts,
    pub queues: BTreeMap<String, FailureCounts>,
    /// The first [`MAX_VARIANTS`] different errors, each with the number of its jobs.
    #[serde(skip)]
    pub variants: BTreeMap<String, u64>,
}

impl Cause {
    fn add_variant(&mut self, error: &str) {
        // Hides the secrets first, since a cut may remove the name that tells one.
        let error = hide_text(error);
        let words = Vec::from_iter(error.split_whitespace().take(VARIANT));
        let error = String::from_iter(plain(&words.join(" ")).chars().take(VARIANT));

        if self.variants.len() < MAX_VARIANTS || self.variants.contains_key(&error) {
            *self.variants.entry(error).or_default() += 1;
        }
    }
}

/// The number of failures, and when they happened. Times are milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct FailureCounts {
    /// The number of dead letters.
    pub count: u64,
    /// The number of jobs that have failed and will run again.
    pub retrying: u64,
    /// How many died in the last hour.
    pub last_hour: u64,
    /// When the first and the last one died.
    pub first: u64,
    pub last: u64,
}

impl Default for FailureCounts {
    fn default() -> Self {
        Self {
            count: 0,
            retrying: 0,
            last_hour: 0,
            first: u64::MAX,
            last: 0,
        }
    }
}

impl FailureCounts {
    fn add(&mut self, died_at: u64, now: u64) {
        self.count += 1;
        self.last_hour += u64::from(died_at + 3_600_000 > now);
        self.first = self.first.min(died_at);
        self.last = self.last.max(died_at);
    }
}

/// Identifies a cause.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct CauseKey {
    pub name: String,
    pub error: String,
}

impl CauseKey {
    /// Returns the cause of a stored job with this error.
    pub fn new(body: &[u8], error: &str) -> Self {
        Self {
            name: content(body).name.unwrap_or_default(),
            error: constant_part(error),
        }
    }

    pub fn of(letter: &DeadLetterInfo) -> Self {
        Self::new(&letter.body, &letter.error)
    }
}

/// A queue whose dead letters or scheduled jobs are being read.
struct Unread<'a> {
    name: &'a str,
    reader: Reader,
}

impl<'a> Unread<'a> {
    async fn new(queue: &Queue, name: &'a str, state: State) -> Result<Self> {
        let jobs = queue.jobs().queue(name).state(state);
        let mut reader = jobs.reader(None).await?;
        reader.is_newest_first = true;
        Ok(Self { name, reader })
    }

    /// Returns how many more jobs may be read under a total limit of `most`.
    fn room(&self, most: usize) -> usize {
        most.saturating_sub(self.reader.checked as usize)
    }
}

/// Reads the newest dead letters and the first scheduled jobs of the queues in `lines`. Reads a
/// page of each queue in turn, so that few queues are left out when time is up.
pub async fn read(queue: &Queue, lines: &[&QueueLine], now: u64) -> Result<Causes> {
    let started = Instant::now();
    let page = if can_page(queue) { PAGE } else { MAX_READ };
    let mut found: HashMap<CauseKey, Cause> = HashMap::new();
    let mut causes = Causes::unread(queue, lines);

    let mut unread = VecDeque::new();
    for line in lines.iter().filter(|line| line.dead > 0) {
        unread.push_back(Unread::new(queue, &line.queue, State::Dead).await?);
    }

    while started.elapsed() < READ_TIME
        && let Some(mut one) = unread.pop_front()
    {
        let letters = one.reader.next_page(page.min(one.room(MAX_READ))).await;
        let Some(letters) = causes.unless_refused(one.name, letters)? else {
            continue;
        };

        causes.read += letters.len() as u64;
        for letter in letters.iter().filter_map(SelectedJob::dead) {
            let cause = cause(&mut found, CauseKey::of(letter));
            cause.all.add(letter.died_at, now);
            cause.add_variant(&letter.error);
            let queue = cause.queues.entry(letter.queue.to_string()).or_default();
            queue.add(letter.died_at, now);
        }

        if !one.reader.is_done() && one.room(MAX_READ) > 0 {
            unread.push_back(one);
        }
    }

    if can_page(queue) {
        read_retries(queue, lines, &mut found, &mut causes).await?;
    }

    // Jobs may have died since the queues were counted.
    causes.all = causes.all.max(causes.read);
    causes.causes = found.into_values().collect();
    causes.causes.sort_by_cached_key(|cause| {
        let size = std::cmp::Reverse((cause.all.count, cause.all.retrying));
        (size, cause.name.clone(), cause.error.clone())
    });
    Ok(causes)
}

/// Adds the scheduled jobs that have failed, a page of each queue in turn.
async fn read_retries(
    queue: &Queue,
    lines: &[&QueueLine],
    found: &mut HashMap<CauseKey, Cause>,
    causes: &mut Causes,
) -> Result<()> {
    let started = Instant::now();
    let mut unread = VecDeque::new();
    for line in Vec::from_iter(lines.iter().filter(|line| line.scheduled > 0)) {
        unread.push_back(Unread::new(queue, &line.queue, State::Scheduled).await?);
    }

    while let Some(mut one) = unread.pop_front() {
        if one.room(RETRIES) == 0 || started.elapsed() > READ_TIME {
            causes.partly_checked.push(one.name.to_string());
            continue;
        }

        let jobs = one.reader.next_page(PAGE.min(one.room(RETRIES))).await;
        let Some(jobs) = causes.unless_refused(one.name, jobs)? else {
            continue;
        };

        let name = QueueName::new(one.name)?;
        let seen = causes.scheduled.entry(one.name.into()).or_default();
        for info in jobs.iter().filter_map(SelectedJob::live) {
            let job = SeenJob::new(&name, info, &Fleet::default());
            if let Some(error) = job.error.clone() {
                let name = job.name.clone();
                let cause = cause(found, CauseKey { name, error });
                cause.all.retrying += 1;
                cause.add_variant(info.last_error.as_deref().unwrap_or_default());
                cause.queues.entry(one.name.into()).or_default().retrying += 1;
            }
            seen.push(job);
        }

        if !one.reader.is_done() {
            unread.push_back(one);
        }
    }

    Ok(())
}

fn cause(found: &mut HashMap<CauseKey, Cause>, key: CauseKey) -> &mut Cause {
    found.entry(key.clone()).or_insert_with(|| Cause {
        name: key.name,
        error: key.error,
        all: FailureCounts::default(),
        queues: BTreeMap::new(),
        variants: BTreeMap::new(),
    })
}

impl Causes {
    /// Builds the result from the counts alone, without reading any job. Overviews use only this on
    /// a backend that cannot page, since listing its dead letters receives and hides all of them.
    pub fn unread(queue: &Queue, lines: &[&QueueLine]) -> Self {
        // SQS counts a job that waits for a retry as running.
        let unlisted = lines
            .iter()
            .filter(|line| !can_page(queue) && line.scheduled + line.running > 0);

        Self {
            all: lines.iter().map(|line| line.dead).sum(),
            partly_checked: unlisted.map(|line| line.queue.clone()).collect(),
            ..Self::default()
        }
    }

    /// Records a permanent error of one queue, which must not hide the failures of the others.
    fn unless_refused<T>(&mut self, queue: &str, result: Result<T>) -> Result<Option<T>> {
        match result {
            Err(error) if !error.is_transient() => {
                self.error = Some(format!("queue `{queue}`: {error}"));
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    /// Returns how many jobs of a queue died in the last hour, among the dead letters that were
    /// read.
    pub fn last_hour_of(&self, queue: &str) -> u64 {
        self.counts_of(queue).map(|counts| counts.last_hour).sum()
    }

    /// Returns the number of a queue's retrying jobs. There may be more if it
    /// [is partial](Self::is_partial).
    pub fn retrying_of(&self, queue: &str) -> u64 {
        self.counts_of(queue).map(|counts| counts.retrying).sum()
    }

    /// Returns whether some scheduled jobs of a queue were not checked.
    pub fn is_partial(&self, queue: &str) -> bool {
        self.partly_checked.iter().any(|name| name == queue)
    }

    fn counts_of(&self, queue: &str) -> impl Iterator<Item = &FailureCounts> {
        self.causes
            .iter()
            .filter_map(move |cause| cause.queues.get(queue))
    }

    /// Returns the causes in one queue, with its counts.
    pub fn of_queue(&self, queue: &str) -> Vec<Cause> {
        let in_queue = |cause: &Cause| {
            let all = *cause.queues.get(queue)?;
            let cause = cause.clone();
            Some(Cause { all, ..cause })
        };

        let mut causes: Vec<_> = self.causes.iter().filter_map(in_queue).collect();
        causes.sort_by_key(|cause| std::cmp::Reverse((cause.all.count, cause.all.retrying)));
        causes
    }
}
