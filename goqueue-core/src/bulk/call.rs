//! Calls a bulk handler until each job has a result of its own.

use std::{
    panic::AssertUnwindSafe,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures_util::{FutureExt, StreamExt, stream::FuturesUnordered};
use tokio::{task::yield_now, time::timeout};

use super::{
    gather::{Kind, Waiting},
    jobs::Members,
};
use crate::{
    control::watch::Controls,
    job::{JobErrorKind, JobResult},
    limit::Permit,
    worker::run::executor::panic_message,
};

pub(super) async fn run(kind: Kind, jobs: Vec<Waiting>, controls: &Controls) {
    // Twice as many timeouts in a row as one bad job causes are an outage, and each further call would take as long.
    let (most_timeouts, mut timeouts) = (2 * (jobs.len().ilog2() + 2), 0);
    let mut parts = vec![jobs];
    while let Some(mut jobs) = parts.pop() {
        jobs.retain(|job| {
            !(job.reply.is_closed()
                || job.cx.is_cancelled()
                || job.cx.running().permit().is_some_and(Permit::may_be_held)
                || controls.is_paused(&job.cx.running().lease().queue))
        });
        if jobs.is_empty() {
            continue;
        }
        let members: Members = jobs
            .iter()
            .map(|job| (job.cx.clone(), OnceLock::new()))
            .collect();
        let Some(result) = call(kind, &mut jobs, Arc::clone(&members), &mut timeouts).await else {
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
        if timeouts >= most_timeouts {
            for part in &mut parts {
                for job in part.extract_if(.., |job| !job.cx.is_last_attempt()) {
                    drop(job.reply.send(result.clone()));
                }
            }
        }
        // A handler that fails without waiting must not keep the thread.
        yield_now().await;
    }
}

fn applies_to_all(result: &JobResult, jobs: &[Waiting]) -> bool {
    match result.as_ref().map_err(|error| error.kind()) {
        _ if jobs.len() == 1 => true,
        Ok(()) | Err(JobErrorKind::Snooze(_)) => true,
        Err(JobErrorKind::RetryIn(_)) => !jobs.iter().any(|job| job.cx.is_last_attempt()),
        Err(_) => false,
    }
}

/// Returns `None` if the run of a job was dropped, for example with its lease. The call must not continue with that job.
/// `timeouts` counts the calls in a row that have timed out.
async fn call(
    kind: Kind,
    jobs: &mut [Waiting],
    members: Members,
    timeouts: &mut u32,
) -> Option<JobResult> {
    let limit = jobs
        .iter()
        .filter_map(|job| job.timeout)
        .min()
        .unwrap_or(Duration::MAX);
    let handler = AssertUnwindSafe((kind.handler)(members)).catch_unwind();
    let mut dropped: FuturesUnordered<_> = jobs.iter_mut().map(|job| job.reply.closed()).collect();
    let ended = tokio::select! {
        biased;
        ended = timeout(limit, handler) => ended,
        _ = dropped.next() => return None,
    };
    *timeouts = if ended.is_err() { *timeouts + 1 } else { 0 };
    Some(match ended {
        Ok(Ok(result)) => result,
        Ok(Err(panic)) => Err(format!("panicked: {}", panic_message(&*panic)).into()),
        Err(_) => Err(format!("timed out after {limit:?}").into()),
    })
}
