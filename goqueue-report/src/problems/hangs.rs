//! Explains waiting work by runs that do not end.
//!
//! A waiting job would have taken the place of any run that ended. So the age of the youngest run
//! that keeps it waiting, which the workers report, is the time since a run has last ended.
//!
//! A run is judged by how long it has been *idle*: since its progress last changed or one of its
//! steps ended, or else since its start.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use goqueue_core::{QueueName, Result, job::GroupId};

use super::{
    Cure, LongRun, PATIENCE, Problem, Problems, REPORT_DELAY,
    evidence::{Evidence, JOBS, is_row_of},
    progress::{is_progress, is_recent},
};
use crate::{
    causes::SeenJob,
    human::{counted, run_text},
    json::{QueueLine, millis},
    select::{Selector, quoted},
};

/// The fix for handlers that wait in their slots for other jobs. If their runs were stopped, the
/// retries would take the slots again.
pub(super) const AWAITS_JOB: &str = "replace `result` or `wait` in the handler with `cx.child`, which \
    frees the slot; until that is deployed, start more workers";

/// Work that waits for the same runs.
struct Hang {
    /// The kind, the queue and the title of each piece of work. The first one names the problem.
    work: Vec<(&'static str, String, String)>,
    runs: Vec<SeenJob>,
}

#[derive(Default)]
pub(super) struct Hangs(Vec<Hang>);

impl Hangs {
    /// Adds work that waits for these runs, if there are any. Runs of one job name are one cause.
    pub(super) fn add(
        &mut self,
        kind: &'static str,
        queue: &str,
        title: String,
        runs: Vec<SeenJob>,
    ) {
        if runs.is_empty() {
            return;
        }

        let names = BTreeSet::from_iter(runs.iter().map(|job| job.name.clone()));
        let is_related = |hang: &mut Hang| hang.runs.iter().any(|job| names.contains(&job.name));

        let mut joined = Hang {
            work: Vec::new(),
            runs,
        };
        for earlier in self.0.extract_if(.., is_related) {
            joined.work.extend(earlier.work);
            joined.runs.extend(earlier.runs);
        }

        joined.work.push((kind, queue.into(), title));
        joined.runs.sort_by_key(|job| job.id);
        joined.runs.dedup_by_key(|job| job.id);
        self.0.push(joined);
    }

    /// Returns whether a queue is known to wait for runs.
    pub(super) fn stop(&self, queue: &str) -> bool {
        let mut work = self.0.iter().flat_map(|hang| &hang.work);
        work.any(|(kind, own, _)| *kind == "stalled" && own == queue)
    }

    fn has(&self, job: &SeenJob) -> bool {
        let mut runs = self.0.iter().flat_map(|hang| &hang.runs);
        runs.any(|known| known.id == job.id)
    }

