//! The jobs that a worker with one slot has failed to release.
//!
//! If their leases expired, they would go to the end of their queue. So the worker *keeps* them as the front of that queue, and
//! claims no other job from it. Its other queues go on. A kept job leaves in one of two ways:
//!
//! - A task for each such queue repeats the release.
//! - When the queue has its turn, the fetcher *reclaims* the first job: it extends the lease, and admits the job like a new one.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    mem, slice,
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{Run, give_up, release::release};
use crate::{
    context::{Interruption, after},
    driver::Reserved,
    error::Error,
    job::QueueName,
    retry::TransientBackoff,
    worker::{Shared, lease},
};

/// Each failed release keeps the jobs from starting for up to a lease. So once releases have failed for the time of a lease, the
/// tries are this many leases apart, which leaves time to run the jobs. That does not apply to a paused queue.
const LEASES_BETWEEN_TRIES: u32 = 4;
/// How long a kept job waits if it got no permit. It is short, or other queues of the limit would take the next permit.
const AFTER_NO_PERMIT: Duration = Duration::from_millis(10);
/// How long a kept job waits if its lease could not be extended.
const AFTER_ERROR: Duration = Duration::from_secs(1);

/// The kept jobs of a worker.
#[derive(Debug)]
pub(in crate::worker) struct Kept {
    /// Each entry has one task, and only that task removes it.
    queues: Mutex<BTreeMap<QueueName, Front>>,
    tasks: TaskTracker,
}

/// The kept jobs of one queue.
#[derive(Debug)]
struct Front {
    /// In the order in which they have to start, without those of a release in progress.
    runs: Vec<Run>,
    is_releasing: bool,
    first_failure: Instant,
    next_try: Instant,
    /// No job starts before this time.
    closed_until: Instant,
    /// Cancelled when the task ends.
    ended: CancellationToken,
}

impl Front {
    fn new() -> Self {
        let now = Instant::now();
        Self {
            runs: Vec::new(),
            is_releasing: false,
            first_failure: now,
            next_try: now,
            closed_until: now,
            ended: CancellationToken::new(),
        }
    }

    fn holds_back(&self) -> bool {
        self.is_releasing || !self.runs.is_empty()
    }

    /// Returns the first job if it may start now.
    fn first(&self) -> Option<&Run> {
        let is_open = !self.is_releasing && self.closed_until <= Instant::now();
        self.runs.first().filter(|run| is_open && !is_lost(run))
    }

    fn close_for(&mut self, time: Duration) {
        self.closed_until = self.closed_until.max(after(Instant::now(), time));
    }

    fn note_failure(&mut self, error: &Error, lease: Duration) {
        if error.is_transient() {
            // The call may still be on its way, and would then release a job that is running.
            self.close_for(lease);
        }
        if self.first_failure.elapsed() >= lease {
            self.next_try = after(Instant::now(), lease.saturating_mul(LEASES_BETWEEN_TRIES));
        }
    }
}

fn is_lost(run: &Run) -> bool {
    run.running.interruption() == Some(Interruption::LeaseLost)
}

impl Kept {
    pub(super) fn new() -> Self {
        let tasks = TaskTracker::new();
        // Only a closed tracker can be waited for. It still takes tasks.
        tasks.close();
        Self {
            queues: Mutex::default(),
            tasks,
        }
    }

    fn with<T>(&self, queue: &QueueName, work: impl FnOnce(&mut Front) -> T) -> Option<T> {
        self.queues.lock().get_mut(queue).map(work)
    }

    /// Returns whether the worker must not claim from this queue.
    pub(in crate::worker) fn holds_back(&self, queue: &QueueName) -> bool {
        self.with(queue, |front| front.holds_back()) == Some(true)
    }

    /// Returns whether the first kept job of this queue may start now.
    pub(in crate::worker) fn may_reclaim(&self, queue: &QueueName) -> bool {
        self.with(queue, |front| front.first().is_some()) == Some(true)
    }

    /// Waits until a stopping worker has released or abandoned all kept jobs.
    pub(in crate::worker) async fn ended(&self) {
        self.tasks.wait().await;
    }

