//! The slots that bound how many jobs run at once. Their number can change while jobs run.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::{Instant, sleep},
};

use crate::context::Slot;

/// The free slots of a worker. Each running job takes one.
#[derive(Clone, Debug)]
pub(crate) struct Slots(Arc<Semaphore>, Arc<Size>);

#[derive(Debug)]
struct Size {
    wanted: AtomicUsize,
    /// How many slots there are beyond the wanted number. They are removed once they are free.
    surplus: AtomicUsize,
}

impl Size {
    /// Lowers the surplus by up to `most`, and returns by how much.
    fn take_surplus(&self, most: usize) -> usize {
        let lower = |surplus: usize| (surplus > 0).then(|| surplus.saturating_sub(most));
        let before = self.surplus.try_update(Relaxed, Relaxed, lower);
        before.map_or(0, |surplus| surplus.min(most))
    }
}

/// Slots taken for a reservation. Unused ones are freed on drop.
#[derive(Debug)]
pub(crate) struct FreeSlots {
    slots: Arc<Semaphore>,
    size: Arc<Size>,
    count: usize,
}

impl Slots {
    pub(crate) fn new(concurrency: usize) -> Self {
        let size = Size {
            wanted: AtomicUsize::new(concurrency),
            surplus: AtomicUsize::new(0),
        };
        Self(Arc::new(Semaphore::new(concurrency)), Arc::new(size))
    }

    /// Returns the number of slots, free or not.
    pub(crate) fn size(&self) -> usize {
        self.1.wanted.load(Relaxed)
    }

    /// Returns the number of free slots.
    pub(super) fn free(&self) -> usize {
        self.0.available_permits()
    }

    /// Changes the number of slots. Running jobs keep theirs.
    pub(crate) fn resize(&self, wanted: usize) {
        let before = self.1.wanted.swap(wanted, Relaxed);
        if let Some(more) = wanted.checked_sub(before) {
            self.0.add_permits(more - self.1.take_surplus(more));
        } else {
            self.1.surplus.fetch_add(before - wanted, Relaxed);
        }
    }

    /// Waits for one free slot.
    pub(crate) async fn take_one(&self) -> Slot {
        loop {
            if let Some(slot) = self.take_free().await.fill_one() {
                return slot;
            }
        }
    }

    pub(super) fn take_none(&self) -> FreeSlots {
        FreeSlots {
            slots: Arc::clone(&self.0),
            size: Arc::clone(&self.1),
            count: 0,
        }
    }

    /// Takes the slots that are free now, which may be none.
    pub(super) fn take_free_now(&self) -> FreeSlots {
        let mut free = self.take_none();
        free.take_more();
        free
    }

    /// Waits for a free slot, and takes all free ones.
    pub(crate) async fn take_free(&self) -> FreeSlots {
        let mut free = self.take_none();
        while free.count == 0 {
            // The semaphore is never closed, so acquiring cannot fail.
            free.count = usize::from(self.0.acquire().await.map(SemaphorePermit::forget).is_ok());
            free.take_more();
            free.count -= free.size.take_surplus(free.count);
        }
        free
    }
}

impl FreeSlots {
    /// Takes slots that were freed in the meantime.
    fn take_more(&mut self) {
        let more = self.slots.available_permits();
        if let Ok(permits) = self
            .slots
            .try_acquire_many(more.try_into().unwrap_or(u32::MAX))
        {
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
            self.slots.add_permits(odd);
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.count
    }

    /// Returns the slot for one job, or `None` if all are used.
    pub(crate) fn fill_one(&mut self) -> Option<Slot> {
        self.count -= self.size.take_surplus(self.count);
        self.count = self.count.checked_sub(1)?;
        Some(Slot(Arc::clone(&self.slots)))
    }
}

impl Drop for FreeSlots {
    fn drop(&mut self) {
        self.slots.add_permits(self.count);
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
        let running: Vec<_> = (0..20).filter_map(|_| first.fill_one()).collect();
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
