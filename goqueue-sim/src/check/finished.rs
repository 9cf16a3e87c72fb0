//! The finished jobs agree with what handlers, workers and operators saw.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use goqueue::{JobErrorKind, JobId, JobOutcome, finished::FinishedOutcome, state::Cancelled};

use super::{Found, at, model::Model};
use crate::{
    history::{Call, Ending, Event, Key, Line, Reply},
    world::{
        OBSERVER,
        finished::{Entry, KEEP},
    },
};

/// For how long after a fault a process may take the store of finished jobs to be away.
const AWAY: Duration = Duration::from_secs(30);

/// What was seen of one id.
#[derive(Default)]
struct Seen<'a> {
    job: Option<Key>,
    successes: usize,
    has_discarded: bool,
    /// The last end that a worker has reported.
    end: Option<(&'a Line, JobOutcome)>,
}

pub(super) fn check(model: &Model<'_>, found: &mut Found) {
    let lines = &model.history.lines;
    for (count, line) in lines.iter().enumerate() {
        if let Event::FinishedSeen(entries) = &line.event {
            compare(&lines[..count], line.at, entries, found);
        }
    }
}

fn compare(lines: &[Line], now: Duration, entries: &[Entry], found: &mut Found) {
    let (mut all, mut cancelled) = (BTreeMap::<JobId, Seen<'_>>::new(), Vec::new());
    let (mut asked, mut hits, mut in_outbox) = (BTreeMap::new(), Vec::new(), BTreeSet::new());
    for line in lines {
        match &line.event {
            Event::Identified { job, id } | Event::Started { job, id } => {
                all.entry(*id).or_default().job = Some(*job);
            }
            Event::Ended { id, ending } => {
                let seen = all.entry(*id).or_default();
                seen.successes += usize::from(*ending == Ending::Succeeded);
                seen.has_discarded |= matches!(ending, Ending::Failed(JobErrorKind::Discard, _));
            }
            Event::Settled { id, outcome } if outcome.is_final() => {
                let seen = all.entry(*id).or_default();
                // A surplus copy is discarded too, and is no job of its own.
                if *outcome != JobOutcome::Discarded || seen.has_discarded {
                    seen.end = Some((line, *outcome));
                }
            }
            Event::Offered {
                job, outbox: true, ..
            } => drop(in_outbox.insert(*job)),
            Event::Asked(call) => drop(asked.insert(line.pid, *call)),
            Event::Answered(Reply::Cancelled(Cancelled::Cancelled)) => {
                if let Some(Call::Cancel(job)) = asked.get(&line.pid) {
                    cancelled.push((line, *job));
                }
            }
            Event::Hit { until } => hits.push((line, *until)),
            _ => {}
        }
    }
    // Whether an end at this line has to be kept.
    let is_due = |end: &Line| {
        let applies = |(hit, until): &(&Line, Duration)| {
            [end.pid, OBSERVER].contains(&hit.pid)
                && hit.at < end.at + AWAY
                && end.at < *until + AWAY
        };
        now < end.at + KEEP - AWAY && !hits.iter().any(applies)
    };
    let by_id = BTreeMap::from_iter(entries.iter().map(|entry| (entry.id, entry)));
    if by_id.len() < entries.len() {
        found.add(
            "finished job twice",
            format!("{} entries for {} jobs", entries.len(), by_id.len()),
        );
    }
    for (id, seen) in &all {
        let (job, entry) = (seen.job, by_id.get(id));
        if let Some((line, outcome)) = seen.end.filter(|(line, _)| is_due(line)) {
            let text = || {
                format!(
                    "{job:?} was {outcome} at {}, and its entry is {entry:?}",
                    at(line.at)
                )
            };
            // A requeued dead letter may be removed or expire, and after a fault a job may end once more without a report.
            // A job that is replaced while it leaves the outbox is cancelled there, and still runs in the target.
            let may_be_removed = matches!(outcome, JobOutcome::Dead(_))
                || job.is_some_and(|job| in_outbox.contains(&job));
            let may_differ = |entry: &Entry| {
                !hits.is_empty()
                    || entry.outcome == FinishedOutcome::Cancelled && may_be_removed
                    || entry.outcome == FinishedOutcome::Discarded
            };
            match entry {
                None => found.add("finished job missing", text()),
                Some(entry) if entry.outcome.as_str() != outcome.as_str() && !may_differ(entry) => {
                    found.add("finished job wrong", text());
                }
                Some(_) => {}
            }
        }
        let (Some(entry), Some(_)) = (entry, job) else {
            continue;
        };
        let has_succeeded = entry.outcome == FinishedOutcome::Succeeded;
        let has_run = all
            .values()
            .any(|other| other.job == job && other.successes > 0);
        if entry.job != job || entry.successes > seen.successes || (has_succeeded && !has_run) {
            found.add(
                "finished job wrong",
                format!(
                    "{job:?} has succeeded {} times, and its entry is {entry:?}",
                    seen.successes
                ),
            );
        }
    }
    let kept = BTreeSet::from_iter(entries.iter().filter_map(|entry| entry.job));
    for (line, job) in cancelled {
        if is_due(line) && !kept.contains(&job) {
            found.add(
                "finished job missing",
                format!("{job:?} was cancelled at {}", at(line.at)),
            );
        }
    }
}
