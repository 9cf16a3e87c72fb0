//! Finds jobs whose runs mostly fail, and new dead letters.

use std::collections::BTreeMap;

use goqueue_core::history::Runs;

use super::{Cure, Observed, Problem, is_row_of};
use crate::{
    causes::{Cause, CauseKey, Causes},
    report::{
        human::{count, counted},
        json::QueueLine,
    },
    select::quoted,
};

/// Fewer failures may be chance.
const FAILURES: u64 = 5;

/// Returns a problem for each job name that has retrying jobs in a queue, and whose latest runs there have mostly failed.
pub(super) fn retries(seen: &Observed<'_>) -> Vec<Problem> {
    let active = seen.lines.iter().filter(|line| line.paused.is_none());
    active.flat_map(|line| of_queue(seen, line)).collect()
}

fn of_queue(seen: &Observed<'_>, line: &QueueLine) -> Vec<Problem> {
    let queue = line.queue.as_str();
    let rows = seen.history().map_or(&[][..], |history| &history.jobs);
    let mut by_name = BTreeMap::<_, Vec<_>>::new();
    for cause in seen.causes.of_queue(queue) {
        if cause.all.retrying > 0 {
            by_name.entry(cause.name.clone()).or_default().push(cause);
        }
    }
    let mut problems = Vec::new();
    for (name, causes) in &by_name {
        let row = rows.iter().find(|row| is_row_of(row, queue, name));
        let latest = row.map(|row| row.latest).unwrap_or_default();
        // Late in an outage, the backoff is longer than the history. The attempts of the jobs still show it.
        let attempts = causes.iter().map(|cause| cause.all.most_attempts).max();
        if mostly_fail(&latest, attempts.unwrap_or_default().into()) {
            problems.extend(with_causes(seen.causes, queue, causes));
        }
    }
    // The retrying jobs may be among those that were not read.
    if seen.causes.is_partial(queue) {
        for row in rows {
            if let Some(name) = &row.name
                && is_row_of(row, queue, name)
                && !by_name.keys().any(|known| is_row_of(row, queue, known))
                && row.latest.retried > 0
                && mostly_fail(&row.latest, 0)
            {
                problems.push(without_causes(queue, name, &row.latest));
            }
        }
    }
    problems
}

fn mostly_fail(latest: &Runs, attempts: u64) -> bool {
    latest.failed().max(attempts) >= FAILURES && latest.failed() >= latest.succeeded + latest.other
}

fn with_causes(all: &Causes, queue: &str, causes: &[Cause]) -> Option<Problem> {
    let most = causes.iter().max_by_key(|cause| cause.all.retrying)?;
    let retrying: u64 = causes.iter().map(|cause| cause.all.retrying).sum();
    let least = if all.is_partial(queue) {
        "at least "
    } else {
        ""
    };
    let which = match causes.len() {
        1 => " after the error".into(),
        _ => format!(", {} of them after the error", count(most.all.retrying)),
    };
    let key = CauseKey {
        name: most.name.clone(),
        error: most.error.clone(),
    };
    Some(Problem {
        kind: "failing",
        queue: Some(queue.into()),
        title: title(queue, &most.name),
        cause: format!(
            "{least}{} will be retried{which} \"{}\"",
            counted(retrying, "job"),
            most.error
        ),
        fix: format!(
            "fix the cause, then run `goqueue run-now {queue} --retries --name {}`",
            quoted(&most.name)
        ),
        runs: Vec::new(),
        cure: Cure::RunNow(key),
    })
}

fn without_causes(queue: &str, name: &str, latest: &Runs) -> Problem {
    Problem {
        kind: "failing",
        queue: Some(queue.into()),
        title: title(queue, name),
        cause: format!(
            "{} of its last {} have failed, and the logs of the workers have the errors",
            count(latest.failed()),
            counted(latest.finished(), "run")
        ),
        fix: format!(
            "fix the cause; until then, `goqueue pause {queue}` saves the attempts of the jobs"
        ),
        runs: Vec::new(),
        cure: Cure::Failures,
    }
}

fn title(queue: &str, name: &str) -> String {
    format!("most runs of `{name}` in queue `{queue}` fail")
}

/// Describes the most frequent cause of the dead letters of the last hour.
pub(super) fn deaths(causes: &Causes) -> Option<Problem> {
    let recent = causes.causes.iter().filter(|cause| cause.all.last_hour > 0);
    let most = recent.max_by_key(|cause| cause.all.last_hour)?;
    let least = if causes.read < causes.all {
        "at least "
    } else {
        ""
    };
    let queues = most
        .queues
        .iter()
        .filter(|(_, counts)| counts.last_hour > 0);
    let queues = Vec::from_iter(queues.map(|(name, _)| name.as_str()));
    Some(Problem {
        kind: "dead_letters",
        queue: None,
        title: format!(
            "{least}{} died in the last hour",
            counted(causes.last_hour(), "job")
        ),
        cause: format!(
            "the most frequent error is \"{}\", of {} in {}",
            most.error,
            most.name,
            queues.join(", ")
        ),
        fix: "fix the cause, then run `goqueue dead retry --all-queues --newer-than 1h`".into(),
        runs: Vec::new(),
        cure: Cure::Failures,
    })
}