    /// Like [`ended`](Self::ended), but only for the jobs of one queue.
    pub(in crate::worker) async fn ended_in(&self, queue: &QueueName) {
        if let Some(ended) = self.with(queue, |front| front.ended.clone()) {
            ended.cancelled().await;
        }
    }
}

/// Puts jobs before those that are kept already. `error` is that of their release, if one was tried.
pub(super) fn add(shared: &Arc<Shared>, runs: Vec<Run>, error: Option<&Error>) {
    let kept = &shared.settle.kept;
    for run in runs.into_iter().rev() {
        let job = Arc::clone(&run.running);
        job.end_attachments();
        let (queue, mut queues) = (&job.lease().queue, kept.queues.lock());
        let front = match queues.entry(queue.clone()) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                kept.tasks.spawn(repeat(Arc::clone(shared), queue.clone()));
                entry.insert(Front::new())
            }
        };
        error.inspect(|error| front.note_failure(error, shared.settings.lease));
        front.runs.insert(0, run);
        drop(queues);
        // Only once the job is kept, since a free slot starts the next claim.
        job.free_slot();
        shared.running.set_aside(&job);
    }
}

/// Repeats the release of the kept jobs of a queue until none is left.
async fn repeat(shared: Arc<Shared>, queue: QueueName) {
    let (kept, lease) = (&shared.settle.kept, shared.settings.lease);
    let (mut backoff, mut failing, mut reachable_since) = (TransientBackoff::new(), None, None);
    loop {
        let pause = shared.pause_briefly(&mut backoff);
        let is_last = shared.stop.run_until_cancelled(pause).await.is_none();
        let may_rest = !is_last && shared.serves(&queue);
        let mut runs = {
            let mut queues = kept.queues.lock();
            let Some(front) = queues.get_mut(&queue).filter(|front| front.holds_back()) else {
                queues.remove(&queue).inspect(|front| front.ended.cancel());
                return;
            };
            if may_rest && Instant::now() < front.next_try && !front.runs.iter().any(is_lost) {
                continue;
            }
            front.is_releasing = true;
            mem::take(&mut front.runs)
        };
        let has_lost = !is_last && runs.iter().any(is_lost);
        reachable_since = match has_lost && shared.driver().ping().await.is_ok() {
            true => reachable_since.or(Some(Instant::now())),
            false => None,
        };
        let error = release(&shared, &mut runs, is_last).await.err();
        if let Some(error) = &error {
            if failing.replace(shared.health.failing(error)).is_none() {
                tracing::warn!(%error, %queue, "failed to release jobs; keeping them in front of their queue");
            }
            // After an outage, the backend may take jobs back in order although their leases have expired. So those are only given up
            // once it has answered pings for the time of a lease. A drain does not wait: it ends with the error of its next claim.
            let is_hopeless = !error.is_transient()
                || shared.is_draining()
                || reachable_since.is_some_and(|since| since.elapsed() >= lease);
            let lost = runs.extract_if(.., |run| is_hopeless && is_lost(run));
            give_up(&shared, lost.collect(), error);
        }
        kept.with(&queue, |front| {
            front.is_releasing = false;
            if let Some(error) = &error {
                front.note_failure(error, lease);
                front.runs.append(&mut runs);
            }
        });
    }
}

/// Returns the first kept job of a queue with a renewed lease, if it may start. `permit` is awaited first, and says whether the
/// limits have room.
pub(in crate::worker) async fn reclaim(
    shared: &Shared,
    queue: &QueueName,
    permit: impl Future<Output = bool>,
) -> Option<Reserved> {
    let kept = &shared.settle.kept;
    let (job, failures) = kept.with(queue, |front| {
        let run = front.first()?;
        Some((Arc::clone(&run.running), run.failures))
    })??;
    if !permit.await {
        kept.with(queue, |front| front.close_for(AFTER_NO_PERMIT));
        return None;
    }
    let is_extended = lease::extend_now(shared, slice::from_ref(&job)).await;
    kept.with(queue, |front| {
        if !is_extended {
            front.close_for(AFTER_ERROR);
        }
        // If `failures` has grown, another release was tried meanwhile, which may have taken effect after the extension.
        let first = front.first()?;
        (first.running.key == job.key && first.failures == failures).then(|| front.runs.remove(0))
    })??;
    shared.running.remove(&job);
    Some(job.reserved().clone())
}
