//! The concurrency of single queues. A job of such a queue takes one of its slots, and one of the
//! worker's.

use std::collections::BTreeMap;

use futures_util::future::select_all;

use super::slots::{FreeSlots, Slots};
use crate::{
    context::{RunningJob, Slot},
    job::QueueName,
    worker::Settings,
};

/// The slots of the queues that have a concurrency of their own.
#[derive(Clone, Debug)]
pub(crate) struct QueueSlots(BTreeMap<QueueName, Slots>);

/// The slots of those queues that are taken for a reservation. Unused ones are freed on drop.
pub(super) struct FreeQueueSlots<'a>(BTreeMap<&'a QueueName, FreeSlots>);

impl QueueSlots {
    pub(crate) fn new(settings: &Settings) -> Self {
        let sizes = settings.queue_concurrency.iter();
        Self(
            sizes
                .map(|(queue, jobs)| (queue.clone(), Slots::new(*jobs)))
                .collect(),
        )
    }

    /// Waits for a slot of a queue. Returns `None` at once if the queue has no concurrency of its
    /// own.
    pub(crate) async fn take_one(&self, queue: &QueueName) -> Option<Slot> {
        Some(self.0.get(queue)?.take_one(queue).await)
    }

    /// Takes the slots that are free now. Also returns the queues that have none.
    pub(super) fn take_free(&self) -> (FreeQueueSlots<'_>, FullQueues<'_>) {
        let mut free = BTreeMap::new();
        let mut full = Vec::new();

        for (queue, slots) in &self.0 {
            let taken = slots.take_free_now();
            full.extend((taken.len() == 0).then_some(slots));
            free.insert(queue, taken);
        }

        (FreeQueueSlots(free), FullQueues(full))
    }
}

impl FreeQueueSlots<'_> {
    /// Returns how many jobs of a queue may start.
    pub(super) fn room(&self, queue: &QueueName) -> usize {
        self.0.get(queue).map_or(usize::MAX, FreeSlots::len)
    }

    /// Gives a job a slot of its queue, if it needs one. Returns false if all are used.
    pub(super) fn admit(&mut self, job: &RunningJob) -> bool {
        let queue = &job.lease().queue;
        let Some(free) = self.0.get_mut(queue) else {
            return true;
        };
        free.fill_one(queue)
            .map(|slot| job.occupy_in_queue(slot))
            .is_some()
    }
}

/// The queues that a reservation leaves out, because all their slots are in use.
pub(super) struct FullQueues<'a>(Vec<&'a Slots>);

impl FullQueues<'_> {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Waits until one of them has a free slot.
    pub(super) async fn any_has_room(&self) {
        if self.is_empty() {
            return std::future::pending().await;
        }
        select_all(self.0.iter().map(|slots| Box::pin(slots.take_free()))).await;
    }
}
