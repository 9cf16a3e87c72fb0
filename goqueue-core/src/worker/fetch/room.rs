//! What one round of the fetcher has for its jobs.

use super::{
    plan::Ahead,
    queue_slots::FreeQueueSlots,
    slots::{FreeSlots, KeptRoom},
};
use crate::{context::Slot, job::QueueName, worker::Shared};

/// The slots of one round. Unused ones are freed on drop.
pub(super) struct Room<'a> {
    pub(super) slots: FreeSlots,
    pub(super) queue_slots: FreeQueueSlots<'a>,
    pub(super) ahead: Ahead,
    /// Set if the round is only for the slots that are kept for idle queues. `slots` is then empty.
    pub(super) kept: Option<KeptRoom>,
}

impl Room<'_> {
    /// Returns whether the round asks a queue for jobs.
    pub(super) fn is_for(&self, queue: &QueueName) -> bool {
        self.kept.as_ref().is_none_or(|kept| kept.is_for(queue))
    }

    /// Returns how many jobs of such a queue may start.
    pub(super) fn of(&self, queue: &QueueName) -> usize {
        let room = self.queue_slots.room(queue);
        match self.kept {
            Some(_) => room.min(1),
            None => room,
        }
    }

    /// Returns the worker's slot for a job, or `None` if all are used.
    pub(super) fn take_slot(&mut self, shared: &Shared, queue: &QueueName) -> Option<Slot> {
        match self.kept {
            Some(_) => shared.slots.take_kept(queue),
            None => self.slots.fill_one(queue),
        }
    }
}
