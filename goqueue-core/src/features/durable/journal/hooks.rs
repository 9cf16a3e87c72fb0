//! The state that a worker shares between the journals of its jobs, and the hooks that it calls
//! after each run. `mod.rs` defines the terms.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter, mem,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::{FutureExt, future::BoxFuture};
use parking_lot::Mutex;

use super::{
    Journal,
    ahead::EarlySteps,
    idle::Loss,
    restart,
    state::{Known, State},
    tidy::{keep, keep_or_delete},
    work::{self, Work},
};
use crate::{
    context::{JobContext, RunningJob},
    error::{Result, capability},
    job::{JobError, JobId, QueueName},
    queue::Queue,
    step::{
        self,
        history::{self, Event, History},
    },
    store::{Clock, millis},
    telemetry::JobOutcome,
    wait::{inbox, wake::run_now},
    worker::{Decision, Run, Shared, hooks::AtEnd, shortened},
};

/// The most jobs of a worker that linger without a slot.
const MAX_SLOTLESS: usize = 1_000;

#[derive(Debug, Default)]
pub(crate) struct Journals {
    /// Set by `remember_worker`. `settled` needs it to spawn `wake_ended`, and wakes no job without
    /// it.
    worker: OnceLock<Weak<Shared>>,
    pub(crate) clock: Clock,
    pub(super) early_steps: EarlySteps,
    /// The number of jobs that linger without a slot. Each `Slotless` adds one until it is dropped.
    slotless: Arc<AtomicUsize>,
    /// The warnings about the shape of a handler that were given, by the name of its job.
    warned: Mutex<BTreeSet<(String, &'static str)>>,
}

/// Counts a job that lingers without a slot.
pub(super) struct Slotless(Arc<AtomicUsize>);

impl Slotless {
    /// Returns `None` if the job has to keep its slot.
    pub(super) fn free_slot(worker: &Shared, cx: &JobContext) -> Option<Self> {
        let count = &Journals::of(cx)?.slotless;
        let others = count.fetch_add(1, Relaxed);
        let counted = Self(Arc::clone(count));
        (others < MAX_SLOTLESS).then(|| {
            worker.running.free_slot(cx.running());
            counted
        })
    }
}

impl Drop for Slotless {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

impl Journals {
    pub(super) fn of(cx: &JobContext) -> Option<&Self> {
        cx.state::<Arc<Self>>().ok().map(|journals| &**journals)
    }

    /// Keeps a handle of the worker for `settled`, which only borrows the worker and has no context
    /// to get a handle from.
    fn remember_worker(&self, cx: &JobContext) {
        self.worker.get_or_init(|| {
            Shared::of(cx)
                .as_ref()
                .map(Arc::downgrade)
                .unwrap_or_default()
        });
    }

    pub(super) fn clock(cx: &JobContext) -> Clock {
        Self::of(cx)
            .map(|journals| journals.clock.clone())
            .unwrap_or_default()
    }

    /// Logs what the end of a run cuts off, and the stored steps that its handler has not used.
    pub(super) fn warn(cx: &JobContext, losses: Vec<Loss>, unused: &[&str]) {
        let job = cx.id();
        let name = cx.name();
        if !unused.is_empty() {
            tracing::warn!(%job, name, steps = ?unused, "job has stored steps that its handler has not used; a step was renamed and runs again, or an await outside of steps has changed the handler's path");
        }

        for loss in losses {
            let text = match loss {
                Loss::Step(step) => {
                    tracing::warn!(
                        %job, name, step = step::shown(&step),
                        "dropping a step that has begun, since the handler waits without polling it; the job fails if it awaits the step later, so finish the steps of a stream before a wait"
                    );
                    continue;
                }
                Loss::OtherAwait => {
                    "suspending a handler that awaits something else beside a wait; put that into a step, or use `cx.sleep`"
                }
                Loss::Order => {
                    "waits in spawned tasks may return in another order in each run; await them in the handler"
                }
            };

            if Self::of(cx)
                .is_none_or(|journals| journals.warned.lock().insert((name.into(), text)))
            {
                tracing::warn!(%job, name, "{text}");
            }
        }
    }
}

impl AtEnd for Journals {
    /// Lets the task store its values after a timeout or a panic, before the job can run again.
    /// Then deletes the job's recent drops (`log/recent.rs`), so that the dropped steps run again.
    fn failed<'a>(&'a self, shared: &'a Shared, job: &'a RunningJob) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let Some(journal) = job.attachments.get::<Journal>() else {
                return;
            };
            work::until_idle(journal).await;

