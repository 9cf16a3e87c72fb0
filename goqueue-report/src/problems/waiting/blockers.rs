//! Explains work that waits for one earlier job: jobs behind it with its ordering key, its parent,
//! its batch, and new jobs with its unique key.

use std::collections::{BTreeMap, BTreeSet};

use goqueue_core::{Result, select::State};

use super::super::{
    Cure, FAILURES, PATIENCE, Problem, Problems,
    evidence::{Evidence, has_waited},
    failing::FAILURES_OF_ONE_JOB,
    hangs::{is_long, overdue},
};
use crate::{
    causes::{CauseKey, SeenJob},
    human::{age, counted},
    json::{QueueLine, millis},
    select::quoted,
};

/// Looks for jobs that block the ordering key of one of the first ready jobs. Reports those that
/// wait for a retry, and returns those that have been running for too long.
///
/// A job that sleeps or was delayed keeps its key on purpose. A packed job or a parent keeps it for the
/// jobs inside it, so their retries count as its own.
pub(super) async fn check_keys(
    evidence: &Evidence<'_>,
    line: &QueueLine,
    found: &mut Problems,
) -> Result<Vec<SeenJob>> {
    let running = evidence.running_if_any_is_long(line).await?.iter();
    let mut runs = Vec::from_iter(running.filter(|job| is_long(job) && job.ordering_key.is_some()));

    let is_slow = |job: &&SeenJob| {
        has_waited(line) && is_slow_retry(evidence, job) && !is_explained(found, job)
    };
    let all = evidence
        .active()
        .into_iter()
        .flat_map(|line| evidence.scheduled(line));
    let inner = BTreeMap::from_iter(
        all.filter(is_slow)
            .filter_map(|job| Some((job.inside?, job))),
    );

    let mut retries = Vec::new();
    for holder in evidence
        .scheduled(line)
        .iter()
        .filter(|job| job.ordering_key.is_some())
    {
        let failed = Some(holder)
            .filter(is_slow)
            .or_else(|| inner.get(&holder.stands_for).copied());
        retries.extend(failed.map(|failed| (&holder.ordering_key, failed)));
    }

    if runs.is_empty() && retries.is_empty() {
        return Ok(Vec::new());
    }

    let ready = evidence.ready(line).await?;
    let keys = BTreeSet::from_iter(ready.jobs.iter().map(|job| &job.ordering_key));
    runs.retain(|job| keys.contains(&job.ordering_key));
    retries.retain(|(key, _)| keys.contains(key));

    if let Some((_, longest)) = retries.iter().max_by_key(|(_, job)| job.due_in) {
        let title = format!(
            "jobs of queue `{}` wait behind a failed job with their ordering key",
            line.queue
        );
        let mut problem = behind_retry(title, longest).in_queue(&line.queue);
        if retries.len() > 1 {
            let others = counted(retries.len() as u64 - 1, "more key");
            problem.add_also(format!("failed jobs block {others}"));
        }
        found.problems.push(problem);
    }
    overdue(evidence, runs).await
}

/// Reports the jobs that keep failing while a parent, a batch or new jobs with their unique key depend on
/// their end. No ready job shows that, and the other jobs of their name may well succeed.
pub(super) async fn check_holders(
    evidence: &Evidence<'_>,
    line: &QueueLine,
    found: &mut Problems,
) -> Result<()> {
    let waiting = evidence.scheduled(line).iter().filter(|job| {
        u64::from(job.attempts) >= FAILURES_OF_ONE_JOB && is_slow_retry(evidence, job)
    });
    let mut failed = Vec::from_iter(waiting);

    // The problem would otherwise vanish from the moment a retry is due until it has failed. An attempt
    // that advances may well succeed.
    let rows = evidence.rows(&line.queue);
    if rows.iter().any(|row| row.runs.retried > 0) {
        let is_retry = |job: &&SeenJob| {
            let advances = job
                .run
                .as_ref()
                .is_some_and(|run| run.idle_for_ms.is_some());
            job.error.is_some() && u64::from(job.earlier_attempts()) >= FAILURES && !advances
        };
        for first in [evidence.ready(line).await?, evidence.running(line).await?] {
            failed.extend(first.jobs.iter().filter(is_retry));
        }
    }

    let mut by_name = BTreeMap::<_, Vec<_>>::new();
    for job in failed {
        if job.holds_up_others && is_old(evidence, job) && !is_explained(found, job) {
            by_name.entry(&job.name).or_default().push(job);
        }
    }

    for (name, jobs) in by_name {
        let queue = &line.queue;
        let title = format!(
            "failed jobs of `{name}` in queue `{queue}` hold up their parent, their batch or new jobs with \
             their unique key"
        );

        let mut problem = behind_retry(title, jobs[0]);
        if jobs.len() > 1 {
            problem.add_also(format!(
                "so do {}",
                counted(jobs.len() as u64 - 1, "more job")
            ));
            problem.fix = format!(
                "fix the cause, then run `goqueue run-now {queue} --retries --name {}`",
                quoted(name)
            );
            problem.cure = Cure::RunNow(CauseKey {
                name: name.clone(),
                error: jobs[0].error.clone().unwrap_or_default(),
            });
        }
        found.problems.push(problem);
    }
    Ok(())
}

fn is_explained(found: &Problems, job: &SeenJob) -> bool {
    let mut problems = found.problems.iter();
    problems.any(|one| one.explains(job.queue.as_str(), &job.name))
}

fn is_old(evidence: &Evidence<'_>, job: &SeenJob) -> bool {
    job.enqueued_at.saturating_add(PATIENCE) <= evidence.now()
}

/// Returns whether a job is held up for longer than the short backoffs of the first retries.
fn is_slow_retry(evidence: &Evidence<'_>, job: &SeenJob) -> bool {
    job.state == State::Retrying
        && (millis(job.due_in) >= PATIENCE
            || u64::from(job.attempts) >= FAILURES
            || (is_old(evidence, job) && !evidence.has_progress(job.queue.as_str())))
}

fn behind_retry(title: String, job: &SeenJob) -> Problem {
    let SeenJob {
        id, queue, name, ..
    } = job;
    let when = match job.state {
        State::Ready | State::Running => "now".into(),
        _ => format!("in {}", age(job.due_in)),
    };

    let mut problem = Problem::new(
        "stalled",
        title,
        format!(
            "{name} {id} is retried {when}, after the error \"{}\"",
            job.error.as_deref().unwrap_or_default()
        ),
        format!(
            "fix the cause, then run `goqueue run-now {queue} {id}`, or give up the job with \
             `goqueue cancel {queue} {id}`"
        ),
        Cure::Job(*id),
    );

    problem.names.push(name.clone());
    problem.in_queue(queue.as_str())
}
