use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{MissedTickBehavior, interval},
};
use tokio_util::sync::CancellationToken;

use super::{
    Cancellations, cancellations_key, is_requeued, pause_key,
    review::{self, Returned},
};
use crate::{
    context::JobContext,
    driver::{QueueShare, Record, RecordKey},
    error::Result,
    job::{JobId, QueueName},
    limit::catalog_key,
    state::Versioned,
    worker::{
        lease::running::{RunningJob, StopReason},
        shared::Shared,
    },
};

/// How often workers read whether queues are paused and jobs cancelled. With the time of the call, changes take
/// effect within two seconds.
pub(super) const INTERVAL: Duration = Duration::from_secs(1);

pub(super) type Lists = BTreeMap<QueueName, Cancellations>;

/// The paused queues and the cancelled jobs of a worker's queues, as it last read them.
#[derive(Debug)]
pub(crate) struct Controls {
    stop: CancellationToken,
    state: Mutex<State>,
    /// Whether there is anything in `state`. Usually not, and every job asks.
    is_active: AtomicBool,
    /// Whether the last read has failed.
    has_failed: AtomicBool,
    /// Notified by jobs that wait for the next read.
    wanted: Notify,
    pub(crate) returned: Returned,
}

#[derive(Debug)]
struct State {
    /// The versions of the records. `None` until the first successful read: a worker does not start jobs of a queue that
    /// may be paused.
    versions: Option<Vec<Option<u64>>>,
    paused: Vec<QueueName>,
    cancelled: Arc<Lists>,
    /// Cancelled at the end of the next read that begins.
    next_read: CancellationToken,
    /// Ends a waiting reservation when queues are paused or resumed. A child of `stop`.
    change: CancellationToken,
}

impl Controls {
    /// Creates the controls of a worker that `stop` stops.
    pub(crate) fn new(stop: &CancellationToken) -> Self {
        Self {
            stop: stop.clone(),
            state: Mutex::new(State {
                versions: None,
                paused: Vec::new(),
                cancelled: Arc::default(),
                next_read: CancellationToken::new(),
                change: stop.child_token(),
            }),
            is_active: AtomicBool::new(false),
            has_failed: AtomicBool::new(false),
            wanted: Notify::new(),
            returned: Returned::default(),
        }
    }

    /// Reads the state unless it is known.
    pub(crate) async fn known(&self, shared: &Shared) -> Result<()> {
        if self.state.lock().versions.is_some() {
            return Ok(());
        }
        refresh(shared).await
    }

    /// Returns a token that is cancelled when the worker stops, when queues are paused or resumed, or limits change.
    pub(crate) fn change(&self) -> CancellationToken {
        self.state.lock().change.clone()
    }

    /// Removes paused queues.
    pub(crate) fn without_paused(&self, mut shares: Vec<QueueShare>) -> Vec<QueueShare> {
        if self.is_active.load(Ordering::Acquire) {
            let state = self.state.lock();
            shares.retain(|share| !state.paused.contains(&share.queue));
        }
        shares
    }

    pub(crate) fn is_paused(&self, queue: &QueueName) -> bool {
        self.is_active.load(Ordering::Acquire) && self.state.lock().paused.contains(queue)
    }

    /// Returns whether a job is in the list that was last read. It may have been requeued since.
    pub(crate) fn is_listed(&self, context: &JobContext) -> bool {
        self.is_active.load(Ordering::Acquire)
            && self.lists().get(context.queue()).is_some_and(|list| {
                list.has_job(context.id()) || list.by_name(context.envelope()).is_some()
            })
    }

    /// Waits for the end of a regular read that begins after now. Returns whether it has succeeded.
    pub(super) async fn next_read(&self) -> bool {
        let read = self.state.lock().next_read.clone();
        read.cancelled().await;
        !self.has_failed.load(Ordering::Acquire)
    }

    pub(super) fn lists(&self) -> Arc<Lists> {
        Arc::clone(&self.state.lock().cancelled)
    }

    /// Replaces the state, given the pause and the list of each queue.
    fn set(&self, queues: Vec<QueueName>, records: &[Option<Record>]) {
        let versions = records.iter().map(|one| Some(one.as_ref()?.version));
        let versions = Some(versions.collect());
        let mut state = self.state.lock();
        if state.versions == versions {
            return;
        }
        state.versions = versions;
        let (mut paused, mut cancelled) = (Vec::new(), Lists::new());
        for (queue, [pause, list]) in queues.into_iter().zip(records.as_chunks().0) {
            if pause.is_some() {
                paused.push(queue.clone());
            }
            let decode = |list| Versioned::decode_or_warn(&cancellations_key(&queue), list);
            if let Some(list) = list.as_ref().and_then(decode) {
                cancelled.insert(queue, list.value);
            }
        }
        cancelled.retain(|_, list| !list.is_empty());
        let is_active = !paused.is_empty() || !cancelled.is_empty();
        self.is_active.store(is_active, Ordering::Release);
        state.cancelled = Arc::new(cancelled);
        if state.paused != paused {
            tracing::info!(?paused, before = ?state.paused, "paused queues changed");
            state.paused = paused;
            std::mem::replace(&mut state.change, self.stop.child_token()).cancel();
        }
    }
}

