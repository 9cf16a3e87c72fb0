//! The start and the end of a job that has a unique key.
//!
//! A transaction that drops its job as a duplicate relies on the holder of the key to see its
//! changes. So the driver *pins* the holder until that transaction ends, and a worker asks for pins
//! before the start. With `unique_until_started`, the same call frees the key.
//!
//! A pin is a row lock, so deleting a pinned job would block the call that settles all jobs of the
//! worker. The worker therefore asks again before it ends such a job, for example one that was
//! cancelled.
//!
//! An acknowledgement leaves the hold of `unique_for`, while a removal ends it. So a worker frees
//! the key of a job that it drops as cancelled or expired, and the result is the same whether or not
//! a worker had the job.

mod awaiting;
mod extras;

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt, future::BoxFuture, stream};
use tokio::{
    sync::{Semaphore, mpsc},
    time::{Instant, sleep, timeout},
};

pub(crate) use self::awaiting::StandIns;
use crate::{
    context::{Attachment, Interruption, JobContext, Overdue, RunningJob},
    driver::{Feature, KeyHolder, is_extra},
    error::Result,
    queue::{Queue, hurry::note_failure},
    store::Combiner,
    telemetry::JobOutcome,
    worker::{
        Decision, Onward, Run, Settings, Shared,
        hooks::{BeforeRun, Check, Recorder, Refusal},
    },
};

/// For how long a pinned job keeps its slot.
const KEEPS_SLOT: Duration = Duration::from_millis(100);
/// For how long a pinned job is postponed after that.
const POSTPONED: Duration = Duration::from_millis(250);
/// For how long a task waits for the end of a pin, and the pause after an error.
const PATIENCE: Duration = Duration::from_secs(1);
/// The most tasks that wait. Each may occupy a connection.
const MOST_WAITING: usize = 4;
/// The most ended jobs that wait for their transactions. With more, the worker waits.
const MOST_ENDED: usize = 10_000;

pub(crate) struct KeyStarts {
    first_calls: Combiner<KeyHolder, bool, 2>,
    waiting: Arc<Semaphore>,
    has_pins: bool,
}

/// Marks a job that keeps its key while it runs. Without an attachment, a first attempt that
/// succeeds skips all recorders.
#[derive(Debug, Default)]
struct KeepsKey;

impl Attachment for KeepsKey {}

impl KeyStarts {
    pub(crate) fn new(queue: &Queue, settings: &Settings) -> Self {
        Self {
            first_calls: Combiner::gathering(),
            waiting: Arc::new(Semaphore::new(
                settings.concurrency.div_ceil(2).min(MOST_WAITING),
            )),
            has_pins: queue.driver().routing_for(Feature::Pins).is_some(),
        }
    }

    /// Returns whether no transaction pins the job, after a short wait. With `frees_key`, this also
    /// frees its key.
    async fn is_unpinned(&self, queue: &Queue, job: &KeyHolder) -> Result<bool> {
        let serve = |jobs: Vec<KeyHolder>| async move {
            let waits = false;
            ask(queue, &jobs, waits).await
        };
        if self.first_calls.submit(job.clone(), serve).await? {
            return Ok(true);
        }

        let Ok(place) = Arc::clone(&self.waiting).try_acquire_owned() else {
            return Ok(false);
        };

        let queue = queue.clone();
        let job = [job.clone()];
        // The task goes on after the job has been postponed. On MySQL, overlapping transactions
        // pass the lock on the key from one to the next, so only a call that queues for that lock
        // ever gets to free the key.
        let wait = tokio::spawn(async move {
            let _place = place;
            let began = Instant::now();
            while began.elapsed() < PATIENCE {
                sleep(began.elapsed() / 2).await;
                let waits = true;
                if ask(&queue, &job, waits).await? == [true] {
                    return Ok(true);
                }
            }
            Ok(false)
        });

        match timeout(KEEPS_SLOT, wait).await {
            Ok(Ok(answer)) => answer,
            _ => Ok(false),
        }
    }
}

/// Returns for each job whether it is unpinned.
async fn ask(queue: &Queue, jobs: &[KeyHolder], waits: bool) -> Result<Vec<bool>> {
    let routing = queue.driver().routing();
    let routing = routing.ok_or_else(|| queue.unsupported("unique_key"))?;
    routing.start_holders(jobs, waits).await
}

/// Returns `None` if the job has no unique key, or cannot be decoded.
fn holder(running: &RunningJob) -> Option<KeyHolder> {
    let job = running.envelope().ok()?;
    Some(KeyHolder {
        key: job.unique_key.clone()?,
        queue: running.lease().queue.clone(),
        id: job.id,
        frees_key: job.is_unique_until_started(),
    })
}

