//! The data that the checks for problems work with. Data that only a suspicious queue needs is read
//! once, on demand.

use std::{collections::BTreeMap, time::Duration};

use goqueue_core::{
    Queue, QueueName, Result,
    backlog::Backlog,
    driver::{JobState, PageRequest},
    history::{History, JobRuns, Period, Runs},
    limit::LimitInfo,
    state::{Fleet, WorkerInfo},
};
use tokio::{sync::OnceCell, time::sleep};

use super::{
    Observed, PATIENCE, Problems,
    progress::{covers, has_live_worker, is_progress, is_recent, usual_time},
};
use crate::{can_page, causes::SeenJob, json::QueueLine};

/// How many jobs of a list are read. A worker reports the same number of runs at most.
pub(super) const JOBS: usize = 250;
/// The most calls for reading one list.
const PAGES: usize = 4;
/// A worker learns within a second that a queue is resumed.
const TIME_TO_START: Duration = Duration::from_secs(2);

/// The first jobs of a queue in one state.
#[derive(Default)]
pub(super) struct FirstJobs {
    pub(super) jobs: Vec<SeenJob>,
    pub(super) has_more: bool,
}

#[derive(Default)]
struct Lists {
    ready: OnceCell<FirstJobs>,
    running: OnceCell<FirstJobs>,
}

pub(super) struct Evidence<'a> {
    pub(super) queue: &'a Queue,
    pub(super) seen: &'a Observed<'a>,
    pub(super) fleet: Fleet,
    /// Whether the workers and the history could be read.
    pub(super) has_reports: bool,
    lists: BTreeMap<&'a str, Lists>,
    limits: OnceCell<Vec<LimitInfo>>,
    day: OnceCell<History>,
    month: OnceCell<History>,
    time_to_start: OnceCell<()>,
}

impl<'a> Evidence<'a> {
    pub(super) async fn read(
        queue: &'a Queue,
        seen: &'a Observed<'a>,
        found: &mut Problems,
    ) -> Self {
        let mut fleet = None;
        match seen.last_hour {
            Some(Ok(_)) => fleet = found.unless_failed("read the workers", queue.fleet().await),
            Some(Err(error)) => {
                let error = format!("failed to read the history: {error}");
                found.unchecked.push(error);
            }
            None => {}
        }

        let lists = seen.lines.iter();
        let lists = lists.map(|line| (line.queue.as_str(), Lists::default()));
        Self {
            queue,
            seen,
            has_reports: fleet.is_some(),
            fleet: fleet.unwrap_or_default(),
            lists: lists.collect(),
            limits: OnceCell::new(),
            day: OnceCell::new(),
            month: OnceCell::new(),
            time_to_start: OnceCell::new(),
        }
    }

    /// Returns the time of the state store, by which workers report.
    pub(super) fn now(&self) -> u64 {
        self.fleet.read_at
    }

