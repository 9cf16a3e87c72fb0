use std::{
    collections::{HashMap, HashSet},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use foldhash::fast::FixedState;
use parking_lot::{Mutex, MutexGuard};
use tokio::{
    sync::{Notify, watch},
    time::Instant,
};
use tokio_util::sync::CancellationToken;

use crate::{
    batch::member::Member,
    context::{ExtendError, LeaseLost},
    driver::{Driver, Lease, LeaseOutcome, Reserved},
    job::JobId,
    limit::Permit,
    outcome::Tracked,
    step::Steps,
    worker::fetch::slots::Slot,
};

/// A job that this worker has reserved: its lease, when that expires, and how to stop the job.
#[derive(Debug)]
pub(crate) struct RunningJob {
    /// The key in the [`RunningSet`].
    key: u64,
    reserved: Reserved,
    /// By the clock of this process, counted from the start of the driver call, so that the lease
    /// of the backend never ends earlier.
    expires_at: Mutex<Instant>,
    stopped: Mutex<Option<StopReason>>,
    /// Created when something waits for it: most jobs end before.
    token: OnceLock<CancellationToken>,
    /// Whether the backend refuses to settle the job.
    is_refused: AtomicBool,
    /// Whether the job only waits for a sink or the state store.
    has_ended: AtomicBool,
    /// Whether the store had neither outcome nor progress when the job got its slot.
    is_without_record: AtomicBool,
    /// Set if the outcome of the job is kept.
    tracked: OnceLock<Tracked>,
    /// Set if its end is recorded in a batch or workflow.
    member: OnceLock<Arc<Member>>,
    steps: Steps,
    /// Set if its queue has limits.
    permit: OnceLock<Permit>,
    slot: Mutex<Option<Slot>>,
    /// Whether it has reached a bulk handler.
    is_gathered: AtomicBool,
    /// Whether the worker starts no other job until this one has ended.
    is_alone: AtomicBool,
}

/// The reason why a running job was stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StopReason {
    LeaseLost,
    Cancelled,
    Shutdown,
}

impl RunningJob {
    fn new(key: u64, reserved: Reserved, expires_at: Instant) -> Self {
        Self {
            key,
            reserved,
            expires_at: Mutex::new(expires_at),
            stopped: Mutex::new(None),
            token: OnceLock::new(),
            is_refused: AtomicBool::new(false),
            has_ended: AtomicBool::new(false),
            is_without_record: AtomicBool::new(false),
            tracked: OnceLock::new(),
            member: OnceLock::new(),
            steps: Steps::default(),
            permit: OnceLock::new(),
            slot: Mutex::new(None),
            is_gathered: AtomicBool::new(false),
            is_alone: AtomicBool::new(false),
        }
    }

    pub(crate) fn lease(&self) -> &Lease {
        &self.reserved.lease
    }

    pub(crate) fn attempt(&self) -> u32 {
        self.reserved.attempt
    }

    /// Returns the stored bytes.
    pub(crate) fn body(&self) -> &Bytes {
        &self.reserved.body
    }

    pub(crate) fn is_without_record(&self) -> bool {
        self.is_without_record.load(Ordering::Acquire)
    }

    pub(crate) fn mark_without_record(&self) {
        self.is_without_record.store(true, Ordering::Release);
    }

    /// Returns what to report about the job. `None` if nothing is kept.
    pub(crate) fn tracked(&self) -> Option<&Tracked> {
        self.tracked.get()
    }

    pub(crate) fn track(&self, name: &str, keep: Duration, reported: &Arc<Notify>) {
        // Set once, before the job starts.
        let tracked = Tracked::new(name, self.lease().queue.clone(), keep, Arc::clone(reported));
        let _ = self.tracked.set(tracked);
    }

    pub(crate) fn member(&self) -> Option<&Arc<Member>> {
        self.member.get()
    }

    pub(crate) fn join(&self, member: Member) {
        self.member.get_or_init(|| Arc::new(member));
    }

    pub(crate) fn permit(&self) -> Option<&Permit> {
        self.permit.get()
    }

    pub(crate) fn set_permit(&self, permit: Permit) {
        self.permit.get_or_init(|| permit);
    }

    pub(crate) fn occupy(&self, slot: Slot) {
        *self.slot.lock() = Some(slot);
    }

    pub(crate) fn free_slot(&self) {
        self.slot.lock().take();
    }