    /// `running` has the running jobs that were read, hanging or not.
    pub(super) fn into_problems(self, running: &[&SeenJob]) -> impl Iterator<Item = Problem> {
        self.0
            .into_iter()
            .filter_map(|hang| hang.into_problem(running))
    }
}

impl Hang {
    fn into_problem(self, running: &[&SeenJob]) -> Option<Problem> {
        let group = shared(self.runs.iter().map(|job| job.group.clone())).flatten();
        let long_run = |job: SeenJob| {
            Some(LongRun {
                id: job.id,
                queue: job.queue,
                name: job.name,
                run: job.run?,
            })
        };
        let mut runs = Vec::from_iter(self.runs.into_iter().filter_map(long_run));
        runs.sort_by_key(|long| Reverse(long.run.running_for_ms));

        let longest = runs.first()?;
        let of_group = group.as_ref().map(|key| format!(" of group {key}"));
        let cause = format!(
            "{}{} may hang; {} has been running {}",
            counted(runs.len() as u64, "job"),
            of_group.unwrap_or_default(),
            longest.name,
            run_text(&longest.run)
        );

        let (cause, fix, cure) = if runs.iter().all(|long| long.run.awaits_job) {
            let cause = format!(
                "the handler of {} keeps its slot while it waits for another job, in {}",
                longest.name,
                counted(runs.len() as u64, "run")
            );
            (cause, AWAITS_JOB.into(), Cure::Workers)
        } else {
            let fix = format!(
                "if they do hang, fix the cause or give their type a short `timeout`, then stop and \
                 retry them with {}; a run that blocks its thread only ends with its worker; let runs \
                 that are just long call `cx.progress`",
                stop_commands(&runs, group, running)
            );
            (cause, fix, Cure::StopRuns)
        };

        let mut work = self.work.into_iter();
        let (kind, queue, title) = work.next()?;
        let mut problem = Problem::new(kind, title, cause, fix, cure).in_queue(&queue);
        for (_, queue, title) in work {
            problem.add_queue(&queue);
            problem.add_also(title);
        }
        problem.runs = runs;
        Some(problem)
    }
}

/// Returns the commands that stop these runs and no other. `runs` begins with the longest.
fn stop_commands(runs: &[LongRun], group: Option<String>, running: &[&SeenJob]) -> String {
    let queue = shared(runs.iter().map(|long| long.queue.as_str()));
    let shortest = runs.last().map(|long| long.run.running_for().as_secs());
    let selector = Selector {
        name: shared(runs.iter().map(|long| long.name.clone())),
        group,
        running_for: shortest.map(Duration::from_secs),
        ..Selector::default()
    };

    // A healthy long run would meet these conditions too, if not now then when they are typed.
    let is_at_risk = |job: &&SeenJob| {
        let advances = job
            .run
            .as_ref()
            .is_some_and(|run| run.idle_for_ms.is_some());
        (advances || is_long(job))
            && queue.is_none_or(|queue| queue == job.queue.as_str())
            && selector.name.as_ref().is_none_or(|name| *name == job.name)
            && (selector.group.is_none() || selector.group == job.group)
            && runs.iter().all(|long| long.id != job.id)
    };
    if !running.iter().any(is_at_risk) {
        let queue = queue.map_or("--all-queues".into(), quoted);
        return format!("`goqueue stop-run {queue}{}`", selector.arguments());
    }

    let mut by_queue = BTreeMap::<_, String>::new();
    for long in runs {
        *by_queue.entry(long.queue.as_str()).or_default() += &format!(" {}", long.id);
    }
    let commands = by_queue.iter();
    let commands =
        commands.map(|(queue, ids)| format!("`goqueue stop-run {}{ids}`", quoted(queue)));
    Vec::from_iter(commands).join(" and ")
}

/// Returns the value if all are equal.
fn shared<T: PartialEq>(mut values: impl Iterator<Item = T>) -> Option<T> {
    let first = values.next()?;
    values.all(|other| other == first).then_some(first)
}

pub(super) fn is_long(job: &SeenJob) -> bool {
    job.run
        .as_ref()
        .is_some_and(|run| run.running_for_ms >= PATIENCE)
}

pub(super) fn is_idle(job: &SeenJob) -> bool {
    (job.run.as_ref()).is_some_and(|run| millis(run.idle_for()) >= PATIENCE)
}

/// Returns the long runs, except those that are known to be long: by a timeout of their own, or by
/// the history of their name.
pub(super) async fn overdue(evidence: &Evidence<'_>, runs: Vec<&SeenJob>) -> Result<Vec<SeenJob>> {
    let has_outlasted_timeout =
        |job: &&SeenJob| job.run.as_ref().map(|run| run.idle_for()) > job.timeout;
    let runs = runs.into_iter().filter(has_outlasted_timeout);
    unusual(evidence, runs.collect()).await
}

/// Returns the runs that have been idle far longer than earlier runs of their name. Without earlier runs, the
/// job's timeout is the limit.
pub(super) async fn unusual(evidence: &Evidence<'_>, runs: Vec<&SeenJob>) -> Result<Vec<SeenJob>> {
    let mut unusual = Vec::new();
    for job in runs.into_iter().filter(|job| is_idle(job)) {
        let usual = evidence.usual_time(job.queue.as_str(), Some(&job.name));
        let longest = match usual.await? {
            Some(time) => time.saturating_mul(2),
            None => job.timeout.unwrap_or_default(),
        };

        if job.run.as_ref().is_some_and(|run| run.idle_for() > longest) {
            unusual.push(job.clone());
        }
    }

    Ok(unusual)
}

/// Returns the overdue runs that block a group: long runs take all places of the group, and further
/// jobs wait.
pub(super) async fn blocking_groups(
    evidence: &Evidence<'_>,
    line: &QueueLine,
) -> Result<Vec<SeenJob>> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for job in evidence.running_if_any_is_long(line).await? {
        if let Some(group) = job.group.as_ref().filter(|_| is_long(job)) {
            groups.entry(GroupId::of(group)).or_default().push(job);
        }
    }

