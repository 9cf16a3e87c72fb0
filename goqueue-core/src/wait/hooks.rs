//! What a worker does for waits after a run, and beside its jobs.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use async_trait::async_trait;
use parking_lot::Mutex;
use tokio::time::sleep;

use super::{
    family::{self, cancel_children},
    record::{CALLER, WAITER},
    wake::{fire_due, run_now, wake_copied},
};
use crate::{
    context::{Attachment, JobContext},
    driver::{PageRequest, RecordKey},
    error::Result,
    job::{JobId, QueueName},
    queue::Queue,
    step::{FIRST_REVIEW, REVIEW_INTERVAL},
    telemetry::JobOutcome,
    worker::{
        Mode, Run, Shared, TIMER_INTERVAL,
        hooks::{AtEnd, Background},
    },
};

/// How often a worker checks at least for timers. One that a transaction has set does not change the alarm.
const LONGEST_PAUSE: Duration = Duration::from_secs(60);

/// The waits of one run.
#[derive(Debug, Default)]
pub(super) struct Waiting {
    worker: OnceLock<Weak<Shared>>,
    /// The keys of the endings that others may store, and of their waiters.
    pending: Mutex<BTreeMap<RecordKey, RecordKey>>,
    is_resumed: AtomicBool,
}

impl Attachment for Waiting {
    fn has_waited(&self) -> bool {
        self.is_resumed.load(Relaxed)
    }
}

impl Waiting {
    pub(super) fn of(cx: &JobContext) -> &Self {
        let waiting: &Self = cx.running().attachments.get_or_default();
        let worker = || {
            Shared::of(cx)
                .as_ref()
                .map(Arc::downgrade)
                .unwrap_or_default()
        };
        waiting.worker.get_or_init(worker);
        waiting
    }

    pub(super) fn note_resumed(&self) {
        self.is_resumed.store(true, Relaxed);
    }

    pub(super) fn add(&self, ending: RecordKey, waiter: RecordKey) {
        self.pending.lock().insert(ending, waiter);
    }

    /// Deletes the waiter of a wait that has ended, without delaying the handler.
    pub(super) fn leave(&self, waiter: RecordKey) {
        self.pending.lock().retain(|_, pending| *pending != waiter);
        if let Some(shared) = self.worker() {
            shared
                .tasks
                .spawn(forget(shared.patient.clone(), vec![waiter]));
        }
    }

    fn worker(&self) -> Option<Arc<Shared>> {
        self.worker.get()?.upgrade()
    }
}

async fn forget(queue: Queue, waiters: Vec<RecordKey>) {
    if let Some(store) = queue.optional_store()
        && let Err(error) = store.forget(&waiters).await
    {
        tracing::debug!(%error, "failed to delete waiters; a review does it");
    }
}

/// Wakes waiting jobs, and cleans up after those that have ended.
pub(crate) struct Waits;

impl AtEnd for Waits {
    fn settled(&self, shared: &Shared, runs: &[Run]) {
        let (mut worker, mut endings, mut ended) = (None, BTreeMap::new(), Vec::new());
        for run in runs {
            let (lease, outcome) = (run.running.lease(), run.decision.outcome);
            let waiting = run.running.attachments.get::<Waiting>();
            let pending = waiting.map(|one| std::mem::take(&mut *one.pending.lock()));
            let pending = pending.unwrap_or_default();
            match outcome {
                JobOutcome::Snoozed(_)
                    if run.running.is_suspended() && shared.queue.can_look_up() =>
                {
                    worker = waiting.and_then(Waiting::worker).or(worker);
                    endings.extend(
                        pending
                            .into_keys()
                            .map(|key| (key, (lease.queue.clone(), lease.id))),
                    );
                }
                // A dead letter may be requeued, and then continues to wait.
                JobOutcome::Succeeded | JobOutcome::Discarded | JobOutcome::Cancelled => {
                    if outcome == JobOutcome::Cancelled || !pending.is_empty() {
                        ended.push(lease.id);
                    }
                    let signals =
                        Vec::from_iter(pending.into_values().filter(|key| key.kind == WAITER));
                    if !signals.is_empty() {
                        shared.tasks.spawn(forget(shared.patient.clone(), signals));
                    }
                }
                _ => {}
            }
        }
        if let Some(worker) = worker.filter(|_| !endings.is_empty()) {
            // A drain must not end before.
            shared.running.begin_follow_up();
            shared.tasks.spawn(async move {
                if let Err(error) = wake_ended(&worker.patient, endings).await {
                    tracing::debug!(%error, "failed to check whether waits have ended; a timer does it");
                }
                worker.running.end_follow_up();
            });
        }
        let surplus = runs.iter().filter(|run| run.is_surplus());
        let copied = Vec::from_iter(surplus.map(|run| run.running.lease().id));
        if !copied.is_empty() && shared.queue.can_look_up() {
            let queue = shared.patient.clone();
            shared.tasks.spawn(async move {
                if let Err(error) = wake_copied(&queue, &copied).await {
                    tracing::debug!(%error, "failed to set a timer for jobs that had a surplus copy");
                }
            });
        }
        if !ended.is_empty() && shared.queue.state_store().is_some() {
            shared
                .tasks
                .spawn(cancel_all_children(shared.patient.clone(), ended));
        }
    }
}

/// Wakes the jobs whose waits have ended while they were still running.
async fn wake_ended(queue: &Queue, endings: BTreeMap<RecordKey, (QueueName, JobId)>) -> Result<()> {
    let (keys, jobs): (Vec<_>, Vec<_>) = endings.into_iter().unzip();
    let mut queues = BTreeMap::<_, Vec<_>>::new();
    for ((name, job), ending) in jobs
        .into_iter()
        .zip(queue.store("waits")?.read(&keys).await?)
    {
        if ending.is_some() {
            queues.entry(name).or_default().push(job);
        }
    }
    for (name, mut jobs) in queues {
        jobs.dedup();
        run_now(queue, &name, &jobs).await?;
    }
    Ok(())
}

async fn cancel_all_children(queue: Queue, parents: Vec<JobId>) {
    // Millions of jobs may be cancelled by name, in a program that makes no calls.
    if parents.len() > 1
        && let Some(store) = queue.optional_store()
        && let Ok(first) = store.list(CALLER, PageRequest::first(1)).await
        && first.items.is_empty()
        && first.next.is_none()
    {
        return;
    }
    for parent in parents {
        cancel_children(&queue, parent).await;
    }
}

#[async_trait]
impl Background for Waits {
    async fn run(&self, shared: &Shared, _: Mode) {
        let timers = async {
            let (mut alarm, mut next) = (shared.alarm(LONGEST_PAUSE), Some(Duration::ZERO));
            loop {
                alarm.wait(next.map(|next| next.max(TIMER_INTERVAL))).await;
                next = fire_due(&shared.patient).await.unwrap_or_else(|error| {
                    tracing::debug!(%error, "failed to check the timers of waiting jobs");
                    Some(Duration::ZERO)
                });
            }
        };
        let reviews = async {
            sleep(FIRST_REVIEW).await;
            loop {
                tokio::join!(
                    family::review(&shared.patient),
                    shared.rest(REVIEW_INTERVAL)
                );
            }
        };
        shared
            .until_settled(async { tokio::join!(biased; timers, reviews) })
            .await;
    }

    async fn before_drain(&self, shared: &Shared) -> Result<()> {
        fire_due(&shared.patient).await.map(drop)
    }

    async fn after_empty_drain(&self, shared: &Shared) {
        family::review(&shared.patient).await;
    }
}
