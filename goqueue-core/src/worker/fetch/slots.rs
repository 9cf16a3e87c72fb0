//! The slots that bound how many jobs run at once. Their number can change while jobs run.

use std::{
    collections::BTreeMap,
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    sync::{Notify, Semaphore},
    time::{Instant, sleep},
};

use super::kept_slots::KeptSlots;
use crate::{
    context::{Slot, SlotOwner},
    job::QueueName,
    worker::Settings,
};

/// The free slots of a worker. Each running job takes one.
#[derive(Clone, Debug)]
pub(crate) struct Slots(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    /// The free slots that any job may take. It is never closed.
    common: Semaphore,
    size: AtomicUsize,
    /// How many slots there are beyond `size`. They are removed once they are free.
    surplus: AtomicUsize,
    /// The position of each queue in `kept`. Empty if no slots are ever kept.
    queues: BTreeMap<QueueName, usize>,
    kept: Mutex<KeptSlots>,
    /// Notified when the version of `kept` rises.
    changed: Notify,
}

/// Slots taken for a reservation. Unused ones are freed on drop.
#[derive(Debug)]
pub(crate) struct FreeSlots {
    slots: Arc<Inner>,
    count: usize,
}

/// The kept slots at one moment, and the queues that may use them.
#[derive(Debug)]
pub(super) struct KeptRoom {
    /// How many jobs may start, each of another queue.
    pub(super) jobs: usize,
    queues: Vec<QueueName>,
    version: u64,
}

impl Inner {
    /// Lowers the surplus by up to `most`, and returns by how much.
    fn take_surplus(&self, most: usize) -> usize {
        let lower = |surplus: usize| (surplus > 0).then(|| surplus.saturating_sub(most));
        let before = self.surplus.try_update(Relaxed, Relaxed, lower);
        before.map_or(0, |surplus| surplus.min(most))
    }

    /// Returns how many kept slots may be used. While all common ones are taken, the surplus has to come
    /// out of the kept ones, or more jobs would run than the worker has slots.
    fn usable(&self, kept: &KeptSlots) -> usize {
        kept.len().saturating_sub(self.surplus.load(Relaxed))
    }
}

impl SlotOwner for Inner {
    fn free(&self, queue: Option<usize>) {
        let Some(queue) = queue else {
            return self.common.add_permits(1);
        };

        let common = self.kept.lock().end(queue);
        self.common.add_permits(common);
        self.changed.notify_waiters();
    }
}

impl Slots {
    /// Creates slots of which none is kept.
    pub(crate) fn new(size: usize) -> Self {
        Self::shared_by(size, BTreeMap::new())
    }

    /// Creates the slots of a worker.
    pub(crate) fn of(settings: &Settings) -> Self {
        if settings.queues.len() < 2 {
            return Self::new(settings.concurrency);
        }

        let queues = settings.queue_names().into_iter().zip(0..);
        Self::shared_by(settings.concurrency, queues.collect())
    }

    fn shared_by(size: usize, queues: BTreeMap<QueueName, usize>) -> Self {
        let mut kept = KeptSlots::new(queues.len());
        Self(Arc::new(Inner {
            common: Semaphore::new(kept.resize(size, size)),
            size: AtomicUsize::new(size),
            surplus: AtomicUsize::new(0),
            queues,
            kept: Mutex::new(kept),
            changed: Notify::new(),
        }))
    }

    /// Returns the number of slots, free or not.
    pub(crate) fn size(&self) -> usize {
        self.0.size.load(Relaxed)
    }

    /// Returns the number of slots that are not kept, free or not.
    pub(super) fn common(&self) -> usize {
        self.size().saturating_sub(self.0.kept.lock().len())
    }

    /// Returns the number of free slots that are not kept.
    pub(super) fn free(&self) -> usize {
        self.0.common.available_permits()
    }

    /// Changes the number of slots. Running jobs keep theirs.
    pub(crate) fn resize(&self, size: usize) {
        let mut kept = self.0.kept.lock();
        let before = self.0.size.swap(size, Relaxed);
        self.0
            .surplus
            .fetch_add(before.saturating_sub(size), Relaxed);

        let more = size.saturating_sub(before);
        let added = more - self.0.take_surplus(more);
        self.0.common.add_permits(kept.resize(size, added));
        self.0.changed.notify_waiters();
    }

    /// Waits for a slot for a job of this queue.
    pub(crate) async fn take_one(&self, queue: &QueueName) -> Slot {
        let common = async {
            loop {
                if let Some(slot) = self.take_free().await.fill_one(queue) {
                    return slot;
                }
            }
        };

        tokio::select! {
            biased;
            slot = common => slot,
            slot = self.until(|| self.take_kept(queue)) => slot,
        }
    }

    pub(super) fn take_none(&self) -> FreeSlots {
        FreeSlots {
            slots: Arc::clone(&self.0),
            count: 0,
        }
    }

    /// Takes the common slots that are free now, which may be none.
    pub(super) fn take_free_now(&self) -> FreeSlots {
        let mut free = self.take_none();
        free.take_more();
        free
    }

    /// Waits for a free common slot, and takes all free ones.
    pub(super) async fn take_free(&self) -> FreeSlots {
        let mut free = self.take_none();
        while free.count == 0 {
            if let Ok(permit) = self.0.common.acquire().await {
                permit.forget();
                free.count = 1;
            }
            free.take_more();
            free.count -= self.0.take_surplus(free.count);
        }
        free
    }

