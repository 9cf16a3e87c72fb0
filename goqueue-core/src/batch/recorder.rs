//! Records the ends of members before they are settled. Those that end during one write share the next.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use tokio::{sync::mpsc, task::yield_now, time::sleep};

use super::{BatchId, documents::PART, ledger::Ledger, marks::Mark};
use crate::{
    error::Result,
    job::membership::Role,
    outcome::StoredValue,
    retry::TransientBackoff,
    store::Write,
    telemetry::JobOutcome,
    worker::{
        lease::running::RunningSet,
        run::decision::Decision,
        settle::{Run, Settlements},
    },
};

/// The maximum number of jobs that wait for their record, apart from those in the channel.
const MAX_HELD: usize = 1_024;
pub(crate) const CHANNEL: usize = 256;
/// How long a stopping worker tries, and the maximum pause between two tries.
const LAST_TRIES: Duration = Duration::from_secs(3);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// For how long jobs are released whose end the store refuses.
const REFUSED: Duration = Duration::from_secs(60);

/// Returns for how long a job waits after this run, if that is planned.
fn planned_wait(run: &Run) -> Option<Duration> {
    match run.decision.outcome {
        JobOutcome::Retried(wait) | JobOutcome::Snoozed(wait) => Some(wait),
        _ => None,
    }
}

/// Returns whether a run has to pass the recorder: it ends a job of a batch, or lets it wait.
pub(crate) fn wants(run: &Run) -> bool {
    run.running.member().is_some()
        && (run.decision.outcome.is_final() || planned_wait(run).is_some())
}

/// Passes runs from `ended` to `settlements`, until the channel is closed. Each batch has one write in progress, and does
/// not wait for other batches.
pub(crate) async fn run(
    mut ended: mpsc::Receiver<Run>,
    running: &RunningSet,
    settlements: &Settlements,
) {
    let record = async |ledger: Arc<Ledger>, mut runs: Vec<Run>| {
        let mut waiting: Vec<_> = runs
            .extract_if(.., |run| planned_wait(run).is_some())
            .collect();
        if let Err(error) = record_waits(&ledger, &waiting).await {
            tracing::debug!(%error, batch = %ledger.id, "failed to note the waits of jobs in their batch");
        }
        record_or_release(&ledger, &mut runs, running).await;
        if let Err(error) = delete_payloads(&ledger, &runs).await {
            tracing::debug!(%error, batch = %ledger.id, "failed to delete the payloads of jobs that have ended");
        }
        runs.append(&mut waiting);
        let count = runs.len();
        for run in runs {
            settlements.send(run).await;
        }
        (ledger, count)
    };
    // The runs that wait for the write in progress.
    let mut waiting = BTreeMap::<BatchId, Vec<Run>>::new();
    let (mut writes, mut received, mut held) = (FuturesUnordered::new(), Vec::new(), 0);
    loop {
        let mut idle = Vec::new();
        tokio::select! {
            biased;
            Some((ledger, count)) = writes.next() => {
                held -= count;
                idle.push(ledger);
            }
            1.. = ended.recv_many(&mut received, CHANNEL), if held < MAX_HELD => {
                // Lets jobs that end at the same time share a call.
                yield_now().await;
                if !ended.is_empty() {
                    ended.recv_many(&mut received, CHANNEL).await;
                }
            }
            else => return,
        }
        for run in received.drain(..) {
            let Some(member) = run.running.member() else {
                continue;
            };
            let runs = waiting.entry(member.ledger.id).or_insert_with(|| {
                idle.push(Arc::clone(&member.ledger));
                Vec::new()
            });
            runs.push(run);
            held += 1;
        }
        for ledger in idle {
            if let Some(runs) = waiting.remove(&ledger.id).filter(|runs| !runs.is_empty()) {
                waiting.insert(ledger.id, Vec::new());
                writes.push(record(ledger, runs));
            }
        }
    }
}

/// Tries for as long as the store is unreachable. If it refuses, or the worker stops, the jobs run again later.
async fn record_or_release(ledger: &Ledger, runs: &mut [Run], running: &RunningSet) {
    let (mut backoff, mut has_failed) = (TransientBackoff::new(), false);
    while let Err(error) = record(ledger, runs, has_failed).await {
        tracing::warn!(%error, batch = %ledger.id, jobs = runs.len(), "failed to record the end of jobs in their batch");
        let is_stopping = running.stopped_for().is_some_and(|time| time >= LAST_TRIES);
        if is_stopping || !error.is_transient() {
            for run in runs {
                run.decision =
                    Decision::released_for(if is_stopping { Duration::ZERO } else { REFUSED });
            }
            return;
        }
        has_failed = true;
        sleep(backoff.next_pause().min(LONGEST_PAUSE)).await;
    }
}

async fn record(ledger: &Ledger, runs: &[Run], repairs: bool) -> Result<()> {
    let (mut ends, mut outputs) = (Vec::with_capacity(runs.len()), BTreeMap::new());
    for run in runs {
        let Some(member) = run.running.member() else {
            continue;
        };
        let mark = match run.decision.outcome {
            JobOutcome::Succeeded => Mark::Succeeded,
            JobOutcome::Dead(_) => Mark::Dead,
            _ => Mark::Cancelled,
        };
        if let (Role::Dependent(at), Mark::Succeeded) = (member.role, mark)
            && member.keeps_output()
        {
            let (key, value) = (ledger.output_key(at), member.output.lock().clone());
            let value = value.map(|value| StoredValue { value });
            if !member.is_repeated {
                outputs.extend(value.map(|value| (at, Write::insert(key, &value))));
            } else if let Some(head) = ledger.head().await?
                && ledger.mark_of_job(&head, member.role).await? != Mark::Succeeded
            {
                // An earlier run may have stored its output, and was lost before its end counted.
                let write = match value {
                    Some(value) => Write::set(key, &value),
                    None => Write::delete(key),
                };
                outputs.insert(at, write);
            }
        }
        ends.push((member.role, mark));
    }
    let outputs = Vec::from_iter(outputs.into_values());
    ledger.store()?.write(outputs).await?;
    ledger.record(&ends, repairs).await
}

async fn record_waits(ledger: &Ledger, runs: &[Run]) -> Result<()> {
    let Some(longest) = runs.iter().filter_map(planned_wait).max() else {
        return Ok(());
    };
    ledger.plan(longest, |_| {}).await?;
    let head = ledger.recent_head().await?;
    for run in runs {
        if let Some(Role::Dependent(at)) = run.running.member().map(|member| member.role)
            && head
                .as_ref()
                .is_some_and(|head| head.dependents.get(at).has_fanned_out())
        {
            ledger
                .fan(at)
                .plan(planned_wait(run).unwrap_or_default(), |_| {})
                .await?;
        }
    }
    Ok(())
}

/// Deletes the stored form of dependents whose end is recorded. A dead letter has its own.
async fn delete_payloads(ledger: &Ledger, runs: &[Run]) -> Result<()> {
    let mut sizes = BTreeMap::new();
    for run in runs.iter().filter(|run| run.decision.outcome.is_final()) {
        if let Some(Role::Dependent(at)) = run.running.member().map(|member| member.role) {
            sizes.insert(ledger.job_key(at), run.running.body().len());
        }
    }
    // A small job has one part, which need not be read first.
    let (small, large): (Vec<_>, Vec<_>) =
        sizes.keys().cloned().partition(|key| sizes[key] < PART / 2);
    ledger.store()?.forget(&small).await?;
    ledger.delete_documents(&large).await
}
