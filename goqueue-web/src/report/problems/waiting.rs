//! Finds due jobs that no worker serves, and those that wait while nothing ends.
//!
//! If a run had ended, a waiting job would have taken its place. So nothing has ended for as long as the youngest run in the way has
//! lasted, and the reports of the workers tell how long that is. What is in the way depends on what the jobs wait for: slots or a
//! limit, their group, or their ordering key.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use goqueue_core::{
    Envelope, Queue, QueueName, Result,
    backlog::Backlog,
    driver::{JobState, PageRequest},
    history::{History, Period},
    job::GroupId,
    limit::LimitInfo,
    state::{Fleet, WorkerInfo},
};
use tokio::{
    sync::OnceCell,
    time::{sleep, timeout},
};

use super::{Cure, LongRun, Observed, PATIENCE, Problem, Problems, is_row_of};
use crate::{
    report::{
        can_page,
        human::{age, counted, run_text},
        json::{QueueLine, millis},
    },
    select::{Selector, quoted},
};

/// How many jobs of a list are read, and with how many calls at most. A worker reports as many runs.
const JOBS: usize = 250;
const PAGES: usize = 4;
/// The history counts runs by the minute, in milliseconds.
const MINUTE: u64 = 60_000;
/// If runs keep ending, the latest minute with an end began at most this long ago. Workers report with a delay of some seconds.
const RECENT: u64 = MINUTE + 15_000;
/// A queue that shares its workers counts as passed over when it has waited for this many runs of the others.
const TURNS: u32 = 20;
/// A worker learns within a second that a queue is resumed.
const TIME_TO_START: Duration = Duration::from_secs(2);
/// The other problems are reported without these if the search takes longer.
const SEARCH_TIME: Duration = Duration::from_secs(10);

/// A running job.
#[derive(Clone)]
struct Running {
    job: Envelope,
    /// `None` unless it has lasted for [`PATIENCE`].
    long: Option<LongRun>,
}

/// One search through all queues. What only a suspicious queue needs is read once, when the first one does.
struct Search<'a> {
    queue: &'a Queue,
    seen: &'a Observed<'a>,
    fleet: Fleet,
    running: BTreeMap<String, OnceCell<Vec<Running>>>,
    limits: OnceCell<Vec<LimitInfo>>,
    month: OnceCell<History>,
}

pub(super) async fn find(queue: &Queue, seen: &Observed<'_>, found: &mut Problems) {
    let error = match timeout(SEARCH_TIME, search(queue, seen, found)).await {
        Ok(Ok(())) => return,
        Ok(Err(error)) => format!("failed to check why jobs wait: {error}"),
        Err(_) => format!("timed out checking why jobs wait after {SEARCH_TIME:?}"),
    };
    found.unchecked.push(error);
}

async fn search(queue: &Queue, seen: &Observed<'_>, found: &mut Problems) -> Result<()> {
    let mut suspects = Vec::new();
    for &line in seen
        .lines
        .iter()
        .filter(|line| line.ready > 0 && line.paused.is_none())
    {
        match seen.backlogs.get(&line.queue) {
            Some(backlog)
                if has_waited(line) || backlog.waiting.group + backlog.waiting.key > 0 =>
            {
                suspects.push((line, backlog));
            }
            Some(_) => {}
            None => found.unchecked.push(format!(
                "failed to read the backlog of queue `{}`",
                line.queue
            )),
        }
    }
    // A job without a handler is claimed and put off again and again, so the counts may have it in any of these states.
    let has_jobs = (seen.lines.iter()).any(|line| line.scheduled + line.ready + line.running > 0);
    // Without a state store, workers do not report.
    if !has_jobs || queue.state_store().is_none() {
        return Ok(());
    }
    let search = Search {
        queue,
        seen,
        fleet: queue.fleet().await?,
        running: (seen
            .lines
            .iter()
            .map(|line| (line.queue.clone(), OnceCell::new())))
        .collect(),
        limits: OnceCell::new(),
        month: OnceCell::new(),
    };
    let names = search.fleet.without_handler.iter();
    found.problems.extend(names.map(|name| no_handler(name)));
    for (line, backlog) in suspects {
        found.problems.extend(search.check(line, backlog).await?);
    }
    Ok(())
}

/// SQS does not tell for how long its jobs have been due. There, jobs count as waiting if no job of their queue is running.
fn has_waited(line: &QueueLine) -> bool {
    (line.oldest_ready_ms).map_or(line.running == 0, |waited| waited >= PATIENCE)
}

