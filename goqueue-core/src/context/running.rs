//! A job from its reservation until it is settled.

use std::{
    cell::Cell,
    fmt,
    pin::Pin,
    ptr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    task::{Context, Poll, Waker},
    time::Duration,
};

use bytes::Bytes;
use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{Attachments, Conductor, ExtendError, LeaseLost, silence::SignsOfLife};
use crate::{
    driver::{Driver, Lease, LeaseOutcome, Reserved},
    job::{Envelope, EnvelopeError, JobError},
};

thread_local! {
    /// The addresses of the job whose handler this thread is polling, and of the data of its waker.
    static POLLED: Cell<(usize, usize)> = const { Cell::new((0, 0)) };
}

/// Who polls a future.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Polled {
    /// The handler, with its own waker.
    Directly,
    /// Something in the handler that gives each future a waker of its own, such as
    /// `FuturesUnordered`.
    InSet,
    /// A layer, or another task.
    Outside,
}

/// A job that this worker has reserved: its lease, when that expires, and how to stop the job.
#[derive(Debug)]
pub(crate) struct RunningJob {
    /// The key among the running jobs of its worker.
    pub(crate) key: u64,
    reserved: Reserved,
    /// When the worker got it.
    pub(crate) started: Instant,
    /// Decoded on first use.
    envelope: Mutex<Option<Arc<Envelope>>>,
    pub(crate) attachments: Attachments,
    /// By the clock of this process, counted from the start of the driver call, so that the lease
    /// of the backend never ends earlier.
    expires_at: Mutex<Instant>,
    stopped: Mutex<Option<Interruption>>,
    /// Cancelled when the job is stopped. Created on first use, since most jobs never need it.
    token: OnceLock<CancellationToken>,
    /// Like `token`, but also cancelled by [`stop_run`](Self::stop_run) and by a timeout, after which
    /// the job is settled as usual.
    handler_token: OnceLock<CancellationToken>,
    /// Set when the job gets a slot. Until then it is only reserved ahead, and has no run to stop.
    has_started: AtomicBool,
    /// Set by the worker's poll when an operator stops the run. The executor then records a failed
    /// attempt.
    is_run_stopped: AtomicBool,
    /// Whether the backend refuses to settle the job.
    pub(crate) is_refused: AtomicBool,
    /// Whether the job only waits for a sink or the state store.
    pub(crate) has_ended: AtomicBool,
    /// Whether a settlement has been sent that may have ended the lease.
    pub(crate) is_settling: AtomicBool,
    /// The slot of its worker, and that of its queue.
    slots: Mutex<(Option<Slot>, Option<Slot>)>,
    /// Whether it is left to the handler to apply the timeout.
    has_own_timeout: AtomicBool,
    pub(super) signs_of_life: SignsOfLife,
    /// Rises before and after each poll of the handler, so it is odd during one.
    pub(crate) polls: AtomicU32,
    /// Whether this is the one suspect that its worker may run now.
    pub(crate) has_turn: AtomicBool,
    /// How many deliveries it may have, if it is a suspect on a backend that counts only those.
    pub(crate) delivery_limit: OnceLock<Option<u32>>,
    handler: AtomicWaker,
}

/// The reason why a running job was stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Interruption {
    LeaseLost,
    Cancelled,
    Shutdown,
    /// The job has lost something that it needs to run, such as a permit. It is released, unless it
    /// still finishes.
    Revoked,
    /// The job has passed the middleware, but its handler will not be called. It is released.
    Uncalled,
}

impl RunningJob {
    pub(crate) fn new(key: u64, reserved: Reserved, expires_at: Instant) -> Self {
        Self {
            key,
            reserved,
            started: Instant::now(),
            expires_at: Mutex::new(expires_at),
            stopped: Mutex::new(None),
            token: OnceLock::new(),
            handler_token: OnceLock::new(),
            has_started: AtomicBool::new(false),
            is_run_stopped: AtomicBool::new(false),
            is_refused: AtomicBool::new(false),
            has_ended: AtomicBool::new(false),
            is_settling: AtomicBool::new(false),
            envelope: Mutex::new(None),
            attachments: Attachments::default(),
            slots: Mutex::default(),
            has_own_timeout: AtomicBool::new(false),
            signs_of_life: SignsOfLife::default(),
            polls: AtomicU32::new(0),
            has_turn: AtomicBool::new(false),
            delivery_limit: OnceLock::new(),
            handler: AtomicWaker::new(),
        }
    }

