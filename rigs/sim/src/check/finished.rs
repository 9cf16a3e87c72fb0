//! The finished jobs agree with what handlers, workers and operators saw.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use goqueue::{JobErrorKind, JobId, JobOutcome, finished::FinishedOutcome, state::Cancelled};

use super::{
    Found, at,
    exceptions::Exception::*,
    model::{Life, Model},
};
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
            compare(model, &lines[..count], line.at, entries, found);
        }
    }
}

fn compare(model: &Model<'_>, lines: &[Line], now: Duration, entries: &[Entry], found: &mut Found) {
    let (mut all, mut cancelled) = (BTreeMap::<JobId, Seen<'_>>::new(), Vec::new());
    let (mut asked, mut hits) = (BTreeMap::new(), Vec::new());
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
    let is_kept = |end: &Line| now < end.at + KEEP - AWAY;
    let excuses_loss = |end: &Line| {
        let applies = |(hit, until): &(&Line, Duration)| {
            [end.pid, OBSERVER].contains(&hit.pid)
                && hit.at < end.at + AWAY
                && end.at < *until + AWAY
        };
        model.excuses(FinishedEntryLost, hits.iter().any(applies))
    };
    let by_id = BTreeMap::from_iter(entries.iter().map(|entry| (entry.id, entry)));
    if by_id.len() < entries.len() {
        found.add(
            "finished job twice",
            format!("{} entries for {} jobs", entries.len(), by_id.len()),
        );
    }
    // A worker reports a packed job when it unpacks it. `packed.rs` checks its entry.
    for (id, seen) in all.iter().filter(|(id, _)| model.packed_as(**id).is_none()) {
        let (job, entry) = (seen.job, by_id.get(id));
        if let Some((line, outcome)) = seen.end.filter(|(line, _)| is_kept(line)) {
            let text = || {
                format!(
                    "{job:?} was {outcome} at {}, and its entry is {entry:?}",
                    at(line.at)
                )
            };
            let lives = || job.into_iter().flat_map(|job| model.lives_of(job));
            // A requeued dead letter may be removed or expire, which no worker reports as a run.
            let has_later_end = |entry: &Entry| {
                let is_removal = matches!(
                    entry.outcome,
                    FinishedOutcome::Cancelled | FinishedOutcome::Discarded
                );
                let may_be_removed = |life: &Life<'_>| {
                    life.until > line.at && life.is_requeued && model.may_be_removed(life)
                };
                is_removal && matches!(outcome, JobOutcome::Dead(_)) && lives().any(may_be_removed)
            };
            let may_end_again = || lives().any(|life| model.is_touched(life, (line.at, now)));
            match entry {
                None if !excuses_loss(line) => found.add("finished job missing", text()),
                Some(entry)
                    if entry.outcome.as_str() != outcome.as_str()
                        && !has_later_end(entry)
                        && !excuses_loss(line)
                        && !model.excuses(EndUnreported, may_end_again())
                        && !lives().any(|life| model.excuses_copy(life)) =>
                {
                    found.add("finished job wrong", text());
                }
                _ => {}
            }
        }
        let (Some(entry), Some(_)) = (entry, job) else {
            continue;
        };
        let has_succeeded = entry.outcome == FinishedOutcome::Succeeded;
        let has_run = all
            .values()
            .any(|other| other.job == job && other.successes > 0)
            || (job.and_then(|job| model.first(job)))
                .is_some_and(|life| model.done_by_rival(life).is_some());
        let is_repaired = || {
            let mut lives = job.into_iter().flat_map(|job| model.lives_of(job));
            entry.job.is_none()
                && entry.outcome == FinishedOutcome::Cancelled
                && lives.any(|life| {
                    model.is_touched(life, (life.offered.0, now))
                        || model
                            .replacements(life)
                            .any(|new| model.has_hit_caller(&[new.creator], (new.offered.0, now)))
                })
        };
        if (entry.job != job && !model.excuses(FinishedWithoutPayload, is_repaired()))
            || entry.successes > seen.successes
            || (has_succeeded && !has_run)
        {
            found.add(
                "finished job wrong",
                format!(
                    "{job:?} has succeeded {} times, and its entry is {entry:?}",
                    seen.successes
                ),
            );
        }
    }
    let kept = BTreeSet::from_iter(entries.iter().filter_map(|entry| {
        model
            .keys
            .get(&entry.id)
            .copied()
            .or(entry.job)
            .or(model.packed_as(entry.id))
    }));
    for (line, job) in cancelled {
        if is_kept(line) && !kept.contains(&job) && !excuses_loss(line) {
            found.add(
                "finished job missing",
                format!("{job:?} was cancelled at {}", at(line.at)),
            );
        }
    }
    // So is a job that any other call has removed, unless a fault has hit one of the processes that
    // may have done it.
    for life in model.lives.iter().filter(|life| !kept.contains(&life.key)) {
        if let Some((op, end)) = model.cancelled_by(life)
            && (end..op.from + KEEP - AWAY).contains(&now)
            && !model.excuses(
                FinishedEntryLost,
                model.has_hit_caller(&[op.pid], (op.from, end))
                    || model.is_touched(life, (life.offered.0, end)),
            )
        {
            found.add(
                "removed job not listed",
                format!(
                    "{:?} was removed by {:?} at {}",
                    life.key,
                    op.call,
                    at(op.to)
                ),
            );
        }
    }
}
