//! Finds the job names whose runs end without success, wherever their jobs wait.

use std::{collections::BTreeMap, time::Duration};

use goqueue_core::{
    Result,
    history::{JobRuns, Runs},
    select::State,
};

use super::{
    Cure, FAILURES, MINUTE, PATIENCE, Problem, Problems,
    cuts::{Beside, Series},
    evidence::{Evidence, has_waited, is_row_of},
    progress::{Streak, as_planned, covers, has_succeeded_beside_failures, is_recent},
};
use crate::{
    causes::{CauseKey, SeenJob},
    human::{age, count, counted},
    json::{QueueLine, millis},
    select::quoted,
};

/// The number of failures that make a single job suspicious. Two failures may be bad luck.
pub(super) const FAILURES_OF_ONE_JOB: u64 = 3;

/// The reasons that all names share whose runs are cut short, since a worker takes all its runs with it.
const LOST: &str = "workers are lost";
const INTERRUPTED: &str = "workers are interrupted";
const UNCLEAR: &str = "; it is not known yet which of these names causes the crashes";

/// The jobs of one name in one queue. The name may be the pattern of a handler.
struct Name<'a> {
    line: &'a QueueLine,
    name: &'a str,
    row: Option<&'a JobRuns>,
    streak: Streak,
}

/// A problem, and the error or the refusal that it may share with others.
struct Outage {
    problem: Problem,
    reason: Option<String>,
    /// Of the outages with the same reason, the one with the fewest of these names the problem.
    successes: u64,
}

pub(super) async fn find(evidence: &Evidence<'_>, found: &mut Problems) {
    let mut outages = Vec::new();
    for line in evidence.active() {
        let checked = check_queue(evidence, line, &mut outages, &mut found.leftovers).await;
        found.unless_failed(
            &format!("check the runs of queue `{}`", line.queue),
            checked,
        );
    }

    outages.sort_by_key(|outage| outage.successes);

    let mut merged: Vec<Outage> = Vec::new();
    for outage in outages {
        let is_same = |first: &&mut Outage| first.reason.is_some() && first.reason == outage.reason;
        match merged.iter_mut().find(is_same) {
            Some(first) => {
                let is_unclear =
                    first.reason.as_deref() == Some(LOST) && first.successes == outage.successes;
                if is_unclear && !first.problem.cause.ends_with(UNCLEAR) {
                    first.problem.cause += UNCLEAR;
                }
                join(&mut first.problem, outage.problem);
            }
            None => merged.push(outage),
        }
    }

    found
        .problems
        .extend(merged.into_iter().map(|one| one.problem));
}

async fn check_queue(
    evidence: &Evidence<'_>,
    line: &QueueLine,
    outages: &mut Vec<Outage>,
    leftovers: &mut Vec<Problem>,
) -> Result<()> {
    let mut jobs = Vec::from_iter(evidence.scheduled(line));
    // Late in an outage the backoff is longer than the history, and only the jobs show it.
    let is_stopped = !evidence.has_progress(&line.queue);
    if is_stopped {
        jobs.extend(&evidence.running(line).await?.jobs);
    }
    let is_waiting = is_stopped && evidence.has_overdue_jobs(line).await?;

    for name in names(evidence, line, &jobs) {
        let failed = name.failed_among(&jobs);
        let is_suspicious = name.is_suspicious(&failed, is_waiting, evidence.now());

        // Cuts that are only expected to come again must not hide failures of the present.
        let cuts = name.cut_short(evidence).await?;
        if let Some(outage) = cuts.filter(|cuts| cuts.problem.ends_workers || !is_suspicious) {
            outages.push(outage);
        } else if is_suspicious {
            outages.extend(name.outages(evidence).await?);
        } else {
            leftovers.extend(name.leftover(&failed));
        }
    }

    Ok(())
}

/// Returns the names that have runs in the last hour, or failed jobs.
fn names<'a>(evidence: &Evidence<'a>, line: &'a QueueLine, jobs: &[&'a SeenJob]) -> Vec<Name<'a>> {
    let rows = evidence.rows(&line.queue);
    let mut all = BTreeMap::new();
    for &row in &rows {
        all.extend(row.name.as_deref().map(|name| (name, Some(row))));
    }
    for job in jobs.iter().filter(|job| job.error.is_some()) {
        if !rows.iter().any(|row| is_row_of(row, &job.name)) {
            all.insert(&job.name, None);
        }
    }

    let name = |(name, row): (&'a str, Option<&'a JobRuns>)| Name {
        line,
        name,
        row,
        streak: row.map(Streak::of).unwrap_or_default(),
    };
    all.into_iter().map(name).collect()
}