    /// Returns the queues that are not paused.
    pub(super) fn active(&self) -> Vec<&'a QueueLine> {
        let lines = self.seen.lines.iter().copied();
        lines.filter(|line| line.paused.is_none()).collect()
    }

    pub(super) fn backlog(&self, line: &QueueLine) -> Option<&'a Backlog> {
        self.seen.backlogs.get(&line.queue)
    }

    pub(super) fn history(&self) -> Option<&'a History> {
        self.seen.last_hour?.as_ref().ok()
    }

    /// Returns the runs of a queue in the last hour, by job name.
    pub(super) fn rows(&self, queue: &str) -> Vec<&'a JobRuns> {
        let all = self.history().map(|history| rows_of(history, queue));
        all.unwrap_or_default()
    }

    /// Returns the runs of a queue in the last day, by job name.
    pub(super) async fn rows_of_day(&self, queue: &str) -> Result<Vec<&JobRuns>> {
        if self.history().is_none() {
            return Ok(Vec::new());
        }

        let read = || self.queue.history(Period::Day).into_future();
        Ok(rows_of(self.day.get_or_try_init(read).await?, queue))
    }

    /// Returns whether some run of a queue has ended recently, in any way but with its worker.
    pub(super) fn has_activity(&self, queue: &str) -> bool {
        self.has_recent(queue, has_live_worker)
    }

    pub(super) fn has_progress(&self, queue: &str) -> bool {
        self.has_recent(queue, is_progress)
    }

    pub(super) fn has_recent(&self, queue: &str, is_meant: fn(&Runs) -> bool) -> bool {
        let mut points = self.rows(queue).into_iter().flat_map(|row| &row.points);
        points.any(|point| is_recent(point, self.now()) && is_meant(&point.runs))
    }

    pub(super) fn workers_of(&self, queue: &str) -> Vec<&WorkerInfo> {
        let serves = |worker: &&WorkerInfo| worker.queues.iter().any(|own| own.as_str() == queue);
        self.fleet.workers.iter().filter(serves).collect()
    }

    /// Returns the first scheduled jobs of a queue, including those that wait for a retry.
    pub(super) fn scheduled(&self, line: &QueueLine) -> &'a [SeenJob] {
        let all = &self.seen.causes.scheduled;
        all.get(&line.queue).map_or(&[], Vec::as_slice)
    }

    pub(super) async fn ready(&self, line: &QueueLine) -> Result<&FirstJobs> {
        let read = || self.list(line, JobState::Ready, line.ready);
        self.lists[line.queue.as_str()]
            .ready
            .get_or_try_init(read)
            .await
    }

    pub(super) async fn running(&self, line: &QueueLine) -> Result<&FirstJobs> {
        let read = || self.list(line, JobState::Running, line.running);
        self.lists[line.queue.as_str()]
            .running
            .get_or_try_init(read)
            .await
    }

    /// Returns the running jobs of the queues that were read.
    pub(super) fn running_so_far(&self) -> Vec<&SeenJob> {
        let lists = self.lists.values().filter_map(|lists| lists.running.get());
        lists.flat_map(|first| &first.jobs).collect()
    }

    /// Like [`running`](Self::running), but makes no call unless some worker has a long run.
    pub(super) async fn running_if_any_is_long(&self, line: &QueueLine) -> Result<&[SeenJob]> {
        if self.fleet.runs().all(|run| run.running_for_ms < PATIENCE) {
            return Ok(&[]);
        }
        Ok(&self.running(line).await?.jobs)
    }

    async fn list(&self, line: &QueueLine, state: JobState, count: u64) -> Result<FirstJobs> {
        let mut first = FirstJobs {
            jobs: Vec::new(),
            has_more: count > 0,
        };
        if !can_page(self.queue) {
            return Ok(first);
        }

        let inspect = self.queue.inspect()?;
        let name = QueueName::new(&line.queue)?;
        let mut request = PageRequest::first(JOBS);
        for _ in 0..PAGES {
            if !first.has_more || first.jobs.len() >= JOBS {
                break;
            }

            let peek = inspect.peek_containing(&name, state, "", request.clone());
            let page = peek.await?.page;
            let jobs = page.items.iter();
            first
                .jobs
                .extend(jobs.map(|job| SeenJob::new(&name, job, &self.fleet)));
            first.has_more = page.next.is_some();
            request.after = page.next;
        }

        Ok(first)
    }

    pub(super) async fn limits_of(&self, line: &QueueLine) -> Result<Vec<&LimitInfo>> {
        if self.queue.state_store().is_none() {
            return Ok(Vec::new());
        }

        let all = self.limits.get_or_try_init(|| self.queue.limits()).await?;
        let own = all
            .iter()
            .filter(|info| info.limit.queues.contains(&line.queue));
        Ok(own.collect())
    }

    /// Returns whether jobs have waited for a worker or a permit for [`PATIENCE`]. A hold and a
    /// used-up rate keep them waiting on purpose.
    pub(super) async fn has_overdue_jobs(&self, line: &QueueLine) -> Result<bool> {
        let Some(backlog) = self.backlog(line).filter(|_| has_waited(line)) else {
            return Ok(false);
        };
        if backlog.startable + backlog.waiting.limit == 0 {
            return Ok(false);
        }

        // Under a rate, jobs already count as startable shortly before their turn.
        if backlog.waiting.limit == 0 && line.running > 0 {
            return Ok(true);
        }

        let limits = self.limits_of(line).await?;
        Ok(limits
            .iter()
            .all(|info| info.held_until.or(info.next_start_at).is_none()))
    }

    /// Returns how long the longest successful runs of a name, or of a whole queue, have taken in
    /// the last 30 days.
    pub(super) async fn usual_time(
        &self,
        queue: &str,
        name: Option<&str>,
    ) -> Result<Option<Duration>> {
        let read = || self.queue.history(Period::Month).into_future();
        let month = self.month.get_or_try_init(read).await?;
        let rows = rows_of(month, queue).into_iter();
        let rows = rows.filter(|row| name.is_none_or(|name| is_row_of(row, name)));
        Ok(rows.filter_map(usual_time).max())
    }

    /// Gives idle workers the time to start a job, once for all queues.
    pub(super) async fn let_workers_start(&self) {
        self.time_to_start
            .get_or_init(|| sleep(TIME_TO_START))
            .await;
    }
}

fn rows_of<'a>(history: &'a History, queue: &str) -> Vec<&'a JobRuns> {
    let is_own = |row: &&JobRuns| row.queue.as_ref().is_some_and(|own| own.as_str() == queue);
    history.jobs.iter().filter(is_own).collect()
}

/// Returns whether a row has the runs of a job name. A handler for a pattern has one row for all
/// matching names.
pub(super) fn is_row_of(row: &JobRuns, name: &str) -> bool {
    row.name.as_deref().is_some_and(|own| covers(own, name))
}

/// Returns whether ready jobs have waited for [`PATIENCE`]. SQS reports no age, so there any ready
/// job counts.
pub(super) fn has_waited(line: &QueueLine) -> bool {
    line.ready > 0 && line.oldest_ready_ms.is_none_or(|waited| waited >= PATIENCE)
}