/// Returns whether a job ends as cancelled or expired, and its acknowledgement would leave its key
/// taken. A member of a batch that waits for the key would then count as done, although nothing ran.
fn leaves_hold(job: &RunningJob, decision: &Decision) -> bool {
    let is_dropped = match decision.outcome {
        JobOutcome::Cancelled => true,
        JobOutcome::Discarded => job.attachments.get::<Overdue>().is_some(),
        _ => false,
    };
    is_dropped && job.envelope().is_ok_and(|job| job.unique_for.is_some())
}

async fn end_hold(queue: &Queue, job: &KeyHolder) {
    let Some(routing) = queue.driver().routing_for(Feature::Replace) else {
        return;
    };

    let free = routing.free_key(&job.queue, &job.key, job.id);
    if let Err(error) = queue.within_deadline("free a key", free).await {
        tracing::warn!(%error, job = %job.id, "failed to free the unique key of a cancelled or expired job; it stays taken for its `unique_for`");
    }
}

/// Returns a job with `unique_until_started` that has failed, and the delay of its retry.
fn failure(job: &RunningJob, decision: &Decision) -> Option<(KeyHolder, Duration)> {
    let JobOutcome::Retried(delay) = decision.outcome else {
        return None;
    };
    let job = holder(job).filter(|job| job.frees_key && delay >= PATIENCE)?;
    Some((job, delay))
}

impl BeforeRun for KeyStarts {
    fn check<'a>(&'a self, shared: &'a Shared, context: &'a JobContext) -> Option<Check<'a>> {
        let job = context.envelope();
        let queue = &shared.queue;
        let holder = holder(context.running())?;

        if context.plan().handler.is_none() && !job.is_packed() {
            return None;
        }

        let routing = queue.driver().routing_for(if holder.frees_key {
            Feature::Replace
        } else {
            Feature::Pins
        })?;
        if !holder.frees_key {
            context.running().attachments.get_or_default::<KeepsKey>();
        }

        Some(Box::pin(async move {
            match queue
                .within_deadline("check a job", self.is_unpinned(queue, &holder))
                .await
            {
                Ok(true) => {}
                Ok(false) => return Err(Refusal::InTurn(POSTPONED)),
                Err(error) => {
                    if shared.may_warn_of_store() {
                        tracing::warn!(%error, job = %job.id, "failed to check the unique key of a job; postponing it");
                    }
                    return Err(Refusal::InTurn(PATIENCE));
                }
            }

            let merge = || extras::merge(routing, &holder.queue, job, queue.now_millis());
            if is_extra(context.running().body())
                && let Err(error) = queue.within_deadline("check a job", merge()).await
            {
                tracing::debug!(%error, job = %job.id, "failed to remove extra jobs; the next one tries again");
            }

            Ok(())
        }))
    }
}

impl Recorder for KeyStarts {
    fn wants(&self, job: &RunningJob, decision: &Decision) -> bool {
        if failure(job, decision).is_some() {
            return true;
        }

        (self.has_pins || leaves_hold(job, decision))
            && decision.outcome.is_final()
            // After a lost lease, a job that a recorder wants runs again although it has succeeded.
            && job.interruption() != Some(Interruption::LeaseLost)
            && holder(job).is_some()
    }

    fn record<'a>(
        &'a self,
        shared: &'a Shared,
        mut runs: mpsc::Receiver<Run>,
        onward: Onward<'a>,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let queue = &shared.queue;
            let pass_on = |run: Run| async move {
                if let Some((job, delay)) = failure(&run.running, &run.decision) {
                    let note =
                        note_failure(&job.queue, &job.key, job.id, delay, queue.now_millis());
                    if let Some(store) = queue.optional_store()
                        && let Err(error) = store.write_one(note).await
                    {
                        tracing::debug!(%error, "failed to note a retry; a new job with its key waits for it");
                    }
                } else if let Some(job) = holder(&run.running) {
                    // After an error the settler takes over, which retries while the backend is
                    // unreachable.
                    let check =
                        || queue.within_deadline("check a job", self.is_unpinned(queue, &job));
                    while self.has_pins
                        && matches!(check().await, Ok(false))
                        && !shared.must_give_up()
                    {
                        sleep(POSTPONED).await;
                    }

                    if leaves_hold(&run.running, &run.decision) {
                        end_hold(queue, &job).await;
                    }
                }

                onward.send(run).await;
            };

            stream::poll_fn(|cx| runs.poll_recv(cx))
                .for_each_concurrent(MOST_ENDED, pass_on)
                .await;
        })
    }
}
