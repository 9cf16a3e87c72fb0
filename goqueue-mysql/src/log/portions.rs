//! Splits inserts into chunks, one prepared statement each.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// The most bytes of rows per statement: well below every server's limit, and large enough to make
/// the round trip negligible.
const MOST_BYTES: usize = 256 * 1024;

/// Remembers the number of rows of the previous batch. Producers tend to repeat their batch size,
/// so a statement of exactly that size is worth preparing.
#[derive(Debug, Default)]
pub(crate) struct Usual(AtomicUsize);

impl Usual {
    pub(crate) fn is(&self, rows: usize) -> bool {
        self.0.swap(rows, Relaxed) == rows
    }
}

/// Returns how many of the rows with these sizes, in bytes, the next statement inserts; at least
/// one. Preparing a statement takes the server longer than inserting its rows, so only a few chunk
/// sizes are used, which each connection keeps prepared: those with at most three significant
/// binary digits. If the batch size `is_usual`, its last chunk may have any size.
pub(crate) fn portion(
    sizes: impl ExactSizeIterator<Item = usize>,
    most: usize,
    is_usual: bool,
) -> usize {
    let all = sizes.len();
    let mut bytes = 0;
    let fits = |size: &usize| {
        bytes += size;
        bytes <= MOST_BYTES
    };
    let fitting = sizes.take(most).take_while(fits).count().max(1);
    if is_usual && fitting == all {
        return all;
    }

    let zeros = fitting.ilog2().saturating_sub(2);
    fitting >> zeros << zeros
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    /// Returns the chunk sizes for this many rows and bytes.
    fn cut(count: usize, bytes: usize) -> Vec<usize> {
        let rows = vec![bytes; count];
        let mut left = rows.as_slice();
        let mut sizes = Vec::new();
        while !left.is_empty() {
            let (some, rest) = left.split_at(portion(left.iter().copied(), 128, false));
            sizes.push(some.len());
            left = rest;
        }
        sizes
    }

    #[test]
    fn any_batch_is_cut_into_a_few_sizes_of_statements() {
        assert_eq!(cut(1, 100), [1]);
        assert_eq!(cut(13, 100), [12, 1]);
        assert_eq!(cut(100, 100), [96, 4]);
        assert_eq!(cut(1000, 100), [128, 128, 128, 128, 128, 128, 128, 96, 8]);

        let sizes: HashSet<_> = (1..1000).flat_map(|count| cut(count, 100)).collect();
        assert_eq!(sizes.len(), 24);
    }

    #[test]
    fn the_end_of_a_usual_batch_is_one_statement() {
        assert_eq!(portion([1; 1000].into_iter(), 128, true), 128);
        assert_eq!(portion([1; 104].into_iter(), 128, true), 104);

        let usual = Usual::default();
        assert_eq!(
            [7, 100, 100, 7, 100].map(|rows| usual.is(rows)),
            [false, false, true, false, false]
        );
    }

    #[test]
    fn a_statement_has_so_many_bytes_unless_a_row_alone_has_more() {
        assert_eq!(cut(5, 100_000), [2, 2, 1]);
        assert_eq!(cut(2, MOST_BYTES + 1), [1, 1]);
    }
}