    pub(crate) fn mark_gathered(&self) {
        self.is_gathered.store(true, Ordering::Release);
    }

    pub(crate) fn is_gathered(&self) -> bool {
        self.is_gathered.load(Ordering::Acquire)
    }

    pub(crate) fn is_alone(&self) -> bool {
        self.is_alone.load(Ordering::Acquire)
    }

    /// Forgets what the handler has done so far, before it is called again in the same run.
    pub(crate) fn restart_handler(&self) {
        self.member().inspect(|member| member.restart());
        self.steps.restart();
    }

    pub(crate) fn steps(&self) -> &Steps {
        &self.steps
    }

    /// Returns how many workers were lost with this job before.
    pub(crate) fn lost(&self) -> u32 {
        self.reserved.lost
    }

    /// Returns the number of this run, as limited by `max_attempts`. Runs whose worker was lost are
    /// not counted.
    pub(crate) fn run_number(&self) -> u32 {
        self.attempt().saturating_sub(self.lost()).max(1)
    }

    /// Returns the token that is cancelled when the job is stopped.
    pub(crate) fn token(&self) -> &CancellationToken {
        // Locked, so that no concurrent `stop` is missed.
        let stopped = self.stopped.lock();
        let token = self.token.get_or_init(CancellationToken::new);
        if stopped.is_some() {
            token.cancel();
        }
        token
    }

    pub(crate) fn expires_at(&self) -> Instant {
        *self.expires_at.lock()
    }

    pub(crate) fn extended_to(&self, until: Instant) {
        *self.expires_at.lock() = until;
    }

    /// Cancels the handler. The first reason is kept, except that a lost lease overrides any
    /// other, since the job can then no longer be settled.
    pub(crate) fn stop(&self, reason: StopReason) {
        let mut stopped = self.stopped.lock();
        if stopped.is_none() || reason == StopReason::LeaseLost {
            *stopped = Some(reason);
        }
        drop(stopped);
        if let Some(token) = self.token.get() {
            token.cancel();
        }
    }

    pub(crate) fn stop_reason(&self) -> Option<StopReason> {
        *self.stopped.lock()
    }

    pub(crate) async fn extend(
        &self,
        driver: &dyn Driver,
        by: Duration,
    ) -> Result<(), ExtendError> {
        // A shorter lease could end before the worker renews it.
        let by = by.max(self.expires_at().saturating_duration_since(Instant::now()));
        let until = after(Instant::now(), by);
        let outcomes = driver.extend(vec![self.lease().clone()], by).await?;
        match outcomes.first() {
            Some(LeaseOutcome::Done) => {
                self.extended_to(until);
                Ok(())
            }
            _ => {
                self.stop(StopReason::LeaseLost);
                Err(LeaseLost.into())
            }
        }
    }
}

/// Returns the time this long from now.
pub(crate) fn from_now(duration: Duration) -> Instant {
    after(Instant::now(), duration)
}

/// Adds a duration to a time. On overflow, adds one year.
fn after(time: Instant, duration: Duration) -> Instant {
    const A_YEAR: Duration = Duration::from_secs(365 * 24 * 3600);
    time.checked_add(duration).unwrap_or(time + A_YEAR)
}

/// The jobs a worker has reserved and not settled yet.
#[derive(Debug)]
pub(crate) struct RunningSet {
    lease: Duration,
    next_key: AtomicU64,
    jobs: Mutex<HashMap<u64, Arc<RunningJob>, FixedState>>,
    /// When all jobs were stopped. Jobs added later are stopped as well.
    stopped_at: OnceLock<Instant>,
    changed: Notify,
    /// The key of the suspect that has the worker to itself.
    isolated: watch::Sender<Option<u64>>,
    /// Jobs that succeeded, but whose lease expired before they could be acknowledged.
    succeeded: Mutex<HashSet<JobId>>,
}

/// The maximum size of `succeeded`.
const MAX_SUCCEEDED: usize = 10_000;

impl RunningSet {
    pub(crate) fn new(lease: Duration) -> Self {
        Self {
            lease,
            next_key: AtomicU64::new(0),
            jobs: Mutex::default(),
            stopped_at: OnceLock::new(),
            changed: Notify::new(),
            isolated: watch::Sender::new(None),
            succeeded: Mutex::default(),
        }
    }