/// Runs until aborted, since running jobs can also be cancelled during a shutdown.
pub(crate) async fn run(shared: Arc<Shared>) {
    tokio::join!(poll(&shared), review::run(&shared));
}

/// Reads the state every second, and when a job asks for it.
async fn poll(shared: &Shared) {
    if shared.queue.state_store().is_none() {
        // Ending this task would stop the worker.
        return std::future::pending().await;
    }
    let controls = &shared.controls;
    let mut ticks = interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // The first tick is immediate, and the fetcher reads the state before its first reservation.
    ticks.tick().await;
    let mut applied = Arc::default();
    loop {
        tokio::select! {
            biased;
            _ = ticks.tick() => {}
            () = controls.wanted.notified() => {}
        }
        let _done = std::mem::take(&mut controls.state.lock().next_read).drop_guard();
        let answer = stop_cancelled(shared, &mut applied).await;
        let had_failed = controls.has_failed.swap(answer.is_err(), Ordering::AcqRel);
        if let (Err(error), false) = (answer, had_failed) {
            tracing::warn!(
                %error,
                "failed to read which queues are paused and which jobs cancelled; continuing with the last state"
            );
        }
    }
}

/// Waits until the state was read again, which stops the job if it is cancelled. Jobs that wait at the same time share
/// the read. Returns false if the store fails or the job is stopped.
pub(crate) async fn read_again(shared: &Shared, job: &RunningJob) -> bool {
    let controls = &shared.controls;
    let works = || !controls.has_failed.load(Ordering::Acquire);
    if shared.queue.state_store().is_none() || !works() {
        return false;
    }
    let read = controls.state.lock().next_read.clone();
    controls.wanted.notify_one();
    tokio::select! {
        biased;
        () = job.token().cancelled() => false,
        () = read.cancelled() => works(),
    }
}

/// Returns whether a listed job is cancelled now; `None` if that cannot be found out.
pub(crate) async fn confirm_cancelled(shared: &Shared, job: &RunningJob) -> Option<bool> {
    if read_again(shared, job).await {
        return is_cancelled(shared, job).await.ok();
    }
    (job.stop_reason() == Some(StopReason::Cancelled)).then_some(true)
}

async fn refresh(shared: &Shared) -> Result<()> {
    let (queues, mut records) = (shared.settings.queue_names(), Vec::new());
    if let Some(store) = shared.queue.state_store() {
        let keys = |queue| [pause_key(queue), cancellations_key(queue)];
        let keys: Vec<RecordKey> = queues
            .iter()
            .flat_map(keys)
            .chain([catalog_key()])
            .collect();
        records = shared
            .unless_hanging("read records", store.read(keys))
            .await?;
        if shared.limits.update(records.pop().flatten().as_ref()) {
            let change = &mut shared.controls.state.lock().change;
            std::mem::replace(change, shared.stop.child_token()).cancel();
        }
    }
    shared.controls.set(queues, &records);
    Ok(())
}

/// Reads the state, and stops the running jobs that are cancelled. `applied` are the lists for which that was last done.
async fn stop_cancelled(shared: &Shared, applied: &mut Arc<Lists>) -> Result<()> {
    refresh(shared).await?;
    let lists = shared.controls.lists();
    if Arc::ptr_eq(&lists, applied) {
        return Ok(());
    }
    let listed = shared.running.matching(|job| {
        let list = lists.get(&job.lease().queue);
        job.stop_reason().is_none()
            && list.is_some_and(|list| {
                list.has_job(job.lease().id) || list.by_name_in(job.body()).is_some()
            })
    });
    if !listed.is_empty() {
        // One of them may have been requeued and reserved while the reply was on its way.
        refresh(shared).await?;
    }
    let stop = async |job: Arc<RunningJob>| {
        if is_cancelled(shared, &job).await? {
            tracing::info!(job = %job.lease().id, queue = %job.lease().queue, "cancelling running job");
            job.stop(StopReason::Cancelled);
        }
        Result::<()>::Ok(())
    };
    let stopped = join_all(listed.into_iter().map(stop)).await;
    stopped.into_iter().collect::<Result<()>>()?;
    *applied = lists;
    Ok(())
}

/// Returns whether a job is cancelled, by a list that was read after the job was reserved.
async fn is_cancelled(shared: &Shared, job: &RunningJob) -> Result<bool> {
    is_on_list(shared, &job.lease().queue, job.lease().id, job.body()).await
}

/// Returns whether the list that was last read cancels a job.
pub(super) async fn is_on_list(
    shared: &Shared,
    queue: &QueueName,
    id: JobId,
    body: &[u8],
) -> Result<bool> {
    let lists = shared.controls.lists();
    let Some(list) = lists.get(queue) else {
        return Ok(false);
    };
    if list.has_job(id) {
        return Ok(true);
    }
    match list.by_name_in(body) {
        Some(at) if list.has_requeued => {
            let is_requeued = is_requeued(shared.queue.store("cancel")?.patient(), id, at);
            Ok(!shared.unless_hanging("read records", is_requeued).await?)
        }
        at => Ok(at.is_some()),
    }
}