    /// Takes a kept slot, if there is one and the queue has no running job.
    pub(super) fn take_kept(&self, queue: &QueueName) -> Option<Slot> {
        let queue = *self.0.queues.get(queue)?;
        let mut kept = self.0.kept.lock();
        if self.0.usable(&kept) == 0 {
            return None;
        }

        let common = kept.start_on_kept(queue)?;
        self.0.common.add_permits(common);
        Some(Slot::new(Arc::<Inner>::clone(&self.0), Some(queue)))
    }

    /// Waits for `pause`, and then until some slot is kept. It takes none, so a claim for them does
    /// not hold up a job that wants its slot back.
    pub(super) async fn kept_room(&self, pause: Duration) -> KeptRoom {
        if self.0.queues.is_empty() {
            return pending().await;
        }
        if !pause.is_zero() {
            sleep(pause).await;
        }

        self.until(|| {
            let kept = self.0.kept.lock();
            let jobs = self.0.usable(&kept);
            if jobs == 0 {
                return None;
            }

            let idle = self.0.queues.iter().filter(|(_, at)| kept.is_idle(**at));
            Some(KeptRoom {
                jobs,
                queues: idle.map(|(queue, _)| queue.clone()).collect(),
                version: kept.version(),
            })
        })
        .await
    }

    /// Waits until there may be more room than `room` has.
    pub(super) async fn outgrow(&self, room: &KeptRoom) {
        let has_changed = || (self.0.kept.lock().version() != room.version).then_some(());
        tokio::select! {
            biased;
            _ = self.take_free() => {}
            () = self.until(has_changed) => {}
        }
    }

    /// Repeats a check after each change of the kept slots, until it returns a value.
    async fn until<T>(&self, check: impl Fn() -> Option<T>) -> T {
        loop {
            // Created before the check, so that no change is missed.
            let changed = self.0.changed.notified();
            if let Some(value) = check() {
                return value;
            }
            changed.await;
        }
    }
}

impl KeptRoom {
    pub(super) fn is_for(&self, queue: &QueueName) -> bool {
        self.queues.contains(queue)
    }
}

impl FreeSlots {
    /// Takes slots that were freed in the meantime.
    fn take_more(&mut self) {
        let common = &self.slots.common;
        let more = common.available_permits();
        if let Ok(permits) = common.try_acquire_many(more.try_into().unwrap_or(u32::MAX)) {
            permits.forget();
            self.count += more;
        }
    }

    /// Waits for `enough` slots, at most for `patience`. Then frees those beyond a multiple of
    /// `enough`.
    pub(crate) async fn gather(&mut self, enough: usize, patience: Duration) {
        let until = Instant::now() + patience;
        while self.count < enough && Instant::now() < until {
            sleep(patience / 20).await;
            self.take_more();
        }

        let odd = self.count % enough.max(1);
        if self.count > enough && odd > 0 {
            self.count -= odd;
            self.slots.common.add_permits(odd);
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.count
    }

    /// Returns the slot for one job of this queue, or `None` if all are used.
    pub(crate) fn fill_one(&mut self, queue: &QueueName) -> Option<Slot> {
        self.count -= self.slots.take_surplus(self.count);
        self.count = self.count.checked_sub(1)?;

        let queue = self.slots.queues.get(queue).copied();
        if let Some(queue) = queue {
            // The slot that was kept for this queue can serve the next job of the same claim.
            self.count += self.slots.kept.lock().start(queue);
        }
        Some(Slot::new(Arc::<Inner>::clone(&self.slots), queue))
    }
}

impl Drop for FreeSlots {
    fn drop(&mut self) {
        self.slots.common.add_permits(self.count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: Duration = Duration::from_millis(100);

    #[tokio::test(start_paused = true)]
    async fn enough_slots_are_waited_for_but_not_for_long() {
        let slots = Slots::new(20);
        let mut first = slots.take_free().await;
        let queue = QueueName::new("q").unwrap();
        let running: Vec<_> = (0..20).filter_map(|_| first.fill_one(&queue)).collect();
        drop(first);
        let began = Instant::now();
        let free_up = async {
            for slot in running {
                sleep(PATIENCE / 15).await;
                drop(slot);
            }
        };
        let gather = async {
            let mut free = slots.take_free().await;
            free.gather(10, PATIENCE).await;
            (free.len(), began.elapsed())
        };
        let ((), (count, took)) = tokio::join!(free_up, gather);
        assert!(count == 10 && took < PATIENCE * 2, "{count} after {took:?}");

        let few = Slots::new(3);
        let began = Instant::now();
        let mut free = few.take_free().await;
        free.gather(10, PATIENCE).await;
        assert_eq!((free.len(), began.elapsed()), (3, PATIENCE));
    }

    #[tokio::test]
    async fn what_would_not_fill_a_call_is_let_go() {
        let slots = Slots::new(27);
        let mut free = slots.take_free().await;
        free.gather(10, PATIENCE).await;
        assert_eq!(free.len(), 20);
        assert_eq!(slots.take_free().await.len(), 7);
        free.gather(1, PATIENCE).await;
        assert_eq!(free.len(), 20);
    }
}
