//! Records the ends of members before they are settled. Members that end during one write share the
//! next write.
//!
//! The *head* is the main record of a batch. In a workflow it has a *mark* with the state of each
//! job, so each end of a job rewrites it. While many jobs of a workflow are in queues, a worker
//! therefore pauses between two writes. Jobs hold no slots while they wait for the write.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::{
    StreamExt,
    future::{BoxFuture, try_join_all, try_join3},
    stream::FuturesUnordered,
};
use tokio::{
    sync::{Notify, mpsc},
    time::timeout,
};

use crate::{
    batch::{
        BatchId,
        records::{documents::PART, head::Kind, ledger::Ledger, marks::Mark},
        running::advance::End,
    },
    context::RunningJob,
    error::Result,
    job::{Route, membership::Role},
    store::{Write, sharing},
    telemetry::JobOutcome,
    worker::{Decision, Onward, Run, Shared, Tries, add_simultaneous, hooks::Recorder},
};

/// The maximum number of jobs that wait for their record, apart from those in the channel.
const MAX_HELD: usize = 1_024;
/// The maximum number of jobs to take from the channel at once.
const CHUNK: usize = 256;
/// The pause between two writes of a workflow for each job in a queue: a second with 10,000. With
/// few jobs there is none.
const PAUSE_PER_JOB: Duration = Duration::from_micros(100);
const FEW_JOBS: usize = 200;
/// The pause ends when this many jobs wait for it.
const ENOUGH: usize = 128;

/// The runs of one batch that wait for the write in progress.
#[derive(Default)]
struct Waiting {
    runs: Vec<Run>,
    /// Ends the pause after that write.
    hurry: Arc<Notify>,
}

/// Waits for more jobs of a large workflow to end.
async fn gather(ledger: &Ledger, hurry: &Notify, shared: &Shared) {
    // A job keeps its keys until it is settled.
    let Some(head) = ledger.last_head().filter(|head| !head.has_keys) else {
        return;
    };

    let marks = head.dependents.0.iter();
    let queued = marks.filter(|mark| matches!(mark, Mark::Released | Mark::Queued));
    let queued = queued.count();
    if queued > FEW_JOBS {
        let pause = timeout(PAUSE_PER_JOB * queued as u32, hurry.notified());
        shared.stop.run_until_cancelled(pause).await;
    }
}

/// Returns for how long a job waits after this run, if that is planned.
fn planned_wait(run: &Run) -> Option<Duration> {
    wait_of(&run.decision)
}

fn wait_of(decision: &Decision) -> Option<Duration> {
    match decision.outcome {
        JobOutcome::Retried(wait) | JobOutcome::Snoozed(wait) => Some(wait),
        _ => None,
    }
}

/// Records the runs that end a job of a batch, or let it wait.
pub(crate) struct MemberEnds;

impl Recorder for MemberEnds {
    fn wants(&self, job: &RunningJob, decision: &Decision) -> bool {
        job.member().is_some() && (decision.outcome.is_final() || wait_of(decision).is_some())
    }

    fn record<'a>(
        &'a self,
        shared: &'a Shared,
        runs: mpsc::Receiver<Run>,
        onward: Onward<'a>,
    ) -> BoxFuture<'a, ()> {
        Box::pin(sharing(run(shared, runs, onward)))
    }
}

/// Each batch has one write in progress. Batches share calls to the store, but no batch waits while
/// another batch retries a call.
async fn run(shared: &Shared, mut ended: mpsc::Receiver<Run>, onward: Onward<'_>) {
    let record = async |ledger: Arc<Ledger>, mut runs: Vec<Run>, hurry: Arc<Notify>| {
        let mut waiting: Vec<_> = runs
            .extract_if(.., |run| planned_wait(run).is_some())
            .collect();

        let mut tries = Tries::new(shared, "note the waits of jobs in their batch");
        while let Err(error) = record_waits(&ledger, &waiting).await {
            // With lookups, the timer of the batch finds the wait.
            if shared.queue.can_look_up() || !error.is_transient() {
                tracing::debug!(%error, batch = %ledger.id, "failed to note the waits of jobs in their batch");
                break;
            }
            // These jobs keep their delays if the worker stops, so none is released.
            let Some(pause) = tries.after(&error, []) else {
                break;
            };
            pause.await;
        }

        tries = Tries::new(shared, "record the end of jobs in their batch");
        while let Err(error) = record(&ledger, &runs, tries.has_failed()).await
            && let Some(pause) = tries.after(&error, &mut runs)
        {
            pause.await;
        }
        drop(tries);

        if let Err(error) = delete_payloads(&ledger, &runs).await {
            tracing::debug!(%error, batch = %ledger.id, "failed to delete the payloads of jobs that have ended");
        }

        runs.append(&mut waiting);
        let count = runs.len();
        for run in runs {
            onward.send(run).await;
        }

        gather(&ledger, &hurry, shared).await;
        (ledger, count)
    };

    // A batch has an entry, even an empty one, for as long as it has a future in `writes`. That
    // keeps a second write from starting.
    let mut waiting = BTreeMap::<BatchId, Waiting>::new();
    let mut writes = FuturesUnordered::new();
    let mut received = Vec::new();
    let mut held = 0;

    loop {
        let mut idle = Vec::new();
        tokio::select! {
            biased;
            Some((ledger, count)) = writes.next() => {
                held -= count;
                idle.push(ledger);
            }
            1.. = ended.recv_many(&mut received, CHUNK), if held < MAX_HELD => {
                add_simultaneous(&mut ended, &mut received, CHUNK).await;
            }
            else => return,
        }

        for run in received.drain(..) {
            let Some(member) = run.running.member() else {
                continue;
            };
            let next = waiting.entry(member.ledger.id).or_insert_with(|| {
                idle.push(Arc::clone(&member.ledger));
                Waiting::default()
            });

            // A job keeps its place in a group until it is settled.
            let has_group = Route::of(run.running.body()).group.is_some();
            next.runs.push(run);
            if has_group || next.runs.len() >= ENOUGH {
                next.hurry.notify_one();
            }
            held += 1;
        }

        if held >= MAX_HELD {
            waiting.values().for_each(|next| next.hurry.notify_one());
        }

        for ledger in idle {
            if let Some(Waiting { runs, .. }) = waiting.remove(&ledger.id)
                && !runs.is_empty()
            {
                let hurry = Arc::clone(&waiting.entry(ledger.id).or_default().hurry);
                writes.push(record(ledger, runs, hurry));
            }
        }
    }
}