impl Search<'_> {
    async fn check(&self, line: &QueueLine, backlog: &Backlog) -> Result<Option<Problem>> {
        if self.workers_of(&backlog.queue).next().is_none() {
            // A deploy may replace all workers of a queue with a backlog.
            let is_abandoned = has_waited(line) && !self.has_recent_end(&backlog.queue);
            return Ok(is_abandoned.then(|| no_worker(line)));
        }
        if !can_page(self.queue) {
            return Ok(None);
        }
        if backlog.startable + backlog.waiting.limit > 0
            && has_waited(line)
            && !self.has_recent_end(&backlog.queue)
            && let Some(problem) = self.check_slots(line, backlog).await?
        {
            return Ok(Some(problem));
        }
        let mut runs = Vec::new();
        if backlog.waiting.group > 0 {
            runs = self.blocking_groups(&backlog.queue).await?;
        }
        if runs.is_empty() && backlog.waiting.key > 0 {
            runs = self.blocking_keys(&backlog.queue).await?;
        }
        Ok(stalled(line, runs))
    }

    /// Checks a queue whose jobs wait for a slot or a limit, and in which no run has ended.
    async fn check_slots(&self, line: &QueueLine, backlog: &Backlog) -> Result<Option<Problem>> {
        let name = &backlog.queue;
        let mut limits = Vec::new();
        if backlog.waiting.limit > 0 || line.running == 0 {
            let all = self.limits.get_or_try_init(|| self.queue.limits()).await?;
            limits.extend(
                all.iter()
                    .filter(|info| info.limit.queues.contains(&line.queue)),
            );
        }
        if (limits.iter()).any(|info| info.held_until.or(info.next_start_at).is_some()) {
            return Ok(None);
        }
        // A queue that runs nothing waits for the jobs of those with which it shares its workers and limits.
        let is_in_the_way = |other: &&&QueueLine| match line.running {
            0 => {
                (self.workers_of(name).flat_map(|worker| &worker.queues))
                    .any(|own| own.as_str() == other.queue)
                    || limits
                        .iter()
                        .any(|info| info.limit.queues.contains(&other.queue))
            }
            _ => other.queue == line.queue,
        };
        let others = Vec::from_iter(self.seen.lines.iter().filter(is_in_the_way));
        let mut running = Vec::new();
        for other in others.iter().filter(|other| other.running > 0) {
            running.extend_from_slice(self.running(&QueueName::new(&other.queue)?).await?);
        }
        if !running.is_empty() && running.iter().all(|one| one.long.is_some()) {
            return Ok(stalled(line, self.overdue(running).await?));
        }
        let is_passed_over =
            line.running == 0 && limits.is_empty() && !self.awaits_turn(line, &others);
        if is_passed_over && others.iter().all(|other| other.running == 0) {
            // The workers are idle. They may just have started, or the queue may just have been resumed.
            sleep(TIME_TO_START).await;
            let now = self.queue.inspect()?.quick_stats(name).await?.stats;
            if now.running > 0 || now.ready < line.ready {
                return Ok(None);
            }
        }
        Ok(is_passed_over.then(|| not_started(line)))
    }

    /// Returns whether a queue without a running job may just be between two of its turns, while `others` have the slots.
    fn awaits_turn(&self, line: &QueueLine, others: &[&&QueueLine]) -> bool {
        let rows_of = |queue: &str| {
            let rows = self.seen.history().into_iter().flat_map(|all| &all.jobs);
            Vec::from_iter(
                rows.filter(|row| row.queue.as_ref().is_some_and(|own| own.as_str() == queue)),
            )
        };
        let last_end = rows_of(&line.queue)
            .into_iter()
            .map(|row| row.last_at + MINUTE)
            .max();
        let since_end = last_end.map(|at| self.fleet.read_at.saturating_sub(at));
        let waited = since_end.into_iter().chain(line.oldest_ready_ms).min();
        let rows = others.iter().flat_map(|other| rows_of(&other.queue));
        let turn = rows.filter_map(|row| Some(row.latest.duration?.p50)).max();
        let patience = millis(turn.unwrap_or_default().saturating_mul(TURNS)).max(PATIENCE);
        others.iter().any(|other| other.running > 0) && waited.is_some_and(|time| time < patience)
    }

    /// Returns the overdue runs of the groups whose places are all taken by long runs, and that have more jobs.
    async fn blocking_groups(&self, name: &QueueName) -> Result<Vec<Running>> {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for one in self.running(name).await? {
            if let Some(group) = one.job.group.as_ref().filter(|_| one.long.is_some()) {
                groups
                    .entry(GroupId::of(&group.key))
                    .or_default()
                    .push(one.clone());
            }
        }
        let blocking = self.queue.inspect()?.blocking();
        let Some(driver) = blocking.filter(|_| !groups.is_empty()) else {
            return Ok(Vec::new());
        };
        let ids = Vec::from_iter(groups.keys().copied());
        let counts = driver
            .group_counts(name, &ids, (JOBS * PAGES) as u64)
            .await?;
        let mut runs = Vec::new();
        for (long, counts) in groups.into_values().zip(counts) {
            if counts.blocked > 0 && counts.places <= long.len() as u64 {
                runs.extend(long);
            }
        }
        self.overdue(runs).await
    }

    /// Returns the overdue runs for whose ordering keys one of the first ready jobs waits.
    async fn blocking_keys(&self, name: &QueueName) -> Result<Vec<Running>> {
        let mut runs = self.running(name).await?.to_vec();
        runs.retain(|one| one.long.is_some() && one.job.ordering_key.is_some());
        if !runs.is_empty() {
            let inspect = self.queue.inspect()?;
            let ready = inspect.quick_peek(name, JobState::Ready, PageRequest::first(JOBS));
            let ready = ready.await?.items.into_iter();
            let keys = ready.filter_map(|job| Some(Envelope::decode(&job.body).ok()?.ordering_key));
            let keys = BTreeSet::from_iter(keys);
            runs.retain(|one| keys.contains(&one.job.ordering_key));
        }
        self.overdue(runs).await
    }

    /// Leaves out the jobs that are known to be long: by a timeout of their own, or by the history of their name.
    async fn overdue(&self, mut runs: Vec<Running>) -> Result<Vec<Running>> {
        let has_lasted = |one: &Running, time: Option<Duration>| {
            (one.long.as_ref()).is_some_and(|long| Some(long.run.running_for()) > time)
        };
        runs.retain(|one| has_lasted(one, one.job.timeout));
        if !runs.is_empty() {
            let read = || self.queue.history(Period::Month).into_future();
            let month = self.month.get_or_try_init(read).await?;
            runs.retain(|one| {
                has_lasted(
                    one,
                    usual_time(month, one).map(|time| time.saturating_mul(2)),
                )
            });
        }
        Ok(runs)
    }

    /// Returns the first running jobs of a queue. Makes no call, and returns none, unless some worker has a long run.
    async fn running(&self, name: &QueueName) -> Result<&[Running]> {
        let has_long_run = self.fleet.runs().any(|run| run.running_for_ms >= PATIENCE);
        let Some(known) = self.running.get(name.as_str()).filter(|_| has_long_run) else {
            return Ok(&[]);
        };
        Ok(known.get_or_try_init(|| self.read_running(name)).await?)
    }

    async fn read_running(&self, name: &QueueName) -> Result<Vec<Running>> {
        let inspect = self.queue.inspect()?;
        let mut request = PageRequest::first(JOBS);
        let mut running = Vec::new();
        for _ in 0..PAGES {
            let page = inspect
                .quick_peek(name, JobState::Running, request.clone())
                .await?;
            for info in &page.items {
                let Ok(job) = Envelope::decode(&info.body) else {
                    continue;
                };
                let run = self
                    .fleet
                    .run_of(info)
                    .filter(|run| run.running_for_ms >= PATIENCE);
                let long = run.map(|run| LongRun {
                    id: info.id,
                    queue: name.clone(),
                    name: job.name.clone(),
                    run,
                });
                running.push(Running { job, long });
            }
            request.after = page.next;
            if request.after.is_none() || running.len() >= JOBS {
                break;
            }
        }
        Ok(running)
    }

    fn workers_of<'a>(&'a self, queue: &'a QueueName) -> impl Iterator<Item = &'a WorkerInfo> {
        (self.fleet.workers.iter()).filter(|worker| worker.queues.contains(queue))
    }

    fn has_recent_end(&self, queue: &QueueName) -> bool {
        let mut rows = self
            .seen
            .history()
            .into_iter()
            .flat_map(|history| &history.jobs);
        rows.any(|row| {
            row.queue.as_ref() == Some(queue)
                && row.last_at.saturating_add(RECENT) > self.fleet.read_at
        })
    }
}