impl Name<'_> {
    fn latest(&self) -> Runs {
        self.row.map(|row| row.latest).unwrap_or_default()
    }

    fn failed_among<'j>(&self, jobs: &[&'j SeenJob]) -> Vec<&'j SeenJob> {
        let is_own = |job: &&SeenJob| job.error.is_some() && covers(self.name, &job.name);
        jobs.iter().copied().filter(is_own).collect()
    }

    /// Describes runs that keep losing their workers, or keep being interrupted.
    async fn cut_short(&self, evidence: &Evidence<'_>) -> Result<Option<Outage>> {
        let Some(series) = self.row.and_then(Series::of) else {
            return Ok(None);
        };

        let is_own = |job: &&SeenJob| covers(self.name, &job.name);
        let scheduled = || evidence.scheduled(self.line).iter().filter(is_own);
        let suspects = scheduled().filter(|job| evidence.fleet.is_waiting_suspect(job.id));
        let suspects = suspects.count() as u64;
        let goes_on = series.goes_on(evidence.now());
        if !goes_on && suspects == 0 {
            return Ok(None);
        }

        // Once its jobs have died or were cancelled, nothing is cut short any more.
        let ready = evidence.ready(self.line).await?;
        let running = evidence.running(self.line).await?;
        let mut jobs = ready
            .jobs
            .iter()
            .chain(&running.jobs)
            .filter(is_own)
            .chain(scheduled());
        if jobs.next().is_none() && !ready.has_more && !running.has_more {
            return Ok(None);
        }

        let limits = evidence.limits_of(self.line).await?;
        let others = evidence.rows(&self.line.queue).into_iter();
        let others = others.filter(|row| row.name.as_deref() != Some(self.name));
        let beside = Beside {
            runs_alone: limits.iter().any(|info| info.limit.concurrency == Some(1)),
            successes: others.map(|row| row.latest.succeeded).sum(),
        };

        let mut problem = series.problem(&self.line.queue, self.name, beside);
        problem.ends_workers = series.is_fresh(evidence.now()) || suspects > 0;
        if suspects > 0 {
            problem.cause += &format!(
                "; workers try {} one after the other, to find the one that crashes them",
                counted(suspects, "job")
            );
        }
        if !goes_on {
            problem.fix = "start more workers, or wait: the crashes have stopped".into();
        }

        let reason = if series.is_of_crashes() {
            LOST
        } else {
            INTERRUPTED
        };
        Ok(Some(Outage {
            problem,
            reason: Some(reason.into()),
            successes: series.successes(),
        }))
    }

    /// Returns whether the runs of this name mostly fail, or none has succeeded for too long.
    /// `is_waiting` says that its whole queue has overdue jobs and no progress.
    fn is_suspicious(&self, failed: &[&SeenJob], is_waiting: bool, now: u64) -> bool {
        let latest = self.latest();
        let attempts = failed.iter().map(|job| u64::from(job.attempts)).max();
        let failures = latest.failed().max(attempts.unwrap_or_default());
        let mostly_fails = failures >= FAILURES && latest.failed() >= as_planned(&latest);
        if mostly_fails || self.streak.failed() >= FAILURES {
            return true;
        }

        // Slow runs give few failures. One is enough if it has kept a whole queue waiting.
        let stops_queue = is_waiting && self.streak.failed() > 0;
        let is_no_chance = failed.len() > 1
            || self.streak.refused() > 0
            || self.streak.failed() >= FAILURES_OF_ONE_JOB;
        let keeps_failing = self.streak.has_repeated() && is_no_chance;
        self.streak.has_lasted(now) && (keeps_failing || stops_queue)
    }

    /// Returns whether these few jobs fail for reasons of their own, as a webhook to one wrong
    /// address does: other jobs of the name have succeeded meanwhile.
    async fn are_exceptions(&self, evidence: &Evidence<'_>, failed: &[&SeenJob]) -> Result<bool> {
        let Some(newest) = failed.iter().map(|job| job.enqueued_at).max() else {
            return Ok(false);
        };
        if failed.len() as u64 >= FAILURES || has_waited(self.line) {
            return Ok(false);
        }

        let has_succeeded =
            |row: &JobRuns| is_row_of(row, self.name) && has_succeeded_beside_failures(row, newest);
        if self.row.is_some_and(has_succeeded) {
            return Ok(true);
        }

        let day = evidence.rows_of_day(&self.line.queue).await?;
        Ok(day.into_iter().any(has_succeeded))
    }

    /// Explains the runs of a suspicious name. Returns nothing if none of its jobs is left.
    async fn outages(&self, evidence: &Evidence<'_>) -> Result<Vec<Outage>> {
        let ready = evidence.ready(self.line).await?;
        let running = evidence.running(self.line).await?;
        let mut jobs = Vec::from_iter(evidence.scheduled(self.line));
        jobs.extend(ready.jobs.iter().chain(&running.jobs));

        // Jobs that were not read may have any name. They only count while runs of this name still
        // end badly, or else a name whose jobs were cancelled would be reported for an hour.
        let last = self.streak.last();
        let has_unread = (ready.has_more
            || running.has_more
            || evidence.seen.causes.is_partial(&self.line.queue))
            && last.is_none_or(|step| is_recent(step, evidence.now()));

        let failed = self.failed_among(&jobs);
        if self.streak.refused() > self.streak.failed() {
            let until = last.map_or(0, |step| step.at + MINUTE);
            let was_refused =
                |job: &&SeenJob| covers(self.name, &job.name) && job.enqueued_at < until;
            let is_left = has_unread || jobs.iter().any(was_refused);
            return Ok(Vec::from_iter(is_left.then(|| self.refused(&failed))));
        }

        let keeps_dying = self.keeps_dying(evidence);
        if !has_unread && !keeps_dying && self.are_exceptions(evidence, &failed).await? {
            return Ok(Vec::new());
        }

        let mut by_name = BTreeMap::<_, Vec<_>>::new();
        for job in failed {
            by_name.entry(&job.name).or_default().push(job);
        }
        let with_errors = by_name.values();
        let mut outages =
            Vec::from_iter(with_errors.filter_map(|jobs| with_errors_of(jobs, has_unread)));

        // A job loses its error when a layer snoozes it.
        let has_failed =
            |job: &&SeenJob| job.earlier_attempts() > 0 && covers(self.name, &job.name);
        let is_left = (has_unread || jobs.iter().any(has_failed)) && self.may_retry(evidence);
        if outages.is_empty() && (is_left || keeps_dying) {
            outages.push(self.without_retries(evidence));
        }

        Ok(outages)
    }

    /// Returns whether the history suggests that retries are still to come.
    fn may_retry(&self, evidence: &Evidence<'_>) -> bool {
        if let Some(last) = self.streak.last() {
            return last.runs.retried > 0;
        }

        let last = self.row.and_then(|row| row.points.last());
        let latest = self.latest();
        latest.retried > latest.succeeded && last.is_some_and(|at| is_recent(at, evidence.now()))
    }

    /// Returns whether its jobs go on dying, and none succeeds.
    fn keeps_dying(&self, evidence: &Evidence<'_>) -> bool {
        let Some(last) = self.streak.last() else {
            return false;
        };

        // A few deaths and a single burst are reported as dead letters, unless a sink takes the
        // dead letters.
        let are_many = self.line.dead == 0 || self.streak.dead() >= FAILURES;
        let goes_on = self.streak.has_repeated() && is_recent(last, evidence.now());
        last.runs.dead > 0 && are_many && goes_on
    }

    fn refused(&self, failed: &[&SeenJob]) -> Outage {
        let queue = &self.line.queue;
        let reason = self.row.and_then(|row| row.refusal.clone());
        let error = most_frequent(failed).map(|(error, _)| error);
        let after = error.map(|error| format!(", after the error \"{error}\""));

        let mut problem = Problem::new(
            "failing",
            format!("no run of `{}` in queue `{queue}` succeeds", self.name),
            format!(
                "{}{}, and its jobs were put off {}",
                reason.as_deref().unwrap_or("its runs are refused"),
                after.unwrap_or_default(),
                counted(self.streak.refused(), "time")
            ),
            "fix the cause; the jobs then go on by themselves".into(),
            Cure::Workers,
        );
        problem.names.push(self.name.into());

        // Each name has its own circuit, and endpoints differ, so equal refusals share a cause only
        // if the name is equal too.
        Outage {
            problem: problem.in_queue(queue),
            reason: reason.map(|reason| format!("{} {reason}", self.name)),
            successes: 0,
        }
    }

    /// Describes a failing name for which no retrying job was found.
    fn without_retries(&self, evidence: &Evidence<'_>) -> Outage {
        let queue = &self.line.queue;
        let latest = self.latest();
        let slow = latest
            .duration
            .filter(|times| times.p50 >= Duration::from_secs(1));
        let after = slow.map(|times| format!(", typically after {}", age(times.p50)));

        let causes = evidence.seen.causes.of_queue(queue).into_iter();
        let deaths = causes.filter(|one| one.all.last_hour > 0 && covers(self.name, &one.name));
        let errors = match deaths.max_by_key(|one| one.all.last) {
            Some(newest) => format!("the last job died of the error \"{}\"", newest.error),
            None => "the logs of the workers have the errors".into(),
        };

        let mut problem = Problem::new(
            "failing",
            title(queue, self.name),
            format!(
                "{} of its last {} have failed{}, and {errors}",
                count(latest.failed()),
                counted(latest.finished(), "run"),
                after.unwrap_or_default()
            ),
            format!(
                "fix the cause; until then, `goqueue pause {queue}` saves the attempts of the jobs"
            ),
            Cure::Failures,
        );
        problem.names.push(self.name.into());

        Outage {
            problem: problem.in_queue(queue),
            reason: None,
            successes: 0,
        }
    }

    /// Describes the jobs that sit out a long backoff although their name succeeds again.
    fn leftover(&self, failed: &[&SeenJob]) -> Option<Problem> {
        let is_left = |job: &&SeenJob| job.state == State::Retrying && job.attempts > 1;
        let left = Vec::from_iter(failed.iter().copied().filter(is_left));
        let longest = left.iter().map(|job| job.due_in).max()?;
        if self.latest().succeeded == 0 || millis(longest) < PATIENCE {
            return None;
        }

        let mut problem = with_errors_of(&left, false)?.problem;
        problem.title = format!(
            "`{}` succeeds in queue `{}`, but earlier jobs wait for up to {}",
            self.name,
            self.line.queue,
            age(longest)
        );
        Some(problem)
    }
}

