//! The jobs that a worker with one slot has failed to release.
//!
//! If their leases expired, they would go to the end of their queue. So the worker *keeps* them as the front of that queue, and
//! claims no other job from it. Its other queues go on. A kept job leaves in one of two ways:
//!
//! - A task for each such queue repeats the release.
//! - When the queue has its turn, the fetcher *reclaims* the first job: it extends the lease, and admits the job like a new one.
//!
//! A release that has failed may still reach the backend, so its jobs get [new tokens](super::fence) before either.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    mem, slice,
    sync::Arc,
    time::Duration,
};

use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    Run,
    fence::{Fence, is_in_doubt, replace_at_stop},
    release::release,
};
use crate::{
    context::after,
    driver::Reserved,
    job::QueueName,
    retry::TransientBackoff,
    worker::{Shared, lease},
};

/// No kept job can start during a release. So the worker rests for this many times the duration of a failed one, unless the queue
/// is paused.
const REST_PER_TRY: u32 = 4;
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
    /// In the order in which they have to start, without those that the task has taken.
    runs: Vec<Run>,
    /// Whether the task has taken the jobs for a call.
    is_taken: bool,
    /// No job starts before this time.
    closed_until: Instant,
    /// Cancelled when the task ends.
    ended: CancellationToken,
}

impl Front {
    fn new() -> Self {
        Self {
            runs: Vec::new(),
            is_taken: false,
            closed_until: Instant::now(),
            ended: CancellationToken::new(),
        }
    }

    fn holds_back(&self) -> bool {
        self.is_taken || !self.runs.is_empty()
    }

    /// Returns the first job if it may start now.
    fn first(&self) -> Option<&Run> {
        let is_open = !self.is_taken && self.closed_until <= Instant::now();
        self.runs.first().filter(|run| is_open && !is_in_doubt(run))
    }

    fn close_for(&mut self, time: Duration) {
        self.closed_until = self.closed_until.max(after(Instant::now(), time));
    }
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

    /// Takes the jobs of a queue for its task. The list is empty if no call is due yet. `None` means that no job is left, and that the
    /// task has to end.
    fn take(&self, queue: &QueueName, is_release_due: bool) -> Option<Vec<Run>> {
        let mut queues = self.queues.lock();
        let Some(front) = queues.get_mut(queue).filter(|front| front.holds_back()) else {
            queues.remove(queue).inspect(|front| front.ended.cancel());
            return None;
        };
        front.is_taken = is_release_due || front.runs.iter().any(is_in_doubt);
        Some(match front.is_taken {
            true => mem::take(&mut front.runs),
            false => Vec::new(),
        })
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

/// Puts jobs before those that are kept already.
pub(super) fn add(shared: &Arc<Shared>, runs: Vec<Run>) {
    let kept = &shared.settle.kept;
    for run in runs.into_iter().rev() {
        let job = Arc::clone(&run.running);
        job.end_attachments();
        let queue = &job.lease().queue;
        let mut queues = kept.queues.lock();
        let front = match queues.entry(queue.clone()) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                kept.tasks
                    .spawn(repeat(Arc::clone(shared), queue.clone()).boxed());
                entry.insert(Front::new())
            }
        };
        front.runs.insert(0, run);
        drop(queues);
        // Only once the job is kept, since a free slot starts the next claim.
        job.free_slot();
        shared.running.set_aside(&job);
    }
}

/// Repeats the release of the kept jobs of a queue until none is left. After each failure, the jobs get new tokens, and then some
/// time in which they can start.
async fn repeat(shared: Arc<Shared>, queue: QueueName) {
    let kept = &shared.settle.kept;
    let mut backoff = TransientBackoff::new();
    let mut fence = Fence::default();
    let mut failing = None;
    let mut rest = Duration::ZERO;
    let mut next_release = Instant::now();
    loop {
        let is_last = shared.stop.is_cancelled();
        let is_due = is_last || next_release <= Instant::now() || !shared.serves(&queue);
        let Some(mut runs) = kept.take(&queue, is_due) else {
            return;
        };
        let mut result = Ok(());
        let mut pauses = true;
        if is_last {
            replace_at_stop(&shared, &mut runs).await;
            result = release(&shared, &mut runs, true).await;
            pauses = false;
        } else if runs.iter().any(is_in_doubt) {
            result = fence.replace(&shared, &mut runs).await;
            next_release = after(Instant::now(), rest);
        } else if !runs.is_empty() {
            let began = Instant::now();
            result = release(&shared, &mut runs, false).await;
            rest = began.elapsed() * REST_PER_TRY;
            pauses = false;
        }
        if let Err(error) = result
            && failing.replace(shared.health.failing(&error)).is_none()
        {
            tracing::warn!(%error, %queue, "failed to release jobs; keeping them in front of their queue");
        }
        kept.with(&queue, |front| {
            front.is_taken = false;
            front.runs.append(&mut runs);
        });
        if pauses {
            let pause = shared.pause_briefly(&mut backoff);
            shared.stop.run_until_cancelled(pause).await;
        }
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
    let job = kept.with(queue, |front| Some(Arc::clone(&front.first()?.running)))??;
    if !permit.await {
        kept.with(queue, |front| front.close_for(AFTER_NO_PERMIT));
        return None;
    }
    let is_extended = lease::extend_now(shared, slice::from_ref(&job)).await;
    kept.with(queue, |front| {
        if !is_extended {
            front.close_for(AFTER_ERROR);
        }
        // If a release was tried meanwhile, the job has another token and another key by now.
        (front.first()?.running.key == job.key).then(|| front.runs.remove(0))
    })??;
    shared.running.remove(&job);
    Some(job.reserved().clone())
}
