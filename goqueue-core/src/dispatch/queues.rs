//! What waiting reservations know about their queues, for drivers with
//! [`Polling`](crate::driver::Polling).
//!
//! A queue that was found empty is left out of claims until it is woken, a notification names it,
//! or a poll finds a job. So a job costs the same beside any number of empty queues.
//!
//! A *notice* tells other processes that a queue was found empty. `peers.rs` explains notices, and
//! the order in which processes react to a new job.

use std::{collections::BTreeMap, mem, time::Duration};

use tokio::time::Instant;

use super::peers::{Notice, Peers};
use crate::{driver::QueueShare, job::QueueName};

/// One step of waiting for other processes lasts this many polls: the time in which one of them
/// claims a job, finds no other, and announces that.
const POLLS_PER_STEP: u32 = 6;
/// The shortest and the longest step.
const STEP: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(500));
/// The cap on delays, since a longer one could overflow an `Instant`.
const DAY: Duration = Duration::from_secs(24 * 3_600);

#[derive(Debug, Default)]
pub(super) struct Queues {
    entries: BTreeMap<QueueName, Entry>,
    /// How long the last two polls took.
    poll_times: [Duration; 2],
}

#[derive(Debug, Default)]
struct Entry {
    /// When to poll the empty queue. `None` if it may have jobs.
    poll_at: Option<Instant>,
    /// Whether the backend would send a notification for a job that arrives before `poll_at`.
    is_notified: bool,
    /// Since when a notification is unanswered.
    notified_at: Option<Instant>,
    /// When a job becomes due, if before the next poll.
    due_at: Option<Instant>,
    /// Changes when answers that are on their way become outdated.
    version: u64,
    peers: Peers,
    /// Whether other processes may be waiting for a notice.
    is_awaited: bool,
    /// Whether this process has claimed jobs since the queue was last known to be empty.
    has_taken: bool,
    /// Whether this process has waited in vain for the processes ahead of it. If it then finds a
    /// job, it forgets those processes.
    is_late: bool,
}

/// The state of a queue before a claim or a poll.
#[derive(Clone, Copy, Debug)]
pub(super) struct Question {
    version: u64,
    mark: u64,
}

/// An answer without jobs.
#[derive(Clone, Copy, Debug)]
pub(super) struct Empty {
    /// When to ask again.
    pub(super) next: Duration,
    /// The poll interval, if the driver is notified.
    pub(super) notified_for: Option<Duration>,
}

impl Entry {
    /// Returns when this process reacts to something that all processes learn at `since`.
    fn reacts_at(&self, since: Option<Instant>, step: Duration) -> Option<Instant> {
        since.map(|since| since + self.peers.patience(step))
    }

    /// Returns when to poll. While it is the turn of others, a poll would only race them for the
    /// job, and repeat their notice.
    fn polls_at(&self, step: Duration) -> Option<Instant> {
        match self.notified_at {
            Some(_) => self.reacts_at(self.poll_at, step),
            None => self.poll_at,
        }
    }

    fn needs_claim(&self, now: Instant, step: Duration) -> bool {
        self.poll_at.is_none() || has_come(self.reacts_at(self.notified_at, step), now)
    }

    fn ask(&mut self, now: Instant, step: Duration) -> Question {
        let due_at = self.due_at.take_if(|at| *at <= now);
        if let Some(since) = self.notified_at.take().or(due_at) {
            let patience = self.peers.patience(step);
            self.is_late |= !patience.is_zero() && since + patience <= now;
            self.is_awaited = true;
            self.version += 1;
        }

        Question {
            version: self.version,
            mark: self.peers.mark(),
        }
    }

    fn wake(&mut self) {
        self.poll_at = None;
        self.version += 1;
    }
}

fn has_come(at: Option<Instant>, now: Instant) -> bool {
    at.is_some_and(|at| at <= now)
}

fn after(time: Duration) -> Instant {
    Instant::now() + time.min(DAY)
}

