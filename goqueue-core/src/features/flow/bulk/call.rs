//! Calls a bulk handler until each job has a result of its own.
//!
//! If a call fails, its jobs are split into two *parts*, and each part gets its own call.

use std::{
    future::poll_fn,
    panic::AssertUnwindSafe,
    pin::pin,
    sync::{Arc, OnceLock},
};

use futures_util::{FutureExt, StreamExt, stream::FuturesUnordered};
use tokio::task::yield_now;

use super::{
    gather::{Kind, Waiting},
    jobs::Members,
};
use crate::{
    context::Attachment,
    job::{JobError, JobErrorKind, JobResult},
    queue::on_behalf_of_job,
    worker::{Shared, TimedPolls, panic_message},
};

/// The number of jobs from different parts that are tried alone before failures count as an outage.
const PROBES: u32 = 3;

/// Marks a job whose call has timed out. Its run goes on with a smaller call.
#[derive(Debug, Default)]
pub(super) struct TimedOutCall;

impl Attachment for TimedOutCall {}

pub(super) async fn run(kind: Kind, jobs: Vec<Waiting>, shared: &Shared) {
    // One bad job fails one call for each split. Twice that many failures in a row count as an
    // outage.
    let most_failures = 2 * (jobs.len().ilog2() + 2);
    let mut failures = 0;
    let mut parts = vec![jobs];

    while let Some(mut jobs) = parts.pop() {
        jobs.retain(|job| {
            !job.reply.is_closed() && !job.cx.is_cancelled() && shared.may_still_start(&job.cx)
        });
        if jobs.is_empty() {
            continue;
        }

        let members: Members = jobs
            .iter()
            .map(|job| (job.cx.clone(), OnceLock::new()))
            .collect();
        let Some(result) = call(shared, kind, &mut jobs, Arc::clone(&members)).await else {
            parts.push(jobs);
            continue;
        };

        let for_all = applies_to_all(&result, &jobs).then(|| result.clone());
        let mut open = Vec::new();
        for (job, (_, error)) in jobs.into_iter().zip(&*members) {
            match error.get().cloned().map(Err).or_else(|| for_all.clone()) {
                Some(result) => drop(job.reply.send(result)),
                None => open.push(job),
            }
        }

        let second = open.split_off(open.len() / 2);
        parts.extend([second, open]);

        failures = if may_be_outage(&result) {
            failures + 1
        } else {
            0
        };
        match most_failures.checked_sub(failures) {
            Some(0) => parts = give_up(parts, &result),
            Some(left @ ..=PROBES) => probe(&mut parts, PROBES - left),
            _ => {}
        }

        // A handler that fails without waiting must not keep the thread.
        yield_now().await;
    }
}

fn may_be_outage(result: &JobResult) -> bool {
    let kind = result.as_ref().err().map(JobError::kind);
    matches!(kind, Some(JobErrorKind::Retry | JobErrorKind::RetryIn(_)))
}

/// Picks a single job for the next call, from a different region of the list for each `number`. The
/// failures so far may come from a series of bad jobs and not from an outage.
fn probe(parts: &mut Vec<Vec<Waiting>>, number: u32) {
    let mut at = parts.iter().map(Vec::len).sum::<usize>() * number as usize / PROBES as usize;
    for part in &mut *parts {
        if at < part.len() {
            let job = part.remove(part.len() - 1 - at);
            return parts.push(vec![job]);
        }
        at -= part.len();
    }
}

/// Fails the jobs that have further attempts. Returns a call for each of the others: only a job
/// that fails alone becomes a dead letter.
fn give_up(parts: Vec<Vec<Waiting>>, result: &JobResult) -> Vec<Vec<Waiting>> {
    let mut calls = Vec::new();
    for job in parts.into_iter().flat_map(|part| part.into_iter().rev()) {
        if job.cx.is_last_attempt() {
            calls.push(vec![job]);
        } else {
            drop(job.reply.send(result.clone()));
        }
    }

    calls
}

fn applies_to_all(result: &JobResult, jobs: &[Waiting]) -> bool {
    match result.as_ref().map_err(|error| error.kind()) {
        _ if jobs.len() == 1 => true,
        Ok(()) | Err(JobErrorKind::Snooze(_)) => true,
        Err(JobErrorKind::RetryIn(_)) => !jobs.iter().any(|job| job.cx.is_last_attempt()),
        Err(_) => false,
    }
}

/// Returns `None` if the run of a job was dropped, for example with its lease. The call must not
/// continue with that job.
async fn call(
    shared: &Shared,
    kind: Kind,
    jobs: &mut [Waiting],
    members: Members,
) -> Option<JobResult> {
    for job in &*jobs {
        job.cx
            .running()
            .attachments
            .iter()
            .for_each(|value| value.restart());
    }

    let timeout = jobs.iter().map(|job| job.cx.plan().timeout).min()?;

    // The call has a task of its own, so it lacks what the worker puts around a handler.
    let contexts: Vec<_> = jobs.iter().map(|job| job.cx.clone()).collect();
    let first = contexts.first()?;
    let handler = on_behalf_of_job((kind.handler)(members));
    let mut handler = pin!(AssertUnwindSafe(handler).catch_unwind());
    let mut polls = TimedPolls::default();
    let handler = poll_fn(|task| polls.poll(shared, first, task, |task| handler.poll_unpin(task)));
    let handler = pin!(handler);

    let mut dropped: FuturesUnordered<_> = jobs.iter_mut().map(|job| job.reply.closed()).collect();
    let ended = tokio::select! {
        biased;
        ended = timeout.apply(&contexts, handler) => ended,
        _ = dropped.next() => return None,
    };

    Some(match ended {
        Ok(Ok(result)) => result,
        Ok(Err(panic)) => Err(format!("panicked: {}", panic_message(&*panic)).into()),
        Err(overrun) => {
            for job in &contexts {
                job.running().attachments.get_or_default::<TimedOutCall>();
            }
            Err(overrun.to_string().into())
        }
    })
}
