//! Counts the slots that a worker keeps for its *idle* queues, those without a running job.
//!
//! The jobs of one queue may all hang, or wait for jobs of another queue. If they had every slot,
//! nothing else would run. So the kept slots are set aside, and all other slots are *common*. The
//! rest of the worker only sees the common ones, unless none has come free for a while.

/// Returns the most slots that a worker with this many slots and queues keeps.
pub(crate) fn most_kept(slots: usize, queues: usize) -> usize {
    (slots / 8).min(queues.saturating_sub(1))
}

/// Queues are named by their position. Each change returns the number of slots that become common.
#[derive(Debug)]
pub(super) struct KeptSlots {
    /// The number of slots that the jobs of each queue have.
    running: Vec<usize>,
    idle_queues: usize,
    most: usize,
    /// Less than wanted after an idle queue has used one, until the next job ends.
    kept: usize,
    /// Rises whenever a slot comes free.
    version: u64,
}

impl KeptSlots {
    pub(super) fn new(queues: usize) -> Self {
        Self {
            running: vec![0; queues],
            idle_queues: queues,
            most: 0,
            kept: 0,
            version: 0,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.kept
    }

    pub(super) fn version(&self) -> u64 {
        self.version
    }

    pub(super) fn is_idle(&self, queue: usize) -> bool {
        self.running[queue] == 0
    }

    /// Notes that the worker now has `size` slots, of which `added` are new.
    #[must_use]
    pub(super) fn resize(&mut self, size: usize, added: usize) -> usize {
        self.most = most_kept(size, self.running.len());
        self.version += 1;
        self.keep_of(added)
    }

    /// Notes that a job has taken a common slot.
    #[must_use]
    pub(super) fn start(&mut self, queue: usize) -> usize {
        if self.is_idle(queue) {
            self.idle_queues -= 1;
        }
        self.running[queue] += 1;
        self.keep_of(0)
    }

    /// Gives a job a kept slot. Returns `None` if its queue is not idle, or none is left.
    #[must_use]
    pub(super) fn start_on_kept(&mut self, queue: usize) -> Option<usize> {
        if !self.is_idle(queue) || self.kept == 0 {
            return None;
        }

        self.kept -= 1;
        Some(self.start(queue))
    }

    /// Notes that a job has freed its slot.
    #[must_use]
    pub(super) fn end(&mut self, queue: usize) -> usize {
        self.running[queue] -= 1;
        if self.is_idle(queue) {
            self.idle_queues += 1;
        }
        self.version += 1;
        self.keep_of(1)
    }

    /// Keeps as many as it needs of its own slots and of `added` further ones. Returns the rest.
    fn keep_of(&mut self, added: usize) -> usize {
        let all = self.kept + added;
        self.kept = all.min(self.most).min(self.idle_queues);
        all - self.kept
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_slot_is_kept_for_each_other_queue_up_to_an_eighth() {
        let kept = [(32, 1), (7, 5), (8, 2), (32, 4), (32, 10)];
        let kept = kept.map(|(slots, queues)| most_kept(slots, queues));
        assert_eq!(kept, [0, 0, 1, 3, 4]);
    }

    #[test]
    fn no_slot_is_kept_while_all_queues_run_jobs() {
        let mut slots = KeptSlots::new(2);
        assert_eq!(slots.resize(8, 8), 7);
        assert_eq!((slots.start(0), slots.start(1)), (0, 1));
        assert_eq!((slots.end(1), slots.len()), (0, 1));
    }

    #[test]
    fn the_next_free_slot_replaces_a_kept_one_that_was_used() {
        let mut slots = KeptSlots::new(3);
        assert_eq!(slots.resize(8, 8), 7);
        assert_eq!((slots.start(0), slots.start(0)), (0, 0));

        assert_eq!(slots.start_on_kept(0), None, "the queue is not idle");
        assert_eq!(slots.start_on_kept(1), Some(0));
        assert_eq!(slots.start_on_kept(2), None, "none is left");

        assert_eq!(slots.end(0), 0);
        assert_eq!(slots.start_on_kept(2), Some(0));
    }
}
