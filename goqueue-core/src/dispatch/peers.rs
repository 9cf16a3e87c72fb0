//! The order in which the processes that wait for a queue react to a new job.
//!
//! A notification reaches all of them, and one claim is enough. So only the first process claims at
//! once, and the others wait for a time that grows with their rank. A process that then finds the
//! queue empty announces this in a [`Notice`], and the others do not claim at all. If the first one
//! is busy or gone, or leaves jobs behind, the next ones follow.
//!
//! Processes only know each other from these notices. Each has an id, which grows with the time at
//! which it began to wait. The order is that of falling ids, in a circle, and begins after the
//! process that last took a job. So jobs are spread evenly, and a new process is first without
//! knowing any other. Each of the others sends a notice with its next poll, so that the new process
//! learns of it. A process that knows too few others only claims early.

use std::{
    collections::BTreeSet,
    fmt,
    time::{Duration, UNIX_EPOCH},
};

use crate::{job::QueueName, system};

/// The most processes that are remembered.
const MAX_PEERS: usize = 1_024;
/// The most marks that are remembered.
const MAX_MARKS: usize = 16;
/// The minimum length of a step of waiting, per known process. The server sends the notification
/// and the notice to the processes one by one, and PostgreSQL wakes a server process for each.
const FAN_OUT: Duration = Duration::from_micros(400);

/// Tells other processes that a queue was empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Notice {
    pub(super) queue: QueueName,
    sender: u64,
    /// The sender's mark before it asked the backend.
    mark: u64,
    /// Whether the sender has had jobs since its last notice.
    has_taken: bool,
    /// When the next job is due, if that is before the next poll.
    pub(super) due_in: Option<Duration>,
}

impl Notice {
    /// Parses a line. Ignores further fields, which a later version may add.
    pub(super) fn parse(line: &str) -> Option<Self> {
        let mut fields = line.split(' ');
        let queue = QueueName::new(fields.next()?).ok()?;

        let mut number = || u64::from_str_radix(fields.next()?, 16).ok();
        let sender = number()?;
        let mark = number()?;
        let has_taken = number()?;
        let millis = number()?;

        Some(Self {
            queue,
            sender,
            mark,
            has_taken: has_taken != 0,
            due_in: (millis > 0).then(|| Duration::from_millis(millis)),
        })
    }
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let queue = &self.queue;
        let sender = self.sender;
        let mark = self.mark;
        let millis = self.due_in.map_or(0, |time| time.as_millis() + 1);
        let has_taken = u8::from(self.has_taken);

        write!(f, "{queue} {sender:x} {mark:x} {has_taken} {millis:x}")
    }
}

/// The processes that wait for one queue, as far as this one knows.
#[derive(Debug)]
pub(super) struct Peers {
    /// The id of this process, chosen when it sends its first notice.
    own: Option<u64>,
    others: BTreeSet<u64>,
    /// The highest id so far.
    newest: u64,
    /// The id at which the order begins.
    first: u64,
    /// The marks of the last notification, and of the notices since. A *mark* names a message, and
    /// all processes compute the same one. So a notice shows whether its sender had received all
    /// notifications when it found the queue empty.
    marks: Vec<u64>,
    /// Whether a notice is needed even if no other process is known.
    must_announce: bool,
}

impl Default for Peers {
    fn default() -> Self {
        Self {
            own: None,
            others: BTreeSet::new(),
            newest: 0,
            first: 0,
            marks: vec![system::random_number()],
            must_announce: true,
        }
    }
}

impl Peers {
    /// Returns the mark of the last message.
    pub(super) fn mark(&self) -> u64 {
        self.marks.last().copied().unwrap_or_default()
    }

    pub(super) fn count_notification(&mut self) {
        let mark = self.mark().wrapping_add(1);
        self.marks.clear();
        self.marks.push(mark);
    }

