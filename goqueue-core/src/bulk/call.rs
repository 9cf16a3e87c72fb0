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
    worker::run::executor::panic_message,
};

pub(super) async fn run(kind: Kind, jobs: Vec<Waiting>, controls: &Controls) {
    let mut parts = vec![jobs];
    while let Some(mut jobs) = parts.pop() {
        jobs.retain(|job| {
            !(job.reply.is_closed()
                || job.cx.is_cancelled()
                || controls.is_paused(&job.cx.running().lease().queue))
        });
        if jobs.is_empty() {
            continue;
        }
        let members: Members = jobs
            .iter()
            .map(|job| (job.cx.clone(), OnceLock::new()))
            .collect();
        let Some(result) = call(kind, &mut jobs, Arc::clone(&members)).await else {
            parts.push(jobs);
            continue;
        };
        let for_all = applies_to_all(&result, &jobs).then_some(result);
        let mut open = Vec::new();
        for (job, (_, error)) in jobs.into_iter().zip(&*members) {
            match error.get().cloned().map(Err).or_else(|| for_all.clone()) {
                Some(result) => drop(job.reply.send(result)),
                None => open.push(job),
            }
        }
        let second = open.split_off(open.len() / 2);
        parts.extend([second, open]);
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
async fn call(kind: Kind, jobs: &mut [Waiting], members: Members) -> Option<JobResult> {
    let limit = jobs
        .iter()
        .filter_map(|job| job.timeout)
        .min()
        .unwrap_or(Duration::MAX);
    let handler = AssertUnwindSafe((kind.handler)(members)).catch_unwind();
    let mut dropped: FuturesUnordered<_> = jobs.iter_mut().map(|job| job.reply.closed()).collect();
    tokio::select! {
        biased;
        ended = timeout(limit, handler) => Some(match ended {
            Ok(Ok(result)) => result,
            Ok(Err(panic)) => Err(format!("panicked: {}", panic_message(&*panic)).into()),
            Err(_) => Err(format!("timed out after {limit:?}").into()),
        }),
        _ = dropped.next() => None,
    }
}
