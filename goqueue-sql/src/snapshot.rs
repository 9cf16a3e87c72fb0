//! The rows that one pass over a queue reads, when its jobs move to another backend.
//!
//! Rows do not become visible in the order of their numbers. A pass that continued after the last
//! number would skip the row of a transaction that was still open, and then find a later row of the
//! same client. So one statement lists the numbers, and the pages only read those rows.

use std::collections::BTreeSet;

use goqueue_core::driver::ExportedJob;

/// The number of rows that the first statement lists.
const FIRST_LIMIT: usize = 50_000;

/// The numbers of the first rows of a queue, as one statement has seen them.
#[derive(Debug, Default)]
pub struct Snapshot {
    rows: Vec<u64>,
    /// How many of `rows` were read.
    read: usize,
    /// The limit of the last statement; 0 before the first.
    limit: usize,
    is_last: bool,
}

impl Snapshot {
    /// Returns how many rows to list from the front of the queue, if the pass needs a new list.
    #[must_use]
    pub fn wanted(&self) -> Option<usize> {
        (self.read == self.rows.len() && !self.is_last).then(|| FIRST_LIMIT.max(2 * self.limit))
    }

    /// Takes the list that [`wanted`](Self::wanted) has asked for.
    pub fn fill(&mut self, limit: usize, listed: Vec<u64>) {
        (self.limit, self.is_last) = (limit, listed.len() < limit);
        let known: BTreeSet<u64> = self.rows.iter().copied().collect();
        self.rows
            .extend(listed.into_iter().filter(|row| !known.contains(row)));
    }

    /// Returns the rows that the next page may have. Empty at the end.
    #[must_use]
    pub fn unread(&self) -> &[u64] {
        let unread = &self.rows[self.read..];
        &unread[..unread.len().min(ExportedJob::PAGE_JOBS)]
    }

    /// Continues after this row, or after all that [`unread`](Self::unread) has returned.
    pub fn pass(&mut self, last: Option<u64>) {
        let unread = self.unread();
        let at = unread.iter().position(|row| Some(*row) == last);
        self.read += at.map_or(unread.len(), |at| at + 1);
    }

    /// Notes that jobs were removed. Another pass follows, so this pass does not have to list
    /// further rows.
    pub fn note_removal(&mut self) {
        self.is_last = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pass_without_removals_returns_each_row_of_a_long_queue_once() {
        let all: Vec<u64> = (0..2 * FIRST_LIMIT as u64 + 7).collect();
        let mut snapshot = Snapshot::default();
        let mut found = Vec::new();

        loop {
            if let Some(limit) = snapshot.wanted() {
                snapshot.fill(limit, all.iter().copied().take(limit).collect());
            }

            let page: Vec<_> = snapshot.unread().iter().copied().take(300).collect();
            if page.is_empty() {
                break;
            }

            snapshot.pass(page.last().copied());
            found.extend(page);
        }

        assert_eq!(found, all);
    }
}
