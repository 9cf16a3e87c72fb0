//! Records the ends of members before they are settled. Those that end during one write share the next.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use tokio::{sync::mpsc, task::yield_now, time::sleep};

use super::{
    BatchId,
    ledger::{Ledger, insert},
    marks::Mark,
};
use crate::{
    error::Result,
    job::membership::Role,
    outcome::StoredValue,
    retry::TransientBackoff,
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

/// Passes runs from `ended` to `settlements`, until the channel is closed. Each batch has one write in progress, and does
/// not wait for other batches.
pub(crate) async fn run(
    mut ended: mpsc::Receiver<Run>,
    running: &RunningSet,
    settlements: &Settlements,
) {
    let record = async |ledger: Arc<Ledger>, mut runs: Vec<Run>| {
        record_or_release(&ledger, &mut runs, running).await;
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
            && let Some(value) = member.output.lock().clone()
        {
            outputs.insert(at, insert(ledger.output_key(at), &StoredValue { value }));
        }
        ends.push((member.role, mark));
    }
    ledger.write(&Vec::from_iter(outputs.into_values())).await?;
    ledger.record(&ends, repairs).await
}