    pub(crate) fn reserved(&self) -> &Reserved {
        &self.reserved
    }

    pub(crate) fn lease(&self) -> &Lease {
        &self.reserved.lease
    }

    /// Returns whether the job stays in its queue during this run, which then has no lease.
    pub(crate) fn is_in_place(&self) -> bool {
        self.lease().token.is_in_place()
    }

    pub(crate) fn attempt(&self) -> u32 {
        self.reserved.attempt
    }

    /// Returns the stored bytes.
    pub(crate) fn body(&self) -> &Bytes {
        &self.reserved.body
    }

    /// Returns the envelope. All who need it during this delivery share one decoding.
    pub(crate) fn envelope(&self) -> Result<Arc<Envelope>, EnvelopeError> {
        let mut known = self.envelope.lock();
        Ok(Arc::clone(match &mut *known {
            Some(envelope) => envelope,
            none => none.insert(Arc::new(Envelope::decode(self.body())?)),
        }))
    }

    /// Frees the envelope of a job that has ended. This is much cheaper on the thread that has
    /// allocated it than on the one that settles the job.
    pub(crate) fn drop_envelope(&self) {
        self.envelope.lock().take();
    }

    /// Ends what features hold for a run of this job, such as a permit.
    pub(crate) fn end_attachments(&self) {
        self.attachments.iter().for_each(|value| value.end());
    }

    pub(crate) fn occupy(&self, slot: Slot) {
        self.slots.lock().0 = Some(slot);
        self.has_started.store(true, Ordering::Release);
    }

    pub(crate) fn has_slot(&self) -> bool {
        self.slots.lock().0.is_some()
    }

    pub(crate) fn occupy_in_queue(&self, slot: Slot) {
        self.slots.lock().1 = Some(slot);
    }

    pub(crate) fn free_slot(&self) {
        let mut slots = self.slots.lock();
        // The queue's slot is freed first, since freeing the worker's slot starts the next
        // reservation.
        slots.1 = None;
        slots.0 = None;
    }

    /// Polls the handler. During the poll, futures can find out with `is_in_handler` and `polled`
    /// that they are part of it.
    pub(crate) fn poll_handler<F: Future + ?Sized>(
        &self,
        handler: Pin<&mut F>,
        waker: &Waker,
    ) -> Poll<F::Output> {
        struct Restore((usize, usize));

        impl Drop for Restore {
            fn drop(&mut self) {
                POLLED.set(self.0);
            }
        }

        let _restore = Restore(POLLED.replace((ptr::from_ref(self).addr(), waker.data().addr())));
        handler.poll(&mut Context::from_waker(waker))
    }

    /// Returns whether the caller is inside the future of the handler, and not in a layer or
    /// another task.
    pub(crate) fn is_in_handler(&self) -> bool {
        POLLED.get().0 == ptr::from_ref(self).addr()
    }

    /// Returns how a future with this waker is being polled.
    pub(crate) fn polled(&self, waker: &Waker) -> Polled {
        match (self.is_in_handler(), POLLED.get().1 == waker.data().addr()) {
            (false, _) => Polled::Outside,
            (true, false) => Polled::InSet,
            (true, true) => Polled::Directly,
        }
    }

    /// Returns the attachment that takes over the pending handler, once there is one.
    pub(crate) fn poll_conductor(&self, waker: &Waker) -> Poll<&dyn Conductor> {
        self.handler.register(waker);
        let conductor = self.attachments.conductor();
        conductor.map_or(Poll::Pending, Poll::Ready)
    }