    /// Adds a job that was reserved by a call started at `asked`.
    pub(crate) fn add(&self, reserved: Reserved, asked: Instant) -> Arc<RunningJob> {
        let key = self.next_key.fetch_add(1, Ordering::Relaxed);
        let expires_at = after(asked, self.lease);
        let job = Arc::new(RunningJob::new(key, reserved, expires_at));
        self.lock().insert(key, Arc::clone(&job));
        if self.stopped_at.get().is_some() {
            job.stop(StopReason::Shutdown);
        }
        job
    }

    /// Gives the worker to one suspect.
    pub(crate) fn isolate(&self, job: &RunningJob) {
        job.is_alone.store(true, Ordering::Release);
        self.isolated.send_replace(Some(job.key));
    }

    pub(crate) fn end_isolation(&self, job: &RunningJob) {
        if job.lost() > 0 {
            job.is_alone.store(false, Ordering::Release);
            self.isolated
                .send_if_modified(|key| key.take_if(|key| *key == job.key).is_some());
        }
    }

    /// Waits until no suspect has the worker to itself.
    pub(crate) async fn isolation_ended(&self) {
        // The sender lives as long as `self`.
        let _ = self.isolated.subscribe().wait_for(Option::is_none).await;
    }

    /// Waits until all other jobs have ended. The fetcher does not wait for changes during an isolation.
    pub(crate) async fn alone(&self, job: &RunningJob) {
        let is_running = |other: &Arc<RunningJob>| {
            other.key != job.key && !other.has_ended.load(Ordering::Acquire)
        };
        while self.lock().values().any(is_running) {
            self.changed().await;
        }
    }

    /// Marks a job as no longer running, although it is not settled yet.
    pub(crate) fn mark_ended(&self, job: &RunningJob) {
        job.has_ended.store(true, Ordering::Release);
        self.end_isolation(job);
        self.changed.notify_one();
    }

    pub(crate) fn remove(&self, job: &RunningJob) {
        self.lock().remove(&job.key);
        self.end_isolation(job);
        self.changed.notify_one();
    }

    /// Remembers a job that succeeded after its lease had expired. It will be delivered again.
    pub(crate) fn succeeded_late(&self, id: JobId) {
        let mut succeeded = self.succeeded.lock();
        if succeeded.len() >= MAX_SUCCEEDED {
            // Most of them were redelivered to other workers.
            succeeded.clear();
        }
        succeeded.insert(id);
    }

    /// Returns whether a redelivered job has already succeeded here, and forgets it.
    pub(crate) fn has_succeeded(&self, id: JobId) -> bool {
        let mut succeeded = self.succeeded.lock();
        // Almost always empty, and hashing the id takes longer than looking.
        !succeeded.is_empty() && succeeded.remove(&id)
    }

    /// Marks a job that the backend refuses to settle.
    pub(crate) fn set_aside(&self, job: &RunningJob) {
        job.is_refused.store(true, Ordering::Release);
        self.mark_ended(job);
    }

    /// Waits until a job was removed, set aside or marked as ended since the last call.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }

    pub(crate) fn len(&self) -> usize {
        self.lock().len()
    }

    /// Returns whether there are no jobs to wait for. Jobs that were set aside may never end.
    pub(crate) fn is_idle(&self) -> bool {
        let is_refused = |job: &Arc<RunningJob>| job.is_refused.load(Ordering::Acquire);
        self.lock().values().all(is_refused)
    }

    pub(crate) fn matching(&self, wanted: impl Fn(&RunningJob) -> bool) -> Vec<Arc<RunningJob>> {
        self.lock()
            .values()
            .filter(|job| wanted(job))
            .cloned()
            .collect()
    }

    /// Returns when the next lease expires.
    pub(crate) fn first_end(&self) -> Option<Instant> {
        let jobs = self.lock();
        let holding = jobs
            .values()
            .filter(|job| job.stop_reason() != Some(StopReason::LeaseLost));
        holding.map(|job| job.expires_at()).min()
    }

    /// Returns how long ago all jobs were stopped.
    pub(crate) fn stopped_for(&self) -> Option<Duration> {
        self.stopped_at.get().map(Instant::elapsed)
    }

    /// Stops all jobs because the worker is shutting down.
    pub(crate) fn stop_all(&self) {
        self.stopped_at.get_or_init(Instant::now);
        for job in self.matching(|_| true) {
            job.stop(StopReason::Shutdown);
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<u64, Arc<RunningJob>, FixedState>> {
        self.jobs.lock()
    }
}