/// Returns how long a job's successful runs take. The history also has the times of failed runs, such as earlier ones that hung.
fn usual_time(month: &History, one: &Running) -> Option<Duration> {
    let long = one.long.as_ref()?;
    let row = (month.jobs.iter()).find(|row| is_row_of(row, long.queue.as_str(), &long.name))?;
    let times = row.runs.duration?;
    match row.runs.failed() {
        0 => Some(times.max),
        failed if failed.saturating_mul(20) < row.runs.finished() => Some(times.p95),
        failed => (failed < row.runs.succeeded).then_some(times.p50),
    }
}

fn ready_jobs(line: &QueueLine) -> String {
    let verb = if line.ready == 1 { "is" } else { "are" };
    let oldest = line.oldest_ready_ms.map(Duration::from_millis);
    let oldest = oldest.map(|time| format!(", the oldest for {}", age(time)));
    format!(
        "{} {verb} ready{}",
        counted(line.ready, "job"),
        oldest.unwrap_or_default()
    )
}

fn no_worker(line: &QueueLine) -> Problem {
    let queue = &line.queue;
    Problem {
        kind: "no_worker",
        queue: Some(queue.clone()),
        title: format!("no worker serves queue `{queue}`"),
        cause: ready_jobs(line),
        fix: format!(
            "start a worker that has it in `worker.queues`, or move the jobs with `goqueue reassign {queue} --to-queue QUEUE`"
        ),
        runs: Vec::new(),
        cure: Cure::Workers,
    }
}

