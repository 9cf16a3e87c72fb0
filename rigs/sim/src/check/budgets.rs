//! Calls, failed writes and log lines stay below a bound for each job and worker.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::{Found, at, exceptions::Exception::*, model::Model};
use crate::{
    history::{Call, Event},
    world::hangs,
};

/// The most calls for each job, delivery and call of an operator.
const CALLS_PER_JOB: f64 = 50.0;
/// The most further calls for each of these and each worker, since a new job wakes all idle
/// workers.
const CALLS_PER_WAKE: f64 = 4.0;
/// The most calls of each worker, mover and caller that waits for a job, in each second.
const CALLS_PER_SECOND: f64 = 20.0;
/// The most writes that meet a conflict, for each job and each worker.
const CONFLICTS_PER_JOB: f64 = 3.0;
/// The most warnings outside faults: for each job, worker, and jump of the clock, which lets leases
/// expire.
const WARNINGS_PER_JOB: usize = 3;
/// The most calls of a bulk handler that may fail in a row, without a new delivery or the end of
/// one.
const FAILED_BULK_CALLS: usize = 64;

pub(super) fn check(model: &Model<'_>, found: &mut Found) {
    let (mut jumped, mut warnings, mut failed) = (Duration::ZERO, Vec::new(), BTreeMap::new());
    let mut jumps = 0;
    let hanging_queue = format!("queue=\"{}", hangs::QUEUES);
    let mut seen = BTreeSet::new();
    for line in &model.history.lines {
        match &line.event {
            Event::Jumped { to } => {
                jumped += to.saturating_sub(line.at);
                jumps += 1;
            }
            // The jobs of `hangs` are not in the model. Each of their attempts may fail with one warning.
            Event::Logged(text) if text.contains(&hanging_queue) && !seen.contains(text) => {
                seen.insert(text);
            }
            Event::Logged(text) => warnings.push((line.at, text)),
            Event::Started { .. } | Event::BulkCall { has_failed: false } => {
                failed.remove(&line.pid);
            }
            // A job in its last attempt gets a call to itself.
            Event::Ended { .. } => {
                let count: &mut usize = failed.entry(line.pid).or_default();
                *count = count.saturating_sub(1);
            }
            Event::BulkCall { has_failed: true } => {
                let count = failed.entry(line.pid).or_insert(0);
                *count += 1;
                if *count == FAILED_BULK_CALLS + 1 {
                    found.add(
                        "too many bulk calls",
                        format!("{count} calls in a row had failed by {}", at(line.at)),
                    );
                }
            }
            _ => {}
        }
    }
    let jobs = model
        .lives
        .iter()
        .map(|life| 1 + life.passes.len())
        .sum::<usize>()
        + model.ops.len()
        + model.batches.len();
    let processes = (model.setup.fleet() + usize::from(model.setup.outbox)) as f64;
    let seconds = model.end.saturating_sub(jumped).as_secs_f64();
    let (calls, conflicts) = (model.history.calls as f64, model.history.conflicts as f64);
    let polls = model
        .ops
        .iter()
        .filter(|op| matches!(op.call, Call::Result(..) | Call::Watch(_)));
    let polled: f64 = polls.map(|op| (op.to - op.from).as_secs_f64()).sum();
    // Real drivers poll at rates of their own.
    if calls
        > (CALLS_PER_JOB + CALLS_PER_WAKE * processes) * jobs as f64
            + CALLS_PER_SECOND * (processes * seconds + polled)
        && !model.history.is_real
    {
        found.add(
            "too many calls",
            format!("{calls} calls for {jobs} jobs and deliveries in {seconds:.0} s"),
        );
    }
    if conflicts > CONFLICTS_PER_JOB * (jobs as f64 + seconds) * processes {
        found.add(
            "too many conflicts",
            format!("{conflicts} failed writes for {jobs} jobs and deliveries"),
        );
    }
    let has_unknown = model.lives.iter().any(|life| life.spec.may_be_left());
    let most = WARNINGS_PER_JOB * (jobs + model.workers.len() + jumps);
    let calm = warnings
        .iter()
        .filter(|(time, _)| model.is_calm((*time, *time)));
    if !has_unknown
        && warnings.len() > most
        && !model.excuses(WarningsOfFault, calm.count() <= most)
    {
        let last = warnings.last().map_or("", |(_, text)| text);
        found.add(
            "too many warnings",
            format!(
                "{} warnings for {jobs} jobs and deliveries, such as: {last}",
                warnings.len()
            ),
        );
    }
}