impl Queues {
    fn step(&self) -> Duration {
        // The shorter one, since a single slow answer says little.
        let time = self.poll_times[0].min(self.poll_times[1]);
        (time * POLLS_PER_STEP).clamp(STEP.0, STEP.1)
    }

    fn of<'a>(&'a self, shares: &'a [QueueShare]) -> impl Iterator<Item = &'a Entry> {
        shares
            .iter()
            .filter_map(|from| self.entries.get(&from.queue))
    }

    /// Begins a reservation. It first polls the queues of which nothing is known for certain.
    pub(super) fn begin(&mut self, shares: &[QueueShare], is_notified: bool) {
        let now = Instant::now();
        for from in shares {
            let new = || Entry {
                poll_at: Some(now),
                ..Entry::default()
            };
            let entry = self.entries.entry(from.queue.clone()).or_insert_with(new);

            if !(is_notified && entry.is_notified) {
                entry.poll_at = entry.poll_at.map(|_| now);
            }
        }
    }

    /// Begins a poll of all empty queues, if one of them needs it.
    pub(super) fn begin_poll(&mut self, shares: &[QueueShare]) -> (Vec<QueueName>, Vec<Question>) {
        let now = Instant::now();
        let step = self.step();

        // A process that claims anyway leaves no queue to others, since that would break the order
        // of its queues.
        let is_busy = self.of(shares).any(|entry| entry.needs_claim(now, step));
        let patience = if is_busy { Duration::ZERO } else { step };

        let needs_poll = |entry: &Entry| {
            let is_due = has_come(entry.reacts_at(entry.due_at, patience), now);
            !entry.needs_claim(now, step) && (is_due || has_come(entry.polls_at(patience), now))
        };
        if !self.of(shares).any(needs_poll) {
            return Default::default();
        }

        let ask = |from: &QueueShare| {
            let entry = self.entries.get_mut(&from.queue)?;
            let is_left = !is_busy && entry.notified_at.is_some() && !needs_poll(entry);
            (!is_left && !entry.needs_claim(now, step)).then(|| {
                entry.poll_at = Some(now);
                (from.queue.clone(), entry.ask(now, step))
            })
        };
        shares.iter().filter_map(ask).unzip()
    }

    pub(super) fn note_poll_time(&mut self, time: Duration) {
        self.poll_times = match self.poll_times {
            [_, Duration::ZERO] => [time; 2],
            [_, last] => [last, time],
        };
    }

    /// Returns the queues to claim from now.
    pub(super) fn to_claim(&self, shares: &[QueueShare]) -> Vec<QueueShare> {
        let now = Instant::now();
        let step = self.step();
        if !self.of(shares).any(|entry| entry.needs_claim(now, step)) {
            return Vec::new();
        }

        let may_have_jobs = |from: &&QueueShare| {
            let entry = self.entries.get(&from.queue);
            entry.is_none_or(|entry| entry.needs_claim(now, Duration::ZERO))
        };
        shares.iter().filter(may_have_jobs).cloned().collect()
    }

    pub(super) fn begin_claim(&mut self, queue: &QueueName) -> Option<Question> {
        let step = self.step();
        let entry = self.entries.get_mut(queue)?;
        entry.poll_at = None;
        Some(entry.ask(Instant::now(), step))
    }

    pub(super) fn found_jobs(&mut self, queue: &QueueName) {
        if let Some(entry) = self.entries.get_mut(queue) {
            (entry.is_awaited, entry.has_taken) = (true, true);
            if mem::take(&mut entry.is_late) {
                entry.peers.forget_those_ahead();
            }
        }
    }