/// Stores the outputs of these runs, and then their ends. So a job that the ends release finds the
/// outputs, and a crash in between leaves outputs without an end.
async fn record(ledger: &Ledger, runs: &[Run], repairs: bool) -> Result<()> {
    let mut ends = Vec::with_capacity(runs.len());
    let mut outputs = BTreeMap::new();
    let mut conclusions = Vec::new();

    for run in runs {
        let Some(member) = run.running.member() else {
            continue;
        };
        let mark = match run.decision.outcome {
            JobOutcome::Succeeded => Mark::Succeeded,
            JobOutcome::Dead(_) => Mark::Dead,
            _ => Mark::Cancelled,
        };
        let job = run.running.envelope().ok();
        let number = job.as_ref().map_or(0, |job| job.run());
        let tagged = |write: Write| write.tagged(job.as_ref().map_or(&[], |job| &job.tags));

        if let (Role::Dependent(at), Mark::Succeeded) = (member.role, mark)
            && member.keeps_output()
        {
            let key = ledger.output_key(at);
            let value = member.output.lock().clone();
            if !member.is_repeated {
                outputs
                    .extend(value.map(|value| (key.clone(), tagged(Write::insert(key, &value)))));
            } else if let Some(head) = ledger.head().await?
                && head.is_current(member.role, number)
                && ledger.mark_of_job(&head, member.role).await? != Mark::Succeeded
            {
                // An earlier run may have stored its output, and was lost before its end counted.
                let write = match value {
                    Some(value) => tagged(Write::set(key.clone(), &value)),
                    None => Write::delete(key.clone()),
                };
                outputs.insert(key, write);
            }
        }

        if mark == Mark::Succeeded {
            outputs.extend(
                member
                    .output_write()
                    .map(|(key, write)| (key, tagged(write))),
            );
        }

        ends.push(End {
            run: Some(number),
            ..End::new(member.role, mark)
        });
        if let Some(job) = job.filter(|_| mark == Mark::Succeeded) {
            conclusions.extend(member.conclude_parts(&job, ""));
        }
    }
    try_join_all(conclusions).await?;

    let failures = runs.iter().filter_map(|run| match run.decision.outcome {
        JobOutcome::Dead(reason) => Some((run, Some(reason))),
        JobOutcome::Discarded => Some((run, None)),
        _ => None,
    });
    // A death says more than a discarded job.
    if let Some((run, reason)) = failures.min_by_key(|(_, reason)| reason.is_none()) {
        let error = run.decision.error.clone().unwrap_or_default();
        ledger.note_failure(&run.running, reason, error).await?;
    }

    if !outputs.is_empty() {
        // The head is only written after the outputs, but it can be read meanwhile.
        let store = ledger.store()?;
        let key = ledger.head_key();
        let (keys, writes): (Vec<_>, Vec<_>) = outputs.into_iter().unzip();
        let (_, head, _) =
            try_join3(store.write(writes), store.read_one(&key), ledger.now()).await?;

        if head.is_none() {
            // The batch was deleted while these jobs ran.
            store.forget(&keys).await?;
        }
        ledger.continue_from(head);
    }

    ledger.record(&ends, repairs).await
}

/// Notes the planned waits of these runs in the head, and in the heads of their fan-outs.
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

/// Deletes the stored payloads of a batch's callbacks whose end is recorded. A dead letter has its
/// own copy. A workflow keeps its payloads for a rerun.
async fn delete_payloads(ledger: &Ledger, runs: &[Run]) -> Result<()> {
    let mut sizes = BTreeMap::new();
    for run in runs.iter().filter(|run| run.decision.outcome.is_final()) {
        let member = run
            .running
            .member()
            .filter(|member| member.head.kind == Kind::Batch);
        if let Some(Role::Dependent(at)) = member.map(|member| member.role) {
            sizes.insert(ledger.job_key(at), run.running.body().len());
        }
    }

    // A small job has one part, which need not be read first.
    let (small, large): (Vec<_>, Vec<_>) =
        sizes.keys().cloned().partition(|key| sizes[key] < PART / 2);
    ledger.store()?.forget(&small).await?;
    ledger.delete_documents(&large).await
}
