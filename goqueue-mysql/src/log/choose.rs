//! Chooses the messages that a fetch returns from one partition. Does no I/O.

use goqueue_log::{Message, PartitionKey};
use sqlx::mysql::MySqlRow;

use super::{look::Look, sql};
use crate::{error::Fault, row};

/// A visible message.
pub(super) struct Candidate {
    pub(super) offset: u64,
    /// The attempts that it has spent.
    pub(super) spent: u32,
    /// How many of its fetches have timed out.
    pub(super) timeouts: u32,
    /// Whether its last fetch was confirmed before it timed out.
    pub(super) is_interrupted: bool,
    /// `None` if the message was deleted.
    size: Option<usize>,
    /// `None` if the message is large, and read only once it is chosen.
    pub(super) message: Option<Message>,
}

impl Candidate {
    pub(super) fn unread(found: &MySqlRow) -> Result<Self, Fault> {
        let is_inline = row::get::<Option<&[u8]>>(found, "payload")?.is_some();
        Ok(Self {
            offset: row::get(found, "offset")?,
            spent: 0,
            timeouts: 0,
            is_interrupted: false,
            size: row::get::<Option<u32>>(found, "size")?.map(|size| size as usize),
            message: is_inline.then(|| sql::message(found)).transpose()?,
        })
    }

    pub(super) fn open(found: &MySqlRow) -> Result<Self, Fault> {
        Ok(Self {
            spent: row::get(found, "attempt")?,
            timeouts: row::get(found, "timeouts")?,
            is_interrupted: row::get::<u64>(found, "interrupted")? != 0,
            ..Self::unread(found)?
        })
    }
}

/// The bytes that a call may still return. The first message always fits.
pub(super) struct Budget {
    max: usize,
    used: usize,
    pub(super) is_spent: bool,
}

impl Budget {
    pub(super) fn new(max: usize) -> Self {
        Self {
            max,
            used: 0,
            is_spent: false,
        }
    }

    fn spend(&mut self, size: usize) -> bool {
        self.is_spent |= self.used > 0 && self.used + size > self.max;
        self.used += size;
        !self.is_spent
    }
}

/// The fetch of one partition.
pub(super) struct Part<'a> {
    pub(super) partition: &'a PartitionKey,
    pub(super) look: &'a Look,
    /// The most messages to choose; 0 if the partition has none to fetch now.
    pub(super) limit: usize,
    /// Whether only messages that were fetched before may be chosen.
    pub(super) is_blocked: bool,
    /// Visible open messages, and visible ones after the cursor, both by offset.
    pub(super) due: Vec<Candidate>,
    pub(super) unread: Vec<Candidate>,
    pub(super) chosen: Vec<Candidate>,
    /// Offsets of open messages that were deleted.
    pub(super) gone: Vec<u64>,
    pub(super) cursor: u64,
    pub(super) has_more: bool,
}

impl<'a> Part<'a> {
    pub(super) fn new(
        partition: &'a PartitionKey,
        look: &'a Look,
        max: usize,
        is_serial: bool,
    ) -> Self {
        let is_due = look.due_at(is_serial).is_some_and(|at| at <= look.now);
        let first = if look.has_due() {
            look.watermark
        } else {
            look.cursor
        };
        let most = usize::try_from(look.head.saturating_sub(first)).unwrap_or(max);
        let max = max.min(most);

        Self {
            partition,
            look,
            limit: if is_due && look.is_locked { max } else { 0 },
            is_blocked: is_serial && look.has_delivered(),
            due: Vec::new(),
            unread: Vec::new(),
            chosen: Vec::new(),
            gone: Vec::new(),
            cursor: look.cursor,
            has_more: is_due,
        }
    }

    /// Returns the first and the last offset after the cursor that have to be read, if any.
    pub(super) fn range(&self) -> Option<(u64, u64)> {
        let cursor = self.look.cursor;
        let end = self.look.end();
        (self.limit > 0 && !self.is_blocked && end > cursor).then_some((cursor + 1, end))
    }

    pub(super) fn choose(&mut self, budget: &mut Budget) {
        if self.limit == 0 {
            return;
        }

        // A wrong `has_more` causes an empty fetch, which sends the partition to the end of those
        // that wait for a reader.
        let open = self.look.cursor.saturating_sub(self.look.watermark);
        let has_all_due = self.due.len() < self.limit || self.due.len() as u64 == open;
        let has_all_unread = self.unread.len() < self.limit;

        let due = std::mem::take(&mut self.due).into_iter();
        for candidate in due.chain(std::mem::take(&mut self.unread)) {
            let Some(size) = candidate.size else {
                self.gone.push(candidate.offset);
                continue;
            };

            let is_full = self.chosen.len() >= self.limit;
            let overtakes = candidate.offset > self.cursor && !has_all_due;
            if is_full || overtakes || !budget.spend(size) {
                return;
            }

            self.cursor = self.cursor.max(candidate.offset);
            self.chosen.push(candidate);
        }

        if let Some((_, end)) = self.range().filter(|_| has_all_unread) {
            self.cursor = end;
        }

        // If nothing was visible, the next fetch stores the time at which a message becomes
        // visible.
        self.has_more = !has_all_due || self.cursor < self.look.head || self.chosen.is_empty();
    }
}