            {
                let mut state = journal.lock();
                if state.suspension.is_some() || state.log.saved_recent_drops().is_empty() {
                    return;
                }
                state.log.forget_recent_drops(|_| true);
            }

            let delete = |history: &mut History| {
                let events = history
                    .events()
                    .filter(|(event, _)| *event != Event::Recent);
                history.set_events(Vec::from_iter(events));
            };

            let queue = &shared.queue;
            let id = job.lease().id;
            let edit =
                async { history::edit(queue.store(capability::STEPS)?, &[id], delete).await };
            if let Err(error) = Box::pin(queue.within_deadline("update steps", edit)).await {
                tracing::debug!(%error, job = %id, "failed to forget dropped steps; the next run may hold them back");
            }
        })
    }

    /// Restarts a job that has asked for it. Otherwise stores when a retry is due, if a signal or a
    /// child could wake the job earlier. If the run waits after a step has failed, the decision
    /// gets the error of that step.
    fn revise<'a>(
        &'a self,
        _: &'a Shared,
        cx: &'a JobContext,
        decision: &'a mut Decision,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let (Some(journal), JobOutcome::Retried(delay) | JobOutcome::Snoozed(delay)) =
                (cx.running().attachments.get::<Journal>(), decision.outcome)
            else {
                return;
            };

            // `settled` depends on this to wake the job.
            self.remember_worker(cx);

            if restart::applies(journal, decision) {
                return Box::pin(restart::finish(journal, cx, decision)).await;
            }

            let (step_retry, may_be_woken) = {
                let mut state = journal.lock();
                let step_retry = state.take_step_retry();
                if let Some(error) = state.take_step_error() {
                    decision.error = Some(shortened(error.message().into()));
                }

                (step_retry, state.may_be_woken_early())
            };

            let must_protect_delay =
                may_be_woken && cx.queue_handle().can_look_up() && !delay.is_zero();
            let store = cx.queue_handle().optional_store();
            let Some(store) = store.filter(|_| must_protect_delay || step_retry.is_some()) else {
                return;
            };

            let work = Work { journal, cx, store };
            let save = save_retry_time(&work, delay, step_retry.as_ref());
            if let Err(error) = Box::pin(save).await {
                tracing::debug!(%error, job = %cx.id(), "failed to store the time of a retry; a signal or a child may shorten it");
            }
        })
    }

    /// Stores the index, by which the process that removes the job finds its steps. If this write
    /// fails, it is repeated after the job is settled.
    fn stays<'a>(
        &'a self,
        shared: &'a Shared,
        job: &'a RunningJob,
        outcome: JobOutcome,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if job.attachments.get::<Journal>().is_some() && !shared.is_store_away() {
                let queue = &shared.queue;
                let kept = queue.within_deadline("update steps", keep(queue, job, outcome));
                shared.unless_aborted(kept).await;
            }
        })
    }

    /// Spawns two tasks: one wakes the suspended jobs whose waits have already ended, and one keeps
    /// or deletes the steps of all jobs.
    fn settled(&self, shared: &Shared, runs: &[Run]) {
        let mut jobs = Vec::new();
        let mut waits = Vec::new();
        for run in runs {
            let job = &run.running;
            let outcome = run.decision.outcome;
            let Some(journal) = job.attachments.get::<Journal>() else {
                continue;
            };

            if let (JobOutcome::Snoozed(_), Some(suspension)) =
                (outcome, &mut journal.lock().suspension)
            {
                let queue = &job.lease().queue;
                let id = job.lease().id;
                waits.extend(
                    mem::take(&mut suspension.waits)
                        .into_iter()
                        .map(|(name, inbox)| OpenWait {
                            queue: queue.clone(),
                            job: id,
                            name,
                            inbox,
                        }),
                );
            }

            jobs.push((Arc::clone(job), outcome));
        }

        // `revise` has set `worker` when it got the decision to snooze these jobs.
        if let Some(worker) = self
            .worker
            .get()
            .and_then(Weak::upgrade)
            .filter(|_| !waits.is_empty() && shared.queue.can_look_up())
        {
            // A drain must not end before this check has finished.
            shared.running.begin_follow_up();
            let task = async move {
                if let Err(error) = wake_ended(&worker.patient, waits).await {
                    tracing::debug!(%error, "failed to check whether waits have ended; a timer does it");
                }
                worker.running.end_follow_up();
            };
            shared.tasks.spawn(task.boxed());
        }

        if !jobs.is_empty() {
            shared
                .tasks
                .spawn(keep_or_delete(shared.queue.clone(), jobs).boxed());
        }
    }
}