    /// Applies a notice, which may come from this process. Returns whether its sender had received
    /// all notifications so far.
    pub(super) fn receive(&mut self, notice: &Notice) -> bool {
        if self.own != Some(notice.sender) {
            self.others.insert(notice.sender);
            // A process that has just begun does not know this one yet.
            self.must_announce |= notice.sender > self.newest;
        }

        self.newest = self.newest.max(notice.sender);
        if self.others.len() > MAX_PEERS {
            self.others.pop_first();
        }

        // A sender that has taken jobs goes to the end of the order.
        self.first = notice.sender.wrapping_sub(notice.has_taken.into());

        let is_current = self.marks.contains(&notice.mark);
        if self.marks.len() == MAX_MARKS {
            self.marks.remove(0);
        }
        self.marks.push(system::hash([notice.sender, notice.mark]));

        is_current
    }

    /// Returns the notice for an empty queue, if other processes need one. They may be waiting for
    /// it if `is_awaited`.
    pub(super) fn notice(
        &mut self,
        queue: &QueueName,
        mark: u64,
        (is_awaited, has_taken): (bool, bool),
        due_in: Option<Duration>,
    ) -> Option<Notice> {
        let is_needed = self.must_announce || is_awaited && !self.others.is_empty();
        self.must_announce = false;

        is_needed.then(|| Notice {
            queue: queue.clone(),
            sender: *self.own.get_or_insert_with(new_id),
            mark,
            has_taken,
            due_in,
        })
    }

    /// Returns how long this process leaves a job to others. A step of zero stays zero.
    pub(super) fn patience(&self, step: Duration) -> Duration {
        if step.is_zero() {
            return step;
        }

        let fan_out = FAN_OUT * u32::try_from(self.others.len()).unwrap_or(u32::MAX);
        step.max(fan_out) * self.steps()
    }

    /// Returns for how many steps this process leaves a job to others: none for the first one, one
    /// for the second, two for the next 4, three for the next 16, and four for the rest.
    fn steps(&self) -> u32 {
        let is_ahead = self.is_ahead();
        match self.others.iter().filter(|id| is_ahead(**id)).count() {
            0 => 0,
            1 => 1,
            2..=5 => 2,
            6..=21 => 3,
            _ => 4,
        }
    }

    /// Forgets the processes that have left a job to this one. They are known again with their next
    /// notice.
    pub(super) fn forget_those_ahead(&mut self) {
        let is_ahead = self.is_ahead();
        self.others.retain(|id| !is_ahead(*id));
        self.must_announce = true;
    }

    fn is_ahead(&self) -> impl Fn(u64) -> bool + use<> {
        let first = self.first;
        let own = self.own;
        move |id| own.is_some_and(|own| first.wrapping_sub(id) < first.wrapping_sub(own))
    }
}

/// Returns the time in microseconds, followed by 12 random bits.
fn new_id() -> u64 {
    let since = system::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let micros = u64::try_from(since.as_micros()).unwrap_or_default();
    (micros << 12) | (system::random_number() & 0xfff)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn notice(sender: u64, mark: u64) -> Notice {
        Notice {
            queue: QueueName::new("q").unwrap(),
            sender,
            mark,
            has_taken: true,
            due_in: None,
        }
    }

    #[test]
    fn notices_are_read_back_and_other_texts_are_not() {
        let line = notice(u64::MAX, 7).to_string();
        assert_eq!(Notice::parse(&line), Some(notice(u64::MAX, 7)));
        assert_eq!(Notice::parse(&(line + " more")), Some(notice(u64::MAX, 7)));

        for line in ["", "q", "q 1 2 1", "q 1 2 1 x", "{q} 1 2 1 0", "q -1 2 1 0"] {
            assert_eq!(Notice::parse(line), None, "{line}");
        }
    }

    #[test]
    fn a_notice_answers_no_notification_that_came_after_its_claim() {
        let mut peers = Peers::default();
        peers.count_notification();
        let before = peers.mark();
        peers.count_notification();
        let after = peers.mark();

        assert!(!peers.receive(&notice(1, before)));
        assert!(peers.receive(&notice(2, after)), "notices do not count");
    }

    #[test]
    fn memory_is_bounded() {
        let mut peers = Peers::default();
        for sender in 0..5_000 {
            peers.receive(&notice(sender, 0));
        }

        assert_eq!(
            (peers.others.len(), peers.marks.len()),
            (MAX_PEERS, MAX_MARKS)
        );
    }
}