    let blocking = evidence.queue.inspect()?.blocking();
    let Some(driver) = blocking.filter(|_| !groups.is_empty()) else {
        return Ok(Vec::new());
    };

    let name = QueueName::new(&line.queue)?;
    let ids = Vec::from_iter(groups.keys().copied());
    let counts = driver.group_counts(&name, &ids, JOBS as u64).await?;

    let mut runs = Vec::new();
    for (long, counts) in groups.into_values().zip(counts) {
        if counts.blocked > 0 && counts.places <= long.len() as u64 {
            runs.extend(long);
        }
    }

    overdue(evidence, runs).await
}

/// Adds overdue runs that keep no ready job waiting, if they hold up other work, or if no run of the
/// same name has succeeded since they started.
pub(super) async fn find(evidence: &Evidence<'_>, hangs: &mut Hangs, found: &mut Problems) {
    for line in evidence.active() {
        let checked = check_names(evidence, line, hangs, found).await;
        found.unless_failed(
            &format!("check the long runs of queue `{}`", line.queue),
            checked,
        );
    }
}

async fn check_names(
    evidence: &Evidence<'_>,
    line: &QueueLine,
    hangs: &mut Hangs,
    found: &mut Problems,
) -> Result<()> {
    let queue = &line.queue;
    let rows = evidence.rows(queue);
    let has_no_later_success = |job: &&SeenJob| {
        let own = rows.iter().filter(|row| is_row_of(row, &job.name));
        let mut progress = own
            .flat_map(|row| &row.points)
            .filter(|at| is_progress(&at.runs));
        let started_at = job.run.as_ref().map_or(0, |run| run.started_at);

        // A success just before the start may have been reported in the next minute.
        !progress.any(|at| at.at > started_at + REPORT_DELAY || is_recent(at, evidence.now()))
    };

    let running = evidence.running_if_any_is_long(line).await?.iter();
    let runs = running
        .filter(|job| !hangs.has(job))
        .filter(|job| job.holds_up_others || has_no_later_success(job));

    let mut by_name = BTreeMap::<_, Vec<_>>::new();
    for job in overdue(evidence, runs.collect()).await? {
        by_name.entry(job.name.clone()).or_default().push(job);
    }

    for (name, runs) in by_name {
        if evidence.usual_time(queue, Some(&name)).await?.is_some() {
            let mut title = format!("the runs of `{name}` in queue `{queue}` do not end");
            if runs.iter().any(|job| job.holds_up_others) {
                title = format!(
                    "runs of `{name}` in queue `{queue}` do not end, and hold up their parent, \
                     their batch or new jobs with their unique key"
                );
            }
            hangs.add("stalled", queue, title, runs);
        } else {
            found.blind_spots.push(format!(
                "no earlier run tells whether `{name}` in queue `{queue}` hangs or is just long"
            ));
        }
    }

    Ok(())
}