impl State {
    /// Takes the delay and the error of the step retry, if the run was suspended with a new one.
    fn take_step_retry(&mut self) -> Option<(Duration, JobError)> {
        self.suspension.as_mut()?.step_retry.take()
    }

    /// Takes the error that the job shows while it is suspended.
    fn take_step_error(&mut self) -> Option<JobError> {
        self.suspension.as_mut()?.step_error.take()
    }

    /// Returns whether a sender or a child could make the job due although it is not suspended,
    /// through the waiter of a wait that the handler is not using.
    fn may_be_woken_early(&self) -> bool {
        let is_left_over =
            |name: &str, known: &Known| known.may_have_waiter() && !self.leaves.is_used(name);
        self.suspension.is_none()
            && self
                .known
                .iter()
                .any(|(name, known)| is_left_over(name, known))
    }
}

/// Stores in the history when the step retry is due, or without one, when the job is due. A run
/// that begins earlier reads that time, and keeps to it (`load.rs`).
async fn save_retry_time(
    work: &Work<'_>,
    job_delay: Duration,
    step_retry: Option<&(Duration, JobError)>,
) -> Result<()> {
    let now = work.store.read_clock_shared().await?.time;
    let due = |delay: Duration| now.saturating_add(millis(delay.min(step::KEEP)));
    match step_retry {
        Some((step_delay, error)) => {
            let log = &mut work.journal.lock().log;
            log.set_step_retry(due(*step_delay), error.message());
        }
        None => work.journal.lock().log.set_not_before(due(job_delay)),
    }

    work.save(Vec::new(), Some(now)).await.map(drop)
}

/// A wait of a suspended job that a sender or a child may end.
struct OpenWait {
    queue: QueueName,
    job: JobId,
    name: String,
    /// The key of the messages, if the wait receives one.
    inbox: Option<String>,
}

/// Wakes the jobs whose waits have ended while they were still running, when no sender could make
/// them due. If the worker is lost before this, a timer wakes them (`wait/wake.rs`).
async fn wake_ended(queue: &Queue, waits: Vec<OpenWait>) -> Result<()> {
    let store = queue.store(capability::WAITS)?;
    let keys = Vec::from_iter(waits.iter().map(|wait| step::key(wait.job, &wait.name)));
    let endings = store.read_all_shared(keys).await?;

    let mut queues = BTreeMap::<_, BTreeSet<_>>::new();
    for (wait, ending) in iter::zip(waits, endings) {
        // Any message is a reason to wake the job, so the search may stop at the first.
        let searches_all = false;
        let has_message = match wait.inbox {
            Some(key) => inbox::first(
                store,
                &key,
                Some((wait.job, wait.name.as_str())),
                searches_all,
            )
            .await?
            .is_some(),
            None => false,
        };
        if has_message || ending.is_some() {
            queues.entry(wait.queue).or_default().insert(wait.job);
        }
    }

    for (name, jobs) in queues {
        run_now(queue, &name, &Vec::from_iter(jobs)).await?;
    }

    Ok(())
}