    /// Records that a queue is empty. Returns the notice to send.
    pub(super) fn found_empty(
        &mut self,
        queue: &QueueName,
        question: Question,
        Empty { next, notified_for }: Empty,
    ) -> Option<Notice> {
        let entry = self.entries.get_mut(queue)?;
        if entry.version != question.version {
            return None;
        }

        let due_in = notified_for.and_then(|interval| (next < interval).then_some(next));
        entry.poll_at = Some(after(notified_for.unwrap_or(next)));
        entry.due_at = due_in.map(after);
        (entry.is_notified, entry.is_late) = (notified_for.is_some(), false);

        let reasons = (
            mem::take(&mut entry.is_awaited),
            mem::take(&mut entry.has_taken),
        );

        // Notices are only sent for queues with notifications.
        notified_for?;
        entry.peers.notice(queue, question.mark, reasons, due_in)
    }

    /// Returns the time until one of the queues needs a claim or a poll.
    pub(super) fn next(&self, shares: &[QueueShare]) -> Option<Duration> {
        let now = Instant::now();
        let step = self.step();
        let next = |entry: &Entry| {
            let since = entry.notified_at.into_iter().chain(entry.due_at).min();
            let poll_at = entry.polls_at(step).unwrap_or(now);
            entry.reacts_at(since, step).unwrap_or(poll_at).min(poll_at)
        };

        self.of(shares).map(next).min().map(|at| at - now)
    }

    pub(super) fn wake(&mut self, queue: &QueueName) {
        if let Some(entry) = self.entries.get_mut(queue) {
            entry.wake();
        }
    }

    /// Makes the poll of each empty queue due now.
    pub(super) fn wake_all(&mut self) {
        let now = Instant::now();
        for entry in self.entries.values_mut() {
            entry.poll_at = entry.poll_at.map(|_| now);
            entry.version += 1;
        }
    }

    pub(super) fn notify(&mut self, queue: &QueueName) {
        if let Some(entry) = self.entries.get_mut(queue) {
            entry.notified_at.get_or_insert_with(Instant::now);
            entry.peers.count_notification();
        }
    }

    /// Applies a notice. Never postpones a poll. Returns whether a reservation may have to ask
    /// earlier.
    pub(super) fn receive(&mut self, notice: &Notice) -> bool {
        let Some(entry) = self.entries.get_mut(&notice.queue) else {
            return false;
        };

        let due_at = notice.due_in.map(after);
        if entry.peers.receive(notice) {
            (entry.notified_at, entry.due_at) = (None, due_at);
            // Otherwise a worker that was full would send an outdated notice later, and move the
            // order back to workers that are still full.
            (entry.is_awaited, entry.has_taken) = (false, false);
        } else {
            // The queue was empty a moment ago, so no job has waited for long.
            entry.notified_at = entry.notified_at.map(|_| Instant::now());
            entry.due_at = entry.due_at.into_iter().chain(due_at).min();
        }

        entry.notified_at.or(entry.due_at).is_some()
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_poll_waits_for_the_turn_of_another_process_and_repeats_no_notice() {
        let name = QueueName::new("q").unwrap();
        let interval = Duration::from_secs(1);
        let shares = [QueueShare::new(name.clone(), 1)];
        let mut queues = Queues::default();

        let poll = |queues: &mut Queues| {
            let question = queues.begin_poll(&shares).1.pop()?;
            let next = interval;
            let notified_for = Some(interval);
            Some(queues.found_empty(&name, question, Empty { next, notified_for }))
        };
        let notice_of_other = |queues: &Queues| {
            let mark = queues.entries[&name].peers.mark();
            Notice::parse(&format!("q 1 {mark:x} 0 0")).unwrap()
        };

        queues.begin(&shares, true);
        let own = poll(&mut queues).unwrap().unwrap();
        queues.receive(&own);
        queues.receive(&notice_of_other(&queues));

        sleep(interval).await;
        queues.notify(&name);
        assert_eq!(poll(&mut queues), None);
        assert_eq!(queues.next(&shares), Some(STEP.0));

        queues.receive(&notice_of_other(&queues));
        assert_eq!(poll(&mut queues), Some(None));
    }
}