/// Returns the error that most of these jobs have, and those jobs.
fn most_frequent<'a>(jobs: &[&'a SeenJob]) -> Option<(&'a str, Vec<&'a SeenJob>)> {
    let mut by_error = BTreeMap::<_, Vec<_>>::new();
    for &job in jobs {
        by_error.entry(job.error.as_deref()?).or_default().push(job);
    }
    by_error.into_iter().max_by_key(|(_, jobs)| jobs.len())
}

/// Describes failed jobs of one name and queue.
fn with_errors_of(jobs: &[&SeenJob], has_unread: bool) -> Option<Outage> {
    let (error, with_error) = most_frequent(jobs)?;
    let SeenJob { queue, name, .. } = jobs.first()?;
    let least = if has_unread { "at least " } else { "" };
    let which = if with_error.len() == jobs.len() {
        String::new()
    } else {
        format!(", {} of them", count(with_error.len() as u64))
    };

    // Retries that are due already gain nothing from running now.
    let key = CauseKey {
        name: name.clone(),
        error: error.into(),
    };
    let (fix, cure) = if with_error.iter().any(|job| job.state == State::Retrying) {
        let command = format!("goqueue run-now {queue} --retries --name {}", quoted(name));
        (
            format!("fix the cause, then run `{command}`"),
            Cure::RunNow(key),
        )
    } else {
        let fix = format!(
            "fix the cause; until then, `goqueue pause {queue}` saves the attempts of the jobs"
        );
        (fix, Cure::ReadyJobs)
    };

    let cause = format!(
        "{least}{} will be retried{which} after the error \"{error}\"",
        counted(jobs.len() as u64, "job"),
    );
    let mut problem = Problem::new("failing", title(queue.as_str(), name), cause, fix, cure);
    problem.names.push(name.clone());
    Some(Outage {
        problem: problem.in_queue(queue.as_str()),
        reason: Some(error.into()),
        successes: 0,
    })
}

fn title(queue: &str, name: &str) -> String {
    format!("most runs of `{name}` in queue `{queue}` fail")
}

/// Adds a problem to an earlier one with the same cause.
fn join(first: &mut Problem, other: Problem) {
    first.join(other);

    // The button runs the jobs of one name, so link to the page of the failures, which has a button
    // for each name.
    if matches!(first.cure, Cure::RunNow(_)) {
        first.fix = "fix the cause, then run `goqueue run-now --all-queues --retries`".into();
        first.cure = Cure::Failures;
    }
}