    /// Wakes the handler's task, so that it asks the attachments again whether one takes over the
    /// handler.
    pub(crate) fn wake_handler(&self) {
        self.handler.wake();
    }

    pub(crate) fn is_suspended(&self) -> bool {
        self.attachments
            .conductor()
            .is_some_and(Conductor::is_suspended)
    }

    /// Leaves it to the handler to apply the timeout.
    pub(crate) fn take_over_timeout(&self) {
        self.has_own_timeout.store(true, Ordering::Release);
    }

    pub(crate) fn has_own_timeout(&self) -> bool {
        self.has_own_timeout.load(Ordering::Acquire)
    }

    pub(crate) fn has_turn(&self) -> bool {
        self.has_turn.load(Ordering::Acquire)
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

    /// Returns the token that is cancelled when the job or only its run is stopped.
    pub(crate) fn handler_token(&self) -> &CancellationToken {
        let stopped = self.stopped.lock();
        let token = self.handler_token.get_or_init(CancellationToken::new);
        if stopped.is_some() {
            token.cancel();
        }
        token
    }

    /// Returns whether that token is cancelled, without creating it.
    pub(super) fn is_handler_cancelled(&self) -> bool {
        let token = self.handler_token.get();
        self.interruption().is_some() || token.is_some_and(CancellationToken::is_cancelled)
    }

    /// Cancels the handler, if the job has started. The job keeps its lease, and the run counts as
    /// a failure.
    pub(crate) fn stop_run(&self) {
        if self.has_started.load(Ordering::Acquire) {
            self.is_run_stopped.store(true, Ordering::Release);
            self.handler_token().cancel();
        }
    }

    pub(crate) fn is_run_stopped(&self) -> bool {
        self.is_run_stopped.load(Ordering::Acquire)
    }

    pub(crate) fn expires_at(&self) -> Instant {
        *self.expires_at.lock()
    }

    pub(crate) fn extended_to(&self, until: Instant) {
        *self.expires_at.lock() = until;
    }

    /// Cancels the handler. The first reason is kept, with two exceptions: a job without a lease
    /// can no longer be settled, and one whose handler is not called cannot finish.
    pub(crate) fn stop(&self, reason: Interruption) {
        use Interruption::{LeaseLost, Revoked, Shutdown, Uncalled};

        let mut stopped = self.stopped.lock();
        if let (None, _) | (_, LeaseLost) | (Some(Shutdown | Revoked), Uncalled) =
            (*stopped, reason)
        {
            *stopped = Some(reason);
        }
        drop(stopped);

        for token in self.token.get().into_iter().chain(self.handler_token.get()) {
            token.cancel();
        }
    }

    /// Releases a job that has passed the middleware. The worker ignores the returned error, which
    /// layers do not count as a failure.
    pub(crate) fn leave_uncalled(&self) -> JobError {
        self.stop(Interruption::Uncalled);
        JobError::snooze(Duration::ZERO)
    }

    pub(crate) fn interruption(&self) -> Option<Interruption> {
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
                self.stop(Interruption::LeaseLost);
                Err(LeaseLost.into())
            }
        }
    }
}

/// Adds a duration to a time. On overflow, adds one year.
pub(crate) fn after(time: Instant, duration: Duration) -> Instant {
    const A_YEAR: Duration = Duration::from_secs(365 * 24 * 3600);
    time.checked_add(duration).unwrap_or(time + A_YEAR)
}

/// The slot of a running job, freed on drop.
#[derive(Debug)]
pub(crate) struct Slot {
    owner: Arc<dyn SlotOwner>,
    /// The position of the job's queue, if the owner counts the slots of each queue.
    queue: Option<usize>,
}

/// Takes slots back.
pub(crate) trait SlotOwner: fmt::Debug + Send + Sync {
    fn free(&self, queue: Option<usize>);
}

impl Slot {
    pub(crate) fn new(owner: Arc<dyn SlotOwner>, queue: Option<usize>) -> Self {
        Self { owner, queue }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.owner.free(self.queue);
    }
}