fn no_handler(name: &str) -> Problem {
    Problem {
        kind: "no_worker",
        queue: None,
        title: format!("no worker has a handler for `{name}`"),
        cause: "its jobs are put off, and become dead letters after `worker.unknown_job_timeout`"
            .into(),
        fix: format!(
            "deploy a worker with that handler; if the name is wrong, run `goqueue cancel --all-queues --name {}`",
            quoted(name)
        ),
        runs: Vec::new(),
        cure: Cure::Workers,
    }
}

fn not_started(line: &QueueLine) -> Problem {
    let queue = &line.queue;
    Problem {
        kind: "stalled",
        queue: Some(queue.clone()),
        title: format!("the workers of queue `{queue}` start none of its jobs"),
        cause: ready_jobs(line),
        fix: format!(
            "find a job with `goqueue peek {queue}`; `goqueue show {queue} ID` says why it waits"
        ),
        runs: Vec::new(),
        cure: Cure::ReadyJobs,
    }
}

/// Describes the runs that keep a queue waiting, if there are any.
fn stalled(line: &QueueLine, running: Vec<Running>) -> Option<Problem> {
    let group = shared(
        running
            .iter()
            .map(|one| Some(one.job.group.as_ref()?.key.clone())),
    )
    .flatten();
    let mut runs = Vec::from_iter(running.into_iter().filter_map(|one| one.long));
    runs.sort_by_key(|long| Reverse(long.run.running_for_ms));
    let longest = runs.first()?;
    let of_group = group.as_ref().map(|key| format!(" of group {key}"));
    let selector = Selector {
        name: shared(runs.iter().map(|long| long.name.clone())),
        group,
        running_for: Some(Duration::from_secs(
            runs.last()?.run.running_for().as_secs(),
        )),
        ..Selector::default()
    };
    let queue = shared(runs.iter().map(|long| long.queue.as_str())).unwrap_or("--all-queues");
    Some(Problem {
        kind: "stalled",
        queue: Some(line.queue.clone()),
        title: format!(
            "jobs of queue `{}` wait for runs that do not end",
            line.queue
        ),
        cause: format!(
            "{}{} may hang; {} has been running {}",
            counted(runs.len() as u64, "job"),
            of_group.unwrap_or_default(),
            longest.name,
            run_text(&longest.run)
        ),
        fix: format!(
            "stop and retry them with `goqueue stop-run {queue}{}`, and give their type a `timeout`",
            selector.arguments()
        ),
        runs,
        cure: Cure::StopRuns,
    })
}

/// Returns the value if all are equal.
fn shared<T: PartialEq>(mut values: impl Iterator<Item = T>) -> Option<T> {
    let first = values.next()?;
    values.all(|other| other == first).then_some(first)
}
